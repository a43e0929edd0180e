//! Process types that return. A push without a type drops the type's settings with it; a later push may bring it
//! back. Its volumes still exist then, so the new release asks for them.

use controller_api::{Release, VolumeReq};
use kit_ids::AppId;

use crate::change::Change;
use crate::error::Result;
use crate::{apps, releases, rows};

/// Adds the volumes that the app has for types which its current release lacks.
pub(crate) async fn request(change: &Change<'_>, app: &AppId, release: &mut Release) -> Result<()> {
    let Some(current) = apps::find(change.tx(), app.as_str()).await?.release else {
        return Ok(());
    };
    let current = releases::find_any(change.tx(), current.as_str()).await?.processes;
    let returning = release
        .processes
        .iter()
        .filter(|(name, process)| !current.contains_key(*name) && process.volumes.is_empty());
    let returning: Vec<String> = returning.map(|(name, _)| name.clone()).collect();
    if returning.is_empty() {
        return Ok(());
    }
    let query = "SELECT job_type, path, max(size) AS size FROM volumes \
         WHERE app_id = $1::text::uuid AND job_type = ANY($2) AND NOT delete_on_stop \
           AND decommissioned_at IS NULL AND state <> 'destroyed' \
         GROUP BY job_type, path ORDER BY job_type, path";
    for row in change.tx().query(query, &[&app.as_str(), &returning]).await? {
        let volume = VolumeReq {
            path: rows::text(&row, "path")?,
            size: row.try_get("size")?,
            delete_on_stop: false,
        };
        if let Some(process) = release.processes.get_mut(&rows::text(&row, "job_type")?) {
            process.volumes.push(volume);
        }
    }
    Ok(())
}
