//! Queries of the volumes of apps.

pub(crate) mod shared;
pub(crate) mod staged;

use std::collections::BTreeMap;

use controller_api::{App, OrphanedVolume, SavedVolume, Volume};
use kit_ids::{AppId, VolumeId};
use kit_pg::{Json as Jsonb, Row};
use serde::Deserialize;

use super::change::Change;
use super::{AppFilter, Db, OF_APPS, all, execute, first, one, rows, single_row, uncached};
use crate::error::{Error, Result};

pub(crate) use self::shared::shared_of;

pub(super) const COLUMNS: &str = "path, delete_on_stop, size, id::text AS id, host_id, type, state, \
     app_id::text AS app_id, release_id::text AS release_id, job_id::text AS job_id, job_type, meta, created_at, \
     updated_at, decommissioned_at, kept_until, name, move_target, sealed_for::text AS sealed_for";

/// For the scheduler: the time of last use, and whether the volume can be destroyed. A
/// job's row changes for the last time when the job exits.
const FOR_SCHEDULERS: &str = "greatest(updated_at, (SELECT updated_at FROM jobs WHERE uuid = job_id)) AS used_at, \
     coalesce(kept_until < now(), EXISTS ( \
       SELECT 1 FROM apps WHERE id = app_id AND deleted_at IS NOT NULL)) AS app_deleted";

/// Unlike other long lists, this is one statement. A move or a restore replaces a volume in one transaction, and a scheduler
/// that saw only the removal would start the app with an empty one.
pub(crate) async fn list(db: &impl Db, apps: AppFilter<'_>) -> Result<Vec<Volume>> {
    let query = format!(
        "SELECT {COLUMNS}, {FOR_SCHEDULERS} FROM volumes WHERE {OF_APPS} ORDER BY updated_at DESC"
    );
    let found = uncached::query_rows(db, &query, &[&apps]).await?;
    let volume = |row: &Row| {
        let (used_at, app_deleted) =
            (rows::maybe_time(row, "used_at")?, row.try_get("app_deleted")?);
        Ok::<_, Error>(Volume { used_at, app_deleted, ..from_row(row)? })
    };
    found.iter().map(volume).collect()
}

pub(crate) async fn of_app(db: &impl Db, app: &AppId) -> Result<Vec<Volume>> {
    let query = format!(
        "SELECT {COLUMNS} FROM volumes WHERE app_id = $1::text::uuid ORDER BY updated_at DESC"
    );
    all(db, &query, &[&app.as_str()], from_row).await
}

pub(crate) async fn decommission(change: &Change<'_>, app: &AppId, id: &VolumeId) -> Result<()> {
    let query = "UPDATE volumes SET decommissioned_at = now(), updated_at = now() \
         WHERE id = $1::text::uuid AND app_id = $2::text::uuid";
    if change.tx().execute(query, &[&id.as_str(), &app.as_str()]).await? == 0 {
        return Err(Error::field("id", format!("{id} is not a volume of this app")));
    }
    Ok(())
}

pub(crate) async fn find_of(db: &impl Db, app: &str, id: &VolumeId) -> Result<Volume> {
    let query = format!(
        "SELECT {COLUMNS} FROM volumes WHERE app_id = $1::text::uuid AND id = $2::text::uuid"
    );
    one(db, &query, &[&app, &id.as_str()], from_row).await
}

