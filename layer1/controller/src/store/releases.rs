//! Queries of releases, and of each app's current release.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{App, AppRelease, EventType, ProcessType, Release, parse_release_number};
use kit_ids::{AppId, ReleaseId};
use kit_pg::Row;

use super::change::{Change, Op};
use super::encryption::columns::{RELEASE_ENV, RELEASE_META, RELEASE_PROCESSES};
use super::{
    AppFilter, Db, Keys, OF_APPS, all, apps, execute, exists, key_and_size, one, optional_row,
    query_rows, rows, single_row, uncached,
};
use crate::error::{Error, Result, optional};

const SELECT: &str = "SELECT id::text AS id, app_id::text AS app_id, env, meta, processes, created_at, \
     number, author, description, \
     ARRAY(SELECT artifact_id::text FROM release_artifacts \
           WHERE release_id = releases.id ORDER BY index) AS artifacts FROM releases";

const SELECT_KEYS: &str = "SELECT id::text, octet_length(releases::text)::bigint FROM releases";
const SERVED: &str = "JOIN (SELECT release_id, served FROM formations \
       WHERE app_id = $1::text::uuid AND served IS NOT NULL) AS serving ON release_id = id \
     WHERE deleted_at IS NULL ORDER BY served DESC";

/// The releases of these apps, the newest first.
pub(crate) async fn keys(db: &impl Db, apps: AppFilter<'_>) -> Result<Keys> {
    let query =
        format!("{SELECT_KEYS} WHERE deleted_at IS NULL AND {OF_APPS} ORDER BY created_at DESC");
    uncached::all(db, &query, &[&apps], key_and_size).await
}

/// The keys of [`that_served`].
pub(crate) async fn served_keys(db: &impl Db, app: &AppId) -> Result<Keys> {
    all(db, &format!("{SELECT_KEYS} {SERVED}"), &[&app.as_str()], key_and_size).await
}

/// The releases with these IDs, in that order.
pub(crate) async fn page(db: kit_pg::Client, ids: Vec<String>) -> Result<Vec<Release>> {
    let mut found = find_all(&db, &Vec::from_iter(ids.iter().map(String::as_str))).await?;
    Ok(ids.iter().filter_map(|id| found.remove(id)).collect())
}

