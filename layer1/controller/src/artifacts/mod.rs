//! Artifacts: one per type and URI. Manifests that are not in the request are fetched and verified.

pub(crate) mod layers;
mod manifest;

use axum::extract::{Extension, Path};
use controller_api::{Artifact, ArtifactType, EventType, META_SYSTEM_IMAGE};
use kit_auth::BuildScope;
use kit_http::{ApiError, ErrorCode, Json};
use kit_ids::ArtifactId;
use serde_json::Value;

use crate::error::{Error, Result};
use crate::state::Controller;
use crate::store::change::{Change, Op};
use crate::{check, store};

/// Where builds store slugs.
const SLUG_MANIFESTS: &str = "http://blobstore.discoverd/slugs/images/";
const SLUG_LAYERS: &str = "http://blobstore.discoverd/slugs/layers/{id}.squashfs";

/// `POST /artifacts`
pub(crate) async fn create(
    controller: Controller,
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
        store::artifacts::make_uri_unique(&change, &mut artifact).await?;
    }
    let stored = store::artifacts::insert_or_find(&change, artifact).await?;
    let id = stored.id.as_ref().ok_or(Error::NotFound)?;
    change.announce(None, EventType::Artifact, id, Op::Create, &stored)?;
    change.commit().await?;
    Ok(Json(stored))
}

/// `GET /artifacts`
pub(crate) async fn list(controller: Controller) -> Result<Json<Vec<Artifact>>> {
    store::artifacts::list(&controller.client().await?).await.map(Json)
}

/// `GET /artifacts/:id`
pub(crate) async fn get(controller: Controller, Path(id): Path<String>) -> Result<Json<Artifact>> {
    let id: ArtifactId = id.parse().map_err(|_| Error::NotFound)?;
    store::artifacts::find(&controller.client().await?, &id).await.map(Json)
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
    let text = "this token is only valid for the slug of its build";
    Err(ApiError::new(ErrorCode::Unauthorized, text).into())
}