/// Only state and job of a known volume change.
pub(crate) async fn upsert(change: &Change<'_>, volume: Volume, id: &VolumeId) -> Result<Volume> {
    let query = "INSERT INTO volumes (id, host_id, type, state, app_id, release_id, job_id, job_type, path, \
           delete_on_stop, meta, size, name) \
         VALUES ($1::text::uuid, $2, $3, $4, $5::text::uuid, $6::text::uuid, $7::text::uuid, $8, $9, $10, $11, $12, $13) \
         ON CONFLICT (id) DO UPDATE SET job_id = $7::text::uuid, state = $4, updated_at = now() \
         RETURNING created_at, updated_at";
    let required = |field: &str| Error::field(field, "is required");
    let host = rows::text_of(volume.host_id.as_ref()).ok_or_else(|| required("host_id"))?;
    let kind = volume.kind.ok_or_else(|| required("type"))?.as_str();
    let state = volume.state.ok_or_else(|| required("state"))?.as_str();
    let (app, release) =
        (rows::text_of(volume.app.as_ref()), rows::text_of(volume.release.as_ref()));
    let (job, meta) = (rows::text_of(volume.job.as_ref()), Jsonb(&volume.meta));
    let values = params! {
        id.as_str(), host, kind, state, app, release, job, volume.job_type, volume.path,
        volume.delete_on_stop, meta, volume.size, volume.name,
    };
    let row = single_row(change.tx(), query, values).await?;
    let created_at = rows::maybe_time(&row, "created_at")?;
    Ok(Volume { created_at, updated_at: rows::maybe_time(&row, "updated_at")?, ..volume })
}

/// The volumes with the data of a database server.
pub(crate) async fn of_server(db: &impl Db, app: &AppId) -> Result<Vec<Volume>> {
    let query = format!(
        "SELECT {COLUMNS} FROM volumes WHERE app_id = $1::text::uuid \
         AND type = 'data' AND state = 'created' AND NOT delete_on_stop AND decommissioned_at IS NULL"
    );
    all(db, &query, &[&app.as_str()], from_row).await
}

/// `updated_at` is not changed, because the next job gets the volume that was used last.
pub(crate) async fn grow(change: &Change<'_>, id: &VolumeId, size: i64) -> Result<()> {
    let query = "UPDATE volumes SET size = greatest(size, $2) WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&id.as_str(), &size]).await?;
    Ok(())
}

pub(super) fn from_row(row: &Row) -> Result<Volume> {
    Ok(Volume {
        name: rows::text(row, "name")?,
        path: rows::text(row, "path")?,
        delete_on_stop: row.try_get("delete_on_stop")?,
        size: row.try_get("size")?,
        id: Some(rows::parsed(row, "id")?),
        host_id: rows::maybe(row, "host_id")?,
        kind: rows::maybe(row, "type")?,
        state: rows::maybe(row, "state")?,
        app: rows::maybe(row, "app_id")?,
        release: rows::maybe(row, "release_id")?,
        job: rows::maybe(row, "job_id")?,
        job_type: rows::text(row, "job_type")?,
        meta: rows::json(row, "meta")?,
        created_at: rows::maybe_time(row, "created_at")?,
        updated_at: rows::maybe_time(row, "updated_at")?,
        decommissioned_at: rows::maybe_time(row, "decommissioned_at")?,
        kept_until: rows::maybe_time(row, "kept_until")?,
        move_target: rows::maybe(row, "move_target")?,
        sealed_for: rows::maybe(row, "sealed_for")?,
        ..Volume::default()
    })
}

/// The volumes whose files belong in a backup or export: those of one app, or of all apps that are not the platform's.
/// They are ordered by last use, those in use last, so that recreating them in order gives the next job the same one.
pub(crate) async fn persistent(db: &impl Db, app: Option<&AppId>) -> Result<Vec<Volume>> {
    let query = format!(
        "SELECT {COLUMNS} FROM volumes \
         WHERE type = 'data' AND state = 'created' AND NOT delete_on_stop AND decommissioned_at IS NULL \
           AND app_id IN (SELECT id FROM apps WHERE deleted_at IS NULL \
             AND meta ->> 'flynn-system-app' IS DISTINCT FROM 'true' \
             AND ($1::text IS NULL OR id = $1::text::uuid)) \
         ORDER BY EXISTS (SELECT 1 FROM jobs WHERE uuid = volumes.job_id AND state IN ('starting', 'up')), \
           greatest(updated_at, (SELECT updated_at FROM jobs WHERE uuid = volumes.job_id)), \
           volumes.job_id, updated_at"
    );
    uncached::all(db, &query, &[&app.map(AppId::as_str)], from_row).await
}

