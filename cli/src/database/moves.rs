//! `move`: moves a database to another server, and `flynn resource move-shared` all that are on the shared servers.

use controller_api::{OperationKind, OperationRequest, SharedDatabase};
use kit_terminal::Table;

use super::placement::Placement;
use super::{Attached, Selection, operation};
use crate::context::Context;
use crate::error::{Error, Result};

/// Move the database to another server or major version
///
/// By default it goes to its team's server. It is unavailable while it is copied and verified, and keeps its
/// credentials. After a failure it stays where it was.
#[derive(Debug, clap::Args)]
pub(crate) struct Move {
    #[command(flatten)]
    placement: Placement,
    #[arg(short, long)]
    yes: bool,
}

pub(crate) async fn run(db: Selection<'_>, args: Move, context: &mut Context<'_>) -> Result<()> {
    let Attached { app, id, .. } = Attached::find(db, context).await?;
    let title = db.engine.title;
    let warning = format!("The {title} database of {app} is unavailable while it is copied.");
    confirm(&warning, args.yes, context)?;
    let request = OperationRequest::for_resource(OperationKind::Move, db.engine.provider, &id);
    let request = OperationRequest { options: args.placement.resolve(context).await?, ..request };
    operation::complete(&request, context).await.map(drop)
}

/// Moves one database at a time, which keeps each pause short.
pub(crate) async fn run_all(dry_run: bool, yes: bool, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let all = SharedDatabase::find(&controller.apps().await?, &controller.resources().await?);
    if all.is_empty() {
        return context.stderr("No database of your apps is on a shared server.");
    }
    let mut table = Table::with_header(&["APP", "PROVIDER", "RESOURCE"]);
    for SharedDatabase { app, provider, resource } in &all {
        table.row([app.as_str(), *provider, resource.as_str()]);
    }
    context.table(&table)?;
    if dry_run {
        return context.stderr("Nothing was changed.");
    }
    confirm("Each database is unavailable while it is copied.", yes, context)?;
    let mut failed = Vec::new();
    for SharedDatabase { app, provider, resource } in &all {
        context.stderr(format!("=====> {app} ({provider})"))?;
        let request = OperationRequest::for_resource(OperationKind::Move, provider, resource);
        let done = match controller.start_operation(app, &request).await {
            Ok(started) => operation::follow(&controller, app, started, context).await?.error,
            Err(error) if error.api().is_some() => Some(context.cause(error).to_string()),
            Err(error) => return Err(error.into()),
        };
        if let Some(error) = done {
            context.stderr(format!("error: {error}"))?;
            failed.push(format!("{app} ({provider})"));
        }
    }
    if failed.is_empty() {
        return context.stderr(format!("Moved {} database(s).", all.len()));
    }
    Err(Error::msg(format!(
        "{} of {} moves failed: {}",
        failed.len(),
        all.len(),
        failed.join(", ")
    ))
    .hint("fix the causes above, and run the command again"))
}

fn confirm(warning: &str, yes: bool, context: &mut Context<'_>) -> Result<()> {
    let asks = !yes && context.environment.reads_from_terminal;
    if asks && !context.confirm(&format!("{warning} Continue?"))? {
        return Err(Error::msg("cancelled: nothing was moved"));
    }
    Ok(())
}
