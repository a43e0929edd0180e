//! Queries of artifacts, and the lock that protects their layers in the blob store.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{Artifact, ArtifactType, META_BLOBSTORE, META_SYSTEM_IMAGE};
use kit_ids::{AppId, ArtifactId};
use kit_pg::{Json as Jsonb, Row};
use serde_json::json;

use super::change::Change;
use super::encryption::columns::ARTIFACT_MANIFEST;
use super::{
    AppFilter, Db, Keys, OF_APPS, PAGE, all, execute, exists, key_and_size, one, rows, uncached,
};
use crate::error::Result;

/// The only store whose files are checked and deleted, with the cluster's key. Images elsewhere belong to others.
pub(crate) const BLOBSTORE: &str = "http://blobstore.discoverd";
/// Metadata of a slug: the layers with the dependencies that its build installed, as JSON.
pub(crate) const META_DEPENDENCIES: &str = "slugbuilder.dependencies";

const COLUMNS: &str = "artifacts.id::text AS id, type, uri, meta, manifest, hashes, size, layer_url_template, \
     artifacts.created_at";

/// The apps' artifacts and the system images, the newest first.
pub(crate) async fn keys(db: &impl Db, apps: AppFilter<'_>) -> Result<Keys> {
    let query = format!(
        "SELECT id::text, octet_length(artifacts::text)::bigint FROM artifacts \
         WHERE deleted_at IS NULL AND ($1::text[] IS NULL OR meta ->> $2 = 'true' \
           OR artifacts.id IN (SELECT artifact_id FROM app_artifacts WHERE {OF_APPS})) ORDER BY created_at DESC"
    );
    uncached::all(db, &query, &[&apps, &META_SYSTEM_IMAGE], key_and_size).await
}

/// The artifacts with these IDs, in that order.
pub(crate) async fn page(db: kit_pg::Client, ids: Vec<String>) -> Result<Vec<Artifact>> {
    let query = format!(
        "SELECT {COLUMNS} FROM {PAGE} JOIN artifacts ON id = key WHERE deleted_at IS NULL ORDER BY position"
    );
    uncached::all(&db, &query, &[&ids], from_row).await
}

/// The IDs of the apps' artifacts.
pub(crate) async fn owned_by(db: &impl Db, apps: AppFilter<'_>) -> Result<Vec<ArtifactId>> {
    let query = format!("SELECT artifact_id::text AS id FROM app_artifacts WHERE {OF_APPS}");
    uncached::all(db, &query, &[&apps], |row| rows::parsed(row, "id")).await
}

/// The existing apps that own the artifact.
pub(crate) async fn owners(db: &impl Db, id: &ArtifactId) -> Result<Vec<AppId>> {
    let query = "SELECT app_id::text AS app_id FROM app_artifacts JOIN apps ON apps.id = app_id \
         WHERE artifact_id = $1::text::uuid AND deleted_at IS NULL";
    all(db, query, &[&id.as_str()], |row| rows::parsed(row, "app_id")).await
}

pub(crate) async fn is_owned_by(db: &impl Db, id: &ArtifactId, app: &AppId) -> Result<bool> {
    let query = "SELECT 1 FROM app_artifacts WHERE artifact_id = $1::text::uuid AND app_id = $2::text::uuid";
    exists(db, query, &[&id.as_str(), &app.as_str()]).await
}

/// Whether the artifact is a system image, the app's own, or part of its current release, which a cluster admin may have
/// taken from another app.
pub(crate) async fn is_usable_by(db: &impl Db, app: &AppId, id: &ArtifactId) -> Result<bool> {
    let query = "SELECT 1 FROM artifacts WHERE id = $1::text::uuid AND (meta ->> $3 = 'true' \
         OR EXISTS (SELECT 1 FROM release_artifacts JOIN apps USING (release_id) \
           WHERE artifact_id = artifacts.id AND apps.id = $2::text::uuid))";
    Ok(is_owned_by(db, id, app).await?
        || exists(db, query, &[&id.as_str(), &app.as_str(), &META_SYSTEM_IMAGE]).await?)
}

/// Does nothing if the app does not exist.
pub(crate) async fn add_owner(change: &Change<'_>, id: &ArtifactId, app: &AppId) -> Result<()> {
    let query = "INSERT INTO app_artifacts SELECT id, $1::text::uuid FROM apps WHERE id = $2::text::uuid \
         ON CONFLICT DO NOTHING";
    execute(change.tx(), query, &[&id.as_str(), &app.as_str()]).await
}

