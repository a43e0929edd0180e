//! The table of commands. Each module has one command's arguments and implementation.

mod access;
mod alert;
mod apps;
mod audit;
mod backup;
mod build;
mod check;
pub(crate) mod cluster;
mod completion;
pub(crate) mod compose;
mod cp;
mod create;
mod cron;
mod dashboard;
mod delete;
pub(crate) mod deploy_command;
mod deploy_hook;
mod deployment;
mod docker;
mod drain;
mod env;
pub(crate) mod export;
mod file;
mod forge;
mod git_credentials;
mod group;
pub(crate) mod help;

mod host_alias;
mod import;
mod info;
pub(crate) mod install;
pub(crate) mod key;
mod kill;
pub(crate) mod limit;
pub(crate) mod log;
mod login;
mod logout;
mod maintenance;
mod meta;
mod metrics;
mod mongodb;
mod mysql;
mod open;
mod pg;
mod port;
mod preview;
mod process;
mod promote;
mod provider;
pub(crate) mod ps;
pub(crate) mod quota;
mod redeploy;
mod redis;
pub(crate) mod release;
mod remote;
mod rename;
mod resource;
pub(crate) mod route;
pub(crate) mod scale;
mod sso;
mod stop_timeout;
mod team;
mod template;
mod token;
mod top;
mod trust;
mod user;
mod version;
mod volume;
mod whoami;

use crate::arguments::{self, EarlyExit};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::job::{exec, restart, run};
use crate::target::TargetArgs;
use crate::{heroku, similar};

/// Defines `Command`. Each module provides `Args` for clap and `run(Args, &mut Context)`.
macro_rules! commands {
    ($($variant:ident $module:ident $name:literal $summary:literal $listed:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Command {
            $($variant,)*
        }

        impl Command {
            /// All commands, in the order of the help.
            pub(crate) const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Looks up a command. There are no aliases.
            pub fn named(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|command| command.name() == name)
            }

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

            /// Its arguments, subcommands and help texts.
            pub fn definition(self) -> clap::Command {
                let define = match self {
                    $(Self::$variant => arguments::definition::<$module::Args> as fn(_) -> _,)*
                };
                define(self.name())
            }

            /// Parses the command's own arguments and runs it.
            pub(crate) async fn run(self, rest: &[String], context: &mut Context<'_>) -> Result<()> {
                match self {
                    $(Self::$variant => match arguments::parse::<$module::Args>($name, rest) {
                        Ok(args) => on_heap(|| $module::run(args, context)).await,
                        Err(exit) => exit_early(context, exit),
                    },)*
                }
            }
        }
    };
}