/// The volumes of these apps, or of all.
pub(crate) async fn list_for_backup(
    db: &impl Db,
    apps: Option<&[AppId]>,
) -> Result<Vec<SavedVolume>> {
    let query = "SELECT name::text, coalesce(nullif(tags -> $2::text, 'null'), '{}') FROM apps \
         WHERE id = $1::text::uuid";
    let mut list = Vec::new();
    let mut volumes = Vec::new();
    for app in apps.map_or(vec![None], |apps| apps.iter().map(Some).collect()) {
        volumes.extend(persistent(db, app).await?);
    }
    for volume in volumes {
        let app = volume.app.as_ref().map(|app| app.as_str());
        let row = single_row(db, query, &[&app, &volume.job_type]).await?;
        let Jsonb::<BTreeMap<String, String>>(tags) = row.try_get(1)?;
        list.push(SavedVolume {
            volume,
            app_name: row.try_get(0)?,
            tags,
            ..SavedVolume::default()
        });
    }
    Ok(list)
}

/// How long the data of a removed volume or a deleted app is kept.
pub(crate) const KEPT_DAYS: i32 = 7;

/// Names volumes of an app: a shared one, or those at a process type's path, unless they have been given another name.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Name {
    #[serde(rename = "type")]
    pub(crate) job_type: String,
    pub(crate) path: String,
    pub(crate) name: String,
}

impl Name {
    pub(crate) fn check(&self) -> Result<()> {
        match (self.name.is_empty(), self.job_type.is_empty(), self.path.is_empty()) {
            (true, false, false) | (false, true, true) => Ok(()),
            _ => Err(Error::invalid("the request must have either name, or type and path")),
        }
    }

    pub(crate) fn matches(&self, volume: &Volume) -> bool {
        volume.label() == self.to_string()
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { job_type, path, name } = self;
        if name.is_empty() { write!(f, "{job_type}:{path}") } else { f.write_str(name) }
    }
}

/// The volumes that the app `$1` has under a [`Name`] (`$2` to `$4`).
const NAMED: &str = "app_id = $1::text::uuid AND state <> 'destroyed' \
     AND coalesce(nullif(name, ''), job_type || ':' || path) = coalesce(nullif($4::text, ''), $2::text || ':' || $3::text)";

pub(crate) async fn remove(change: &Change<'_>, app: &AppId, name: &Name) -> Result<Vec<Volume>> {
    let query = format!(
        "UPDATE volumes SET decommissioned_at = now(), \
           kept_until = now() + make_interval(days => $5) \
         WHERE {NAMED} AND NOT delete_on_stop AND decommissioned_at IS NULL RETURNING {COLUMNS}"
    );
    let values = params! { app.as_str(), name.job_type, name.path, name.name, KEPT_DAYS };
    all(change.tx(), &query, values, from_row).await
}

/// Removes one volume, and not the others with its name.
pub(crate) async fn remove_one(change: &Change<'_>, id: &VolumeId) -> Result<Volume> {
    let query = format!(
        "UPDATE volumes SET decommissioned_at = now(), kept_until = now() + make_interval(days => $2) \
         WHERE id = $1::text::uuid AND decommissioned_at IS NULL RETURNING {COLUMNS}"
    );
    one(change.tx(), &query, params! { id.as_str(), KEPT_DAYS }, from_row).await
}

pub(crate) async fn restore(change: &Change<'_>, app: &AppId, name: &Name) -> Result<Vec<Volume>> {
    // Once the time is over the scheduler may be destroying them.
    let query = format!(
        "UPDATE volumes SET decommissioned_at = NULL, kept_until = NULL \
         WHERE {NAMED} AND kept_until = (SELECT max(kept_until) FROM volumes WHERE {NAMED} AND kept_until > now()) \
         RETURNING {COLUMNS}"
    );
    let values = params! { app.as_str(), name.job_type, name.path, name.name };
    all(change.tx(), &query, values, from_row).await
}

