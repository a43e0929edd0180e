//! Builds trees from YAML events: aliases, merge keys, tags, and the scalar types of Docker's parser.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError};

use crate::node::Tag;
use crate::report::Report;
use crate::{Location, Node, Value};

const MAX_DEPTH: usize = 32;
const MAX_KEY_LENGTH: usize = 1024;

/// Returns the documents of a file, or `None` after an error that makes it unreadable.
pub(crate) fn parse(text: &str, file: &str, report: &mut Report) -> Option<Vec<Node>> {
    let events = scan(text, &Location::new(file, 0), report)?;
    let mut builder = Builder { events: events.into_iter(), anchors: BTreeMap::new(), report };
    let mut documents = Vec::new();
    while let Some((event, _)) = builder.events.next() {
        if matches!(event, Event::DocumentStart(_)) {
            let first = builder.events.next()?;
            documents.push(builder.build(first, 0)?);
        }
    }
    Some(documents)
}

fn scan(
    text: &str,
    file: &Location,
    report: &mut Report,
) -> Option<Vec<(Event<'static>, Location)>> {
    let at = |line: usize| Location { line: line.try_into().unwrap_or(0), ..file.clone() };
    let mut text = text.replace("\r\n", "\n").replace('\r', "\n");
    'attempt: loop {
        let mut events = Vec::new();
        let chars: Vec<char> = text.chars().collect();
        for event in Parser::new_from_iter(chars.into_iter()) {
            match event {
                Ok((event, span)) => {
                    let location = at(span.start.line());
                    let is_value = !matches!(event, Event::MappingEnd | Event::SequenceEnd);
                    report.charge(&location, is_value.into(), 0)?;
                    events.push((event, location));
                }
                Err(error) => {
                    let location = at(error.marker().line());
                    let Some(indented) = indent_continuation(&text, &error) else {
                        report.error(&location, format!("invalid YAML: {}", error.info()));
                        return None;
                    };
                    // Scanning costs more time than other uses of text.
                    report.charge(&location, 0, indented.len() * 8)?;
                    text = indented;
                    continue 'attempt;
                }
            }
        }
        return Some(events);
    }
}

/// YAML requires that lines inside brackets or quotes are indented more than their key. Docker's
/// parser does not, and real files rely on that. Such indentation has no meaning, so this adds it
/// where the parser misses it.
fn indent_continuation(text: &str, error: &ScanError) -> Option<String> {
    let marker = error.marker();
    let line: usize =
        text.split_inclusive('\n').take(marker.line().checked_sub(1)?).map(str::len).sum();
    let (before, rest) = text.split_at(line);
    let padding = " ".repeat(2 * MAX_DEPTH);
    match error.info() {
        "invalid indentation" | "invalid indentation in flow construct" => {
            Some(format!("{before}{padding}{rest}"))
        }
        "invalid indentation in quoted scalar" => {
            let mut chars = rest.char_indices().skip(marker.col()).peekable();
            let (_, quote) = chars.next()?;
            let end = loop {
                match chars.next()? {
                    (_, '\\') if quote == '"' => drop(chars.next()),
                    (_, '\'') if quote == '\'' && chars.next_if(|(_, c)| *c == quote).is_some() => {
                    }
                    (end, c) if c == quote => break end,
                    _ => {}
                }
            };
            let (quoted, after) = rest.split_at(end);
            let lines = quoted.matches('\n').count();
            (1..=10_000).contains(&lines).then(|| {
                format!("{before}{}{after}", quoted.replace('\n', &format!("\n{padding}")))
            })
        }
        _ => None,
    }
}

struct Builder<'a> {
    events: std::vec::IntoIter<(Event<'static>, Location)>,
    anchors: BTreeMap<usize, Node>,
    report: &'a mut Report,
}

