//! Terminal output as styled text. The work is linear in the text's length.
//!
//! Text that a carriage return or an erase code would overwrite is dropped, so a progress bar shows its last state.
//! Other cursor codes are ignored. A terminal link shows its target, because a log contains strangers' text.

use serde::Serialize;

/// Longer sequences are shown as text.
const MAX_SEQUENCE: usize = 2048;
const REPLACEMENT: char = '\u{fffd}';

/// A run of text with one style.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Span {
    pub(crate) text: String,
    /// Classes of `assets/console.css`.
    #[serde(rename = "class", serialize_with = "classes", skip_serializing_if = "Style::is_plain")]
    style: Style,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Style {
    /// One of the eight basic colours. Backgrounds are ignored, so that all text stays readable.
    color: Option<u8>,
    /// Bit `n` is the attribute with the code `n`, from 1 for bold to 4 for underlined.
    attributes: u8,
}

fn classes<S: serde::Serializer>(style: &Style, serializer: S) -> Result<S::Ok, S::Error> {
    let names = (1..).zip(["bold", "dim", "italic", "underline"]);
    let names = names.filter(|(bit, _)| style.attributes & (1 << bit) != 0);
    let names = names.map(|(_, name)| format!("ansi-{name}"));
    let names: Vec<_> = names.chain(style.color.map(|color| format!("ansi-{color}"))).collect();
    serializer.serialize_str(&names.join(" "))
}

impl Style {
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    fn is_plain(&self) -> bool {
        *self == Self::default()
    }

    /// Applies the parameters of `ESC [ … m`.
    fn apply(&mut self, parameters: &str) {
        let mut groups = parameters.split(';');
        let number = |text: &str| text.parse::<u8>().unwrap_or(0);
        while let Some(group) = groups.next() {
            // The arguments of a colour follow either after colons or as further parameters.
            let (code, arguments) = group.split_once(':').unwrap_or((group, ""));
            match number(code) {
                0 => *self = Self::default(),
                4 if arguments == "0" => self.attributes &= !(1 << 4),
                code @ 1..=4 => self.attributes |= 1 << code,
                22 => self.attributes &= !0b110,
                code @ (23 | 24) => self.attributes &= !(1 << (code - 20)),
                code @ (30..=37 | 90..=97) => self.color = Some(code % 10),
                39 => self.color = None,
                code @ (38 | 48 | 58) => {
                    let color = match arguments {
                        "" => extended_color(groups.by_ref().map(number)),
                        _ => extended_color(
                            arguments.split(':').filter(|it| !it.is_empty()).map(number),
                        ),
                    };
                    self.color = if code == 38 { color } else { self.color };
                }
                _ => {}
            }
        }
    }
}

/// The basic colour that is closest to `5;INDEX` or `2;RED;GREEN;BLUE`.
fn extended_color(mut arguments: impl Iterator<Item = u8>) -> Option<u8> {
    let channels = match (arguments.next()?, arguments.next()?) {
        (5, index @ ..16) => return Some(index % 8),
        (5, index @ 232..) => return Some(if index < 248 { 0 } else { 7 }),
        (5, index) => [36, 6, 1].map(|weight| (index - 16) / weight % 6 * 51),
        (2, red) => [red, arguments.next()?, arguments.next()?],
        _ => return None,
    };
    let half = channels.into_iter().max()? / 2;
    Some((0..).zip(channels).map(|(bit, value)| u8::from(value > half) << bit).sum())
}

#[derive(Default)]
struct Screen {
    spans: Vec<Span>,
    style: Style,
    /// The number of spans before the current line.
    line_start: usize,
    /// Whether the next character replaces the current line.
    overwrites: bool,
    /// The target of the open link.
    link: String,
}

impl Screen {
    fn print(&mut self, character: char) {
        if std::mem::take(&mut self.overwrites) && character != '\n' {
            self.spans.truncate(self.line_start);
        }
        let character = match character {
            '\n' | '\t' => character,
            '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => REPLACEMENT,
            _ if character.is_control() => REPLACEMENT,
            _ => character,
        };
        match self.spans[self.line_start..].last_mut().filter(|span| span.style == self.style) {
            Some(span) => span.text.push(character),
            None => self.spans.push(Span { text: character.into(), style: self.style }),
        }
        if character == '\n' {
            self.line_start = self.spans.len();
        }
    }

    fn end_link(&mut self) {
        let link = std::mem::take(&mut self.link);
        if !link.is_empty() && !self.spans.last().is_some_and(|span| span.text.ends_with(&link)) {
            format!(" ({link})").chars().for_each(|character| self.print(character));
        }
    }

    /// Carries out the sequence that follows an escape character, and returns the text after it.
    fn escape<'a>(&mut self, text: &'a str) -> Option<&'a str> {
        let body = text.get(1..)?;
        let mut bytes = body.bytes().take(MAX_SEQUENCE);
        match text.as_bytes().first()? {
            b'[' => {
                let end = bytes.position(|byte| !(b' '..=b'?').contains(&byte))?;
                match (&body[..end], body.as_bytes()[end]) {
                    (parameters, b'm') => self.style.apply(parameters),
                    ("1" | "2", b'K') | ("" | "0" | "1", b'G') => self.overwrites = true,
                    (_, b'@'..=b'~') => {}
                    _ => return None,
                }
                body.get(end + 1..)
            }
            b']' => {
                let end = bytes.position(|byte| byte.is_ascii_control())?;
                let (command, rest) = body.split_at(end);
                let rest = rest.strip_prefix('\x07').or_else(|| rest.strip_prefix("\x1b\\"))?;
                if let Some((_, link)) =
                    command.strip_prefix("8;").and_then(|it| it.split_once(';'))
                {
                    self.end_link();
                    link.clone_into(&mut self.link);
                }
                Some(rest)
            }
            // `tput sgr0` selects a character set.
            b'(' | b')' => body.strip_prefix(|c: char| c.is_ascii_alphanumeric()),
            b'7' | b'8' | b'=' | b'>' | b'M' | b'c' => Some(body),
            _ => None,
        }
    }
}

/// Control characters without a meaning here, and those that reorder text, become U+FFFD.
pub fn styled(mut text: &str) -> Vec<Span> {
    let mut screen = Screen::default();
    while let Some(character) = text.chars().next() {
        text = &text[character.len_utf8()..];
        match character {
            '\x1b' => match screen.escape(text) {
                Some(rest) => text = rest,
                None => screen.print(character),
            },
            '\r' => screen.overwrites = true,
            '\x08' => {
                let line = &mut screen.spans[screen.line_start..];
                line.last_mut().and_then(|span| span.text.pop());
            }
            _ => screen.print(character),
        }
    }
    screen.end_link();
    screen.spans
}
