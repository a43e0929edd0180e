//! `flynn cluster hold`: shows or releases the hold of a restored copy.

use crate::context::Context;
use crate::error::Result;

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct Args {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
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
    // `flynn install` and flynn-backup.service compare this line.
    context.stdout(if hold.held { "held" } else { "not held" })
}
