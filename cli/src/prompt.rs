//! The confirmation prompt of destructive commands.

pub(crate) mod secret;

use crate::context::Context;
use crate::error::Error;

impl Context<'_> {
    /// Prompts until the answer is y, yes, n or no. EOF is an error: scripts should pass `-y`.
    pub(crate) fn confirm(&mut self, question: &str) -> Result<bool, Error> {
        self.print(&format!("{question} (yes/no): "))?;
        loop {
            let mut line = String::new();
            let read = self.streams.input.read_line(&mut line);
            if read.map_err(Error::io("could not read the answer"))? == 0 {
                return Err(Error::msg("confirmation required, but stdin is closed")
                    .hint("answer on stdin, or pass -y/--yes if the command supports it"));
            }
            match line.trim_end_matches(['\n', '\r']) {
                "y" | "yes" => return Ok(true),
                "n" | "no" => return Ok(false),
                _ => self.print("Please type 'yes' or 'no': ")?,
            }
        }
    }
}
