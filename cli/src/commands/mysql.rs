//! `flynn mysql`: the shared database commands, for MySQL.

use super::database::{self, Console, Engine, Selection};
use crate::context::Context;
use crate::error::Result;

pub(super) const ENGINE: Engine = Engine {
    names: controller_api::DatabaseEngine::MYSQL,
    noun: "database",
    prefix: "MYSQL_",
    dumps_text: true,
};

/// Manage MySQL databases
#[derive(Debug, clap::Parser)]
#[command(override_usage = database::usage(&ENGINE, "console"))]
pub(crate) struct Args {
    #[command(flatten)]
    selection: Selection,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Open a MySQL console, or run the client with the given arguments
    Console(Console),
    #[command(flatten)]
    Shared(database::Action),
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let db = args.selection.db.as_deref();
    match args.action {
        Action::Console(console) => database::console(&ENGINE, console, db, context).await,
        Action::Shared(action) => database::run(&ENGINE, action, db, context).await,
    }
}
