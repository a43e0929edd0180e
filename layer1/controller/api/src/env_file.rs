//! Parses environment files (`.env`) as other tools and `flynn env` write them. Lines that tools
//! interpret differently are rejected with their line number.
//!
//! A line is `NAME=VALUE`, optionally after `export`. Quotes preserve whitespace, `#` and newlines.
//! Inside `"`, a backslash escapes `"`, `\` and `$`, and `\n` is a newline. Variables are never
//! expanded.

use crate::check_variable_name;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct ParseError {
    line: usize,
    reason: String,
}

/// The variables in the order of the file. Text that is pasted into a form may still have its byte order mark.
pub fn parse(text: &str) -> Result<Vec<(String, String)>, ParseError> {
    let mut text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    if !text.contains('\n') {
        text = text.replace('\r', "\n");
    }
    let mut lines = Lines { text: &text, at: 0 };
    let mut vars = Vec::new();
    while let Some(line) = lines.next_with_content() {
        let found = variable(line, lines.text);
        let (name, value, rest) =
            found.map_err(|reason| ParseError { line: lines.number(), reason })?;
        vars.push((name, value));
        lines.at = rest;
    }
    Ok(vars)
}

/// `NAME=value` and a newline, which both a shell and [`parse`] read back.
pub fn line(name: &str, value: &str) -> String {
    let is_plain = |c: char| !c.is_whitespace() && !c.is_control() && !"'\"`\\$&|;<>()".contains(c);
    if value.chars().all(is_plain) && !value.starts_with(['#', '~']) && !value.contains(":~") {
        return format!("{name}={value}\n");
    }
    format!("{name}='{}'\n", value.replace('\'', "'\\''"))
}

/// A cursor over lines. One variable may span several.
struct Lines<'a> {
    text: &'a str,
    at: usize,
}

impl Lines<'_> {
    /// Where the next line begins that is neither blank nor a comment.
    fn next_with_content(&mut self) -> Option<usize> {
        while self.at < self.text.len() {
            let line = line_of(&self.text[self.at..]);
            if !line.trim().is_empty() && !line.trim_start().starts_with('#') {
                return Some(self.at);
            }
            self.at += line.len() + 1;
        }
        None
    }

    fn number(&self) -> usize {
        1 + self.text[..self.at].matches('\n').count()
    }
}

fn line_of(text: &str) -> &str {
    text.split('\n').next().unwrap_or_default()
}

/// The variable that begins at `at`, and where the rest of the text begins.
fn variable(at: usize, text: &str) -> Result<(String, String, usize), String> {
    let line = line_of(&text[at..]);
    let Some((name, _)) = line.split_once('=') else {
        return Err(format!("{:?} has no value: expected NAME=VALUE", line.trim()));
    };
    let begin = at + name.len() + 1;
    let name = name.trim();
    let name = match name.strip_prefix("export") {
        Some(rest) if rest.starts_with([' ', '\t']) => rest.trim_start(),
        Some(_) | None => name,
    };
    check_variable_name(name)?;
    let after = text[begin..].trim_start_matches([' ', '\t']);
    let (value, length) = match after.chars().next() {
        Some(quote @ ('"' | '\'' | '`')) => quoted(after, quote, name)?,
        Some(_) | None => {
            let line = line_of(after);
            (plain(line, after.len() < text.len() - begin, name)?, line.len())
        }
    };
    let rest = text.len() - after.len() + length + 1;
    Ok((name.to_owned(), value, rest.min(text.len())))
}

/// A value without quotes: up to a comment, without trailing whitespace.
fn plain(line: &str, follows_blank: bool, name: &str) -> Result<String, String> {
    if let Some(comment) = line.strip_prefix('#').filter(|_| follows_blank) {
        if comment.starts_with([' ', '\t']) || comment.is_empty() {
            return Ok(String::new());
        }
        return Err(format!(
            "{:?} could be the value of {name} or a comment\nhint: quote the value: {name}='{}'",
            line,
            line.trim_end()
        ));
    }
    let Some(comment) = line.find(" #").into_iter().chain(line.find("\t#")).min() else {
        return Ok(line.trim_end().to_owned());
    };
    let value = &line[..comment];
    if value.matches('"').count() % 2 == 1 {
        let rest = line[comment..].trim();
        return Err(format!(
            "{rest:?} could be part of {name} or a comment\nhint: put the value in single quotes"
        ));
    }
    Ok(value.trim_end().to_owned())
}

/// A quoted value, and the bytes consumed up to the end of its last line. As in a shell, adjacent
/// quoted parts are concatenated: `'it'\''s'`.
fn quoted(text: &str, first: char, name: &str) -> Result<(String, usize), String> {
    let mut value = String::new();
    let mut rest = text;
    loop {
        let mut chars = rest.chars();
        rest = match chars.next() {
            Some('"') => double(chars.as_str(), &mut value),
            Some(quote @ ('\'' | '`')) if quote == '\'' || first == '`' => {
                let inside = chars.as_str().split_once(quote);
                inside.map(|(inside, rest)| {
                    value.push_str(inside);
                    rest
                })
            }
            Some('\\') => {
                value.extend(chars.next());
                Some(chars.as_str())
            }
            Some(_) | None => break,
        }
        .ok_or_else(|| format!("unterminated quote in the value of {name}"))?;
    }
    let line = line_of(rest);
    let after = line.trim_start();
    if !after.is_empty() && !after.starts_with('#') {
        return Err(format!("unexpected {after:?} after the closing quote of {name}"));
    }
    Ok((value, text.len() - rest.len() + line.len()))
}

/// Appends the text up to the closing `"` and returns the rest.
fn double<'a>(text: &'a str, value: &mut String) -> Option<&'a str> {
    let mut chars = text.chars();
    loop {
        match chars.next()? {
            '"' => return Some(chars.as_str()),
            '\\' => match chars.next()? {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                c @ ('"' | '\\' | '$' | '`') => value.push(c),
                other => value.extend(['\\', other]),
            },
            c => value.push(c),
        }
    }
}
