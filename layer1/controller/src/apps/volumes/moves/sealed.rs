//! Reads and restores volumes that a move has sealed. Their host neither mounts nor exports them.

use std::time::Duration;

use controller_api::Volume;
use kit_http::ApiError;
use tokio::time::Instant;

use crate::apps::host_call::from_host;
use crate::apps::volumes::files::find_host;
use crate::error::{Error, Result, optional};
use crate::state::Controller;
use crate::store::change::Change;
use crate::store::{self, volume_moves};

/// How long a backup or an export waits for the switch.
const TIMEOUT: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The volume that has the files of this one now: it may have moved since it was listed.
pub(crate) async fn readable(controller: &Controller, listed: &Volume) -> Result<Volume> {
    let (Some(mut id), Some(app)) = (listed.id.clone(), &listed.app) else {
        return Err(Error::NotFound);
    };
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        let client = controller.client().await?;
        let found = optional(store::volumes::find_of(&client, app.as_str(), &id).await)?;
        drop(client);
        let Some(volume) = found else { break };
        let Some(copy) = volume.sealed_for.clone() else { return Ok(volume) };
        if volume.decommissioned_at.is_some() {
            id = copy;
        } else {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    let text = "the volume was deleted, or is sealed for a move: see `flynn volume moves`";
    Err(ApiError::service_unavailable(text).into())
}

/// Makes restored volumes usable again. It refuses one whose copy is in use, because a further job would get old files.
pub(crate) async fn unseal(
    controller: &Controller,
    change: &Change<'_>,
    restored: &mut [Volume],
) -> Result<()> {
    for volume in restored.iter() {
        let Some(id) = &volume.id else { continue };
        if let Some(host) = volume_moves::host_of_live_copy(change.tx(), volume).await? {
            let label = volume.label();
            let reason = if volume.sealed_for.is_some() {
                format!("it was moved to {host}. To return to the files from before the move")
            } else {
                format!("another copy of it is in use on {host}. To replace that copy")
            };
            let text = format!(
                "cannot restore {label}: {reason}, run `flynn volume remove {label}` and \
                 `flynn volume restore --from {id} {label}`"
            );
            return Err(ApiError::conflict(text).into());
        }
    }
    for volume in restored {
        let (Some(id), Some(host)) = (&volume.id, &volume.host_id) else { continue };
        let Some(copy) = volume.sealed_for.take() else { continue };
        let host = find_host(controller, host).await?;
        let unsealed = host.client.publish_volume(copy.as_str(), id.as_str()).await;
        unsealed.map_err(|error| from_host(&error, &format!("cannot restore the volume {id}")))?;
        volume_moves::release(change, id).await?;
        volume.move_target = None;
    }
    Ok(())
}
