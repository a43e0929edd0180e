//! `flynn mysql`: the shared database commands, for MySQL.

use crate::context::Context;
use crate::database::{self, Console, MYSQL};
use crate::error::Result;

pub(crate) type Args = database::Args<Action>;

/// Manage MySQL databases
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Open a MySQL console, or run the client with the given arguments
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
        Action::Console(console) => database::console(&MYSQL, console, db, context).await,
        Action::Shared(action) => database::run(&MYSQL, action, db, context).await,
        Action::Move(args) => database::moves::run(&MYSQL, args, db, context).await,
    }
}
