//! Splits SQL into tokens as psql does, in order to find the end of a statement and its keywords.
//!
//! Unlike psql, it knows no variables, and it does not mistake a column named `begin` for the start of a block.

/// Of a longer statement, only the first and the last words are kept.
const MAX_WORDS: usize = 64;
const MAX_WORD: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token {
    /// White space, or a part of a block comment.
    Space,
    /// A comment that runs to the end of the line.
    Comment,
    /// A psql meta-command, up to the end of the line.
    Command,
    /// The semicolon that ends the statement.
    End,
    Text,
}

/// An open string, quoted identifier or dollar quote.
enum Quote {
    Single { delimiter: u8, has_escapes: bool },
    Dollar(Vec<u8>),
}

/// What the last token means for `BEGIN ATOMIC … END`, in which every statement ends with a semicolon.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Previous {
    Begin,
    Separator,
    #[default]
    Other,
}

/// The state within one statement.
#[derive(Default)]
pub(super) struct Lexer {
    /// Whether a backslash is an escape in ordinary strings, as with `standard_conforming_strings = off`.
    has_escapes: bool,
    quote: Option<Quote>,
    comments: usize,
    parentheses: usize,
    in_body: bool,
    previous: Previous,
    word: Vec<u8>,
    words: Vec<String>,
}

impl Lexer {
    pub(super) fn new(has_escapes: bool) -> Self {
        Self { has_escapes, ..Self::default() }
    }

    /// Whether a quote or a block comment is open.
    pub(super) fn is_open(&self) -> bool {
        self.quote.is_some() || self.comments > 0
    }

    /// The words outside of parentheses, in lower case unless they are quoted. A qualified name is one word, and so is
    /// a string with its quotes.
    pub(super) fn into_words(mut self) -> Vec<String> {
        self.end_word();
        self.words
    }

    /// The token at the start of `text`, which is the rest of a line, and its length.
    pub(super) fn next(&mut self, text: &[u8]) -> (Token, usize) {
        if self.quote.is_some() {
            return (Token::Text, self.quoted(text));
        }
        let line = || text.iter().position(|byte| b"\r\n".contains(byte)).unwrap_or(text.len());
        let skipped = match text {
            [b'/', b'*', ..] => {
                self.comments += 1;
                (Token::Space, 2)
            }
            [b'*', b'/', ..] if self.comments > 0 => {
                self.comments -= 1;
                (Token::Space, 2)
            }
            _ if self.comments > 0 => (Token::Space, 1),
            [b' ' | b'\t'..=b'\r', ..] => (Token::Space, 1),
            [b'-', b'-', ..] => (Token::Comment, line()),
            [b'\\', ..] => (Token::Command, line()),
            [b';', ..] if self.parentheses == 0 && !self.in_body => (Token::End, 1),
            _ => return (Token::Text, self.unquoted(text)),
        };
        self.end_word();
        skipped
    }

    fn unquoted(&mut self, text: &[u8]) -> usize {
        let previous = std::mem::take(&mut self.previous);
        let length = match text {
            [b'e' | b'E', b'\'', ..] => self.open(b'\'', true) + 1,
            [b'\'', ..] => self.open(b'\'', self.has_escapes),
            [b'"', ..] => self.open(b'"', false),
            [b'.' | b'0'..=b'9', ..] => 1,
            [first, ..] if is_letter(*first) => {
                let is_part = |byte: &&u8| is_letter(**byte) || matches!(byte, b'0'..=b'9' | b'$');
                let length = text.iter().take_while(is_part).count();
                self.keyword(&text[..length], previous);
                length
            }
            _ => return self.punctuation(text),
        };
        self.extend_word(text[..length].iter().map(u8::to_ascii_lowercase));
        length
    }

    fn open(&mut self, delimiter: u8, has_escapes: bool) -> usize {
        self.quote = Some(Quote::Single { delimiter, has_escapes });
        1
    }

    fn keyword(&mut self, word: &[u8], previous: Previous) {
        let is = |keyword: &str| word.eq_ignore_ascii_case(keyword.as_bytes());
        if self.in_body {
            self.in_body = !(previous == Previous::Separator && is("end"));
        } else if is("begin") && self.parentheses == 0 {
            self.previous = Previous::Begin;
        } else if is("atomic") && previous == Previous::Begin && self.creates_routine() {
            (self.in_body, self.previous) = (true, Previous::Separator);
        }
    }

    fn creates_routine(&self) -> bool {
        let mut words = self.words.iter().filter(|word| *word != "or" && *word != "replace");
        words.next().is_some_and(|word| word == "create")
            && words.next().is_some_and(|word| word == "function" || word == "procedure")
    }

    fn punctuation(&mut self, text: &[u8]) -> usize {
        self.end_word();
        match text {
            [b'(', ..] => self.parentheses += 1,
            [b')', ..] => self.parentheses = self.parentheses.saturating_sub(1),
            [b';', ..] => self.previous = Previous::Separator,
            [b'$', rest @ ..] if !rest.first().is_some_and(u8::is_ascii_digit) => {
                let is_part = |byte: &&u8| is_letter(**byte) || byte.is_ascii_digit();
                let tag = rest.iter().take_while(is_part).count();
                if rest.get(tag) == Some(&b'$') {
                    self.quote = Some(Quote::Dollar(text[..tag + 2].to_vec()));
                    return tag + 2;
                }
            }
            _ => {}
        }
        1
    }

    /// The length up to the end of the open quote, or of the text.
    fn quoted(&mut self, text: &[u8]) -> usize {
        let end = match &self.quote {
            Some(Quote::Dollar(tag)) => {
                text.windows(tag.len()).position(|part| part == tag).map(|at| at + tag.len())
            }
            Some(Quote::Single { delimiter, has_escapes }) => {
                let end = closing_quote(text, *delimiter, *has_escapes);
                self.extend_word(text[..end.unwrap_or(text.len())].iter().copied());
                end
            }
            None => None,
        };
        if end.is_some() {
            self.quote = None;
        }
        end.unwrap_or(text.len())
    }

    fn extend_word(&mut self, bytes: impl Iterator<Item = u8>) {
        if self.parentheses == 0 {
            self.word.extend(bytes.take(MAX_WORD - self.word.len()));
        }
    }

    fn end_word(&mut self) {
        if self.word.is_empty() {
            return;
        }
        if self.words.len() == MAX_WORDS {
            self.words.remove(MAX_WORDS / 2);
        }
        self.words.push(String::from_utf8_lossy(&self.word).into_owned());
        self.word.clear();
    }
}

/// The position after the delimiter that is neither doubled nor escaped.
fn closing_quote(text: &[u8], delimiter: u8, has_escapes: bool) -> Option<usize> {
    let mut at = 0;
    loop {
        let byte = *text.get(at)?;
        if byte == delimiter && text.get(at + 1) != Some(&delimiter) {
            return Some(at + 1);
        }
        at += if byte == delimiter || has_escapes && byte == b'\\' { 2 } else { 1 };
    }
}

fn is_letter(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || byte == b'_' || !byte.is_ascii()
}