/// The artifact, unless it was deleted.
pub(crate) async fn find(db: &impl Db, id: &ArtifactId) -> Result<Artifact> {
    let query =
        format!("SELECT {COLUMNS} FROM artifacts WHERE deleted_at IS NULL AND id = $1::text::uuid");
    one(db, &query, &[&id.as_str()], from_row).await
}

/// The artifacts of a release, in order.
pub(crate) async fn of_release(db: &impl Db, release: &str) -> Result<Vec<Artifact>> {
    let query = format!(
        "SELECT {COLUMNS} FROM release_artifacts JOIN artifacts ON artifacts.id = artifact_id \
         WHERE release_id = $1::text::uuid ORDER BY index"
    );
    all(db, &query, &[&release], from_row).await
}

/// The artifacts with these IDs, deleted ones included.
pub(super) async fn find_all(db: &impl Db, ids: &[&str]) -> Result<BTreeMap<String, Artifact>> {
    let query = format!("SELECT {COLUMNS} FROM artifacts WHERE id = ANY($1::text[]::uuid[])");
    let read = |row: &Row| Ok((rows::text(row, "id")?, from_row(row)?));
    Ok(uncached::all(db, &query, &[&ids], read).await?.into_iter().collect())
}

/// Up to a hundred images in the blob store that are older than `age` and have no release, locked. Images of
/// the platform are left out: builds use some of them. So are the results of recent builds, which an operation
/// has yet to release, and the images of deleted projects.
pub(crate) async fn unreleased(db: &impl Db, age: Duration) -> Result<Vec<Artifact>> {
    let query = format!(
        "SELECT {COLUMNS} FROM artifacts WHERE deleted_at IS NULL \
         AND created_at < now() - make_interval(secs => $1) AND meta ->> $2 = 'true' \
         AND meta ->> $3 IS DISTINCT FROM 'true' AND NOT EXISTS \
         (SELECT 1 FROM release_artifacts WHERE artifact_id = artifacts.id AND deleted_at IS NULL) \
         AND NOT EXISTS (SELECT 1 FROM builds WHERE artifact_id = artifacts.id \
           AND finished_at > now() - interval '24 hours') \
         AND NOT EXISTS (SELECT 1 FROM deleted_projects AS kept WHERE kept.artifacts @> ARRAY[artifacts.id]) \
         ORDER BY created_at LIMIT 100 FOR UPDATE SKIP LOCKED"
    );
    all(db, &query, &[&age.as_secs_f64(), &META_BLOBSTORE, &META_SYSTEM_IMAGE], from_row).await
}

/// Two builds of the same source give the same manifest and URI, but each needs an artifact of its own. A
/// fragment makes the URI unique and is ignored when it is fetched.
pub(crate) async fn make_uri_unique(change: &Change<'_>, artifact: &mut Artifact) -> Result<()> {
    let id = rows::text_of(artifact.id.as_ref()).unwrap_or_default().to_owned();
    let query = "SELECT 1 FROM artifacts WHERE deleted_at IS NULL AND type = 'flynn' AND uri = $1 \
                 AND id <> $2::text::uuid";
    if exists(change.tx(), query, &[&artifact.uri, &id]).await? {
        artifact.uri = format!("{}#{id}", artifact.uri);
    }
    Ok(())
}

/// Stores the artifact, or returns the stored one with the same URI. The flag says whether it is new.
pub(crate) async fn insert_or_find(
    change: &Change<'_>,
    artifact: Artifact,
) -> Result<(Artifact, bool)> {
    let kind = artifact.kind.unwrap_or(ArtifactType::Flynn).as_str();
    let query = "INSERT INTO artifacts \
           (id, type, uri, meta, manifest, hashes, size, layer_url_template) \
         VALUES (coalesce($1::text::uuid, gen_random_uuid()), $2, $3, $4, $5, $6, $7, $8) \
         ON CONFLICT (type, uri) WHERE deleted_at IS NULL DO NOTHING \
         RETURNING id::text AS id, created_at";
    let id = rows::text_of(artifact.id.as_ref());
    let (meta, hashes) = (Jsonb(&artifact.meta), Jsonb(&artifact.hashes));
    let manifest = artifact.manifest.as_ref().map(|it| ARTIFACT_MANIFEST.encrypt(change, it));
    let (manifest, template) = (manifest.transpose()?, &artifact.layer_url_template);
    let values =
        params! { id, kind, artifact.uri, meta, manifest, hashes, artifact.size, template };
    if let Some(row) = change.tx().query_opt(query, values).await? {
        let id = Some(rows::parsed(&row, "id")?);
        let created_at = rows::maybe_time(&row, "created_at")?;
        return Ok((Artifact { id, created_at, ..artifact }, true));
    }
    let query = format!(
        "SELECT {COLUMNS} FROM artifacts WHERE deleted_at IS NULL AND type = $1 AND uri = $2"
    );
    Ok((from_row(&change.tx().query_one(&query, &[&kind, &artifact.uri]).await?)?, false))
}

