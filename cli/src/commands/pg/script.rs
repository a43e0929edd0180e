//! Filters a plain SQL dump for another server: statements that depend on the source's roles, privileges and settings
//! are skipped, and everything else is copied unchanged.
//!
//! The input is tokenized like psql does, so that text inside a function, a string or table data is never mistaken
//! for a statement.

use std::io::{self, BufRead, Write};

use super::statement::{Action, classify, is_attempted};

/// Longer statements are never skipped, so they are not buffered.
const MAX_BUFFERED: usize = 64 << 10;
/// Runs before the first rows of a dump, as in a cluster restore.
pub(super) const SUSPEND: &str =
    include_str!("../../../../layer1/appliances/postgres/src/load/suspend.sql");
/// Runs after the last rows.
pub(super) const RESUME: &str = include_str!("resume.sql");
/// Runs the statements that create indexes and constraints, and warns of those that do not fit the rows.
pub(super) const ATTEMPT: &str = include_str!("attempt.sql");
/// Ends the rows of a table.
const LAST_ROW: &[u8] = br"\.";

/// Copies a script. Fails on a truncated script and on the output of pg_dumpall.
pub(super) fn copy(mut input: impl BufRead, output: &mut dyn Write) -> io::Result<()> {
    let mut script = Script::new(output);
    loop {
        let piece = input.fill_buf()?;
        if piece.is_empty() {
            return script.end();
        }
        let mut rest = piece;
        while let Some(byte) = rest.first() {
            let count = if matches!(script.text, Text::Rows { .. }) {
                script.rows(rest)?
            } else {
                script.push(*byte)?;
                1
            };
            rest = &rest[count..];
        }
        let count = piece.len();
        input.consume(count);
    }
}

struct Script<'a> {
    output: &'a mut dyn Write,
    /// The buffered part of a statement that may be skipped.
    held: Vec<u8>,
    /// Whether the current statement can still be skipped.
    is_buffering: bool,
    text: Text,
    words: Words,
    /// Whether the last string had escapes: `''` in it looks like its end.
    escapes: bool,
    /// pg_dump's first comment was seen, and its last one not yet.
    is_unfinished: bool,
    /// Whether [`SUSPEND`] was written, and [`RESUME`] not yet.
    is_suspended: bool,
}

/// What the next byte belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Text {
    Sql,
    /// Between quotes; with a backslash as an escape or not, and whether one was the last byte.
    Quoted {
        quote: u8,
        escapes: bool,
        escaped: bool,
    },
    /// Between `$tag$` and the same.
    Dollar {
        tag: Vec<u8>,
        end: Vec<u8>,
    },
    /// A comment up to the end of the line.
    Comment,
    /// A block comment, which may be nested.
    Block {
        depth: u32,
        last: u8,
    },
    /// A psql meta-command, up to the end of the line.
    Command,
    /// The rows of `COPY … FROM stdin`; the current line's first bytes.
    Rows {
        line: Vec<u8>,
    },
}

impl<'a> Script<'a> {
    fn new(output: &'a mut dyn Write) -> Self {
        Self {
            output,
            held: Vec::new(),
            is_buffering: true,
            text: Text::Sql,
            words: Words::default(),
            escapes: false,
            is_unfinished: false,
            is_suspended: false,
        }
    }

    /// Copies rows up to the end of a line. Returns the number of bytes.
    fn rows(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let end = bytes.iter().position(|byte| *byte == b'\n').map(|at| at + 1);
        let count = end.unwrap_or(bytes.len());
        self.output.write_all(&bytes[..count])?;
        if let Text::Rows { line } = &mut self.text {
            let seen = bytes[..count].iter().filter(|byte| !b"\r\n".contains(byte));
            line.extend(seen.take(LAST_ROW.len() + 1));
            match (end, line == LAST_ROW) {
                (Some(_), true) => self.text = Text::Sql,
                (Some(_), false) => line.clear(),
                (None, _) => {}
            }
        }
        Ok(count)
    }

