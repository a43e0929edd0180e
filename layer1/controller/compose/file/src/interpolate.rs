//! Replaces `$NAME` and `${NAME}`, with the operators `-`, `+` and `?`.

use crate::report::Report;
use crate::{Location, Node, Value};

pub(crate) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

const MAX_NESTING: usize = 16;

/// Interpolates all values of a document, but not its keys.
pub(crate) fn interpolate_document(document: &mut Node, lookup: Lookup<'_>, report: &mut Report) {
    for (section, node) in document.entries_mut() {
        if section != "services" {
            interpolate_tree(node, lookup, report);
            continue;
        }
        for (name, service) in node.entries_mut() {
            report.service = Some(name.clone());
            interpolate_tree(service, lookup, report);
        }
        report.service = None;
    }
}

fn interpolate_tree(node: &mut Node, lookup: Lookup<'_>, report: &mut Report) {
    if let Some(text) = node.as_str().filter(|text| text.contains('$')) {
        let value = interpolate(text, lookup, &node.location, report);
        node.template = Some(text.into());
        // A null counts as absent later, so that one mistake causes one error.
        node.value = value.map_or(Value::Null, Value::String);
    }
    node.items_mut().for_each(|item| interpolate_tree(item, lookup, report));
    node.entries_mut().for_each(|(_, value)| interpolate_tree(value, lookup, report));
}

pub(crate) fn interpolate(
    text: &str,
    lookup: Lookup<'_>,
    location: &Location,
    report: &mut Report,
) -> Option<String> {
    let mut expansion =
        Expansion { lookup, location, report, output: String::new(), failed: false };
    expansion.expand(text, 0)?;
    (!expansion.failed).then_some(expansion.output)
}

struct Expansion<'a> {
    lookup: Lookup<'a>,
    location: &'a Location,
    report: &'a mut Report,
    output: String,
    /// A required variable is missing. The rest is still read, to report the others.
    failed: bool,
}

impl Expansion<'_> {
    fn expand(&mut self, mut text: &str, depth: usize) -> Option<()> {
        if depth > MAX_NESTING {
            let message = format!("variables are nested deeper than the limit of {MAX_NESTING}");
            self.report.error(self.location, message);
            return None;
        }
        while let Some((before, after)) = text.split_once('$') {
            self.output.push_str(before);
            text = if let Some(braced) = after.strip_prefix('{') {
                let Some(end) = find_closing_brace(braced) else { return self.invalid() };
                let (name, operation) = split_name(&braced[..end]);
                self.substitute(name, operation, depth)?;
                &braced[end + 1..]
            } else if let (name, rest) = split_name(after)
                && !name.is_empty()
            {
                self.substitute(name, "", depth)?;
                rest
            } else {
                self.output.push('$');
                after.strip_prefix('$').unwrap_or(after)
            };
        }
        self.output.push_str(text);
        Some(())
    }

    fn substitute(&mut self, name: &str, operation: &str, depth: usize) -> Option<()> {
        if name.is_empty() {
            return self.invalid();
        }
        let value = (self.lookup)(name);
        self.report.charge(self.location, 0, 16 + value.as_ref().map_or(0, String::len))?;
        let (value, operator) = match operation.strip_prefix(':') {
            Some(operator) => (value.filter(|value| !value.is_empty()), operator),
            None => (value, operation),
        };
        match (operator.split_at_checked(1), value) {
            (None, None) if operation.is_empty() => self.report.warn_unset(self.location, name),
            (None, Some(value)) if operation.is_empty() => self.output.push_str(&value),
            (Some(("-" | "?", _)), Some(value)) => self.output.push_str(&value),
            (Some(("-", text)), None) | (Some(("+", text)), Some(_)) => {
                self.expand(text, depth + 1)?
            }
            (Some(("+", _)), None) => {}
            (Some(("?", reason)), None) => {
                let reason = if reason.is_empty() { "set it in .env" } else { reason };
                let message = format!("required variable {name} has no value: {reason}");
                self.report.error(self.location, message);
                self.failed = true;
            }
            _ => return self.invalid(),
        }
        Some(())
    }

    fn invalid(&mut self) -> Option<()> {
        let message = "invalid variable reference: expected ${NAME} or ${NAME:-default}; write $$ for a literal $";
        self.report.error(self.location, message);
        None
    }
}

fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()))
}

/// The brace that matches an opening one before `text`, or the last one if they are unbalanced.
fn find_closing_brace(text: &str) -> Option<usize> {
    let mut open = 1;
    let closes = |byte| {
        open += i32::from(byte == b'{') - i32::from(byte == b'}');
        open == 0
    };
    text.bytes().position(closes).or_else(|| text.rfind('}'))
}
