//! Values with a syntax of their own: commands, durations, port ranges and file modes.

use std::time::Duration;

use crate::{Node, Value};

/// A command line, split as Docker does.
pub(crate) struct Words {
    pub(crate) words: Vec<String>,
    /// An unquoted shell operator ended the command early.
    pub(crate) is_truncated: bool,
}

/// Returns `None` if quotes or parentheses are unbalanced.
pub(crate) fn split_command(text: &str) -> Option<Words> {
    let (mut words, mut word) = (Vec::new(), None::<String>);
    let (mut closing, mut is_truncated) = (None, false);
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (c, closing) {
            ('\\', _) if closing != Some('\'') => {
                word.get_or_insert_default().push(match chars.next()? {
                    'n' => '\n',
                    't' => '\t',
                    other => other,
                })
            }
            (' ' | '\t' | '\r' | '\n', None) => words.extend(word.take()),
            ('"' | '\'', None) => closing = Some(c),
            ('"' | '\'', Some(quote)) if quote == c => {
                word.get_or_insert_default();
                closing = None;
            }
            (';' | '&' | '|' | '<' | '>', None) => {
                // The number before `>` is a file descriptor.
                word.take_if(|word| c == '>' && word.starts_with(|c: char| c.is_ascii_digit()));
                is_truncated = !chars.as_str().trim().is_empty();
                break;
            }
            ('(', None) if word.as_ref().is_some_and(|word| word.ends_with('$')) => {
                word.get_or_insert_default().push(c);
                closing = Some(')');
            }
            ('(' | ')', None) => return None,
            _ => {
                word.get_or_insert_default().push(c);
                closing =
                    if closing == Some(c) { None } else { closing.or((c == '`').then_some(c)) };
            }
        }
    }
    words.extend(word);
    closing.is_none().then_some(Words { words, is_truncated })
}

/// Parses numbers with units, as in `1m30s` or `1.5h`.
pub(crate) fn parse_duration(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let is_number = |c: char| c.is_ascii_digit() || c == '.';
    let (mut rest, mut nanoseconds) = (text, 0.0);
    loop {
        let (number, after) = rest.split_at(rest.find(|c| !is_number(c))?);
        let (unit, after) = after.split_at(after.find(is_number).unwrap_or(after.len()));
        let scale = match unit {
            "ns" => 1.0,
            "us" | "µs" | "μs" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3_600e9,
            "d" => 86_400e9,
            "w" => 604_800e9,
            _ => return None,
        };
        nanoseconds += number.parse::<f64>().ok()? * scale;
        rest = after;
        if rest.is_empty() {
            return (nanoseconds < 9e18).then(|| Duration::from_nanos(nanoseconds.round() as u64));
        }
    }
}

/// Parses `80` or `8000-8010`.
pub(crate) fn parse_port_range(text: &str) -> Option<(u16, u16)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some((first.parse().ok()?, last.parse().ok()?)).filter(|(first, last)| first <= last)
}

/// YAML has already converted an octal number; in a string, the digits are octal.
pub(crate) fn parse_mode(node: &Node) -> Option<u32> {
    let mode = if let Value::Integer(mode) = node.value {
        u32::try_from(mode).ok()
    } else {
        u32::from_str_radix(node.as_str()?.trim_start_matches("0o"), 8).ok()
    };
    mode.filter(|mode| *mode <= 0o7777)
}