/// Keeps the volumes of an app that is being deleted. A database's provider has kept its servers long enough.
pub(crate) async fn keep_all(change: &Change<'_>, app: &App) -> Result<()> {
    if app.is_system() {
        return Ok(());
    }
    let query = "UPDATE volumes SET decommissioned_at = now(), kept_until = now() + make_interval(days => $2) \
         WHERE app_id = $1::text::uuid AND NOT delete_on_stop AND decommissioned_at IS NULL AND state = 'created'";
    execute(change.tx(), query, params! { rows::text_of(app.id.as_ref()), KEPT_DAYS }).await
}

/// The kept volumes of the deleted apps of a team, or of all teams. Those that were in use last come first.
pub(crate) async fn orphaned(db: &impl Db, team: Option<&str>) -> Result<Vec<OrphanedVolume>> {
    let query = format!(
        "SELECT {COLUMNS}, app_name FROM volumes JOIN (SELECT id AS app_id, name AS app_name FROM apps \
           WHERE deleted_at IS NOT NULL AND meta ->> 'flynn-system-app' IS DISTINCT FROM 'true' \
             AND ($1::text IS NULL OR team = $1)) AS deleted USING (app_id) \
         WHERE kept_until > now() AND state <> 'destroyed' ORDER BY kept_until DESC, job_type, path"
    );
    let read = |row: &Row| {
        Ok(OrphanedVolume { volume: from_row(row)?, app_name: rows::text(row, "app_name")? })
    };
    uncached::all(db, &query, &[&team], read).await
}

/// Gives an app this kept volume, and those that were removed with it under the same name.
pub(crate) async fn adopt(
    change: &Change<'_>,
    app: &App,
    volume: &VolumeId,
) -> Result<Vec<Volume>> {
    let query = format!(
        "UPDATE volumes SET app_id = $1::text::uuid, release_id = coalesce($2::text::uuid, release_id), \
           decommissioned_at = NULL, kept_until = NULL \
         WHERE kept_until > now() AND state <> 'destroyed' AND (app_id, job_type, path, name, kept_until) = ( \
           SELECT app_id, job_type, path, name, kept_until FROM volumes WHERE id = $3::text::uuid) \
         RETURNING {COLUMNS}"
    );
    let (id, release) = (rows::text_of(app.id.as_ref()), rows::text_of(app.release.as_ref()));
    all(change.tx(), &query, params! { id, release, volume.as_str() }, from_row).await
}

/// The process type, path and size of the volumes that the app still has for these types.
pub(crate) async fn of_types(
    db: &impl Db,
    app: &AppId,
    types: &[String],
) -> Result<Vec<(String, String, i64)>> {
    let query = "SELECT job_type, path, max(size) AS size FROM volumes \
         WHERE app_id = $1::text::uuid AND job_type = ANY($2) AND NOT delete_on_stop \
           AND decommissioned_at IS NULL AND state <> 'destroyed' \
         GROUP BY job_type, path ORDER BY job_type, path";
    uncached::all(db, query, &[&app.as_str(), &types], |row| {
        Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?))
    })
    .await
}

/// The id of the volume's app, if one of its jobs uses the volume.
pub(crate) async fn app_using(db: &impl Db, id: &VolumeId) -> Result<Option<String>> {
    let query = "SELECT own.app_id::text AS app_id FROM volumes AS own \
         JOIN jobs ON jobs.app_id = own.app_id AND jobs.type = own.job_type AND jobs.host_id = own.host_id \
         JOIN apps ON apps.id = own.app_id AND apps.deleted_at IS NULL \
         WHERE own.id = $1::text::uuid AND NOT own.delete_on_stop AND own.state <> 'destroyed' \
           AND own.decommissioned_at IS NULL AND jobs.state = 'up' AND (jobs.uuid = own.job_id OR NOT EXISTS ( \
             SELECT 1 FROM volumes WHERE id <> own.id AND app_id = own.app_id AND host_id = own.host_id \
               AND job_type = own.job_type AND state <> 'destroyed' AND decommissioned_at IS NULL)) LIMIT 1";
    first(db, query, &[&id.as_str()], |row| rows::text(row, "app_id")).await
}
