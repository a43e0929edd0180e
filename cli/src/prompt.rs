//! The confirmation prompt of destructive commands.

pub(crate) mod secret;

use controller_api::{ClientError, REASON_RESTORABLE_DATABASES};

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

/// Whether a deletion was refused for the removed databases of other teams, and the user confirms it on a terminal.
pub(crate) fn confirms_destruction(
    result: &Result<(), ClientError>,
    action: &str,
    context: &mut Context<'_>,
) -> Result<bool, Error> {
    let Some(error) = result.as_ref().err().and_then(ClientError::api) else { return Ok(false) };
    if error.reason() != Some(REASON_RESTORABLE_DATABASES)
        || !context.environment.reads_from_terminal
    {
        return Ok(false);
    }
    context.warn([&error.message])?;
    if !context.confirm(&format!("{action} and destroy these databases?"))? {
        return Err(Error::msg("cancelled: nothing was deleted"));
    }
    Ok(true)
}
