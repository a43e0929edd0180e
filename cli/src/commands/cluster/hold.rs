//! `flynn cluster hold`: shows or releases the hold of a restored copy.

use crate::arguments::options::Listing;
use crate::context::Context;
use crate::error::Result;

pub(super) type Args = Listing<Action>;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Action {
    /// Start the apps, schedules, alerts and everything else. This cannot be undone
    ///
    /// Shut down the original cluster first: both would act with the same secrets.
    Release,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    if let Some(Action::Release) = args.action {
        controller.release_hold().await?;
        return context.stderr("Released the hold. The apps are starting.");
    }
    let hold = controller.hold().await?;
    if args.json {
        return context.json(&hold);
    }
    // `flynn install` compares this line.
    context.stdout(if hold.held { "held" } else { "not held" })
}
