//! Finds `-a APP` and `--app APP` among a command's own arguments.
//!
//! The option is removed before the command parses the rest, so no command declares it. The scan
//! follows the command's definition, and leaves four kinds of words alone: values of other options,
//! a `-a` that the command defines itself, everything after `--`, and the words of a program that
//! runs in a job or console.

use clap::{Arg, Command};

use super::grammar;

/// A command's arguments, split at the app options.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Scan {
    /// The value of each app option; empty if it has none.
    pub apps: Vec<String>,
    /// The arguments without the option.
    pub rest: Vec<String>,
    /// The end of `rest` that goes to a program, unless `--` precedes it.
    pub forwarded: Option<Forwarded>,
    /// A name after the command's own `-a`, as in `flynn ps -a shop`.
    pub(crate) after_own_option: Option<String>,
    /// The index in `rest` of a `list` that means the same as no subcommand.
    pub(crate) implicit_list: Option<usize>,
    /// The names of the subcommands.
    pub(crate) subcommands: Vec<String>,
    /// How many positional arguments follow the last subcommand.
    pub(crate) positionals: usize,
}

/// The words for a program in a job.
#[derive(Debug, PartialEq, Eq)]
pub struct Forwarded {
    /// The command with its subcommands, such as `pg console`.
    pub(crate) command: String,
    /// Whether the program is a database client rather than the user's choice.
    pub(crate) is_console: bool,
    pub words: Vec<String>,
}

impl Scan {
    pub fn new(mut root: Command, words: &[String]) -> Self {
        // This copies global options to the subcommands.
        root.build();
        let (mut command, mut path) = (&root, vec![root.get_name()]);
        let (mut scan, mut words) = (Self::default(), words);
        let mut has_entrypoint = false;
        while let [word, after @ ..] = words
            && word != "--"
        {
            let next = command.get_positionals().nth(scan.positionals);
            let may_forward = next.is_some_and(Arg::is_trailing_var_arg_set);
            let is_console = may_forward && path.len() > 1;
            let option = find_option(command, word);
            let app = app_value(words).filter(|_| option.is_none());
            // Where the program is already chosen, even its first argument can be `-a`.
            if may_forward && option.is_none() && (app.is_none() || is_console || has_entrypoint) {
                let (command, words) = (path.join(" "), words.to_vec());
                scan.forwarded = Some(Forwarded { command, is_console, words });
                break;
            }
            if let Some((app, length)) = app {
                scan.apps.push(app.to_owned());
                words = &words[length..];
                continue;
            }
            let mut length = 1;
            if let Some((option, takes_next)) = option {
                has_entrypoint |= option.get_long() == Some("entrypoint");
                length += usize::from(takes_next && !after.is_empty());
                if word == "-a" {
                    scan.after_own_option = after.first().filter(|name| is_name(name)).cloned();
                }
            } else if let Some(subcommand) = command.find_subcommand(word) {
                if subcommand.get_name() == "list" && grammar::has_implicit_list(&path.join(" ")) {
                    scan.implicit_list = Some(scan.rest.len());
                }
                (command, scan.positionals) = (subcommand, 0);
                scan.subcommands.push(subcommand.get_name().to_owned());
                path.push(subcommand.get_name());
            } else {
                scan.positionals += 1;
            }
            scan.rest.extend_from_slice(&words[..length]);
            words = &words[length..];
        }
        scan.rest.extend_from_slice(words);
        scan
    }
}

/// The value of the app option with which `words` start, and how many words it occupies.
pub(crate) fn app_value(words: &[String]) -> Option<(&str, usize)> {
    let (word, after) = words.split_first()?;
    if word == "-a" || word == "--app" {
        let value = after.first().filter(|value| !value.starts_with('-'));
        return Some(value.map_or(("", 1), |value| (value.as_str(), 2)));
    }
    word.strip_prefix("--app=").or_else(|| word.strip_prefix("-a=")).map(|value| (value, 1))
}

/// Whether a word can be the name of an app or a git remote.
pub(crate) fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_alphanumeric())
        && word.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
}

/// The command's own option that a word ends with, and whether the next word is its value.
pub(crate) fn find_option<'a>(command: &'a Command, word: &str) -> Option<(&'a Arg, bool)> {
    let takes_value = |option: &Arg| option.get_action().takes_values();
    if let Some(long) = word.strip_prefix("--") {
        let name = long.split_once('=').map_or(long, |(name, _)| name);
        let names = |option: &'a Arg| {
            option.get_long().into_iter().chain(option.get_all_aliases().unwrap_or_default())
        };
        let option = command.get_arguments().find(|option| names(option).any(|it| it == name))?;
        return Some((option, takes_value(option) && name == long));
    }
    let mut letters = word.strip_prefix('-')?.chars();
    loop {
        let letter = letters.next()?;
        let option = command.get_arguments().find(|option| option.get_short() == Some(letter))?;
        let is_last = letters.as_str().is_empty();
        if takes_value(option) || is_last {
            return Some((option, takes_value(option) && is_last));
        }
    }
}
