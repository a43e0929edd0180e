//! Commands as users write them: words, a JSON list, or a line for the shell.

use std::borrow::Cow;

const SHELL: [&str; 2] = ["/bin/sh", "-c"];

/// Whether an argument contains shell syntax, and so cannot be an executable's name.
pub fn needs_shell(word: &str) -> bool {
    word.contains(|c: char| c.is_whitespace() || "|&;<>()$`\\\"'*?[]{}~#!".contains(c))
}

/// An argument as a shell reads it back. One without shell syntax is unchanged.
pub fn quote(word: &str) -> Cow<'_, str> {
    if !word.is_empty() && !needs_shell(word) {
        return word.into();
    }
    // NUL is the only cause of an error.
    shlex::Quoter::new().allow_nul(true).quote(word).unwrap_or_default()
}

/// The arguments of a JSON list or of plain words. `None` if the text needs a shell.
pub fn words(text: &str) -> Option<Vec<String>> {
    serde_json::from_str(text).ok().or_else(|| {
        text.split_whitespace().map(|word| (!needs_shell(word)).then(|| word.to_owned())).collect()
    })
}

/// Parses a JSON list or words. A command with shell syntax is run through a shell.
pub fn parse(text: &str) -> Vec<String> {
    words(text).unwrap_or_else(|| [SHELL[0], SHELL[1], text].map(str::to_owned).into())
}

/// The simplest single line that [`parse`] reads as these arguments.
pub fn format(args: &[String]) -> String {
    let simple = [args.join(" "), args.last().cloned().unwrap_or_default()];
    let is_line = |text: &str| !text.is_empty() && !text.contains(char::is_control);
    let found = simple.into_iter().find(|it| is_line(it) && it.trim() == it && parse(it) == args);
    found.unwrap_or_else(|| serde_json::to_string(args).unwrap_or_default())
}
