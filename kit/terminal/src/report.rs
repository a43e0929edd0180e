//! Standard output, and the `error:` and `hint:` lines of a failed command.

use std::fmt::Display;
use std::io::Write as _;

use crate::printable;

/// An error with a suggested next step.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct Hinted {
    message: String,
    hint: String,
}

/// Creates an error whose `hint` is printed on its own line, even after more context is added.
pub fn hinted(message: impl Display, hint: impl Into<String>) -> anyhow::Error {
    Hinted { message: format!("{message:#}"), hint: hint.into() }.into()
}

/// Formats an error and its causes as an `error:` line, followed by a `hint:` line if it has one.
pub fn format_error(error: &anyhow::Error) -> String {
    printable(&match error.downcast_ref::<Hinted>() {
        Some(Hinted { hint, .. }) => format!("error: {error:#}\nhint: {hint}\n"),
        None => format!("error: {error:#}\n"),
    })
}

/// Writes to standard output without control characters, ignoring errors such as a closed pipe.
pub fn stdout(text: &str) {
    let mut out = std::io::stdout().lock();
    let _ = out.write_all(printable(text).as_bytes()).and_then(|()| out.flush());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_follows_the_error_and_its_causes() {
        assert_eq!(format_error(&anyhow::anyhow!("disk full")), "error: disk full\n");
        let error = hinted("disk full", "free some space").context("cannot update");
        assert_eq!(
            format_error(&error),
            "error: cannot update: disk full\nhint: free some space\n"
        );
    }
}