commands! {
    Help help "help" "show usage for a specific command" true;
    Install install "install" "install a cluster over SSH" true;
    Cluster cluster "cluster" "manage clusters" true;
    Dashboard dashboard "dashboard" "open the dashboard in a browser" true;
    Login login "login" "log in to a cluster, or accept an invitation" true;
    Logout logout "logout" "end your session" true;
    Whoami whoami "whoami" "show who you are logged in as" true;
    User user "user" "manage users and invitations" true;
    Team team "team" "manage teams" true;
    Access access "access" "manage who has access to an app" true;
    Token token "token" "manage tokens" true;
    Trust trust "trust" "let CI jobs deploy without a stored token" true;
    Sso sso "sso" "manage single sign-on" true;
    Key key "key" "manage your SSH keys" true;
    Create create "create" "create an app" true;
    Delete delete "delete" "delete an app" true;
    Apps apps "apps" "list all apps" true;
    Info info "info" "show app information" true;
    Open open "open" "open the app in a browser" true;
    Rename rename "rename" "rename an app" true;
    Group group "group" "manage groups of apps and their short names" true;
    Ps ps "ps" "list jobs" true;
    Restart restart "restart" "replace jobs without downtime" true;
    Kill kill "kill" "kill jobs" true;
    Log log "log" "get app log" true;
    Alert alert "alert" "show alerts and manage their channels" true;
    Drain drain "drain" "send logs to another service" true;
    Top top "top" "show CPU and memory usage" true;
    Metrics metrics "metrics" "show the history of usage and requests" true;
    Run run "run" "run a job" true;
    Cron cron "cron" "run jobs on a schedule" true;
    Exec exec "exec" "run a command inside a running job" true;
    Cp cp "cp" "copy files from or to a job" true;
    Scale scale "scale" "change formation" true;
    Env env "env" "manage env variables" true;
    File file "file" "manage configuration files" true;
    Process process "process" "manage entrypoints, commands and users" true;
    Limit limit "limit" "manage resource limits" true;
    Quota quota "quota" "manage the quotas of teams" true;
    Check check "check" "manage health checks" true;
    Port port "port" "manage the ports of process types" true;
    StopTimeout stop_timeout "stop-timeout" "manage how long jobs may take to stop" true;
    Meta meta "meta" "manage app metadata" true;
    Route route "route" "manage routes" true;
    HostAlias host_alias "host-alias" "resolve a name to the host in a variable" true;
    Maintenance maintenance "maintenance" "turn maintenance mode on or off" true;
    Provider provider "provider" "manage resource providers" true;
    Remote remote "remote" "manage git remotes" true;
    Resource resource "resource" "provision a new resource" true;
    Pg pg "pg" "manage a postgres database" true;
    Mysql mysql "mysql" "manage a mysql database" true;
    Mongodb mongodb "mongodb" "manage a mongodb database" true;
    Redis redis "redis" "manage a redis database" true;
    Volume volume "volume" "manage persistent volumes" true;
    Backup backup "backup" "restore an app or project from a scheduled backup" true;
    Release release "release" "manage app releases" true;
    Forge forge "forge" "deploy from GitHub, GitLab or Gitea" true;
    DeployHook deploy_hook "deploy-hook" "manage the secret URL that deploys the app" true;
    Preview preview "preview" "manage the previews of pull requests" true;
    Promote promote "promote" "run one app's build in another app" true;
    Deploy deploy_command "deploy" "deploy a container image or a git URL" true;
    Redeploy redeploy "redeploy" "deploy the latest build again, or rebuild it" true;
    Build build "build" "list, follow and cancel builds" true;
    Docker docker "docker" "deploy Docker images" true;
    Compose compose "compose" "deploy and manage a compose project" true;
    Template template "template" "deploy ready-made apps from templates" true;
    Deployment deployment "deployment" "list deployments" true;
    Export export "export" "export app data" true;
    Import import "import" "create app from exported data" true;
    Audit audit "audit" "show who changed what" true;
    Completion completion "completion" "print a shell completion script" true;
    Version version "version" "show flynn version" true;
    GitCredentials git_credentials "git-credentials" "git credential helper" false;
}

impl Command {
    /// The error for an unknown command with the arguments `words`, with a suggestion if there is one.
    pub(crate) fn unknown(name: &str, target: &TargetArgs, words: &[String]) -> Error {
        let mut hints = heroku::hints(target, name, words);
        if hints.is_empty() {
            let nearest = similar::nearest(name, Self::ALL.iter().map(|command| command.name()));
            let nearest = nearest.map(|name| format!("did you mean 'flynn {name}'?"));
            hints.extend(heroku::topic_hint(name).or(nearest));
        }
        let error = Error::verbatim(format!("{name} is not a flynn command. See 'flynn help'"));
        hints.into_iter().fold(error, Error::hint)
    }

    pub(crate) fn help(self) -> String {
        self.definition().render_help().to_string()
    }

    /// Whether it acts on the app that `-a` selects.
    pub(crate) fn takes_app(self) -> bool {
        let others = "apps cluster completion compose create git-credentials help import install login logout promote provider sso template version whoami";
        others.split(' ').all(|name| name != self.name())
    }
}

/// Creates a command's future in a stack frame of its own. Unoptimized builds would reserve space for all of them.
fn on_heap<F: Future>(create: impl FnOnce() -> F) -> std::pin::Pin<Box<F>> {
    Box::pin(create())
}

pub(crate) fn exit_early(context: &mut Context<'_>, exit: EarlyExit) -> Result<()> {
    context.print(&exit.text)?;
    match exit.reason {
        Some(reason) => Err(Error::Usage(reason)),
        None if exit.status == 0 => Ok(()),
        None => Err(Error::Status(exit.status)),
    }
}
