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
mod consent;
mod create;
mod cron;
mod dashboard;
mod delete;
pub(crate) mod deploy;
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

mod clone;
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
mod operation;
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

use self::completion::complete;
use crate::arguments::{self, EarlyExit};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::job::{cp, exec, restart, run};
use crate::target::TargetArgs;
use crate::{heroku, similar};

/// Defines `Command`. Each module provides `Args` for clap and `run(Args, &mut Context)`.
macro_rules! commands {
    ($($group:literal { $($variant:ident $module:ident $name:literal $summary:literal;)* })*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Command {
            $($($variant,)*)*
        }

        impl Command {
            /// All commands, in the order of the help.
            pub const ALL: &'static [Self] = &[$($(Self::$variant,)*)*];

            /// Looks up a command.
            pub fn named(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|command| command.name() == name)
            }

            pub fn name(self) -> &'static str {
                match self { $($(Self::$variant => $name,)*)* }
            }

            /// One line for the list of commands.
            pub(crate) fn summary(self) -> &'static str {
                match self { $($(Self::$variant => $summary,)*)* }
            }

            /// Its heading in the list of commands; empty if it is not listed.
            pub fn group(self) -> &'static str {
                match self { $($(Self::$variant => $group,)*)* }
            }

            /// Its arguments, subcommands and help texts.
            pub fn definition(self) -> clap::Command {
                let define = match self {
                    $($(Self::$variant => arguments::definition::<$module::Args> as fn(_) -> _,)*)*
                };
                define(self.name())
            }

            /// Parses the command's own arguments and runs it.
            pub(crate) async fn run(self, rest: &[String], context: &mut Context<'_>) -> Result<()> {
                match self {
                    $($(Self::$variant => match arguments::parse::<$module::Args>($name, rest) {
                        Ok(args) => on_heap(|| $module::run(args, context)).await,
                        Err(exit) => exit_early(context, exit),
                    },)*)*
                }
            }
        }
    };
}

