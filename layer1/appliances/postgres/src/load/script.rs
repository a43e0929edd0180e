//! Splits the plain-text output of `pg_dump` into statements and `COPY` data.

use std::io::{self, BufRead, BufReader, Read};

use flate2::bufread::MultiGzDecoder;

/// The longest statement that is held in memory. `COPY` data is streamed and has no limit.
const MAX_STATEMENT: usize = 256 << 20;
const COPY_CHUNK: usize = 256 << 10;
const GZIP_MAGIC: u8 = 0x1f;

/// A dump that is being read.
pub(super) struct Script {
    input: Box<dyn BufRead + Send>,
    /// Set while the data of a `COPY` statement follows.
    in_copy: bool,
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
        Ok(Self { input, in_copy: false, at_line_start: true })
    }

    /// Whether the last statement was a `COPY` whose data has not been read to its end.
    pub(super) fn in_copy(&self) -> bool {
        self.in_copy
    }

    /// Returns the next statement. Comments, psql commands and unread `COPY` data are skipped.
    pub(super) fn next_statement(&mut self) -> io::Result<Option<Vec<u8>>> {
        while self.next_data()?.is_some() {}
        let (mut statement, mut lexer) = (Vec::new(), Lexer::default());
        loop {
            let start = statement.len();
            let count = self.read_line(MAX_STATEMENT - start, &mut statement)?;
            if statement.len() >= MAX_STATEMENT {
                return Err(io::Error::other("the dump has a statement of more than 256 MiB"));
            }
            if count == 0 {
                return if start == 0 { Ok(None) } else { Err(truncated()) };
            }
            let line = &statement[start..];
            if start == 0 && matches!(line.trim_ascii(), [] | [b'\\', ..] | [b'-', b'-', ..]) {
                statement.clear();
            } else if lexer.ends_statement(line) {
                statement.truncate(statement.trim_ascii_end().len());
                self.in_copy =
                    statement.starts_with(b"COPY ") && statement.ends_with(b" FROM stdin;");
                return Ok(Some(statement));
            }
        }
    }

    /// Returns the next chunk of the current `COPY` statement's data.
    pub(super) fn next_data(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut chunk = Vec::new();
        while self.in_copy && chunk.len() < COPY_CHUNK {
            let start = chunk.len();
            if self.read_line(COPY_CHUNK, &mut chunk)? == 0 {
                return Err(truncated());
            }
            if self.at_line_start && chunk[start..] == *b"\\.\n" {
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

/// Finds the semicolon that ends a statement.
///
/// It relies on the way `pg_dump` writes SQL: a statement ends at the end of a line, a quote is escaped by doubling it,
/// keywords are the only unquoted words in upper case, and comments occur only between statements or inside quotes.
#[derive(Default)]
struct Lexer {
    /// The delimiter that ends the open string, quoted identifier or dollar quote.
    closing: Option<Vec<u8>>,
    parentheses: usize,
    /// The depth of `BEGIN ATOMIC … END`, and of `CASE … END` within it.
    blocks: usize,
}

impl Lexer {
    fn ends_statement(&mut self, mut line: &[u8]) -> bool {
        let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_' || *byte >= 0x80;
        while let Some(&first) = line.first() {
            let mut length = 1;
            match (&self.closing, first) {
                (Some(closing), _) if line.starts_with(closing) => {
                    length = closing.len();
                    self.closing = None;
                }
                (Some(_), _) => {}
                (None, b'\'' | b'"') => self.closing = Some(vec![first]),
                (None, b'$') => {
                    let tag = line[1..].iter().take_while(|byte| is_word(byte)).count();
                    if line.get(tag + 1) == Some(&b'$') {
                        length = tag + 2;
                        self.closing = Some(line[..length].to_vec());
                    }
                }
                (None, b'(') => self.parentheses += 1,
                (None, b')') => self.parentheses = self.parentheses.saturating_sub(1),
                (None, b';') if self.parentheses == 0 && self.blocks == 0 => {
                    if line[1..].trim_ascii().is_empty() {
                        return true;
                    }
                }
                (None, _) if is_word(&first) => {
                    length = line.iter().take_while(|byte| is_word(byte)).count();
                    match &line[..length] {
                        b"ATOMIC" => self.blocks += 1,
                        b"CASE" if self.blocks > 0 => self.blocks += 1,
                        b"END" => self.blocks = self.blocks.saturating_sub(1),
                        _ => {}
                    }
                }
                (None, _) => {}
            }
            line = &line[length..];
        }
        false
    }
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
