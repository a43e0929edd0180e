//! `flynn host-alias`: short names that resolve, for an app's jobs, to the host in a variable.

use controller_api::{HostAliasesChange, host_aliases};

use crate::arguments::options::Listing;
use crate::context::Context;
use crate::deploy;
use crate::error::Result;

pub(crate) type Args = Listing<Action>;

/// Manage names that resolve, for the app's jobs, to the host in one of its variables
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Set a host alias and deploy a release with it
    Set {
        /// The name that jobs resolve, such as db
        name: String,
        /// A variable with a host name, an address or a URL, such as PGHOST
        variable: String,
    },
    /// Remove a host alias and deploy a release without it
    Unset {
        /// The name of the alias
        name: String,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let mut change = HostAliasesChange::default();
    match args.action {
        None => return list(args.json, context).await,
        Some(Action::Set { name, variable }) => change.set = [(name, variable)].into(),
        Some(Action::Unset { name }) => change.remove = vec![name],
    }
    let (controller, app) = context.controller_and_app()?;
    let request = || controller.change_host_aliases(&app, &change);
    let changed = deploy::send_when_idle(&controller, &app, context, request).await?;
    deploy::finish_change(&controller, &app, &changed, context).await
}

async fn list(json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let aliases = host_aliases::all(&deploy::current(&controller, &app).await?.unwrap_or_default());
    context.list(json, aliases, ["NAME", "VARIABLE"], |(name, variable)| [name, variable])
}
