//! Argument parsing. Global options precede the command, which parses the rest itself; only `-a` may
//! also follow it. A usage error prints the usage on stdout and the reason on stderr, and exits with
//! status 1.

pub(crate) mod app_option;
mod grammar;
pub(crate) mod options;
mod usage_error;

use clap::{ArgMatches, Command as ClapCommand, Parser};

use crate::error::Error;

/// Usage of the program.
pub const USAGE: &str = "usage: flynn [-a <app>] [-c <cluster>] <command> [<args>...]";

/// The global options, the command and its unparsed arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Invocation {
    /// The last `-a` before the command, so that it can override the one in a shell alias.
    pub app: Option<String>,
    /// `-c`.
    pub cluster: Option<String>,
    pub command: String,
    pub rest: Vec<String>,
}

/// Help, version or usage text for stdout, with the exit status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlyExit {
    pub(crate) text: String,
    pub status: u8,
    /// The usage error, for stderr.
    pub reason: Option<String>,
}

impl EarlyExit {
    pub fn bad_usage(usage: &str, reason: Option<String>) -> Self {
        Self { text: format!("{usage}\n"), status: 1, reason }
    }

    fn help(text: String) -> Self {
        Self { text, status: 0, reason: None }
    }
}

impl Invocation {
    /// Parses the arguments after the program's name.
    pub fn parse(words: Vec<String>, version: &str) -> Result<Self, EarlyExit> {
        let mut invocation = Self::default();
        let mut words = words.into_iter();
        while let Some(word) = words.next() {
            let name = word.split_once('=').map_or(word.as_str(), |(name, _)| name);
            let is_app = match word.as_str() {
                _ if word.starts_with("-a") || name == "--app" => true,
                _ if word.starts_with("-c") || name == "--cluster" => false,
                _ if word == "-h" || name == "--help" => {
                    return Err(EarlyExit::help(crate::commands::help::overview()));
                }
                _ if name == "--version" => {
                    return Err(EarlyExit::help(format!("{version}\n")));
                }
                _ if word.starts_with('-') => {
                    let reason = format!("unknown option {name}");
                    return Err(EarlyExit::bad_usage(USAGE, Some(reason)));
                }
                _ => {
                    invocation.command = word;
                    invocation.rest = words.collect();
                    return Ok(invocation);
                }
            };
            let value = attached_value(&word).map(str::to_owned).or_else(|| words.next());
            let missing = || EarlyExit::bad_usage(USAGE, Some(format!("{word} requires a value")));
            let value = value.ok_or_else(missing)?;
            if is_app {
                invocation.app = Some(value);
            } else {
                invocation.cluster = Some(value);
            }
        }
        Err(EarlyExit::bad_usage(USAGE, None))
    }
}

/// The app that all `-a` options name.
pub(crate) fn single_app(apps: &[String]) -> Result<Option<String>, Error> {
    let Some(first) = apps.first() else { return Ok(None) };
    match apps.iter().find(|app| *app != first) {
        Some(other) => Err(Error::msg(format!("two apps are given: {first:?} and {other:?}"))
            .hint("use -a or --app only once")),
        None => Ok(Some(first.clone())),
    }
}

/// `-ax` and `--app=x` carry their value.
fn attached_value(word: &str) -> Option<&str> {
    if word.starts_with("--") {
        return word.split_once('=').map(|(_, value)| value);
    }
    word.get(2..)
        .filter(|value| !value.is_empty())
        .map(|value| value.strip_prefix('=').unwrap_or(value))
}

/// Parses a command's own arguments.
pub fn parse<T: Parser>(name: &'static str, rest: &[String]) -> Result<T, EarlyExit> {
    parse_with(definition::<T>(name), rest, T::from_arg_matches)
}

/// Parses the words with a definition, and converts the result.
pub(crate) fn parse_with<T>(
    mut command: ClapCommand,
    rest: &[String],
    convert: fn(&ArgMatches) -> Result<T, clap::Error>,
) -> Result<T, EarlyExit> {
    let parsed = command.try_get_matches_from_mut(rest).and_then(|matches| convert(&matches));
    parsed.map_err(|error| {
        if error.kind() == clap::error::ErrorKind::DisplayHelp {
            return EarlyExit::help(error.to_string());
        }
        let usage = command.get_overridden_usage().map(|usage| format!("usage: {usage}"));
        let reason = usage_error::describe(&error, command.get_name());
        EarlyExit::bad_usage(&usage.unwrap_or_default(), Some(reason))
    })
}

/// The definition of a command whose arguments are `T`.
pub(crate) fn definition<T: Parser>(name: &'static str) -> ClapCommand {
    let command = grammar::apply(T::command(), name);
    // Further lines of the usage go below the first, which follows `Usage: `.
    let usage = grammar::usage(&command, name).join("\n       ");
    command
        .override_usage(usage)
        .args_override_self(true)
        .name(name)
        .bin_name(format!("flynn {name}"))
        .no_binary_name(true)
        .term_width(100)
        .color(clap::ColorChoice::Never)
        .disable_version_flag(true)
}
