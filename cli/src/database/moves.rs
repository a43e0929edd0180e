//! `move`: moves a database to another server, and `flynn resource move-shared` all that are on the shared servers.

use controller_api::{OperationKind, OperationRequest, SharedDatabase, duration};
use kit_terminal::Table;

use super::placement::Placement;
use super::{Attached, Selection, operation};
use crate::context::Context;
use crate::error::{Error, Result};

/// Move the database to another server or major version
///
/// By default it goes to its team's server. The copy is first rehearsed while the app keeps running. The database is
/// then unavailable while it is copied again and verified, and keeps its credentials. After a failure or a
/// cancellation it stays where it was.
#[derive(Debug, clap::Args)]
pub(crate) struct Move {
    #[command(flatten)]
    placement: Placement,
    /// Stay on the current server if the database would be unavailable for longer, such as 30s or 5m
    #[arg(long, value_name = "duration", value_parser = duration::positive_seconds)]
    max_pause: Option<u32>,
    /// Return to the old copy that the last move has kept. It lacks all later writes
    #[arg(long)]
    undo: bool,
    /// Only rehearse the move and measure its pause. With --undo, only list the changes that would be lost
    #[arg(long)]
    dry_run: bool,
    #[arg(short, long)]
    yes: bool,
}

pub(crate) async fn run(db: Selection<'_>, args: Move, context: &mut Context<'_>) -> Result<()> {
    let Move { placement, max_pause, undo, dry_run, yes } = args;
    let Attached { app, id, .. } = Attached::find(db, context).await?;
    let title = db.engine.title;
    let request = OperationRequest {
        options: placement.resolve(context).await?,
        max_pause,
        undo,
        dry_run,
        ..OperationRequest::for_resource(OperationKind::Move, db.engine.provider, &id)
    };
    if undo && !dry_run && !yes {
        operation::complete(&OperationRequest { dry_run: true, ..request.clone() }, context)
            .await?;
        // Unlike a move, this loses writes, so a script must also confirm it.
        let question = format!(
            "The {title} database of {app} returns to the old copy, without the writes since the move. Continue?"
        );
        if !context.confirm(&question)? {
            return Err(Error::msg("cancelled: nothing was moved"));
        }
    } else if !dry_run {
        let warning = format!(
            "After a rehearsal, the {title} database of {app} is unavailable while it is copied."
        );
        confirm(&warning, yes, context)?;
    }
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
            Err(error) if error.api().is_some() => Some(Error::from(error).description()),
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
