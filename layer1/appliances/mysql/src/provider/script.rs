//! Splits SQL text into statements, as the `mariadb` client does. No client command but DELIMITER is interpreted.

use crate::wire::ESCAPING_QUOTES;

/// A part of a script.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Item {
    /// A comment line between statements.
    Comment(String),
    /// A statement without its delimiter, and the number of its first line.
    Statement(u64, Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Context {
    Code,
    Quoted(u8),
    BlockComment,
}

#[derive(Debug)]
pub(super) struct Splitter {
    /// The quotes within which a backslash is an escape character. They depend on the SQL mode.
    pub(super) escaping_quotes: &'static [u8],
    delimiter: Vec<u8>,
    context: Context,
    /// The unfinished statement. Comments before it are left out.
    statement: Vec<u8>,
    line: u64,
    first_line: u64,
}

impl Splitter {
    pub(super) fn new() -> Self {
        Self {
            escaping_quotes: ESCAPING_QUOTES,
            delimiter: b";".to_vec(),
            context: Context::Code,
            statement: Vec::new(),
            line: 0,
            first_line: 0,
        }
    }

    /// The size of the unfinished statement.
    pub(super) fn pending(&self) -> usize {
        self.statement.len()
    }

    /// Whether the text may end here.
    pub(super) fn is_complete(&self) -> bool {
        self.statement.is_empty() && self.context == Context::Code
    }

    /// Takes the next line with its line break, and yields what it completes. One line may have millions of statements.
    pub(super) fn push(&mut self, mut line: &[u8]) -> impl Iterator<Item = Item> {
        self.line += 1;
        if self.line == 1 {
            line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
        }
        if self.is_complete() {
            let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
            if words.next().is_some_and(|word| word.eq_ignore_ascii_case(b"DELIMITER"))
                && let Some(delimiter) = words.next()
            {
                self.delimiter = delimiter.to_vec();
                line = &[];
            }
        }
        std::iter::from_fn(move || self.next_item(&mut line))
    }

    fn next_item(&mut self, line: &mut &[u8]) -> Option<Item> {
        while !line.is_empty() {
            let is_inside = !self.statement.is_empty();
            if self.context == Context::Code && line.starts_with(&self.delimiter) {
                *line = &line[self.delimiter.len()..];
                if is_inside {
                    return Some(Item::Statement(
                        self.first_line,
                        std::mem::take(&mut self.statement),
                    ));
                }
                continue;
            }
            if self.context == Context::Code && !is_inside && is_line_comment(line) {
                let comment = String::from_utf8_lossy(std::mem::take(line));
                return Some(Item::Comment(comment.trim().to_owned()));
            }
            let (length, is_code) = self.advance(line);
            if is_code && !is_inside {
                self.first_line = self.line;
            }
            if is_code || is_inside {
                self.statement.extend_from_slice(&line[..length]);
            }
            *line = &line[length..];
        }
        None
    }

    /// The length of the next piece of a line, and whether it is more than space or a comment.
    fn advance(&mut self, line: &[u8]) -> (usize, bool) {
        match self.context {
            Context::Quoted(quote) => {
                let end = closing_quote(line, quote, self.escaping_quotes);
                self.context = end.map_or(self.context, |_| Context::Code);
                (end.unwrap_or(line.len()), true)
            }
            Context::BlockComment => {
                let end = comment_end(line);
                self.context = end.map_or(self.context, |_| Context::Code);
                (end.unwrap_or(line.len()), false)
            }
            Context::Code if is_line_comment(line) => (line.len(), false),
            Context::Code if is_block_comment(line) => {
                self.context = Context::BlockComment;
                (2, false)
            }
            Context::Code => {
                if matches!(line[0], b'\'' | b'"' | b'`') {
                    self.context = Context::Quoted(line[0]);
                }
                // Long runs of digits are common in rows.
                let is_plain = |byte: &&u8| byte.is_ascii_hexdigit() && **byte != self.delimiter[0];
                (line.iter().take_while(is_plain).count().max(1), !line[0].is_ascii_whitespace())
            }
        }
    }
}

pub(super) fn is_line_comment(text: &[u8]) -> bool {
    matches!(text, [b'#', ..] | [b'-', b'-'] | [b'-', b'-', ..=b' ', ..])
}

/// The server executes comments that start with `/*!` or `/*M!`, except the client's sandbox command.
pub(super) fn is_block_comment(text: &[u8]) -> bool {
    match text {
        [b'/', b'*', b'!', version @ ..] | [b'/', b'*', b'M', b'!', version @ ..] => {
            version.starts_with(b"999999")
        }
        _ => text.starts_with(b"/*"),
    }
}

/// The offset after the end of a block comment.
pub(super) fn comment_end(text: &[u8]) -> Option<usize> {
    text.windows(2).position(|pair| pair == b"*/").map(|at| at + 2)
}

/// The offset after the closing quote, in text that follows the opening one.
pub(super) fn closing_quote(text: &[u8], quote: u8, escaping_quotes: &[u8]) -> Option<usize> {
    let mut at = 0;
    while at < text.len() {
        match text[at] {
            byte if byte == quote => return Some(at + 1),
            b'\\' if escaping_quotes.contains(&quote) => at += 2,
            _ => at += 1,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str) -> (Vec<String>, bool) {
        let mut splitter = Splitter::new();
        let items = text
            .split_inclusive('\n')
            .flat_map(|line| splitter.push(line.as_bytes()).collect::<Vec<_>>());
        let texts = items.map(|item| match item {
            Item::Comment(text) => text,
            Item::Statement(line, sql) => format!("{line}: {}", String::from_utf8(sql).unwrap()),
        });
        (texts.collect(), splitter.is_complete())
    }

    #[test]
    fn delimiters_count_only_outside_quotes_and_comments() {
        let text = "\u{feff}/*M!999999\\- enable the sandbox mode */ \n-- it's\n/* a;\n*/ A 'x;\\';\n''', `\\`; B 1--1;;\n\
                    delimiter $$\nC; # it's $$\nD$$\nDELIMITER ;\n/*!40101 E */;\n";
        let expected = [
            "-- it's",
            "4: A 'x;\\';\n''', `\\`",
            "5: B 1--1",
            "7: C; # it's $$\nD",
            "10: /*!40101 E */",
        ];
        assert_eq!(split(text), (expected.map(str::to_owned).into(), true));
    }

    #[test]
    fn text_that_ends_inside_a_statement_is_incomplete() {
        for text in ["A; B", "A 'x;\n", "A; /* x"] {
            assert!(!split(text).1, "{text}");
        }
    }
}
