//! The syntax of `.env` and `env_file`. Messages never quote a line, which may hold a secret.

use std::collections::BTreeMap;

use crate::Location;
use crate::interpolate::{Lookup, interpolate};
use crate::report::Report;

pub(crate) type Variables = BTreeMap<String, String>;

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
        let (line, mut next) = rest.split_once('\n').unwrap_or((rest, ""));
        let statement = line.trim_start();
        if !statement.is_empty() && !statement.starts_with('#') {
            report.charge(&location, 1, 0)?;
            let separator = statement.find(|c| c == '=' || (c == ':' && !is_raw));
            let name = statement[..separator.unwrap_or(statement.len())].trim_end();
            let name = (name.strip_prefix("export"))
                .filter(|name| name.starts_with(char::is_whitespace))
                .map_or(name, str::trim_start);
            let known = |name: &str| lookup(name).or_else(|| variables.get(name).cloned());
            let is_allowed = |c: char| c.is_alphanumeric() || "_.-[]".contains(c);
            let value = if name.is_empty() || !name.chars().all(is_allowed) {
                let message = "invalid line: expected NAME=VALUE, with letters, digits, _, . or - in the name";
                report.error(&location, message);
                None
            } else if let Some(separator) = separator {
                let written = &statement[separator + 1..];
                let value = written.trim_start();
                if is_raw {
                    Some(written.trim_end_matches('\r').into())
                } else if value.starts_with(['"', '\'']) {
                    let Some((content, after)) = unquote(&rest[line.len() - value.len()..]) else {
                        report
                            .error(&location, format!("the value of {name} has no closing quote"));
                        return None;
                    };
                    next = after;
                    if value.starts_with('"') {
                        interpolate(&unescape(&content), &known, &location, report)
                    } else {
                        Some(content)
                    }
                } else {
                    let value = value.split_once(" #").map_or(value, |(value, _)| value);
                    interpolate(value.trim_end(), &known, &location, report)
                }
            } else {
                let inherited = lookup(name);
                report.charge(&location, 0, inherited.as_ref().map_or(0, String::len))?;
                inherited
            };
            variables.extend(value.map(|value| (name.to_owned(), value)));
        }
        let lines = rest[..rest.len() - next.len()].matches('\n').count();
        location.line += u32::try_from(lines).unwrap_or(0);
        rest = next;
    }
    Some(())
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
