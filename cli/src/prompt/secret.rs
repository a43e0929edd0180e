//! Prompts for passwords and other input of the account commands. They go to stderr, because stdout may carry a token.

use std::io::{BufRead, Read as _};

use crate::context::{Context, write_all};
use crate::error::{Error, Result};

/// The longest line that is read.
const MAX_LINE: u64 = 4096;
/// The exit status of a process that Ctrl-C interrupted.
pub const INTERRUPTED: u8 = 130;

impl Context<'_> {
    /// Reads one line from stdin. `what` names it in errors.
    pub(crate) fn read_line(&mut self, what: &str) -> Result<String> {
        let mut line = String::new();
        let read = (&mut self.streams.input).take(MAX_LINE).read_line(&mut line);
        if read.map_err(Error::io(format!("could not read the {what}")))? as u64 == MAX_LINE {
            return Err(Error::msg(format!("the {what} is too long")));
        }
        match line.trim_end_matches(['\n', '\r']) {
            "" => Err(Error::msg(format!("no {what} was given"))),
            line => Ok(line.to_owned()),
        }
    }

    /// Reads the secret in the file that `option` names. Errors omit the name, which may be the secret by mistake.
    pub(crate) fn read_secret_file(&mut self, file: &str, option: &str) -> Result<String> {
        match self.read_text(file) {
            Ok(text) if text.trim().is_empty() => {
                Err(Error::msg(format!("the file of {option} is empty")))
            }
            Ok(text) => Ok(text.trim().to_owned()),
            Err(Error::Io { source, .. }) => {
                Err(Error::io(format!("could not read the file of {option}"))(source))
            }
            Err(error) => Err(error),
        }
    }

    /// Prompts for a line. Without a terminal, fails and names the `option` that replaces the prompt.
    pub(crate) fn prompt(&mut self, what: &str, option: &str) -> Result<String> {
        self.show_prompt(what, option)?;
        Ok(self.read_line(what)?.trim().to_owned())
    }

    /// Like [`prompt`](Self::prompt), without echo.
    pub(crate) fn prompt_secret(&mut self, what: &str, option: &str) -> Result<String> {
        self.require_terminal(what, option)?;
        // In raw mode Ctrl-C is a character, so the terminal's settings are always restored.
        let raw = kit_terminal::Raw::enter().map_err(|error| {
            Error::io("could not turn off the echo")(error).hint(format!("use {option}"))
        })?;
        self.show_prompt(what, option)?;
        let secret = read_keys(self.streams.input);
        drop(raw);
        self.stderr("")?;
        secret.and_then(|secret| match secret.as_str() {
            "" => Err(Error::msg(format!("no {what} was given"))),
            _ => Ok(secret),
        })
    }

    fn require_terminal(&self, what: &str, option: &str) -> Result<()> {
        if self.environment.reads_from_terminal {
            return Ok(());
        }
        Err(Error::msg(format!("cannot prompt for the {what}: stdin is not a terminal"))
            .hint(format!("use {option}")))
    }

    fn show_prompt(&mut self, what: &str, option: &str) -> Result<()> {
        self.require_terminal(what, option)?;
        let (first, rest) = what.split_at_checked(1).unwrap_or((what, ""));
        write_all(self.streams.err, format!("{}{rest}: ", first.to_uppercase()))
    }
}

/// Reads keys up to Enter, with the editing keys of a terminal's normal mode.
pub fn read_keys(input: &mut dyn BufRead) -> Result<String> {
    let mut line = Vec::new();
    for key in input.take(MAX_LINE).bytes() {
        match key.map_err(Error::io("could not read from the terminal"))? {
            b'\r' | b'\n' | b'\x04' => break,
            b'\x03' => return Err(Error::Status(INTERRUPTED)),
            b'\x15' => line.clear(),
            // A character ends with its UTF-8 continuation bytes.
            b'\x08' | b'\x7f' => while line.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {},
            byte => line.push(byte),
        }
    }
    String::from_utf8(line).map_err(|_| Error::msg("the input is not valid UTF-8"))
}
