//! The commands that all database engines share. They work through the controller and the engine's provider.

pub(crate) mod activity;
pub(crate) mod credentials;
pub(crate) mod fork;
mod info;
pub(crate) mod moves;
pub(crate) mod operation;
pub(crate) mod placement;
pub(crate) mod postgres;
mod reset;
mod resolve;
pub(crate) mod resource;
pub(crate) mod restore;
pub(crate) mod server_names;
pub(crate) mod servers;
pub(crate) mod settings;
pub(crate) mod space;
pub(crate) mod transfer;
mod tunnel;

use std::path::PathBuf;

use controller_api::resource_variables::{Vars, parse_name, url_variable};
use controller_api::{DatabaseEngine, NewJob, Release, Role};

pub(crate) use self::resolve::{Access, Attached, Resolved, resolve};
use self::resource::required_id;
use self::servers::Failover;
use self::transfer::Input;
use crate::arguments::options::Json;
use crate::attached::{self, Ends};
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::{deploy, role};

/// The engines that have a command.
pub(crate) const ENGINES: [&Engine; 4] = [&POSTGRES, &REDIS, &MYSQL, &MONGODB];

/// The pager of consoles: `less` if the image has it.
const PAGER: &str = "if command -v less > /dev/null; then less; else cat; fi";
const LESS: &str =
    "--ignore-case --LONG-PROMPT --SILENT --tabs=4 --quit-if-one-screen --no-init --quit-at-eof";

/// The names that distinguish one engine's command from another's.
#[derive(Debug)]
pub(crate) struct Engine {
    pub(crate) names: DatabaseEngine,
    /// What messages call a resource.
    pub(crate) noun: &'static str,
    /// Whether a dump is text.
    pub(crate) dumps_text: bool,
}

impl std::ops::Deref for Engine {
    type Target = DatabaseEngine;

    fn deref(&self) -> &Self::Target {
        &self.names
    }
}

// The arguments of an engine's command, which the doc comment of `A` describes.
#[derive(Debug, clap::Parser)]
pub(crate) struct Args<A: clap::Subcommand> {
    /// Use the database in NAME_URL, as added with flynn resource add --as NAME
    #[arg(long, global = true, value_name = "name", value_parser = parse_name)]
    pub(crate) db: Option<String>,
    #[command(subcommand)]
    pub(crate) action: A,
}

/// The database that a command is about.
#[derive(Clone, Copy)]
pub(crate) struct Selection<'a> {
    pub(crate) engine: &'a Engine,
    /// The value of `--db`.
    pub(crate) name: Option<&'a str>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Console {
    /// Arguments for the client
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Dump the database
    Dump {
        #[arg(short, long)]
        quiet: bool,
        /// Output file (default: standard output)
        #[arg(short, long)]
        file: Option<PathBuf>,
    },
    /// Replace all data of the database with a dump
    ///
    /// The dump may be compressed with gzip, bzip2, xz or zstd, and be in a tar or zip file.
    Restore {
        #[arg(short, long)]
        quiet: bool,
        #[arg(short, long)]
        yes: bool,
        /// Input file, or the directory of mongodump (default: standard input)
        #[arg(short, long)]
        file: Option<PathBuf>,
    },
    #[command(flatten)]
    Common(Common),
    /// Attach a new database with a copy of another app's data
    Fork {
        /// Skip the confirmation if the app already has a database
        #[arg(short, long)]
        yes: bool,
        /// The app whose database is copied
        #[arg(value_name = "app")]
        from: String,
    },
    /// Manage the password of the app's database
    #[command(subcommand)]
    Credentials(credentials::Action),
}

/// The commands that PostgreSQL has in the same form too.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Common {
    /// Show the database's version, size, connections, servers and last backup
    Info(Json),
    #[command(flatten)]
    Activity(activity::Activity),
    /// Delete all data of the database, and keep its credentials
    Reset {
        #[arg(short, long)]
        yes: bool,
        /// The database's variable, such as DATABASE_URL; the same as --db
        #[arg(value_name = "name", value_parser = parse_name)]
        name: Option<String>,
    },
    /// Forward a port of 127.0.0.1 to the database, and print its URL for local tools
    Tunnel {
        /// Local port (default: any free port)
        #[arg(short, long, value_name = "port")]
        port: Option<u16>,
    },
    /// Show the database servers: roles, replication lag and the last failover
    Status(Json),
    /// Promote another server to primary
    Failover(Failover),
}

impl Common {
    pub(crate) async fn run(self, db: Selection<'_>, context: &mut Context<'_>) -> Result<()> {
        match self {
            Self::Info(Json { json }) => info::run(db, json, context).await,
            Self::Activity(action) => action.run(db, context).await,
            Self::Reset { name: Some(name), .. } if db.name.is_some_and(|db| db != name) => {
                Err(Error::msg("two databases are named").hint("remove --db or the argument"))
            }
            Self::Reset { yes, name } => {
                reset::run(Selection { name: db.name.or(name.as_deref()), ..db }, yes, context)
                    .await
            }
            Self::Tunnel { port } => tunnel::run(db, port.unwrap_or(0), context).await,
            Self::Status(Json { json }) => servers::status(db, json, context).await,
            Self::Failover(args) => servers::fail_over(db, args, context).await,
        }
    }
}

