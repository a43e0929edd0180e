//! Splits command lines into words, and tells which of them need a shell.

use crate::error::{Error, Result};

/// Parses a JSON list or words. A command with shell syntax is run through a shell.
pub(crate) fn parse_command(text: &str) -> Vec<String> {
    words(text).unwrap_or_else(|| ["/bin/sh", "-c", text].map(str::to_owned).into())
}

/// A shell would discard the command that follows the entrypoint, so shell syntax is refused.
pub(crate) fn parse_entrypoint(text: &str) -> Result<Vec<String>> {
    words(text).ok_or_else(|| {
        Error::msg(format!("invalid entrypoint {text:?}: it is not run through a shell"))
            .hint(r#"use a JSON list, for example '["/bin/sh", "-c", "exec app"]'"#)
    })
}

fn words(text: &str) -> Option<Vec<String>> {
    serde_json::from_str(text).ok().or_else(|| {
        text.split_whitespace().map(|word| (!needs_shell(word)).then(|| word.to_owned())).collect()
    })
}

/// Whether an argument contains shell syntax, and so cannot be an executable's name.
pub(crate) fn needs_shell(word: &str) -> bool {
    word.contains(|c: char| c.is_whitespace() || "|&;<>()$`\\\"'*?[]{}~#!".contains(c))
}
