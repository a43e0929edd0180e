//! Turns the command that the visitor typed into an argument list. No shell interprets it.

use controller_api::{Release, SLUG_INIT};

use crate::error::{Error, Result};

/// Container images may not have bash.
pub(super) fn shell(release: &Release) -> &'static str {
    if release.is_slug() { "bash" } else { "/bin/sh" }
}

/// The arguments of a new job. An image's entry point is left out, because it usually starts the app.
pub fn for_new_job(release: &Release, mut args: Vec<String>) -> Vec<String> {
    if args.is_empty() {
        args.push(shell(release).to_owned());
    }
    if release.is_slug() && args[0] != SLUG_INIT {
        args.insert(0, SLUG_INIT.to_owned());
    }
    args
}

/// Splits at whitespace outside quotes. All other characters are literal.
pub fn split(text: &str) -> Result<Vec<String>> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    for character in text.chars() {
        match (quote, character) {
            (Some(open), _) if open == character => quote = None,
            (None, '\'' | '"') => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            (None, _) if character.is_whitespace() => words.extend(word.take()),
            (_, _) => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    quote.map_or(Ok(words), |quote| {
        Err(Error::invalid(format!("The command lacks a closing {quote}.")))
    })
}
