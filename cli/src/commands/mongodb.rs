//! `flynn mongodb`: the shared database commands, for MongoDB.

use super::database::{self, Console, Engine, Selection};
use crate::context::Context;
use crate::error::Result;

pub(super) const ENGINE: Engine = Engine {
    names: controller_api::DatabaseEngine::MONGODB,
    noun: "database",
    prefix: "MONGO",
    dumps_text: false,
};

/// Manage MongoDB databases
#[derive(Debug, clap::Parser)]
#[command(override_usage = database::usage(&ENGINE, "mongo"))]
pub(crate) struct Args {
    #[command(flatten)]
    selection: Selection,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Open a MongoDB shell, or run it with the given arguments
    Mongo(Console),
    #[command(flatten)]
    Shared(database::Action),
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let db = args.selection.db.as_deref();
    match args.action {
        Action::Mongo(console) => database::console(&ENGINE, console, db, context).await,
        Action::Shared(action) => database::run(&ENGINE, action, db, context).await,
    }
}
