//! `flynn mysql`: the shared database commands, for MySQL.

use crate::context::Context;
use crate::database::{self, Console, MYSQL, Selection};
use crate::error::Result;

pub(crate) type Args = database::Args<Action>;

/// Manage MySQL databases
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Open a MySQL console, or run the client with the given arguments
    Console(Console),
    Move(database::moves::Move),
    Settings(database::settings::Settings),
    #[command(flatten)]
    Shared(database::Action),
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let db = Selection { engine: &MYSQL, name: args.db.as_deref() };
    match args.action {
        Action::Console(console) => console.run(db, context).await,
        Action::Settings(args) => args.run(db, context).await,
        Action::Shared(action) => action.run(db, context).await,
        Action::Move(args) => database::moves::run(db, args, context).await,
    }
}