/// Whether a release of the app's team has the same `env`, `meta` or `processes` as this one.
pub(crate) async fn team_has_same(
    db: &impl Db,
    app: &AppId,
    release: &Release,
    field: &str,
) -> Result<bool> {
    let query = "SELECT id::text AS id FROM releases WHERE app_id IN (SELECT id FROM apps \
           WHERE team IS NOT DISTINCT FROM (SELECT team FROM apps WHERE id = $1::text::uuid)) \
         ORDER BY created_at DESC";
    for id in all(db, query, &[&app.as_str()], |row| rows::text(row, "id")).await? {
        let Some(other) = optional(find_any(db, &id).await)? else { continue };
        let is_same = match field {
            "env" => other.env == release.env,
            "meta" => other.meta == release.meta,
            _ => other.processes == release.processes,
        };
        if is_same {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Those of the `names` that are variables of one of the app's releases, or of their process types.
pub(crate) async fn known_variables(
    db: &impl Db,
    app: &AppId,
    names: &[&String],
) -> Result<Vec<String>> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let query = "SELECT env, processes FROM releases WHERE app_id = $1::text::uuid";
    let mut known = BTreeSet::new();
    for row in query_rows(db, query, &[&app.as_str()]).await? {
        let (env, processes) = variables(&row)?;
        known.extend(
            env.into_keys().chain(processes.into_values().flat_map(|it| it.env.into_keys())),
        );
    }
    known.retain(|name| names.contains(&name));
    Ok(known.into_iter().collect())
}

/// The IDs of the releases that are current or are being deployed, and have one of `markers` in their variables or
/// process types.
pub(super) async fn containing(db: &impl Db, markers: &[String]) -> Result<Vec<String>> {
    let query = "SELECT id::text AS id, env, processes FROM releases WHERE id IN ( \
           SELECT release_id FROM apps WHERE deleted_at IS NULL \
           UNION SELECT new_release_id FROM deployments WHERE finished_at IS NULL)";
    let mut ids = Vec::new();
    for row in query_rows(db, query, &[]).await? {
        let text = serde_json::to_string(&variables(&row)?).map_err(|it| Error::internal(&it))?;
        if markers.iter().any(|marker| text.contains(marker.as_str())) {
            ids.push(rows::text(&row, "id")?);
        }
    }
    Ok(ids)
}

fn variables(row: &Row) -> Result<(BTreeMap<String, String>, BTreeMap<String, ProcessType>)> {
    Ok((RELEASE_ENV.json(row)?, RELEASE_PROCESSES.json(row)?))
}

/// The users' apps, each with the ID of its current release and with that of a release that is being deployed.
pub(crate) async fn in_use(db: &impl Db) -> Result<Vec<(AppId, String)>> {
    let query = "SELECT apps.id::text AS app_id, used.release_id::text AS release_id FROM apps JOIN ( \
           SELECT id AS app_id, release_id FROM apps \
           UNION SELECT app_id, new_release_id FROM deployments WHERE finished_at IS NULL \
         ) AS used ON used.app_id = apps.id \
         WHERE deleted_at IS NULL AND used.release_id IS NOT NULL AND meta ->> $1::text IS DISTINCT FROM 'true'";
    all(db, query, &[&controller_api::META_SYSTEM_APP], |row| {
        Ok((rows::parsed(row, "app_id")?, rows::text(row, "release_id")?))
    })
    .await
}

/// The releases of an app, the newest first.
pub async fn of_app(db: &impl Db, app: &AppId) -> Result<Vec<Release>> {
    let query = format!(
        "{SELECT} WHERE deleted_at IS NULL AND app_id = $1::text::uuid ORDER BY created_at DESC"
    );
    all(db, &query, &[&app.as_str()], from_row).await
}

/// The releases that had running jobs, the most recently served first.
pub(crate) async fn that_served(db: &impl Db, app: &AppId) -> Result<Vec<Release>> {
    all(db, &format!("{SELECT} {SERVED}"), &[&app.as_str()], from_row).await
}

/// A release by id. A malformed id is `NotFound`.
pub(crate) async fn find(db: &impl Db, id: &str) -> Result<Release> {
    let id: ReleaseId = id.parse().map_err(|_| Error::NotFound)?;
    let query = format!("{SELECT} WHERE deleted_at IS NULL AND id = $1::text::uuid");
    one(db, &query, &[&id.as_str()], from_row).await
}

/// The release that a request below an app refers to: one of its numbers (`v12`), or an ID. As in the original,
/// an ID may be that of another app's release.
pub(crate) async fn find_in(db: &impl Db, app: &AppId, reference: &str) -> Result<Release> {
    let Some(number) = parse_release_number(reference) else { return find(db, reference).await };
    let query =
        format!("{SELECT} WHERE deleted_at IS NULL AND app_id = $1::text::uuid AND number = $2");
    one(db, &query, &[&app.as_str(), &number], from_row).await
}

/// Like [`find_in`], but another app's release is `NotFound`.
pub(crate) async fn find_own(db: &impl Db, app: &AppId, reference: &str) -> Result<Release> {
    let release = find_in(db, app, reference).await?;
    if release.app_id.as_ref() == Some(app) { Ok(release) } else { Err(Error::NotFound) }
}

/// The ID for a release number. Any other reference is returned unchanged.
pub(crate) async fn resolve(db: &impl Db, app: &AppId, reference: &str) -> Result<String> {
    if parse_release_number(reference).is_none() {
        return Ok(reference.to_owned());
    }
    rows::text_of(find_in(db, app, reference).await?.id.as_ref()).ok_or(Error::NotFound)
}

/// A release, deleted ones too: their jobs may still have to be stopped.
pub(crate) async fn find_any(db: &impl Db, id: &str) -> Result<Release> {
    one(db, &format!("{SELECT} WHERE id = $1::text::uuid"), &[&id], from_row).await
}

/// Like [`find_any`], for several releases.
pub(crate) async fn find_all(db: &impl Db, ids: &[&str]) -> Result<BTreeMap<String, Release>> {
    let query = format!("{SELECT} WHERE id = ANY($1::text[]::uuid[])");
    let read = |row: &Row| Ok((rows::text(row, "id")?, from_row(row)?));
    Ok(uncached::all(db, &query, &[&ids], read).await?.into_iter().collect())
}

/// A release, locked against deletion until the transaction ends: a deletion waits, then checks whether the
/// release is in use.
pub(crate) async fn lock_shared(change: &Change<'_>, id: &str) -> Result<Release> {
    if kit_ids::is_uuid(id) {
        let query = "SELECT 1 FROM releases WHERE id = $1::text::uuid FOR SHARE";
        execute(change.tx(), query, &[&id]).await?;
    }
    find(change.tx(), id).await
}

/// Stores which release an app runs. Call `apps::deployments::make_current`, which also applies its schedules.
pub(crate) async fn update_current(
    change: &mut Change<'_>,
    app: &App,
    release: &Release,
) -> Result<()> {
    let (app_id, id) = (apps::id(app)?, release.id.clone().ok_or(Error::NotFound)?);
    let query =
        "UPDATE apps SET release_id = $2::text::uuid, updated_at = now() WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&app_id.as_str(), &id.as_str()]).await?;
    let prev_release = match &app.release {
        Some(previous) => find(change.tx(), previous.as_str()).await.ok(),
        None => None,
    };
    let prev_release = prev_release.as_ref().map(for_event);
    let data = AppRelease { prev_release, release: Some(for_event(release)) };
    change.announce(Some(&app_id), EventType::AppRelease, &id, Op::Other, &data)
}

/// The release without the contents of its files, which would make events large.
pub(crate) fn for_event(release: &Release) -> Release {
    let mut release = release.clone();
    controller_api::files::redact(&mut release);
    release
}

/// Stores a release. A trigger assigns its number. Its time orders it among the releases of one transaction.
pub(crate) async fn insert(change: &Change<'_>, release: Release, app: &AppId) -> Result<Release> {
    let query = "INSERT INTO releases (id, app_id, env, meta, processes, author, description, created_at) \
         VALUES (coalesce($1::text::uuid, gen_random_uuid()), $2::text::uuid, $3, $4, $5, $6, $7, clock_timestamp()) \
         RETURNING id::text AS id, created_at, number";
    let id = rows::text_of(release.id.as_ref());
    let env = RELEASE_ENV.encrypt(change, &release.env)?;
    let meta = RELEASE_META.encrypt(change, &release.meta)?;
    let processes = RELEASE_PROCESSES.encrypt(change, &release.processes)?;
    let values =
        params! { id, app.as_str(), env, meta, processes, release.author, release.description };
    let row = single_row(change.tx(), query, values).await?;
    let id: ReleaseId = rows::parsed(&row, "id")?;
    let link = "INSERT INTO release_artifacts (release_id, artifact_id, index) \
         SELECT $1::text::uuid, artifact::uuid, position - 1 \
         FROM unnest($2::text[]) WITH ORDINALITY AS given (artifact, position)";
    let artifacts = rows::texts(&release.artifacts);
    execute(change.tx(), link, &[&id.as_str(), &artifacts]).await?;
    refuse_deleted(change, &artifacts).await?;
    let (created_at, number) = (rows::maybe_time(&row, "created_at")?, row.try_get("number")?);
    Ok(Release { id: Some(id), app_id: Some(app.clone()), created_at, number, ..release })
}

/// Refuses deleted images: their files are deleted too. The links lock the images, so a deletion either came
/// first and is seen here, or finds the image in use.
async fn refuse_deleted(change: &Change<'_>, artifacts: &[String]) -> Result<()> {
    let query = "SELECT id::text AS id FROM artifacts \
         WHERE id = ANY($1::text[]::uuid[]) AND deleted_at IS NOT NULL LIMIT 1";
    match uncached::optional_row(change.tx(), query, &[&artifacts]).await? {
        Some(row) => {
            let text = format!("include {}, which was deleted", rows::text(&row, "id")?);
            Err(Error::field("artifacts", text))
        }
        None => Ok(()),
    }
}

fn from_row(row: &Row) -> Result<Release> {
    let artifacts: Vec<String> = row.try_get("artifacts")?;
    let artifacts: Vec<_> = artifacts.iter().filter_map(|id| id.parse().ok()).collect();
    Ok(Release {
        id: Some(rows::parsed(row, "id")?),
        app_id: rows::maybe(row, "app_id")?,
        env: RELEASE_ENV.json(row)?,
        meta: RELEASE_META.json(row)?,
        processes: RELEASE_PROCESSES.json(row)?,
        created_at: rows::maybe_time(row, "created_at")?,
        artifacts,
        number: row.try_get("number")?,
        author: rows::text(row, "author")?,
        description: rows::text(row, "description")?,
    })
}

pub(crate) async fn delete(change: &Change<'_>, id: &str) -> Result<()> {
    for query in [
        "UPDATE releases SET deleted_at = now() WHERE id = $1::text::uuid",
        "UPDATE release_artifacts SET deleted_at = now() WHERE release_id = $1::text::uuid",
    ] {
        execute(change.tx(), query, &[&id]).await?;
    }
    Ok(())
}

/// Locks the release. Changes that want to run it wait and find it deleted; those that came first are seen by the
/// checks that follow (`lock_shared`).
pub(crate) async fn lock(change: &Change<'_>, release: &ReleaseId) -> Result<()> {
    let query =
        "SELECT 1 FROM releases WHERE id = $1::text::uuid AND deleted_at IS NULL FOR UPDATE";
    let found = optional_row(change.tx(), query, &[&release.as_str()]).await?;
    found.map(drop).ok_or(Error::NotFound)
}

pub(crate) async fn refuse_used(change: &Change<'_>, release: &ReleaseId) -> Result<()> {
    let current =
        "SELECT 1 FROM apps WHERE release_id = $1::text::uuid AND deleted_at IS NULL LIMIT 1";
    if exists(change.tx(), current, &[&release.as_str()]).await? {
        return Err(Error::invalid("cannot delete current app release"));
    }
    let deployed = "SELECT 1 FROM deployments WHERE finished_at IS NULL \
         AND $1::text::uuid IN (old_release_id, new_release_id) LIMIT 1";
    if exists(change.tx(), deployed, &[&release.as_str()]).await? {
        return Err(Error::invalid("cannot delete a release that is being deployed"));
    }
    Ok(())
}

/// Apps besides this one that have a formation of the release.
pub(crate) async fn other_apps(
    db: &impl Db,
    app: &AppId,
    release: &ReleaseId,
) -> Result<Vec<AppId>> {
    let query = "SELECT app_id::text AS app_id FROM formations JOIN apps ON apps.id = app_id \
         WHERE formations.release_id = $1::text::uuid AND formations.deleted_at IS NULL \
         AND apps.deleted_at IS NULL AND app_id <> $2::text::uuid ORDER BY app_id";
    let found = query_rows(db, query, &[&release.as_str(), &app.as_str()]).await?;
    found.iter().map(|row| rows::parsed(row, "app_id")).collect()
}

/// Why the latest attempt to deploy the release failed, if all of them have. A build that ended between creating
/// the release and deploying it is such an attempt.
pub(crate) async fn deployment_failure(db: &impl Db, release: &Release) -> Result<Option<String>> {
    let query = "SELECT (array_agg(coalesce(failure, '') ORDER BY created_at DESC))[1] AS failure FROM ( \
           SELECT failure, created_at, status = 'failed' AS is_failed FROM deployments \
             WHERE app_id = $1::text::uuid AND new_release_id = $2::text::uuid \
           UNION ALL SELECT error, created_at, state IN ('failed', 'canceled') FROM builds \
             WHERE app_id = $1::text::uuid AND release_id = $2::text::uuid AND finished_at IS NOT NULL) AS attempts \
         HAVING bool_and(is_failed)";
    let values =
        params! { rows::text_of(release.app_id.as_ref()), rows::text_of(release.id.as_ref()) };
    super::first(db, query, values, |row| rows::text(row, "failure")).await
}
