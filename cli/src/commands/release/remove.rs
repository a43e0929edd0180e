//! `flynn release remove`.

use std::time::Duration;

use controller_api::{EventFilter, EventType, Release, ReleaseDeletionEvent, parse_release_number};
use kit_ids::ReleaseId;
use tokio::time::Instant;

use crate::connection::Events;
use crate::context::Context;
use crate::deploy;
use crate::error::{Error, Result};

const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn run(yes: bool, id: &str, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    if !yes && !context.confirm(&format!("Are you sure you want to delete release {id:?}?"))? {
        return Ok(());
    }
    let release: Option<ReleaseId> = match parse_release_number(id) {
        Some(_) => deploy::find::<Release>(&controller, &app, id).await?.id,
        None => id.parse().ok(),
    };
    let release = release.ok_or_else(|| Error::msg(format!("release {id:?} not found")))?;
    let filter =
        EventFilter::of_app(&app).types(&[EventType::ReleaseDeletion]).object(release.as_str());
    let mut events = Events::open(&controller, &filter, false).await?;
    controller.delete_release(&app, &release).await?;
    let event = events.next(Instant::now() + TIMEOUT).await?;
    let event = event.ok_or_else(|| Error::msg("timed out waiting for release deletion"))?;
    let result: ReleaseDeletionEvent =
        event.data_as().map_err(Error::about("invalid deletion event"))?;
    if !result.error.is_empty() {
        return Err(Error::msg(format!("could not delete release {id}: {}", result.error)));
    }
    let deletion = result.release_deletion.unwrap_or_default();
    match deletion.remaining_apps.map_or(0, |apps| apps.len()) {
        0 => {
            let files = deletion.deleted_files.map_or(0, |files| files.len());
            context.stderr(format!("Deleted release {id} (deleted {files} files)"))
        }
        others => context.stderr(format!(
            "Release scaled down for app but not fully deleted (still associated with {others} other apps)"
        )),
    }
}
