//! `flynn pg`: PostgreSQL's own tools, run beside the database in a job of the app, and its servers.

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
/// Who makes such databases.
const PROVIDER: &str = "postgres";
const NO_DATABASE: &str =
    "No postgres database found. Provision one with `flynn resource add postgres`";
/// What the tools need to know.
const NEEDED: [&str; 4] = ["PGHOST", "PGUSER", "PGPASSWORD", "PGDATABASE"];

/// What shows long answers: the image's pager, or all lines where it has none.
const PAGER: &str = "if command -v less > /dev/null; then less; else cat; fi";

/// Writes plain SQL that older servers take as well: only newer ones know this setting.
const PLAIN: &str =
    "set -o pipefail; pg_dump \"$@\" | sed '1,/^SET row_security/{/^SET transaction_timeout = /d}'";

/// Manage a postgres database
#[derive(Debug, clap::Parser)]
#[command(
    override_usage = "flynn pg psql [--] [<argument>...]\nflynn pg dump [-q] [--format <format>] [-f <file>]\n\
    flynn pg restore [-q] [--clean] [-f <file>]\nflynn pg status\n\
    flynn pg failover [--to <server>]\nflynn pg failover --alone [--to <server>] [--accept-loss]\n\
    flynn pg fork [-y] [--at <time>] <app>\nflynn pg credentials rotate\nflynn pg backups\n\
    flynn pg backups enable [--keep-days <days>] <folder>|s3://<bucket>\nflynn pg backups disable\n\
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
    /// Show the servers behind all databases: roles, how far behind each is, and the last failover
    Status,
    /// Make another server the primary
    Failover(chain::Failover),
    /// Give the app a new database that is a copy of another app's
    Fork(fork::Args),
    /// Manage the password of the app's database
    #[command(subcommand)]
    Credentials(credentials::Action),
    /// Show or manage the continuous backup of all databases
    Backups(backups::Args),
}

/// What concerns the app's own database.
#[derive(Debug, clap::Subcommand)]
enum Tool {
    /// Open a console, or run what psql's arguments say
    Psql {
        /// For psql
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Write the database as a dump: for pg_restore, or with --format plain as SQL for any version
    Dump {
        /// Show no progress
        #[arg(short, long)]
        quiet: bool,
        /// custom, for flynn pg restore and pg_restore of this version or a newer one; plain, as SQL
        #[arg(long, value_parser = ["custom", "plain"], default_value = "custom")]
        format: String,
        /// Where to; standard output otherwise
        #[arg(short, long)]
        file: Option<PathBuf>,
    },
    /// Replace what is in the database by what is in a dump, all of it or nothing
    ///
    /// A dump may be SQL or of the custom, tar or directory format, packed by gzip or not.
    Restore {
        /// Show no progress
        #[arg(short, long)]
        quiet: bool,
        /// Empty the database first, also of what the dump does not have
        #[arg(long)]
        clean: bool,
        /// A transaction has one connection; taken for scripts that name a number
        #[arg(short, long, hide = true)]
        jobs: Option<u32>,
        /// Where from; standard input otherwise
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
    Error::msg("this command applies to all databases of the cluster: remove --db")
}

async fn run_tool(tool: Tool, db: Option<&str>, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let database = Database::of(&controller, &app, db).await?;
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
            let term = context.environment.term.clone();
            if attached::is_interactive() {
                job = attached::with_terminal(job, term.as_deref());
            }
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

/// Writes the app's database into a file.
pub(super) async fn dump_to(
    controller: &Controller,
    app: &str,
    release: &Release,
    file: PathBuf,
    context: &mut Context<'_>,
) -> Result<()> {
    let database = Database::named_in(controller, &release.env).await?;
    let ends = Ends { input: Source::Nothing, output: Some(file) };
    attached::run(controller, app, &dump(&database, "custom"), ends, context).await
}

/// Makes a database for an app, with what is in a dump; gives the variables by which the app has it.
pub(super) async fn restored_copy(
    controller: &Controller,
    app: &str,
    dump: PathBuf,
    context: &mut Context<'_>,
) -> Result<Vars> {
    let request = ResourceReq { apps: vec![app.to_owned()], ..ResourceReq::default() };
    let made = controller.api().provision_resource(PROVIDER, &request).await?;
    let database = Database::named_in(controller, &made.env).await?;
    restore::run(Some(dump), false, (controller, app), &database, context).await?;
    Ok(made.env)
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
    async fn of(controller: &Controller, app: &str, db: Option<&str>) -> Result<Self> {
        let release = deploy::current(controller, app).await?;
        let release = release.ok_or_else(|| {
            Error::msg("error getting app release: controller: resource not found")
        })?;
        if let Some(vars) = names::variables(&release.env, db) {
            return Self::named_in(controller, &vars).await;
        }
        let others = names::additional(&release.env).join(", ");
        let hint =
            if others.is_empty() { String::new() } else { format!("; --db accepts: {others}") };
        Err(Error::msg(match db {
            Some(db) => {
                format!("{app} has no database of this cluster in {}{hint}", url_variable(db))
            }
            None if others.is_empty() => NO_DATABASE.to_owned(),
            None => format!("{app} has no default database{hint}"),
        }))
    }

    /// The database that an app's variables name.
    async fn named_in(controller: &Controller, vars: &Vars) -> Result<Self> {
        let name = vars.get(DATABASE_APP).ok_or_else(|| Error::msg(NO_DATABASE))?;
        let mut env = Vars::new();
        for key in NEEDED {
            let value = vars.get(key);
            let value =
                value.ok_or_else(|| Error::msg(format!("missing {key} in app environment")))?;
            env.insert(key.to_owned(), value.clone());
        }
        let found = deploy::current(controller, name).await?;
        let release = found.ok_or_else(|| {
            Error::msg("error getting postgres release: controller: resource not found")
        })?;
        Ok(Self { release, env })
    }

    /// The app's resource that this database is. None if somebody has set the variables by hand.
    async fn resource(&self, controller: &Controller, app: &str) -> Result<Option<Resource>> {
        let all = controller.api().app_resources(app).await?;
        Ok(all.into_iter().find(|one| one.env.get("PGDATABASE") == self.env.get("PGDATABASE")))
    }

    /// A job of the database's image that sees this database alone.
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
