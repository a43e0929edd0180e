//! Splits a plain-text dump into statements, `COPY` data, comments and psql meta-commands.

use std::io::{self, BufRead, BufReader, Read};

use flate2::bufread::MultiGzDecoder;

use super::lexer::{Lexer, Token};

/// The longest statement that is held in memory. `COPY` data is streamed and has no limit.
const MAX_STATEMENT: usize = 256 << 20;
/// How much of a comment or meta-command is returned.
const MAX_COMMAND: usize = 4096;
const COPY_CHUNK: usize = 256 << 10;
const GZIP_MAGIC: u8 = 0x1f;

/// A part of a dump.
pub(super) enum Item {
    Statement(Statement),
    /// A comment line between statements.
    Comment(String),
    /// A line with a psql meta-command.
    Command(String),
}

pub(super) struct Statement {
    pub(super) sql: Vec<u8>,
    /// See [`Lexer::into_words`].
    pub(super) words: Vec<String>,
    /// False for a last statement without a semicolon.
    is_terminated: bool,
}

/// A dump that is being read.
pub(super) struct Script {
    input: Box<dyn BufRead + Send>,
    /// The current line of SQL, and how much of it was consumed.
    line: Vec<u8>,
    position: usize,
    /// Whether a backslash is an escape in ordinary strings.
    pub(super) has_escapes: bool,
    /// The major version of the dumped server, once its comment was read.
    pub(super) version: Option<u32>,
    /// Set while the data of a `COPY` statement follows.
    in_copy: bool,
    /// The first chunk of that data, if it was read ahead.
    first_rows: Option<Vec<u8>>,
    at_line_start: bool,
}

impl Script {
    /// Reads a dump, which may be compressed with gzip.
    pub(super) fn new(input: impl Read + Send + 'static) -> io::Result<Self> {
        let mut input = BufReader::with_capacity(COPY_CHUNK, input);
        let input: Box<dyn BufRead + Send> = if input.fill_buf()?.first() == Some(&GZIP_MAGIC) {
            Box::new(BufReader::with_capacity(COPY_CHUNK, MultiGzDecoder::new(input)))
        } else {
            Box::new(input)
        };
        Ok(Self {
            input,
            line: Vec::new(),
            position: 0,
            has_escapes: false,
            version: None,
            in_copy: false,
            first_rows: None,
            at_line_start: true,
        })
    }

    /// Whether the last statement was a `COPY` whose data has not been read to its end.
    pub(super) fn in_copy(&self) -> bool {
        self.in_copy || self.first_rows.is_some()
    }

    /// Whether the last statement was a `COPY` without rows. It need not run, and often cannot: `pg_dump` writes one for
    /// each configuration table of an extension, with the columns of the dumped server's version.
    pub(super) fn is_empty_copy(&mut self) -> io::Result<bool> {
        if !self.in_copy() {
            return Ok(false);
        }
        self.first_rows = self.next_data()?;
        Ok(self.first_rows.is_none())
    }

    /// Returns the next statement. Comments, psql commands and unread `COPY` data are skipped.
    pub(super) fn next_statement(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            match self.next_item()? {
                Some(Item::Statement(Statement { sql, is_terminated, .. })) => {
                    return if is_terminated { Ok(Some(sql)) } else { Err(truncated()) };
                }
                Some(Item::Comment(_) | Item::Command(_)) => {}
                None => return Ok(None),
            }
        }
    }

    /// Unread `COPY` data is skipped.
    pub(super) fn next_item(&mut self) -> io::Result<Option<Item>> {
        while self.next_data()?.is_some() {}
        let (mut sql, mut lexer) = (Vec::new(), Lexer::new(self.has_escapes));
        let is_terminated = loop {
            if self.position == self.line.len() && !self.next_line(MAX_STATEMENT - sql.len())? {
                break false;
            }
            let (token, length) = lexer.next(&self.line[self.position..]);
            let text = &self.line[self.position..][..length];
            self.position += length;
            let line =
                || String::from_utf8_lossy(&text[..length.min(MAX_COMMAND)]).trim_end().to_owned();
            match token {
                Token::Comment if sql.is_empty() => {
                    let comment = line();
                    self.version = super::downgrade::dumped_version(&comment).or(self.version);
                    return Ok(Some(Item::Comment(comment)));
                }
                Token::Command if sql.is_empty() => return Ok(Some(Item::Command(line()))),
                Token::Command => {
                    return Err(io::Error::other(format!(
                        "the dump contains the psql meta-command {} within a statement",
                        super::one_line(&line())
                    )));
                }
                Token::Space | Token::End if sql.is_empty() => continue,
                Token::Space | Token::Comment | Token::Text | Token::End => {
                    sql.extend_from_slice(text);
                }
            }
            if token == Token::End {
                break true;
            }
        };
        if lexer.is_open() {
            return Err(truncated());
        }
        let words = lexer.into_words();
        self.in_copy = words.first().is_some_and(|word| word == "copy")
            && words.windows(2).any(|pair| pair == ["from", "stdin"]);
        Ok((!sql.is_empty()).then_some(Item::Statement(Statement { sql, words, is_terminated })))
    }

    /// Returns false at the end of the dump.
    fn next_line(&mut self, limit: usize) -> io::Result<bool> {
        self.line.clear();
        self.position = 0;
        let count = (&mut self.input).take(limit as u64).read_until(b'\n', &mut self.line)?;
        if count == limit {
            return Err(io::Error::other("the dump has a statement or line of more than 256 MiB"));
        }
        Ok(count > 0)
    }

    /// Returns the next chunk of the current `COPY` statement's data.
    pub(super) fn next_data(&mut self) -> io::Result<Option<Vec<u8>>> {
        if let Some(rows) = self.first_rows.take() {
            return Ok(Some(rows));
        }
        let mut chunk = Vec::new();
        while self.in_copy && chunk.len() < COPY_CHUNK {
            let start = chunk.len();
            if self.read_line(COPY_CHUNK, &mut chunk)? == 0 {
                return Err(truncated());
            }
            if self.at_line_start && matches!(&chunk[start..], b"\\.\n" | b"\\.\r\n" | b"\\.") {
                chunk.truncate(start);
                self.in_copy = false;
            } else {
                self.at_line_start = chunk.ends_with(b"\n");
            }
        }
        Ok((!chunk.is_empty()).then_some(chunk))
    }

    fn read_line(&mut self, limit: usize, into: &mut Vec<u8>) -> io::Result<usize> {
        (&mut self.input).take(limit as u64).read_until(b'\n', into)
    }
}

