//! `flynn delete`: deletes an app with its routes, releases and resources.

use std::time::Duration;

use controller_api::{AppDeletion, AppDeletionEvent, EventFilter, EventType};
use tokio::time::Instant;

use crate::connection::{Controller, Events, connect};
use crate::context::Context;
use crate::error::{Error, Result};

/// How long the deletion may take.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Delete an app
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn delete [-y] [-r <remote>]")]
pub(crate) struct Args {
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    /// Name of the git remote to remove; empty for none
    #[arg(short, long, default_value = "flynn")]
    remote: String,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let target = context.target()?;
    let controller = connect(&target.cluster)?;
    let app = target.app?;
    if !args.yes
        && !context.confirm(&format!("Are you sure you want to delete the app {app:?}?"))?
    {
        return Ok(());
    }
    let deletion = delete(&controller, &app).await?;
    let git = context.environment.git();
    if !args.remote.is_empty()
        && let Some(url) = git.remote_url(&args.remote)
        && target.cluster.app_of_remote(&url) == Some(app.as_str())
    {
        git.remove_remote(&args.remote)?;
    }
    context.stderr(format!(
        "Deleted {app} (removed {} routes, deleted {} releases, deprovisioned {} resources)",
        deletion.deleted_routes.map_or(0, |routes| routes.len()),
        deletion.deleted_releases.map_or(0, |releases| releases.len()),
        deletion.deleted_resources.map_or(0, |resources| resources.len()),
    ))
}

/// Deletion is asynchronous, so this subscribes to its event before sending the request.
async fn delete(controller: &Controller, app: &str) -> Result<AppDeletion> {
    let filter = EventFilter::of_app(app).types(&[EventType::AppDeletion]);
    let mut events = Events::open(controller, &filter, false).await?;
    controller.delete_app(app).await?;
    let event = events.next(Instant::now() + TIMEOUT).await?;
    let event = event.ok_or_else(|| Error::verbatim("timed out waiting for app deletion"))?;
    let result: AppDeletionEvent =
        event.data_as().map_err(Error::about("invalid deletion event"))?;
    if result.error.is_empty() {
        Ok(result.app_deletion.unwrap_or_default())
    } else {
        Err(Error::msg(format!("could not delete {app}: {}", result.error)))
    }
}
