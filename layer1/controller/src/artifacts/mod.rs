//! Artifacts: one per type and URI. Manifests that are not in the request are fetched and verified.

pub(crate) mod layers;
mod manifest;

use std::time::Duration;

use axum::extract::{Extension, Path, State};
use controller_api::{Artifact, ArtifactType, EventType, META_BLOBSTORE, META_SYSTEM_IMAGE};
use kit_auth::BuildScope;
use kit_http::{ApiError, ErrorCode, Json};
use kit_ids::ArtifactId;
use kit_pg::{GenericClient, Json as Jsonb, Row};
use serde_json::Value;

use crate::change::{Change, Op};
use crate::error::{Error, Result};
use crate::state::Controller;
use crate::{check, rows};

const COLUMNS: &str = "artifacts.id::text AS id, type, uri, meta, manifest, hashes, size, layer_url_template, \
     artifacts.created_at";

/// Where builds store slugs.
const SLUG_MANIFESTS: &str = "http://blobstore.discoverd/slugs/images/";
const SLUG_LAYERS: &str = "http://blobstore.discoverd/slugs/layers/{id}.squashfs";

/// `POST /artifacts`
pub(crate) async fn create(
    State(controller): State<Controller>,
    build: Option<Extension<BuildScope>>,
    Json(body): Json<Value>,
) -> Result<Json<Artifact>> {
    let body = check::object(body)?;
    check::one_of(&body, "type", &check::names(ArtifactType::ALL, ArtifactType::as_str))?;
    check::required(&body, "type")?;
    check::required(&body, "uri")?;
    check::uri(&body, "uri")?;
    let mut artifact: Artifact = check::read(body)?;
    if let Some(Extension(scope)) = &build {
        check_slug(scope, &artifact)?;
    }
    if artifact.kind == Some(ArtifactType::Flynn) && artifact.manifest.is_none() {
        // Only the blob store gets the cluster's key.
        let is_stored =
            artifact.uri.strip_prefix(layers::BLOBSTORE).is_some_and(|path| path.starts_with('/'));
        let http = if is_stored {
            layers::client_for(controller.config())?
        } else {
            controller.http().clone()
        };
        artifact.manifest = Some(manifest::fetch(&http, &artifact).await?);
    }
    if let Some(given) = &artifact.manifest {
        manifest::check(given)?;
    }
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    layers::verify(controller.config(), &change, &artifact).await?;
    if build.is_some() {
        name_apart(&change, &mut artifact).await?;
    }
    let stored = insert_or_find(&change, artifact).await?;
    change.announce(None, EventType::Artifact, id(&stored)?, Op::Create, &stored)?;
    change.commit().await?;
    Ok(Json(stored))
}

/// `GET /artifacts`
pub(crate) async fn list(State(controller): State<Controller>) -> Result<Json<Vec<Artifact>>> {
    let query = format!(
        "SELECT {COLUMNS} FROM artifacts WHERE deleted_at IS NULL ORDER BY created_at DESC"
    );
    let found = controller.client().await?.query(&query, &[]).await?;
    Ok(Json(found.iter().map(from_row).collect::<Result<_, _>>()?))
}

/// `GET /artifacts/:id`
pub(crate) async fn get(
    State(controller): State<Controller>,
    Path(id): Path<String>,
) -> Result<Json<Artifact>> {
    let id: ArtifactId = id.parse().map_err(|_| Error::NotFound)?;
    find(&controller.client().await?, &id).await.map(Json)
}

/// The artifact, unless it was deleted.
pub(crate) async fn find(db: &impl GenericClient, id: &ArtifactId) -> Result<Artifact> {
    let query =
        format!("SELECT {COLUMNS} FROM artifacts WHERE deleted_at IS NULL AND id = $1::text::uuid");
    let found = db.query_opt(&query, &[&id.as_str()]).await?;
    found.as_ref().map_or(Err(Error::NotFound), from_row)
}

/// The artifacts of a release, in order.
pub(crate) async fn of_release(db: &impl GenericClient, release: &str) -> Result<Vec<Artifact>> {
    let query = format!(
        "SELECT {COLUMNS} FROM release_artifacts JOIN artifacts ON artifacts.id = artifact_id \
         WHERE release_id = $1::text::uuid ORDER BY index"
    );
    let found = db.query(&query, &[&release]).await?;
    found.iter().map(from_row).collect()
}

