//! `flynn redis`: the shared database commands, for Redis, and its settings.

mod settings;

use crate::context::Context;
use crate::database::{self, Console, REDIS, Selection};
use crate::error::Result;

pub(crate) type Args = database::Args<Action>;

/// Manage Redis databases
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Open a redis-cli console, or run redis-cli with the given arguments
    #[command(alias = "redis-cli")]
    Console(Console),
    /// Show or change the eviction policy, the keyspace events and the memory limit
    ///
    /// A change restarts the servers one at a time and keeps the data. It requires the role admin.
    Settings(settings::Args),
    #[command(flatten)]
    Shared(database::Action),
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let db = Selection { engine: &REDIS, name: args.db.as_deref() };
    match args.action {
        Action::Console(console) => console.run(db, context).await,
        Action::Settings(args) => settings::run(args, db, context).await,
        Action::Shared(action) => action.run(db, context).await,
    }
}
