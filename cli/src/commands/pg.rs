//! `flynn pg`: runs PostgreSQL's client tools in jobs of the app, and manages the database servers.

mod backups;
mod fork;
mod source;

use std::path::PathBuf;

use crate::context::Context;
use crate::database::activity::avoid_connection_limit;
use crate::database::postgres::{Database, run_dump};
use crate::database::transfer::{self, Input};
use crate::database::{self, Access, POSTGRES, Selection, credentials, resolve, restore};
use crate::error::Result;

pub(crate) type Args = database::Args<Action>;

/// Manage PostgreSQL databases
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    #[command(flatten)]
    Tool(Tool),
    #[command(flatten)]
    Common(database::Common),
    /// Attach a new database with a copy of another app's data
    Fork(fork::Args),
    Move(database::moves::Move),
    Settings(database::settings::Settings),
    /// Manage the password of the app's database
    #[command(subcommand)]
    Credentials(credentials::Action),
    /// Show or manage the continuous backup of all databases
    Backups(backups::Args),
}

/// Commands that run a client tool against the app's database.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Tool {
    /// Open a psql console, or run psql with the given arguments
    #[command(name = "console", alias = "psql")]
    Psql {
        /// Arguments for psql
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Dump the database
    Dump {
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
    /// Accepts plain SQL and the custom, tar and directory formats. The dump may be compressed with gzip, bzip2, xz
    /// or zstd, and be in a tar or zip file.
    Restore {
        #[arg(short, long)]
        quiet: bool,
        #[arg(short, long)]
        yes: bool,
        /// Drop all objects first, including those that are not in the dump
        #[arg(long)]
        clean: bool,
        /// Replace the whole database with a verified copy of the one at this URL; - reads the URL from standard input
        #[arg(long, value_name = "url", conflicts_with = "file")]
        from: Option<String>,
        /// Input file (default: standard input)
        #[arg(short, long)]
        file: Option<PathBuf>,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let db = Selection { engine: &POSTGRES, name: args.db.as_deref() };
    match args.action {
        Action::Common(action) => action.run(db, context).await,
        Action::Move(args) => database::moves::run(db, args, context).await,
        Action::Settings(args) => args.run(db, context).await,
        Action::Fork(args) => fork::run(args, db.name, context).await,
        Action::Credentials(action) => credentials::run(db, action, context).await,
        Action::Backups(args) => backups::run(args, db.name, context).await,
        Action::Tool(tool) => run_tool(tool, db, context).await,
    }
}

async fn run_tool(tool: Tool, db: Selection<'_>, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    match tool {
        Tool::Psql { arguments } => {
            let resolved = resolve(db, &controller, &app, Access::Console, context).await?;
            let mut database = Database::new(&controller, &resolved).await?;
            avoid_connection_limit(&POSTGRES, &controller, &app, &mut database.env).await;
            database::run_console(&controller, &app, database.job("psql", &arguments), context)
                .await
        }
        Tool::Dump { quiet, format, file } => {
            let resolved = resolve(db, &controller, &app, Access::Read, context).await?;
            let database = Database::new(&controller, &resolved).await?;
            let output = transfer::output_file(file, format == "plain", context)?;
            run_dump((&controller, &app), &database, &format, output, quiet, context).await
        }
        Tool::Restore { quiet, yes, clean, from, file } => {
            let options = restore::Options { clean, quiet, yes };
            if let Some(from) = from {
                return source::run(db, from, options, context).await;
            }
            let input = Input::open(file, context).await?;
            restore::run(db, input, options, context).await
        }
    }
}
