//! Queries of shared volumes, and of the releases that mount them.

use controller_api::{Release, Volume, VolumeName, VolumeReq};
use kit_ids::{AppId, ReleaseId, VolumeId};
use kit_pg::Json as Jsonb;

use super::{COLUMNS, from_row};
use crate::error::Result;
use crate::store::change::Change;
use crate::store::{Db, all, execute, exists, first, releases, rows, uncached};

/// The volumes that jobs can get.
const LIVE: &str = "NOT delete_on_stop AND decommissioned_at IS NULL AND state <> 'destroyed'";

/// The shared volumes of these apps, the oldest first.
pub(crate) async fn shared_of(db: &impl Db, owners: &[AppId]) -> Result<Vec<Volume>> {
    let query = format!(
        "SELECT {COLUMNS} FROM volumes WHERE app_id = ANY($1::text[]::uuid[]) AND name <> '' AND {LIVE} \
         ORDER BY created_at, id"
    );
    let owners: Vec<&str> = owners.iter().map(AppId::as_str).collect();
    uncached::all(db, &query, &[&owners], from_row).await
}

/// The app's volumes that belong to one job each.
pub(crate) async fn per_job(db: &impl Db, app: &AppId) -> Result<Vec<Volume>> {
    let query = format!(
        "SELECT {COLUMNS} FROM volumes WHERE app_id = $1::text::uuid AND name = '' AND {LIVE} \
         ORDER BY created_at, id"
    );
    all(db, &query, &[&app.as_str()], from_row).await
}

/// The apps that may share volumes with this one: itself and the members of its group.
pub(crate) async fn peers(db: &impl Db, app: &AppId) -> Result<Vec<AppId>> {
    let query = "SELECT id::text AS id FROM apps WHERE deleted_at IS NULL AND (id = $1::text::uuid \
         OR group_id = (SELECT group_id FROM apps WHERE id = $1::text::uuid)) ORDER BY name";
    all(db, query, &[&app.as_str()], |row| rows::parsed(row, "id")).await
}

/// Serializes the choice of a host for the new volumes of an app's group, or of an app without one.
pub(crate) async fn lock(change: &Change<'_>, app: &AppId) -> Result<()> {
    let query = "SELECT pg_advisory_xact_lock(hashtextextended('volumes ' || coalesce(group_id, id)::text, 0)) \
         FROM apps WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&app.as_str()]).await
}

/// Turns a job's own volume into a shared one, or replaces the name `TYPE:PATH`.
pub(crate) async fn set_name(change: &Change<'_>, id: &VolumeId, name: &str) -> Result<()> {
    let query = "UPDATE volumes SET name = $2 WHERE id = $1::text::uuid AND name IN ('', job_type || ':' || path)";
    execute(change.tx(), query, &[&id.as_str(), &name]).await
}

/// Requests without a name get a shared volume at its former path. It gives that path up if restored volumes would
/// otherwise have it twice.
pub(crate) async fn release_paths(
    change: &Change<'_>,
    app: &AppId,
    restored: &[Volume],
) -> Result<()> {
    let query = format!(
        "UPDATE volumes AS own SET job_type = '', path = '' WHERE app_id = $1::text::uuid AND name <> '' \
           AND EXISTS (SELECT 1 FROM volumes WHERE {LIVE} AND id <> own.id \
             AND (app_id, job_type, path) = (own.app_id, own.job_type, own.path) \
             AND (name = '' OR own.id::text = ANY($2)))"
    );
    let ids: Vec<&str> = restored.iter().filter_map(|it| Some(it.id.as_ref()?.as_str())).collect();
    uncached::execute(change.tx(), &query, &[&app.as_str(), &ids]).await
}

/// Records that the host has created a volume. `None` if it was abandoned or removed meanwhile.
pub(crate) async fn set_created(change: &Change<'_>, id: &VolumeId) -> Result<Option<Volume>> {
    let query = format!(
        "UPDATE volumes SET state = 'created' WHERE id = $1::text::uuid AND {LIVE} RETURNING {COLUMNS}"
    );
    first(change.tx(), &query, &[&id.as_str()], from_row).await
}

/// Leaves a volume that no job has got to the scheduler, which destroys what its host may have created.
pub(crate) async fn abandon(db: &impl Db, id: &VolumeId) -> Result<()> {
    let query = "UPDATE volumes SET decommissioned_at = now(), kept_until = now() \
         WHERE id = $1::text::uuid AND state = 'pending'";
    execute(db, query, &[&id.as_str()]).await
}

/// The releases whose volumes an app needs: the current one, those that want jobs, and one that is being deployed.
pub(crate) async fn releases_in_use(db: &impl Db, app: &AppId) -> Result<Vec<Release>> {
    let query = "SELECT release_id::text AS id FROM apps WHERE id = $1::text::uuid AND release_id IS NOT NULL \
         UNION SELECT release_id::text FROM formations WHERE app_id = $1::text::uuid AND deleted_at IS NULL \
           AND jsonb_path_exists(processes, '$.* ? (@ > 0)') \
         UNION SELECT new_release_id::text FROM deployments WHERE app_id = $1::text::uuid AND finished_at IS NULL";
    let ids: Vec<ReleaseId> =
        all(db, query, &[&app.as_str()], |row| rows::parsed(row, "id")).await?;
    let ids: Vec<&str> = ids.iter().map(ReleaseId::as_str).collect();
    Ok(releases::find_all(db, &ids).await?.into_values().collect())
}

