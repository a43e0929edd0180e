//! The syntax of `.env` and `env_file`. Messages never quote a line, which may hold a secret.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::interpolate::{Lookup, interpolate};
use crate::report::Report;
use crate::{Location, text};

pub(crate) type Variables = BTreeMap<String, String>;

/// A line, or several if a quoted value continues. Another statement may follow a closing quote on its line.
enum Statement<'a> {
    /// An empty line or a comment.
    Blank,
    Invalid,
    Variable(&'a str, Written<'a>),
}

enum Written<'a> {
    /// The name stands alone.
    Inherited,
    Literal(String),
    /// It may contain references.
    Template(Cow<'a, str>),
    Unclosed,
}

/// Splits `text` into its first statement and what follows it.
fn split_statement(text: &str, is_raw: bool) -> (Statement<'_>, &str) {
    let (line, next) = text.split_once('\n').unwrap_or((text, ""));
    let statement = line.trim_start();
    if statement.is_empty() || statement.starts_with('#') {
        return (Statement::Blank, next);
    }
    let separator = statement.find(|c| c == '=' || (c == ':' && !is_raw));
    let name = statement[..separator.unwrap_or(statement.len())].trim_end();
    let name = (name.strip_prefix("export"))
        .filter(|name| name.starts_with(char::is_whitespace))
        .map_or(name, str::trim_start);
    if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
        return (Statement::Invalid, next);
    }
    let Some(separator) = separator else {
        return (Statement::Variable(name, Written::Inherited), next);
    };
    let written = &statement[separator + 1..];
    let value = written.trim_start();
    let (value, next) = if is_raw {
        (Written::Literal(written.trim_end_matches('\r').into()), next)
    } else if value.starts_with(['"', '\'']) {
        match unquote(&text[line.len() - value.len()..]) {
            None => (Written::Unclosed, next),
            Some((content, after)) if value.starts_with('"') => {
                (Written::Template(unescape(&content).into()), after)
            }
            Some((content, after)) => (Written::Literal(content), after),
        }
    } else {
        let value = value.split_once(" #").map_or(value, |(value, _)| value);
        (Written::Template(value.trim_end().into()), next)
    };
    (Statement::Variable(name, value), next)
}

/// Adds a file's variables. References resolve through `lookup` first, then to earlier variables.
/// In a raw file, values have no quotes, comments or references.
pub(crate) fn parse(
    text: &str,
    (file, is_raw): (&str, bool),
    lookup: Lookup<'_>,
    variables: &mut Variables,
    report: &mut Report,
) -> Option<()> {
    let mut rest = text;
    let mut location = Location::new(file, 1);
    while !rest.is_empty() {
        let (statement, next) = split_statement(rest, is_raw);
        match statement {
            Statement::Blank => {}
            Statement::Invalid => {
                report.charge(&location, 1, 0)?;
                let message = "invalid line: expected NAME=VALUE, with letters, digits, _, . or - in the name";
                report.error(&location, message);
            }
            Statement::Variable(name, written) => {
                report.charge(&location, 1, 0)?;
                let known = |name: &str| lookup(name).or_else(|| variables.get(name).cloned());
                let value = match written {
                    Written::Literal(value) => Some(value),
                    Written::Template(value) => interpolate(&value, &known, &location, report),
                    Written::Inherited => {
                        let inherited = lookup(name);
                        report.charge(&location, 0, inherited.as_ref().map_or(0, String::len))?;
                        inherited
                    }
                    Written::Unclosed => {
                        report
                            .error(&location, format!("the value of {name} has no closing quote"));
                        return None;
                    }
                };
                variables.extend(value.map(|value| (name.to_owned(), value)));
            }
        }
        let lines = rest[..rest.len() - next.len()].matches('\n').count();
        location.line += u32::try_from(lines).unwrap_or(0);
        rest = next;
    }
    Some(())
}

/// An env file without the statements that set `name`, or `None` if nothing is removed. With `drops_invalid`, invalid
/// lines are removed too.
pub fn without_variable(bytes: &[u8], name: &str, drops_invalid: bool) -> Option<String> {
    let original = kit_text::decode_lossy(bytes);
    let normalized = text::normalize(&original);
    let offset = |rest: &str| original.len() - rest.len();
    let mut rest = normalized.as_str();
    let mut kept = String::new();
    let mut starts_line = true;
    while !rest.is_empty() {
        let (statement, mut next) = split_statement(rest, false);
        let is_removed = match statement {
            Statement::Blank => false,
            Statement::Invalid => drops_invalid,
            // The value has no end. The search for one also must not be repeated for every line.
            Statement::Variable(_, Written::Unclosed) => {
                next = "";
                rest.contains(name)
            }
            Statement::Variable(found, _) => found == name,
        };
        let is_line_end = |next: &str| rest[..rest.len() - next.len()].ends_with('\n');
        if !is_removed {
            kept += &original[offset(rest)..offset(next)];
            starts_line = is_line_end(next);
        } else {
            // A comment after the closing quote goes with its statement.
            if let (false, (Statement::Blank, after)) =
                (is_line_end(next), split_statement(next, false))
            {
                next = after;
            }
            if !starts_line && is_line_end(next) {
                kept += &original[offset(next) - 1..offset(next)];
                starts_line = true;
            }
        }
        rest = next;
    }
    (kept.len() < original.len()).then_some(kept)
}

/// Splits `text`, which starts with a quote, into the quoted content and what follows it.
fn unquote(text: &str) -> Option<(String, &str)> {
    let mut chars = text.chars();
    let quote = chars.next()?;
    let mut content = String::new();
    loop {
        match chars.next()? {
            '\\' => match chars.next()? {
                escaped if escaped == quote => content.push(quote),
                other => content.extend(['\\', other]),
            },
            c if c == quote => return Some((content, chars.as_str())),
            c => content.push(c),
        }
    }
}

fn unescape(mut text: &str) -> String {
    let mut output = String::new();
    while let Some((before, after)) = text.split_once('\\') {
        output.push_str(before);
        let octal = after.strip_prefix('0').and_then(|digits| digits.get(..3));
        if let Some(byte) = octal.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            output.push(byte.into());
            text = &after[4..];
            continue;
        }
        let (replacement, length) = match after.chars().next() {
            Some('a') => ("\x07", 1),
            Some('b') => ("\x08", 1),
            Some('f') => ("\x0c", 1),
            Some('n') => ("\n", 1),
            Some('r') => ("\r", 1),
            Some('t') => ("\t", 1),
            Some('v') => ("\x0b", 1),
            Some('\\') => ("\\", 1),
            Some('$') => ("$$", 1),
            _ => ("\\", 0),
        };
        output.push_str(replacement);
        text = &after[length..];
    }
    output + text
}
