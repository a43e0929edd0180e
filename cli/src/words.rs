//! Splits command lines into words, and tells which of them need a shell.

use controller_api::command_text::words;
pub(crate) use controller_api::command_text::{needs_shell, parse as parse_command};

use crate::error::{Error, Result};

/// A shell would discard the command that follows the entrypoint, so shell syntax is refused.
pub(crate) fn parse_entrypoint(text: &str) -> Result<Vec<String>> {
    words(text).ok_or_else(|| {
        Error::msg(format!("invalid entrypoint {text:?}: it is not run through a shell"))
            .hint(r#"use a JSON list, for example '["/bin/sh", "-c", "exec app"]'"#)
    })
}