/// The volumes of a process type in the app's latest release that has the type.
pub(crate) async fn last_requested(
    db: &impl Db,
    app: &AppId,
    process_type: &str,
) -> Result<Vec<VolumeReq>> {
    let query = "SELECT coalesce(processes -> $2::text -> 'volumes', '[]') FROM releases \
         WHERE app_id = $1::text::uuid AND deleted_at IS NULL AND processes ? $2::text \
         ORDER BY created_at DESC LIMIT 1";
    let read = |row: &kit_pg::Row| Ok(row.try_get::<_, Jsonb<Vec<VolumeReq>>>(0)?.0);
    Ok(first(db, query, &[&app.as_str(), &process_type], read).await?.unwrap_or_default())
}

/// The volumes of the app's releases that have served.
pub(crate) async fn ever_served(db: &impl Db, app: &AppId) -> Result<Vec<VolumeName>> {
    let query = "SELECT DISTINCT process.key AS type, coalesce(request ->> 'path', '') AS path \
         FROM formations JOIN releases ON releases.id = formations.release_id, \
           jsonb_each(releases.processes) AS process, jsonb_path_query(process.value, '$.volumes[*]') AS request \
         WHERE formations.app_id = $1::text::uuid AND formations.served IS NOT NULL";
    all(db, query, &[&app.as_str()], volume_name).await
}

/// The volumes of process types with several jobs for which nobody has chosen between sharing and a volume per job. Each
/// comes with its app's name, and with whether it is a compose service's anonymous volume.
pub(crate) async fn undecided_with_several_jobs(
    db: &impl Db,
) -> Result<Vec<(String, VolumeName, bool)>> {
    let query = "SELECT apps.name::text AS app, process.key AS type, coalesce(request ->> 'path', '') AS path, \
           request ? 'name' AS is_shared \
         FROM apps JOIN releases ON releases.id = apps.release_id \
           JOIN formations ON formations.app_id = apps.id AND formations.release_id = apps.release_id, \
           jsonb_each(releases.processes) AS process, jsonb_path_query(process.value, '$.volumes[*]') AS request \
         WHERE apps.deleted_at IS NULL AND formations.deleted_at IS NULL AND apps.strategy <> 'sirenia' \
           AND apps.meta ->> 'flynn-system-app' IS DISTINCT FROM 'true' \
           AND formations.processes -> process.key > '1'::jsonb AND NOT process.value ? 'omni' \
           AND NOT request ?| ARRAY['per_job', 'delete_on_stop', 'read_only'] \
           AND (request ->> 'name' LIKE 'anonymous.%' OR (NOT request ? 'name' AND NOT EXISTS ( \
             SELECT 1 FROM volumes WHERE volumes.app_id = apps.id AND volumes.name <> '' \
               AND volumes.job_type = process.key AND volumes.path = request ->> 'path' \
               AND volumes.decommissioned_at IS NULL AND volumes.state <> 'destroyed')))";
    let read = |row: &kit_pg::Row| {
        Ok((rows::text(row, "app")?, volume_name(row)?, row.try_get("is_shared")?))
    };
    uncached::all(db, query, &[], read).await
}

/// The paths of the unshared volumes that the app had before the update to 0.7.0.
pub(crate) async fn temporary_paths(db: &impl Db, app: &AppId) -> Result<Vec<String>> {
    let query = "SELECT unnest(temporary_paths) AS path FROM apps WHERE id = $1::text::uuid";
    all(db, query, &[&app.as_str()], |row| rows::text(row, "path")).await
}

/// The volumes at those paths that are still undecided, in apps with a schedule or a release command. Each comes with
/// its app's name.
pub(crate) async fn undecided_with_commands(db: &impl Db) -> Result<Vec<(String, VolumeName)>> {
    let query = "SELECT apps.name::text AS app, process.key AS type, request ->> 'path' AS path \
         FROM apps JOIN releases ON releases.id = apps.release_id, \
           jsonb_each(releases.processes) AS process, jsonb_path_query(process.value, '$.volumes[*]') AS request \
         WHERE apps.deleted_at IS NULL AND request ->> 'path' = ANY(apps.temporary_paths) \
           AND NOT process.value ? 'omni' AND NOT request ?| ARRAY['name', 'per_job', 'delete_on_stop'] \
           AND (releases.processes ? 'release' OR EXISTS (SELECT 1 FROM schedules WHERE app_id = apps.id))";
    let read = |row: &kit_pg::Row| Ok((rows::text(row, "app")?, volume_name(row)?));
    uncached::all(db, query, &[], read).await
}

/// Whether a policy may give the process type several jobs.
pub(crate) async fn autoscales(db: &impl Db, app: &AppId, process_type: &str) -> Result<bool> {
    let query = "SELECT 1 FROM scaling_policies WHERE app_id = $1::text::uuid AND type = $2 AND max_count > 1";
    exists(db, query, &[&app.as_str(), &process_type]).await
}

fn volume_name(row: &kit_pg::Row) -> Result<VolumeName> {
    Ok(VolumeName { process_type: rows::text(row, "type")?, path: rows::text(row, "path")? })
}
