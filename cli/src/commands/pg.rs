//! `flynn pg`: runs PostgreSQL's client tools in jobs of the app, and manages the database servers.

mod backups;
mod chain;
mod credentials;
mod fork;
mod format;
pub(super) mod names;
mod restore;
mod script;
mod statement;

use std::collections::BTreeMap;
use std::path::PathBuf;

use controller_api::{NewJob, Release, Resource, ResourceReq};

use super::deploy;
use super::resource::variables::{parse_name, url_variable};
use crate::attached::{self, Ends, Source};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

/// The app's variable that names the app of its database.
const DATABASE_APP: &str = "FLYNN_POSTGRES";
/// The provider of the databases, and the service of their servers.
const PROVIDER: &str = "postgres";
const NO_DATABASE: &str =
    "No postgres database found. Provision one with `flynn resource add postgres`";
/// The variables that the client tools need.
const CONNECTION_VARS: [&str; 4] = ["PGHOST", "PGUSER", "PGPASSWORD", "PGDATABASE"];

/// The pager for psql: `less` if the image has it.
const PAGER: &str = "if command -v less > /dev/null; then less; else cat; fi";

/// Dumps plain SQL without `transaction_timeout`, which older servers reject.
const PLAIN: &str =
    "set -o pipefail; pg_dump \"$@\" | sed '1,/^SET row_security/{/^SET transaction_timeout = /d}'";

/// Manage PostgreSQL databases
#[derive(Debug, clap::Parser)]
#[command(
    override_usage = "flynn pg psql [--] [<argument>...]\nflynn pg dump [-q] [--format <format>] [-f <file>]\n\
    flynn pg restore [-q] [--clean] [-f <file>]\nflynn pg status\n\
    flynn pg failover [--to <server>]\nflynn pg failover --alone [--to <server>] [--accept-loss]\n\
    flynn pg fork [-y] [--at <time>] <app>\nflynn pg credentials rotate\nflynn pg backups\n\
    flynn pg backups enable [--keep-days <days>] <directory>|s3://<bucket>\nflynn pg backups disable\n\
    flynn pg backups restore [-y] <time>"
)]
pub(crate) struct Args {
    /// Use the database in NAME_URL, as added with flynn resource add --as NAME
    #[arg(long, global = true, value_name = "name", value_parser = parse_name)]
    db: Option<String>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    #[command(flatten)]
    Tool(Tool),
    /// Show the database servers: roles, replication lag and the last failover
    Status,
    /// Promote another server to primary
    Failover(chain::Failover),
    /// Attach a new database with a copy of another app's data
    Fork(fork::Args),
    /// Manage the password of the app's database
    #[command(subcommand)]
    Credentials(credentials::Action),
    /// Show or manage the continuous backup of all databases
    Backups(backups::Args),
}

