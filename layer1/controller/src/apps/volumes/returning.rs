//! Process types that return. A push without a type drops the type's settings with it; a later push may bring it
//! back. Its volumes still exist then, so the new release requests them.

use controller_api::{Release, VolumeReq};
use kit_ids::AppId;

use crate::error::Result;
use crate::store;
use crate::store::change::Change;

/// Adds the volumes that the app has for types which its current release lacks.
pub(crate) async fn request(change: &Change<'_>, app: &AppId, release: &mut Release) -> Result<()> {
    let Some(current) = store::apps::find(change.tx(), app.as_str()).await?.release else {
        return Ok(());
    };
    let current = store::releases::find_any(change.tx(), current.as_str()).await?.processes;
    let returning = release
        .processes
        .iter()
        .filter(|(name, process)| !current.contains_key(*name) && process.volumes.is_empty());
    let returning: Vec<String> = returning.map(|(name, _)| name.clone()).collect();
    if returning.is_empty() {
        return Ok(());
    }
    let inventory = super::inventory::Inventory::read(change.tx(), app).await?;
    for (name, process) in &mut release.processes {
        if returning.contains(name) {
            let last = store::volumes::shared::last_requested(change.tx(), app, name).await?;
            let exists = |request: &VolumeReq| {
                (request.is_shared() && inventory.find(name, request).is_some())
                    || (request.per_job && inventory.own_at(name, &request.path).next().is_some())
            };
            process.volumes.extend(last.into_iter().filter(exists));
        }
    }
    let volumes = store::volumes::of_types(change.tx(), app, &returning).await?;
    for (name, path, size) in volumes {
        if let Some(process) = release.processes.get_mut(&name)
            && process.volumes.iter().all(|known| known.path != path)
        {
            process.volumes.push(VolumeReq { path, size, ..VolumeReq::default() });
        }
    }
    Ok(())
}