    fn push(&mut self, byte: u8) -> io::Result<()> {
        self.held.push(byte);
        if !self.is_buffering || self.held.len() > MAX_BUFFERED {
            self.is_buffering = false;
            self.release()?;
        }
        self.step(byte)
    }

    /// Writes the buffered bytes.
    fn release(&mut self) -> io::Result<()> {
        self.output.write_all(&self.held)?;
        self.held.clear();
        Ok(())
    }

    fn step(&mut self, byte: u8) -> io::Result<()> {
        match &mut self.text {
            Text::Sql => return self.sql(byte),
            Text::Quoted { escapes: true, escaped, .. } if *escaped || byte == b'\\' => {
                *escaped = !*escaped
            }
            Text::Quoted { quote, .. } if byte == *quote => self.text = Text::Sql,
            Text::Dollar { tag, end } => {
                end.push(byte);
                if end.len() > tag.len() {
                    end.remove(0);
                }
                if end == tag {
                    self.text = Text::Sql;
                }
            }
            Text::Comment if byte == b'\n' => {
                self.text = Text::Sql;
                return self.between();
            }
            Text::Block { depth, last } => {
                match (*last, byte) {
                    (b'/', b'*') => (*depth, *last) = (*depth + 1, 0),
                    (b'*', b'/') => (*depth, *last) = (*depth - 1, 0),
                    _ => *last = byte,
                }
                if *depth == 0 {
                    self.text = Text::Sql;
                    return self.between();
                }
            }
            Text::Command if byte == b'\n' => {
                self.text = Text::Sql;
                return self.command();
            }
            Text::Quoted { .. } | Text::Comment | Text::Command | Text::Rows { .. } => {}
        }
        Ok(())
    }

    fn sql(&mut self, byte: u8) -> io::Result<()> {
        let (before, is_first) = (self.words.last, self.words.is_start);
        let ended_word = self.words.push(byte);
        match byte {
            b'\'' => {
                let continues = before == byte && self.escapes;
                self.escapes = ended_word.eq_ignore_ascii_case(b"e") || continues;
                self.text = Text::Quoted { quote: byte, escapes: self.escapes, escaped: false };
            }
            b'"' => self.text = Text::Quoted { quote: byte, escapes: false, escaped: false },
            b'-' if before == b'-' => self.text = Text::Comment,
            b'*' if before == b'/' => self.text = Text::Block { depth: 1, last: 0 },
            b'$' => {
                if let Some(tag) = self.words.dollar_tag() {
                    self.text = Text::Dollar { tag, end: Vec::new() };
                }
            }
            b'\\' if is_first => self.text = Text::Command,
            b';' if self.words.is_complete() => return self.statement(),
            _ => {}
        }
        Ok(())
    }

    /// Handles the end of a comment. Between statements, it is written immediately.
    fn between(&mut self) -> io::Result<()> {
        self.words.comment();
        if !self.words.is_start {
            return Ok(());
        }
        match String::from_utf8_lossy(&self.held).trim() {
            "-- PostgreSQL database dump" => self.is_unfinished = true,
            "-- PostgreSQL database dump complete" => {
                self.is_unfinished = false;
                self.resume()?;
            }
            comment
                if comment.starts_with("-- Data for Name: ")
                    && self.is_unfinished
                    && !self.is_suspended =>
            {
                self.is_suspended = true;
                write!(self.output, "\n{SUSPEND}")?;
            }
            "-- PostgreSQL database cluster dump" => {
                return invalid(
                    "the output of pg_dumpall is not supported: dump one database with pg_dump",
                );
            }
            _ => {}
        }
        self.release()
    }

