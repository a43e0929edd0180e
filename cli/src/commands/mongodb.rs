//! `flynn mongodb`: the shared database commands, for MongoDB.

use crate::context::Context;
use crate::database::{self, Console, MONGODB, Selection};
use crate::error::Result;

pub(crate) type Args = database::Args<Action>;

/// Manage MongoDB databases
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Open a MongoDB shell, or run it with the given arguments
    #[command(alias = "mongo")]
    Console(Console),
    Move(database::moves::Move),
    #[command(flatten)]
    Shared(database::Action),
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let db = Selection { engine: &MONGODB, name: args.db.as_deref() };
    match args.action {
        Action::Console(console) => console.run(db, context).await,
        Action::Shared(action) => action.run(db, context).await,
        Action::Move(args) => database::moves::run(db, args, context).await,
    }
}
