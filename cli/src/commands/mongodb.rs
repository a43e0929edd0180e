//! `flynn mongodb`: the shared database commands, for MongoDB.

use crate::context::Context;
use crate::database::{self, Console, MONGODB};
use crate::error::Result;

pub(crate) type Args = database::Args<Action>;

/// Manage MongoDB databases
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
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
    let db = args.db.as_deref();
    match args.action {
        Action::Console(console) => database::console(&MONGODB, console, db, context).await,
        Action::Shared(action) => database::run(&MONGODB, action, db, context).await,
        Action::Move(args) => database::moves::run(&MONGODB, args, db, context).await,
    }
}