impl Builder<'_> {
    fn fail<T>(&mut self, location: &Location, message: impl Into<String>) -> Option<T> {
        self.report.error(location, message);
        None
    }

    fn build(&mut self, (event, location): (Event<'_>, Location), depth: usize) -> Option<Node> {
        let too_deep = || format!("the YAML is nested deeper than the limit of {MAX_DEPTH} levels");
        if depth > MAX_DEPTH {
            return self.fail(&location, too_deep());
        }
        let (value, anchor, tag) = match event {
            Event::Alias(anchor) => {
                return match self.anchors.get(&anchor) {
                    None => self.fail(&location, "an alias refers to a value that contains it"),
                    Some(node) if depth + height(node) > MAX_DEPTH => {
                        self.fail(&location, too_deep())
                    }
                    Some(node) => self.report.copy(node, &location),
                };
            }
            Event::Scalar(text, style, anchor, tag) => {
                let is_typed = match tag.as_ref().filter(|tag| tag.is_yaml_core_schema()) {
                    Some(tag) => tag.suffix != "str",
                    None => style == ScalarStyle::Plain,
                };
                let typed = is_typed.then(|| resolve(&text)).flatten();
                (typed.unwrap_or_else(|| Value::String(text.into())), anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => (self.build_list(depth)?, anchor, tag),
            Event::MappingStart(anchor, tag) => (self.build_map(depth)?, anchor, tag),
            Event::Nothing
            | Event::StreamStart
            | Event::StreamEnd
            | Event::DocumentStart(_)
            | Event::DocumentEnd
            | Event::SequenceEnd
            | Event::MappingEnd => return self.fail(&location, "invalid YAML: expected a value"),
        };
        let mut node = Node::new(value, &location);
        if let Some(tag) = tag {
            match (tag.is_yaml_core_schema(), tag.suffix.as_str()) {
                (true, "str" | "int" | "float" | "bool" | "null" | "map" | "seq" | "merge") => {}
                (false, "reset") => node = Node { tag: Tag::Reset, ..node.derive(Value::Null) },
                (false, "override") => node.tag = Tag::Override,
                _ => self.report.error(
                    &location,
                    "unknown YAML tag: use !reset or !override, or quote a value that starts with !",
                ),
            }
        }
        if anchor != 0 {
            self.anchors.insert(anchor, self.report.copy(&node, &location)?);
        }
        Some(node)
    }

    fn build_list(&mut self, depth: usize) -> Option<Value> {
        let mut items = Vec::new();
        loop {
            match self.events.next()? {
                (Event::SequenceEnd, _) => return Some(Value::List(items)),
                event => items.push(self.build(event, depth + 1)?),
            }
        }
    }

    fn build_map(&mut self, depth: usize) -> Option<Value> {
        let mut entries: BTreeMap<String, Node> = BTreeMap::new();
        loop {
            let key = match self.events.next()? {
                (Event::MappingEnd, _) => break,
                // Keys keep their spelling, whatever type they look like.
                (Event::Scalar(text, _, 0, _), at) => Node::new(Value::String(text.into()), &at),
                event => self.build(event, depth + 1)?,
            };
            let Some(name) = key.to_text().filter(|name| name.len() <= MAX_KEY_LENGTH) else {
                let expected = format!("a string of at most {MAX_KEY_LENGTH} bytes");
                self.report.invalid("key", &key, &expected);
                return None;
            };
            let event = self.events.next()?;
            let value = Node { location: key.location, ..self.build(event, depth + 1)? };
            if let Some(first) = entries.get(&name) {
                let message =
                    format!("key {name:?} is already defined on line {}", first.location.line);
                self.report.error(&value.location, message);
            } else {
                entries.insert(name, value);
            }
        }
        // The mapping's own keys win over merged ones, and earlier sources over later ones.
        for source in entries.remove("<<").map(Node::into_items).unwrap_or_default() {
            let Value::Map(merged) = source.value else {
                self.report.invalid("merge key <<", &source, "a mapping or a list of mappings");
                continue;
            };
            for (name, value) in merged {
                entries.entry(name).or_insert(value);
            }
        }
        Some(Value::Map(entries))
    }
}

fn height(node: &Node) -> usize {
    let items = node.as_list().into_iter().flatten();
    let values = node.as_map().into_iter().flat_map(BTreeMap::values);
    items.chain(values).map(|child| 1 + height(child)).max().unwrap_or(0)
}

/// Types a plain scalar as YAML 1.2 does, with the octal numbers and underscores of YAML 1.1.
fn resolve(text: &str) -> Option<Value> {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Some(Value::Null),
        "true" | "True" | "TRUE" => return Some(Value::Bool(true)),
        "false" | "False" | "FALSE" => return Some(Value::Bool(false)),
        _ if !text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) => return None,
        _ => {}
    }
    let number = text.replace('_', "").to_ascii_lowercase();
    let unsigned = number.strip_prefix(['+', '-']).unwrap_or(&number);
    let (radix, digits) = match unsigned.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        _ => (if unsigned.starts_with('0') { 8 } else { 10 }, unsigned),
    };
    if !digits.starts_with('+')
        && let Ok(magnitude) = u64::from_str_radix(digits, radix)
    {
        let value = i128::from(magnitude) * if number.starts_with('-') { -1 } else { 1 };
        return Some(i64::try_from(value).map_or(Value::String(value.to_string()), Value::Integer));
    }
    number.parse().ok().filter(|value: &f64| value.is_finite()).map(Value::Float)
}