impl Action {
    pub(crate) async fn run(self, db: Selection<'_>, context: &mut Context<'_>) -> Result<()> {
        let engine = db.engine;
        match self {
            Self::Common(action) => action.run(db, context).await,
            Self::Dump { quiet, file } => {
                let (controller, app) = context.controller_and_app()?;
                let file = transfer::output_file(file, engine.dumps_text, context)?;
                let resource =
                    resolve(db, &controller, &app, Access::Read, context).await?.resource?;
                let database = (engine.provider, required_id(&resource)?);
                transfer::dump(&controller, database, file.as_deref(), quiet, context).await
            }
            Self::Restore { quiet, yes, file } => {
                let (controller, app) = context.controller_and_app()?;
                let input = Input::open(file, context).await?;
                role::require(&controller, &app, Role::Admin, "restoring a database").await?;
                restore::run(db, input, restore::Options { clean: false, quiet, yes }, context)
                    .await
            }
            Self::Fork { yes, from } => fork::run(db, &from, yes, context).await,
            Self::Credentials(action) => credentials::run(db, action, context).await,
        }
    }
}

impl Console {
    /// Runs the engine's client in a job of the app, with the credentials of one database.
    pub(crate) async fn run(self, db: Selection<'_>, context: &mut Context<'_>) -> Result<()> {
        let engine = db.engine;
        let (controller, app) = context.controller_and_app()?;
        let resource = resolve(db, &controller, &app, Access::Console, context).await?.resource?;
        let description = controller.provider_status(engine.provider).await?.description;
        let command = description.map(|it| it.console).filter(|command| !command.is_empty());
        let (Some(command), Some(servers)) = (command, resource.database_service()) else {
            return Err(Error::msg(format!("the {} provider has no console", engine.provider)));
        };
        let release = engine.tools(&controller, &app, servers).await?;
        let mut job = NewJob {
            release: release.id,
            args: [command, self.arguments].concat(),
            env: resource.env,
            disable_log: true,
            ..NewJob::default()
        };
        if engine.names == MYSQL.names {
            activity::avoid_connection_limit(engine, &controller, &app, &mut job.env).await;
        }
        run_console(&controller, &app, job, context).await
    }
}

/// Connects a client's job to this terminal.
pub(crate) async fn run_console(
    controller: &Controller,
    app: &str,
    mut job: NewJob,
    context: &mut Context<'_>,
) -> Result<()> {
    job.env
        .extend([("PAGER", PAGER), ("LESS", LESS)].map(|(key, value)| (key.into(), value.into())));
    let job = attached::with_terminal(job, context.environment.term.as_deref());
    attached::run(controller, app, &job, Ends::here(), context).await
}

/// The error for `--db` on a command that is about the servers of all databases.
pub(crate) fn all_databases() -> Error {
    Error::msg("this command applies to all databases of the cluster").hint("remove --db")
}

impl Engine {
    /// The release whose image has the client tools of the database servers `servers`, for a job of the app.
    pub(crate) async fn tools(
        &self,
        controller: &Controller,
        app: &str,
        servers: &str,
    ) -> Result<Release> {
        // The servers of an external provider are an ordinary app.
        let release = match optional(controller.database_tools(app, servers).await)? {
            Some(release) => Some(release),
            None => deploy::current(controller, servers).await?,
        };
        release.ok_or_else(|| {
            let provider = self.provider;
            Error::msg(format!("cannot find the {provider} client tools: {servers} has no release"))
        })
    }

    /// The error for an app without the requested database. `names` are those that it has.
    pub(crate) fn not_found(&self, app: &str, db: Option<&str>, names: &[&str]) -> Error {
        let (provider, noun, title) = (self.provider, self.noun, self.title);
        let error = match db {
            Some(db) => Error::msg(format!(
                "{} of {app} is not a {title} database of this cluster",
                url_variable(db)
            )),
            None if names.is_empty() => Error::msg(format!(
                "no {provider} {noun} found. Provision one with `flynn resource add {provider}`"
            )),
            None => Error::msg(format!("{app} has no default database")),
        };
        if names.is_empty() {
            error
        } else {
            error.hint(format!("--db accepts: {}", names.join(", ")))
        }
    }
}

/// The variables of an app; none before its first release. Fails if their values are hidden.
pub(crate) async fn current_env(controller: &Controller, app: &str) -> Result<Vars> {
    let env = deploy::current(controller, app).await?.unwrap_or_default().env;
    if role::hides_values(controller, app, env.values()).await? {
        return Err(Error::msg(role::hidden_values(app)));
    }
    Ok(env)
}

pub(crate) const MONGODB: Engine =
    Engine { names: DatabaseEngine::MONGODB, noun: "database", dumps_text: false };

pub(crate) const MYSQL: Engine =
    Engine { names: DatabaseEngine::MYSQL, noun: "database", dumps_text: true };

pub(crate) const POSTGRES: Engine =
    Engine { names: DatabaseEngine::POSTGRES, noun: "database", dumps_text: false };

pub(crate) const REDIS: Engine =
    Engine { names: DatabaseEngine::REDIS, noun: "server", dumps_text: false };
