//! All commands by name. One file is one command: its arguments and what it does.

mod apps;
mod archive;
mod cluster;
mod create;
mod delete;
mod deploy;
mod deploy_command;
mod deployment;
mod docker;
mod env;
mod export;
mod git_credentials;
pub(crate) mod help;
mod help_command;
mod import;
mod info;
mod kill;
mod limit;
mod log;
mod meta;
mod pg;
mod provider;
mod ps;
mod release;
mod remote;
mod resource;
mod route;
mod run;
mod scale;
mod version;
mod volume;

use crate::arguments::{self, Answer};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::similar;

/// Makes the closed list of commands, each with a module of the same shape:
/// `Args` (what clap reads) and `run(Args, &mut Context)`.
macro_rules! commands {
    ($($variant:ident $module:ident $name:literal $summary:literal $listed:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Command {
            $($variant,)*
        }

        impl Command {
            /// All commands, in the order of the help.
            pub(crate) const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The command of that name. None has a second name.
            pub(crate) fn named(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|command| command.name() == name)
            }

            /// What to say to somebody who typed a name that is none.
            pub(crate) fn unknown(name: &str) -> Error {
                let names = Self::ALL.iter().map(|command| command.name());
                let meant = other_word(name).or_else(|| similar::nearest(name, names));
                let meant = meant.map(|meant| format!("\nDid you mean 'flynn {meant}'?"));
                let meant = meant.unwrap_or_default();
                Error::msg(format!("{name} is not a flynn command. See 'flynn help'{meant}"))
            }

            /// The word on the command line.
            pub(crate) fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// One line for the list of commands.
            pub(crate) fn summary(self) -> &'static str {
                match self { $(Self::$variant => $summary,)* }
            }

            /// Whether the list of commands shows it.
            pub(crate) fn is_listed(self) -> bool {
                match self { $(Self::$variant => $listed,)* }
            }

            pub(crate) fn help(self) -> String {
                match self { $(Self::$variant => arguments::help_of::<$module::Args>($name),)* }
            }

            /// Parses the command's own words and runs it.
            pub(crate) async fn run(self, rest: &[String], context: &mut Context<'_>) -> Result<()> {
                match self {
                    $(Self::$variant => match arguments::parse::<$module::Args>($name, rest) {
                        Ok(args) => $module::run(args, context).await,
                        Err(answer) => give(context, &answer),
                    },)*
                }
            }
        }
    };
}

commands! {
    Help help_command "help" "show usage for a specific command" true;
    Cluster cluster "cluster" "manage clusters" true;
    Create create "create" "create an app" true;
    Delete delete "delete" "delete an app" true;
    Apps apps "apps" "list all apps" true;
    Info info "info" "show app information" true;
    Ps ps "ps" "list jobs" true;
    Kill kill "kill" "kill jobs" true;
    Log log "log" "get app log" true;
    Run run "run" "run a job" true;
    Scale scale "scale" "change formation" true;
    Env env "env" "manage env variables" true;
    Limit limit "limit" "manage resource limits" true;
    Meta meta "meta" "manage app metadata" true;
    Route route "route" "manage routes" true;
    Provider provider "provider" "manage resource providers" true;
    Remote remote "remote" "manage git remotes" true;
    Resource resource "resource" "provision a new resource" true;
    Pg pg "pg" "manage a postgres database" true;
    Volume volume "volume" "manage files that outlive jobs" true;
    Release release "release" "manage app releases" true;
    Deploy deploy_command "deploy" "deploy a container image" true;
    Docker docker "docker" "deploy images of docker" true;
    Deployment deployment "deployment" "list deployments" true;
    Export export "export" "export app data" true;
    Import import "import" "create app from exported data" true;
    Version version "version" "show flynn version" true;
    GitCredentials git_credentials "git-credentials" "answer git's question for a key" false;
}

fn give(context: &mut Context<'_>, answer: &Answer) -> Result<()> {
    context.print(&answer.text)?;
    if let Some(mistake) = &answer.mistake {
        context.stderr(mistake)?;
    }
    if answer.status == 0 { Ok(()) } else { Err(Error::Status(answer.status)) }
}

/// What other platforms call a thing.
fn other_word(name: &str) -> Option<&'static str> {
    let words = [
        ("addons", "resource"),
        ("config", "env"),
        ("destroy", "delete"),
        ("domains", "route"),
        ("psql", "pg psql"),
        ("rollback", "release rollback"),
    ];
    words.into_iter().find(|(word, _)| *word == name).map(|(_, ours)| ours)
}

/// `KEY=VALUE`.
fn key_value(text: &str) -> Option<(String, String)> {
    let (key, value) = text.split_once('=')?;
    Some((key.to_owned(), value.to_owned()))
}