    fn statement(&mut self) -> io::Result<()> {
        let begins_rows = self.words.begins_rows();
        self.words = Words::default();
        if std::mem::replace(&mut self.is_buffering, true) {
            let statement = String::from_utf8_lossy(&self.held);
            match classify(&statement) {
                Action::Keep if self.is_unfinished && is_attempted(&statement) => self.attempt()?,
                Action::Keep => self.release()?,
                Action::Skip => self.held.clear(),
                Action::Replace(other) => {
                    self.held.clear();
                    self.output.write_all(other.as_bytes())?;
                }
            }
        } else {
            self.release()?;
        }
        if begins_rows {
            // The rest of the line is empty; rows begin on the next.
            self.text = Text::Rows { line: b"rest".to_vec() };
        }
        Ok(())
    }

    fn resume(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.is_suspended) {
            write!(self.output, "\n{RESUME}")?;
        }
        Ok(())
    }

    /// Passes the buffered statement to [`ATTEMPT`].
    fn attempt(&mut self) -> io::Result<()> {
        self.resume()?;
        let (statement, mut tag) = (String::from_utf8_lossy(&self.held), "$flynn".to_owned());
        while statement.contains(&tag) {
            tag.push('_');
        }
        write!(self.output, "\nSELECT pg_catalog.set_config('flynn.statements', {tag}$")?;
        self.release()?;
        write!(self.output, "{tag}$, true);\n{ATTEMPT}")
    }

    /// Skips the meta-commands that pg_dump writes. Others are rejected, because they would run in the cluster rather
    /// than on the user's machine.
    fn command(&mut self) -> io::Result<()> {
        let line = String::from_utf8_lossy(&self.held).trim().to_owned();
        self.held.clear();
        self.words = Words::default();
        let word = line.split_whitespace().next().unwrap_or_default();
        if [r"\connect", r"\c", r"\restrict", r"\unrestrict"].contains(&word) {
            return Ok(());
        }
        invalid(&format!(
            "the dump contains the psql meta-command {line}: run it with flynn pg psql < FILE"
        ))
    }

    fn end(mut self) -> io::Result<()> {
        if self.is_unfinished || !matches!(self.text, Text::Sql | Text::Comment) {
            return invalid("the dump is truncated");
        }
        let is_between = self.words.is_start || self.text == Text::Comment;
        self.release()?;
        // The last statement may lack its semicolon.
        self.output.write_all(if is_between { b"\n" } else { b"\n;\n" })
    }
}

fn invalid(why: &str) -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::InvalidData, why))
}

/// Tracks the keywords that determine where the current statement ends.
#[derive(Debug)]
struct Words {
    last: u8,
    /// Only whitespace was read so far.
    is_start: bool,
    word: Vec<u8>,
    /// How many words there were, and whether the first ones create a function.
    count: usize,
    creates: bool,
    is_function: bool,
    copies: bool,
    from: bool,
    stdin: bool,
    /// Open parentheses, and open blocks of a function whose body is SQL.
    parentheses: u32,
    blocks: u32,
}

impl Default for Words {
    fn default() -> Self {
        Self {
            last: b'\n',
            is_start: true,
            word: Vec::new(),
            count: 0,
            creates: false,
            is_function: false,
            copies: false,
            from: false,
            stdin: false,
            parentheses: 0,
            blocks: 0,
        }
    }
}

impl Words {
    /// Consumes a byte. Returns the word that it terminates.
    fn push(&mut self, byte: u8) -> Vec<u8> {
        self.last = byte;
        self.is_start &= byte.is_ascii_whitespace();
        if byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'$' || !byte.is_ascii() {
            self.word.push(byte);
            return Vec::new();
        }
        match byte {
            b'(' => self.parentheses += 1,
            b')' => self.parentheses = self.parentheses.saturating_sub(1),
            _ => {}
        }
        let word = std::mem::take(&mut self.word);
        if !word.is_empty() {
            self.note(&word.to_ascii_lowercase());
        }
        word
    }

    fn note(&mut self, word: &[u8]) {
        self.count += 1;
        match word {
            b"create" if self.count == 1 => self.creates = true,
            b"copy" if self.count == 1 => self.copies = true,
            b"function" | b"procedure" if self.creates && self.count <= 4 => {
                self.is_function = true
            }
            b"begin" if self.is_function && self.parentheses == 0 => self.blocks += 1,
            b"case" if self.blocks > 0 => self.blocks += 1,
            b"end" => self.blocks = self.blocks.saturating_sub(1),
            _ => {}
        }
        self.stdin |= self.from && word == b"stdin";
        self.from = word == b"from";
    }

