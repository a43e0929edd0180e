//! Turns clap's usage errors into one line that names the mistake.

use std::error::Error as _;

use clap::Error;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::similar;

/// In these commands, a surplus word is often a part of a key, a password or a header.
const COMMANDS_WITH_SECRETS: [&str; 7] =
    ["alert", "cluster", "drain", "forge", "login", "metrics", "sso"];

/// Why the arguments of `command` are invalid.
pub(super) fn describe(error: &Error, command: &str) -> String {
    let (kind, argument) = (error.kind(), texts(error, ContextKind::InvalidArg));
    let is = |kinds: &[ErrorKind]| kinds.contains(&kind);
    if is(&[ErrorKind::MissingRequiredArgument]) {
        format!("missing required argument {}", argument.to_lowercase())
    } else if is(&[
        ErrorKind::MissingSubcommand,
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
    ]) {
        "missing subcommand".to_owned()
    } else if is(&[ErrorKind::InvalidSubcommand]) {
        unknown_subcommand(error)
    } else if is(&[ErrorKind::InvalidValue, ErrorKind::ValueValidation]) {
        invalid_value(error, &argument)
    } else if is(&[ErrorKind::ArgumentConflict]) && argument.is_empty() {
        // A word after the arguments of a command that also has subcommands.
        unexpected(&texts(error, ContextKind::InvalidSubcommand), command)
    } else if is(&[ErrorKind::ArgumentConflict]) {
        format!("{argument} cannot be used with {}", texts(error, ContextKind::PriorArg))
    } else if ["-c", "--cluster"].contains(&argument.as_str()) {
        format!("{argument} must come before the command\nhint: flynn {argument} NAME {command}")
    } else if is(&[ErrorKind::UnknownArgument]) && argument.starts_with('-') {
        unknown_option(error, &argument)
    } else if is(&[ErrorKind::UnknownArgument]) {
        unexpected(&argument, command)
    } else {
        format!("{}: {argument}", kind.as_str().unwrap_or("invalid argument"))
    }
}

fn unexpected(word: &str, command: &str) -> String {
    if COMMANDS_WITH_SECRETS.contains(&command) {
        return "too many arguments\nhint: put quotes around a value that contains spaces"
            .to_owned();
    }
    format!("unexpected argument {:?}", without_secrets(word))
}

/// Errors end up in the logs of CI, so they repeat only the scheme of a URL, and no `USER:PASSWORD@`.
fn without_secrets(word: &str) -> String {
    match (word.split_once("://"), word.rsplit_once('@')) {
        (Some((scheme, _)), _) => format!("{scheme}://***"),
        (None, Some((credentials, host))) if credentials.contains(':') => format!("***@{host}"),
        (None, _) => word.to_owned(),
    }
}

fn unknown_option(error: &Error, option: &str) -> String {
    match texts(error, ContextKind::SuggestedArg) {
        suggestion if suggestion.is_empty() => format!("unknown option {option}"),
        suggestion => format!("unknown option {option}\nhint: did you mean {suggestion}?"),
    }
}

fn unknown_subcommand(error: &Error) -> String {
    let name = without_secrets(&texts(error, ContextKind::InvalidSubcommand));
    let suggestions = texts(error, ContextKind::SuggestedSubcommand);
    // Some of clap's suggestions are unrelated, such as `failover` for `move`.
    let longer = || suggestions.split(", ").find(|it| !name.is_empty() && it.starts_with(&name));
    match similar::nearest(&name, suggestions.split(", ")).or_else(longer) {
        Some(first) => format!("unknown subcommand {name:?}\nhint: did you mean {first:?}?"),
        None => format!("unknown subcommand {name:?}"),
    }
}

fn invalid_value(error: &Error, argument: &str) -> String {
    let value = without_secrets(&texts(error, ContextKind::InvalidValue));
    let valid = texts(error, ContextKind::ValidValue);
    let invalid = format!("invalid value {value:?} for {argument}");
    match error.source() {
        _ if value.is_empty() => format!("{argument} requires a value"),
        Some(cause) => format!("{invalid}: {cause}"),
        None if valid.is_empty() => invalid,
        None => format!("{invalid}: expected one of {valid}"),
    }
}

fn texts(error: &Error, kind: ContextKind) -> String {
    if let Some(ContextValue::Strings(texts)) = error.get(kind) {
        return texts.join(", ");
    }
    if let Some(ContextValue::String(text)) = error.get(kind) {
        return text.clone();
    }
    String::new()
}