fn truncated() -> io::Error {
    io::Error::new(
        io::ErrorKind::UnexpectedEof,
        "the dump is truncated in the middle of a statement",
    )
}

/// Splits `text` after its first identifier, which is returned without its quotes.
pub(super) fn split_identifier(text: &str) -> Option<(String, &str)> {
    let Some(mut rest) = text.strip_prefix('"') else {
        let end = text.find([' ', ';']).unwrap_or(text.len());
        return (end > 0).then(|| (text[..end].to_owned(), &text[end..]));
    };
    let mut name = String::new();
    loop {
        let (part, after) = rest.split_once('"')?;
        name.push_str(part);
        let Some(more) = after.strip_prefix('"') else { return Some((name, after)) };
        name.push('"');
        rest = more;
    }
}

/// The table of `COPY table (columns) FROM stdin;`, and its columns in their parentheses.
pub(super) fn copy_target(sql: &str) -> (&str, &str) {
    let target = sql.trim_start_matches("COPY ").trim_end_matches(" FROM stdin;");
    let mut is_quoted = false;
    let ends_table = |character: char| {
        is_quoted ^= character == '"';
        character == ' ' && !is_quoted
    };
    target.split_once(ends_table).unwrap_or((target, ""))
}

pub(super) fn quote_identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(text: &str) -> Script {
        Script::new(io::Cursor::new(text.to_owned())).unwrap()
    }

    #[test]
    fn quoted_text_does_not_end_a_statement() {
        let statements = [
            "COMMENT ON TABLE \"a;\n\"\"b\" IS 'it''s;\n\\connect x\n-- \\';",
            "CREATE FUNCTION f() AS $_$ a;\n$$;\nCREATE DATABASE x;\n$_$;",
            "CREATE FUNCTION g(begin integer)\nBEGIN ATOMIC\n SELECT CASE WHEN $1 THEN 1 END;\nEND;",
            "CREATE FUNCTION h() BEGIN ATOMIC\n SELECT t.begin, begin atomic FROM t;\nEND;",
            "SELECT E'\\';', /* ; /* ' */ ; */ a$b$ -- it's;\n FROM t;",
            "CREATE RULE r AS ON INSERT TO t DO ( SELECT 1;\n SELECT 2;\n);",
        ];
        let mut script = script(&format!("\\restrict k\n{}\n", statements.join("\n\n-- it's\n")));
        for expected in statements {
            assert_eq!(script.next_statement().unwrap().unwrap(), expected.as_bytes());
        }
        assert_eq!(script.next_statement().unwrap(), None);
    }

    #[test]
    fn copy_data_ends_only_at_a_line_with_the_marker() {
        let rows = format!("{}\\.\nSELECT 1;\n", "x".repeat(COPY_CHUNK));
        let copy = format!("COPY t (a) FROM stdin;\n{rows}\\.\n");
        let mut script = script(&format!("{copy}{copy}SELECT 2;\n"));
        script.next_statement().unwrap();
        let data: Vec<_> = std::iter::from_fn(|| script.next_data().unwrap()).flatten().collect();
        assert_eq!(data, rows.as_bytes());
        script.next_statement().unwrap();
        assert_eq!(script.next_statement().unwrap().unwrap(), b"SELECT 2;");
    }

    #[test]
    fn a_truncated_dump_is_an_error() {
        assert!(script("SELECT 'a;\n").next_statement().is_err());
        let mut copy = script("COPY t (a) FROM stdin;\n1\n");
        copy.next_statement().unwrap();
        assert!(copy.next_statement().is_err());
    }

    #[test]
    fn identifiers_are_unquoted() {
        assert_eq!(split_identifier("a b"), Some(("a".to_owned(), " b")));
        assert_eq!(split_identifier("\"a \"\"b\";"), Some(("a \"b".to_owned(), ";")));
        assert_eq!(split_identifier("\"a"), None);
        assert_eq!(copy_target("COPY s.\"a (b\" (c, d) FROM stdin;"), ("s.\"a (b\"", "(c, d)"));
    }
}