    /// Forgets the `-` or `/` that opened a comment.
    fn comment(&mut self) {
        self.last = b'\n';
        if self.count == 0 && self.word.is_empty() && self.parentheses == 0 {
            self.is_start = true;
        }
    }

    fn is_complete(&self) -> bool {
        self.parentheses == 0 && self.blocks == 0
    }

    fn begins_rows(&self) -> bool {
        self.copies && self.stdin
    }

    /// `$tag$`, when the last byte ends it: a word that begins and ends with a dollar sign.
    fn dollar_tag(&mut self) -> Option<Vec<u8>> {
        let is_tag =
            self.word.len() > 1 && self.word.starts_with(b"$") && self.word.ends_with(b"$");
        is_tag.then(|| std::mem::take(&mut self.word))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copied(text: &str) -> Result<String, String> {
        let mut output = Vec::new();
        // Different buffer sizes put chunk boundaries in every state.
        for size in [1, 7, 4096] {
            output.clear();
            let input = io::BufReader::with_capacity(size, text.as_bytes());
            copy(input, &mut output).map_err(|error| error.to_string())?;
        }
        Ok(String::from_utf8(output).unwrap())
    }

    #[test]
    fn only_whole_statements_are_skipped() {
        let script = "-- first\nCREATE TABLE t (a text);\nALTER TABLE t OWNER TO alice;\n\
            /* GRANT; /* nested */ */ SELECT 'GRANT;', E'\\';GRANT', \"a;b\";\n\
            CREATE FUNCTION f() RETURNS text LANGUAGE sql AS $x$\nGRANT ALL ON t TO bob;\n$$ $x$;\n\
            CREATE FUNCTION g() RETURNS int BEGIN ATOMIC\nSELECT CASE WHEN true THEN 1 END;\nEND;\n\
            GRANT ALL ON t TO bob;\nSELECT 1;\n";
        let want = script.replace("\nALTER TABLE t OWNER TO alice;", "");
        let want = want.replace("END;\nGRANT ALL ON t TO bob;", "END;");
        assert_eq!(copied(script), Ok(want + "\n"));
    }

    #[test]
    fn copy_rows_are_never_parsed() {
        let script = "COPY public.t (a) FROM stdin;\nGRANT;\n\\.x\n'\n\\connect\n\\.\n\n\\connect other\nSELECT 1;\n";
        assert_eq!(copied(script), Ok(script.replace("\n\\connect other\n", "") + "\n"));
        let windows = "COPY t FROM stdin;\r\n1\r\n\\.\r\nREVOKE x;\r\n";
        assert_eq!(copied(windows), Ok("COPY t FROM stdin;\r\n1\r\n\\.\r\n\r\n\n".to_owned()));
    }

    #[test]
    fn truncated_and_unsupported_dumps_are_rejected() {
        let missing = Err("the dump is truncated".to_owned());
        for script in [
            "COPY t FROM stdin;\n1\n2\n",
            "INSERT INTO t VALUES ('half",
            "--\n-- PostgreSQL database dump\n--\n\nCREATE TABLE t (a text);\n",
        ] {
            assert_eq!(copied(script), missing, "{script}");
        }
        let whole = "-- PostgreSQL database dump\nSELECT 1\n-- PostgreSQL database dump complete";
        assert!(copied(whole).is_err(), "a comment inside a statement is not the end marker");
        assert_eq!(copied("SELECT 1"), Ok("SELECT 1\n;\n".to_owned()));
        let other = copied("-- PostgreSQL database cluster dump\n").unwrap_err();
        assert!(other.contains("pg_dumpall"), "{other}");
        assert!(copied("\\! rm -rf /\n").unwrap_err().contains("flynn pg psql"));
    }
}