commands! {
    "Apps" {
        Apps apps "apps" "list apps with their state";
        Create create "create" "create an app";
        Info info "info" "show an app's state, URL and settings";
        Open open "open" "open the app in a browser";
        Rename rename "rename" "rename an app";
        Clone clone "clone" "copy an app or compose project, such as for staging";
        Group group "group" "manage groups of apps and their short names";
        Delete delete "delete" "delete an app";
        Meta meta "meta" "manage app metadata";
        Export export "export" "export an app with its data";
        Import import "import" "create an app from an export";
    }
    "Deploying" {
        Remote remote "remote" "manage git remotes";
        Deploy deploy "deploy" "deploy a container image or a git URL";
        Redeploy redeploy "redeploy" "deploy the latest build again, or rebuild it";
        Build build "build" "list, follow and cancel builds";
        Docker docker "docker" "deploy Docker images";
        Compose compose "compose" "deploy and manage a compose project";
        Template template "template" "deploy ready-made apps from templates";
        Forge forge "forge" "deploy from GitHub, GitLab or Gitea";
        DeployHook deploy_hook "deploy-hook" "manage the secret URL that deploys the app";
        Preview preview "preview" "manage the previews of pull requests";
        Release release "release" "list releases and roll back";
        Promote promote "promote" "run one app's build in another app";
        Deployment deployment "deployment" "list deployments and set their strategy";
    }
    "Processes" {
        Ps ps "ps" "list jobs";
        Scale scale "scale" "show or change the number of jobs";
        Restart restart "restart" "replace jobs without downtime";
        Kill kill "kill" "stop jobs at once";
        Run run "run" "run a command in a new job";
        Exec exec "exec" "run a command inside a running job";
        Cp cp "cp" "copy files from or to a job";
        Cron cron "cron" "run jobs on a schedule";
    }
    "Monitoring" {
        Log log "log" "show an app's log";
        Top top "top" "show CPU and memory usage";
        Metrics metrics "metrics" "show the history of usage and requests";
        Alert alert "alert" "show alerts and manage their channels";
        Drain drain "drain" "send logs to another service";
    }
    "Settings" {
        Env env "env" "manage environment variables";
        File file "file" "manage configuration files";
        Process process "process" "manage entrypoints, commands and users";
        Limit limit "limit" "manage resource limits";
        Check check "check" "manage health checks";
        StopTimeout stop_timeout "stop-timeout" "manage how long jobs may take to stop";
        Consent consent "consent" "accept a risk that was refused";
    }
    "Routing" {
        Route route "route" "manage domains, certificates and public ports";
        Port port "port" "manage the ports of process types";
        HostAlias host_alias "host-alias" "resolve a name to the host in a variable";
        Maintenance maintenance "maintenance" "turn maintenance mode on or off";
    }
    "Data" {
        Resource resource "resource" "add, attach and remove databases";
        Pg pg "pg" "manage a PostgreSQL database";
        Mysql mysql "mysql" "manage a MySQL database";
        Mongodb mongodb "mongodb" "manage a MongoDB database";
        Redis redis "redis" "manage a Redis database";
        Provider provider "provider" "manage database providers";
        Volume volume "volume" "manage persistent volumes";
        Backup backup "backup" "back up an app or project, and restore it";
        Operation operation "operation" "list, follow and cancel operations";
    }
    "Accounts" {
        Login login "login" "log in to a cluster, or accept an invitation";
        Logout logout "logout" "end your session";
        Whoami whoami "whoami" "show who you are logged in as";
        User user "user" "manage users and invitations";
        Team team "team" "manage teams";
        Access access "access" "manage who has access to an app";
        Token token "token" "manage tokens";
        Trust trust "trust" "let CI jobs deploy without a stored token";
        Sso sso "sso" "manage single sign-on";
        Key key "key" "manage your SSH keys";
        Quota quota "quota" "manage the quotas of teams";
        Audit audit "audit" "show who changed what";
    }
    "Cluster" {
        Install install "install" "install a cluster over SSH";
        Cluster cluster "cluster" "manage clusters, their hosts, backups and keys";
        Dashboard dashboard "dashboard" "open the dashboard in a browser";
    }
    "Client" {
        Help help "help" "show the help of a command";
        Completion completion "completion" "print a shell completion script";
        Version version "version" "show the version";
    }
    // Only programs call these commands.
    "" {
        GitCredentials git_credentials "git-credentials" "git credential helper";
        Complete complete "__complete" "completions for a shell";
    }
}

/// Words that people try, and the commands that they stand for.
const SYNONYMS: [(&str, &str); 10] = [
    ("doctor", "cluster doctor"),
    ("domain", "route"),
    ("domains", "route"),
    ("logs", "log"),
    ("postgres", "pg"),
    ("psql", "pg console"),
    ("releases", "release"),
    ("rollback", "release rollback"),
    ("ssh", "exec"),
    ("status", "info"),
];

impl Command {
    /// The command that a word selects, and all its arguments.
    pub fn resolve(word: &str, rest: &[String]) -> Option<(Self, Vec<String>)> {
        let meant = SYNONYMS.iter().find(|(synonym, _)| *synonym == word).map(|(_, meant)| *meant);
        let (name, subcommand) = meant.and_then(|it| it.split_once(' ')).unzip();
        let words = subcommand.map(str::to_owned).into_iter().chain(rest.iter().cloned());
        Some((Self::named(name.or(meant).unwrap_or(word))?, words.collect()))
    }

    /// The commands of the help, in its order.
    pub(crate) fn listed() -> impl Iterator<Item = Self> {
        Self::ALL.iter().copied().filter(|command| !command.group().is_empty())
    }

    /// The error for an unknown command with the arguments `words`, with a suggestion if there is one.
    pub(crate) fn unknown(name: &str, target: &TargetArgs, words: &[String]) -> Error {
        let mut hints = heroku::hints(target, name, words);
        if hints.is_empty() {
            let nearest = similar::nearest(name, Self::listed().map(Self::name));
            let nearest = nearest.map(|name| format!("did you mean 'flynn {name}'?"));
            hints.extend(heroku::topic_hint(name).or(nearest));
        }
        let error = Error::msg(format!("{name} is not a flynn command. See 'flynn help'"));
        hints.into_iter().fold(error, Error::hint)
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