/// Up to a hundred images in the blob store that are older than `age` and have no release, locked. Images of
/// the platform are left out: builds use some of them.
pub(crate) async fn unreleased(db: &impl GenericClient, age: Duration) -> Result<Vec<Artifact>> {
    let query = format!(
        "SELECT {COLUMNS} FROM artifacts WHERE deleted_at IS NULL \
         AND created_at < now() - make_interval(secs => $1) AND meta ->> $2 = 'true' \
         AND meta ->> $3 IS DISTINCT FROM 'true' AND NOT EXISTS \
         (SELECT 1 FROM release_artifacts WHERE artifact_id = artifacts.id AND deleted_at IS NULL) \
         ORDER BY created_at LIMIT 100 FOR UPDATE SKIP LOCKED"
    );
    let found =
        db.query(&query, &[&age.as_secs_f64(), &META_BLOBSTORE, &META_SYSTEM_IMAGE]).await?;
    found.iter().map(from_row).collect()
}

fn from_row(row: &Row) -> Result<Artifact> {
    Ok(Artifact {
        id: Some(rows::parsed(row, "id")?),
        kind: rows::maybe(row, "type")?,
        uri: rows::text(row, "uri")?,
        meta: rows::json(row, "meta")?,
        manifest: rows::maybe_json(row, "manifest")?,
        hashes: rows::json(row, "hashes")?,
        size: row.try_get("size")?,
        layer_url_template: rows::text(row, "layer_url_template")?,
        created_at: rows::maybe_time(row, "created_at")?,
    })
}

fn id(artifact: &Artifact) -> Result<ArtifactId> {
    artifact.id.clone().ok_or(Error::NotFound)
}

/// A build may only create the slug it was started for, stored where slugs are. Hosts and the worker use the
/// addresses in it, so a build must not choose them.
fn check_slug(scope: &BuildScope, artifact: &Artifact) -> Result<()> {
    let is_slug = artifact.id.as_ref() == Some(&scope.artifact)
        && artifact.kind == Some(ArtifactType::Flynn)
        && artifact.manifest.is_some()
        && artifact.uri.starts_with(SLUG_MANIFESTS)
        && !artifact.uri[SLUG_MANIFESTS.len()..].contains(['/', '#', '?', '%'])
        && artifact.layer_url_template == SLUG_LAYERS
        && !artifact.meta.contains_key(META_SYSTEM_IMAGE);
    if is_slug {
        return Ok(());
    }
    let text = "this token is only good for the slug of its build";
    Err(ApiError::new(ErrorCode::Unauthorized, text).into())
}

/// Two builds of the same source give the same manifest and URI, but each needs an artifact of its own. A
/// fragment makes the URI unique and is ignored when it is fetched.
async fn name_apart(change: &Change<'_>, artifact: &mut Artifact) -> Result<()> {
    let id = rows::text_of(artifact.id.as_ref()).unwrap_or_default().to_owned();
    let query = "SELECT 1 FROM artifacts WHERE deleted_at IS NULL AND type = 'flynn' AND uri = $1 \
                 AND id <> $2::text::uuid";
    if change.tx().query_opt(query, &[&artifact.uri, &id]).await?.is_some() {
        artifact.uri = format!("{}#{id}", artifact.uri);
    }
    Ok(())
}

/// Stores the artifact, or returns the stored one with the same URI.
async fn insert_or_find(change: &Change<'_>, artifact: Artifact) -> Result<Artifact> {
    let kind = artifact.kind.unwrap_or(ArtifactType::Flynn).as_str();
    let query = "INSERT INTO artifacts \
           (id, type, uri, meta, manifest, hashes, size, layer_url_template) \
         VALUES (coalesce($1::text::uuid, gen_random_uuid()), $2, $3, $4, $5, $6, $7, $8) \
         ON CONFLICT (type, uri) WHERE deleted_at IS NULL DO NOTHING \
         RETURNING id::text AS id, created_at";
    let id = rows::text_of(artifact.id.as_ref());
    let (meta, hashes) = (Jsonb(&artifact.meta), Jsonb(&artifact.hashes));
    let (manifest, template) =
        (artifact.manifest.as_ref().map(Jsonb), &artifact.layer_url_template);
    let values: [&(dyn kit_pg::ToSql + Sync); 8] =
        [&id, &kind, &artifact.uri, &meta, &manifest, &hashes, &artifact.size, template];
    if let Some(row) = change.tx().query_opt(query, &values).await? {
        let id = Some(rows::parsed(&row, "id")?);
        return Ok(Artifact { id, created_at: rows::maybe_time(&row, "created_at")?, ..artifact });
    }
    let query = format!(
        "SELECT {COLUMNS} FROM artifacts WHERE deleted_at IS NULL AND type = $1 AND uri = $2"
    );
    from_row(&change.tx().query_one(&query, &[&kind, &artifact.uri]).await?)
}
