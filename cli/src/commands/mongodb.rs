//! `flynn mongodb`: the shared database commands, for MongoDB.

use crate::context::Context;
use crate::database::{self, Console, MONGODB, Selection};
use crate::error::Result;

/// Manage MongoDB databases
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    #[command(flatten)]
    selection: Selection,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Open a MongoDB shell, or run it with the given arguments
    #[command(alias = "mongo")]
    Console(Console),
    /// Move the database to another server or major version
    ///
    /// By default it goes to its team's server. It is unavailable while it is copied and verified, and keeps its
    /// credentials. After a failure it stays where it was.
    Move(database::moves::Move),
    #[command(flatten)]
    Shared(database::Action),
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let db = args.selection.db.as_deref();
    match args.action {
        Action::Console(console) => database::console(&MONGODB, console, db, context).await,
        Action::Shared(action) => database::run(&MONGODB, action, db, context).await,
        Action::Move(args) => database::moves::run(&MONGODB, args, db, context).await,
    }
}