fn from_row(row: &Row) -> Result<Artifact> {
    Ok(Artifact {
        id: Some(rows::parsed(row, "id")?),
        kind: rows::maybe(row, "type")?,
        uri: rows::text(row, "uri")?,
        meta: rows::json(row, "meta")?,
        manifest: ARTIFACT_MANIFEST.maybe_json(row)?,
        hashes: rows::json(row, "hashes")?,
        size: row.try_get("size")?,
        layer_url_template: rows::text(row, "layer_url_template")?,
        created_at: rows::maybe_time(row, "created_at")?,
    })
}

/// Prevents the deletion of layers until the transaction ends.
pub(crate) async fn lock_layers_shared(change: &Change<'_>) -> Result<()> {
    execute(change.tx(), "SELECT pg_advisory_xact_lock_shared(hashtextextended('layers', 0))", &[])
        .await
}

/// Whether a file is the manifest, a layer or a layer's description of an existing image. No image in the blob
/// store is created until the transaction ends.
pub(crate) async fn lock_and_check_use(change: &Change<'_>, url: &str) -> Result<bool> {
    change.tx().execute("SELECT pg_advisory_xact_lock(hashtextextended('layers', 0))", &[]).await?;
    let name = url.rsplit('/').next().unwrap_or(url);
    let id = name.split('.').next().unwrap_or(name);
    let with_layer = |layer| json!({ "rootfs": [{ "layers": [layer] }] });
    let by_id = with_layer(json!({ "id": id }));
    // A layer that was converted again needs its archive's description, but not the earlier file.
    let by_tar = name.ends_with(".json").then(|| json!({ "meta": { "tar.layer_id": id } }));
    let by_tar = by_tar.map(with_layer).map(Jsonb);
    let query = "SELECT 1 FROM artifacts WHERE deleted_at IS NULL AND (manifest @> $2 OR manifest @> $3 \
         OR split_part(uri, '#', 1) = split_part($1, '#', 1) OR strpos(meta ->> $4, $5) > 0) LIMIT 1";
    exists(change.tx(), query, &[&url, &Jsonb(&by_id), &by_tar, &META_DEPENDENCIES, &id]).await
}

/// Whether any release or deleted project uses the image. The lock makes new releases with this image wait, and refuse
/// it once it is deleted.
pub(crate) async fn is_used(db: &impl Db, image: &Artifact) -> Result<bool> {
    let lock = "SELECT 1 FROM artifacts WHERE id = $1::text::uuid FOR UPDATE";
    db.execute(lock, &[&rows::text_of(image.id.as_ref())]).await?;
    let query = "SELECT 1 FROM release_artifacts JOIN releases ON releases.id = release_id \
         WHERE artifact_id = $1::text::uuid AND release_artifacts.deleted_at IS NULL \
         AND releases.deleted_at IS NULL \
         UNION ALL SELECT 1 FROM deleted_projects WHERE artifacts @> ARRAY[$1::text::uuid] LIMIT 1";
    exists(db, query, &[&rows::text_of(image.id.as_ref())]).await
}

pub(crate) async fn delete(change: &Change<'_>, image: &Artifact) -> Result<()> {
    let query = "UPDATE artifacts SET deleted_at = now() WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&rows::text_of(image.id.as_ref())]).await
}

/// Whether any image that is not deleted has the layer, or keeps it for the next build.
pub(crate) async fn uses_layer(db: &impl Db, id: &str) -> Result<bool> {
    let with_layer = json!({ "rootfs": [{ "layers": [{ "id": id }] }] });
    let query = "SELECT 1 FROM artifacts WHERE deleted_at IS NULL AND manifest @> $1 \
         UNION ALL SELECT 1 FROM artifacts WHERE deleted_at IS NULL AND strpos(meta ->> $2, $3) > 0 LIMIT 1";
    exists(db, query, &[&Jsonb(&with_layer), &META_DEPENDENCIES, &id]).await
}
