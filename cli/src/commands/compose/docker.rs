//! Applies the table of Docker Compose's commands and options to `flynn compose`.
//!
//! What works is declared like any other option. All other rows become hidden options and subcommands, so that clap
//! knows which words are their values, and each one gets its note or its refusal.

mod table;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};

pub use self::table::{DOCKER_COMPOSE, Support};
use crate::context::Context;
use crate::error::{Error, Result};

/// An option as the table writes it: `-t/--timeout=` has a value, and `SERVICE` is a list of arguments.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    pub short: Option<char>,
    pub name: &'static str,
    pub has_value: bool,
    pub support: Support,
}

impl Flag {
    /// The options of one command's rows.
    pub fn all(rows: &'static [(&'static str, Support)]) -> impl Iterator<Item = Self> {
        rows.iter().flat_map(|(words, support)| {
            words.split_whitespace().map(|word| {
                let (short, long) = word.split_once('/').unwrap_or(("", word));
                let name = long.trim_end_matches('=');
                Self {
                    short: short.chars().nth(1),
                    name,
                    has_value: name != long,
                    support: *support,
                }
            })
        })
    }

    fn hidden(self) -> Arg {
        let arg = Arg::new(self.name).hide(true);
        match self.name.strip_prefix("--") {
            Some(long) if self.has_value => {
                arg.long(long).short(self.short).action(ArgAction::Append)
            }
            Some(long) => arg.long(long).short(self.short).action(ArgAction::SetTrue),
            None => arg.action(ArgAction::Append),
        }
    }
}

/// Adds what the definition does not declare.
pub(super) fn extend(mut root: Command) -> Command {
    for (names, support, rows) in DOCKER_COMPOSE {
        let add_flags = |command: Command| {
            let undeclared = Flag::all(rows).filter(|flag| flag.support != Support::Works);
            command.args(undeclared.map(Flag::hidden))
        };
        for name in names.split(' ') {
            let hidden = Command::new(name).hide(true);
            root = match support {
                _ if name.is_empty() => add_flags(root),
                Support::Works => root.mut_subcommands(|command| {
                    if command.get_name() == name { add_flags(command) } else { command }
                }),
                Support::Implied | Support::Ignored(_) => root.subcommand(add_flags(hidden)),
                Support::Refused(_) => {
                    let words = Arg::new("words").num_args(0..).allow_hyphen_values(true);
                    root.subcommand(
                        hidden.disable_help_flag(true).arg(words.trailing_var_arg(true)),
                    )
                }
            };
        }
    }
    root
}

/// The commands and options on a command line that are ignored or refused.
#[derive(Debug, Default)]
pub(super) struct Unsupported {
    found: Vec<(String, Support)>,
    /// Whether the subcommand itself is among them.
    pub(super) has_command: bool,
}

impl Unsupported {
    pub(super) fn find(root: &ArgMatches) -> Self {
        let mut this = Self::default();
        for (name, matches) in [("", root)].into_iter().chain(root.subcommand()) {
            let row = DOCKER_COMPOSE.iter().find(|row| row.0.split(' ').any(|it| it == name));
            let Some((_, support, rows)) = row else { continue };
            let path = format!("compose {name}");
            if *support != Support::Works {
                this.found.push((path.clone(), *support));
                this.has_command = true;
            }
            for flag in Flag::all(rows).filter(|flag| flag.support != Support::Works) {
                if matches.value_source(flag.name) == Some(ValueSource::CommandLine) {
                    this.found.push((format!("{} {}", path.trim_end(), flag.name), flag.support));
                }
            }
        }
        this
    }

    /// Fails for the first refusal, or else prints the notes.
    pub(super) fn report(&self, context: &mut Context<'_>) -> Result<()> {
        for (what, support) in &self.found {
            if let Support::Refused(equivalent) = support {
                return Err(refusal(what, equivalent));
            }
        }
        for (what, support) in &self.found {
            if let Support::Ignored(reason) = support {
                context.stderr(format!("note: `{what}` has no effect: {reason}"))?;
            }
        }
        Ok(())
    }
}

/// The refusal of `run -p 8080:80`, which clap takes for the name of a project.
pub(super) fn published_port() -> Error {
    refusal("compose run -p HOST_PORT:PORT", table::NO_ROUTES)
}

fn refusal(what: &str, equivalent: &str) -> Error {
    Error::msg(format!("`{what}` is not supported")).hint(equivalent)
}