/// Commands that run a client tool against the app's database.
#[derive(Debug, clap::Subcommand)]
enum Tool {
    /// Open a psql console, or run psql with the given arguments
    Psql {
        /// Arguments for psql
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Dump the database
    Dump {
        /// Do not show progress
        #[arg(short, long)]
        quiet: bool,
        /// custom: for flynn pg restore, or pg_restore of this or a newer version; plain: SQL for any version
        #[arg(long, value_parser = ["custom", "plain"], default_value = "custom")]
        format: String,
        /// Output file (default: standard output)
        #[arg(short, long)]
        file: Option<PathBuf>,
    },
    /// Restore a dump into the database in a single transaction
    ///
    /// Accepts plain SQL and the custom, tar and directory formats, optionally compressed with gzip.
    Restore {
        /// Do not show progress
        #[arg(short, long)]
        quiet: bool,
        /// Drop all objects first, including those that are not in the dump
        #[arg(long)]
        clean: bool,
        /// Ignored: a restore uses one transaction. Accepted for existing scripts
        #[arg(short, long, hide = true)]
        jobs: Option<u32>,
        /// Input file (default: standard input)
        #[arg(short, long)]
        file: Option<PathBuf>,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let db = args.db.as_deref();
    match args.action {
        Action::Status | Action::Failover(_) if db.is_some() => Err(all_databases()),
        Action::Status => chain::status(context).await,
        Action::Failover(args) => chain::fail_over(args, context).await,
        Action::Fork(args) => fork::run(args, db, context).await,
        Action::Credentials(credentials::Action::Rotate) => credentials::rotate(db, context).await,
        Action::Backups(args) => backups::run(args, db, context).await,
        Action::Tool(tool) => run_tool(tool, db, context).await,
    }
}

fn all_databases() -> Error {
    Error::msg("this command applies to all databases of the cluster").hint("remove --db")
}

async fn run_tool(tool: Tool, db: Option<&str>, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let database = Database::for_app(&controller, &app, db).await?;
    match tool {
        Tool::Psql { arguments } => {
            let mut job = database.job("psql", &arguments);
            job.env.insert("PAGER".to_owned(), PAGER.to_owned());
            job.env.insert(
                "LESS".to_owned(),
                "--ignore-case --LONG-PROMPT --SILENT \
                --tabs=4 --quit-if-one-screen --no-init --quit-at-eof"
                    .to_owned(),
            );
            let job = attached::with_terminal(job, context.environment.term.as_deref());
            attached::run(&controller, &app, &job, Ends::here(), context).await
        }
        Tool::Dump { quiet: _, format, file } => {
            let file = file.filter(|file| file.as_os_str() != "-");
            let output = file.map(|file| context.environment.directory.join(file));
            let ends = Ends { input: Source::Nothing, output };
            attached::run(&controller, &app, &dump(&database, &format), ends, context).await
        }
        Tool::Restore { quiet: _, clean, jobs: _, file } => {
            restore::run(file, clean, (&controller, &app), &database, context).await
        }
    }
}

fn dump(database: &Database, format: &str) -> NewJob {
    if format == "plain" {
        let rest = ["--format=plain", "--no-owner", "--no-acl", "--clean", "--if-exists"];
        return database.job("bash", &[&["-c", PLAIN, "dump"][..], &rest].concat());
    }
    database.job("pg_dump", &["--format=custom", "--no-owner", "--no-acl"])
}

/// Whether an app with this release has a database.
pub(super) fn has_database(release: &Release) -> bool {
    release.env.contains_key(DATABASE_APP)
}

/// Dumps the app's database to a file.
pub(super) async fn dump_to(
    controller: &Controller,
    app: &str,
    release: &Release,
    file: PathBuf,
    context: &mut Context<'_>,
) -> Result<()> {
    let database = Database::from_vars(controller, &release.env).await?;
    let ends = Ends { input: Source::Nothing, output: Some(file) };
    attached::run(controller, app, &dump(&database, "custom"), ends, context).await
}

/// Provisions a database for an app and restores a dump into it. Returns its variables.
pub(super) async fn restored_copy(
    controller: &Controller,
    app: &str,
    dump: PathBuf,
    context: &mut Context<'_>,
) -> Result<Vars> {
    let request = ResourceReq { apps: vec![app.to_owned()], ..ResourceReq::default() };
    let resource = controller.provision_resource(PROVIDER, &request).await?;
    let database = Database::from_vars(controller, &resource.env).await?;
    restore::run(Some(dump), false, (controller, app), &database, context).await?;
    Ok(resource.env)
}

/// The app's database, and the release whose image has its tools.
#[derive(Clone)]
struct Database {
    release: Release,
    env: Vars,
}

type Vars = BTreeMap<String, String>;

impl Database {
    /// The app's database with this name, or its default one.
    async fn for_app(controller: &Controller, app: &str, db: Option<&str>) -> Result<Self> {
        let release = deploy::current(controller, app).await?;
        let release = release.ok_or_else(|| {
            Error::verbatim("error getting app release: controller: resource not found")
        })?;
        if let Some(vars) = names::variables(&release.env, db) {
            return Self::from_vars(controller, &vars).await;
        }
        let others = names::additional(&release.env).join(", ");
        let error = match db {
            Some(db) => Error::msg(format!(
                "{} of {app} is not a database of this cluster",
                url_variable(db)
            )),
            None if others.is_empty() => Error::verbatim(NO_DATABASE),
            None => Error::msg(format!("{app} has no default database")),
        };
        Err(if others.is_empty() { error } else { error.hint(format!("--db accepts: {others}")) })
    }

    /// The database that an app's variables name.
    async fn from_vars(controller: &Controller, vars: &Vars) -> Result<Self> {
        let name = vars.get(DATABASE_APP).ok_or_else(|| Error::verbatim(NO_DATABASE))?;
        let mut env = Vars::new();
        for key in CONNECTION_VARS {
            let value = vars.get(key);
            let value = value
                .ok_or_else(|| Error::verbatim(format!("missing {key} in app environment")))?;
            env.insert(key.to_owned(), value.clone());
        }
        let found = deploy::current(controller, name).await?;
        let release = found.ok_or_else(|| {
            Error::verbatim("error getting postgres release: controller: resource not found")
        })?;
        Ok(Self { release, env })
    }

    /// The app's resource for this database. None if the variables were set manually.
    async fn resource(&self, controller: &Controller, app: &str) -> Result<Option<Resource>> {
        let all = controller.app_resources(app).await?;
        Ok(all.into_iter().find(|one| one.env.get("PGDATABASE") == self.env.get("PGDATABASE")))
    }

    /// A job in the database's image with credentials for this database only.
    fn job<T: AsRef<str>>(&self, program: &str, arguments: &[T]) -> NewJob {
        let arguments: Vec<String> =
            arguments.iter().map(|argument| argument.as_ref().to_owned()).collect();
        NewJob {
            release: self.release.id.clone(),
            env: self.env.clone(),
            disable_log: true,
            args: std::iter::once(program.to_owned()).chain(arguments.iter().cloned()).collect(),
            entrypoint: vec![program.to_owned()],
            cmd: arguments,
            ..NewJob::default()
        }
    }
}
