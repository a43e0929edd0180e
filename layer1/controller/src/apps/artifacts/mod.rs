//! Artifacts: one per type and URI. Manifests that are not in the request are fetched and verified.
//!
//! The controller and the hosts fetch and delete the URLs in an artifact, so people cannot create one directly. Builds,
//! the registry and imports do, for an app. Only cluster admins can use an artifact in an app that does not own it.

pub(crate) mod layers;
mod manifest;

use std::collections::BTreeSet;

use axum::extract::{Extension, Path};
use axum::response::Response;
use controller_api::{Artifact, ArtifactType, EventType, META_SYSTEM_IMAGE, Role};
use futures_util::TryStreamExt as _;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use kit_auth::BuildScope;
use kit_http::{ApiError, ErrorCode, Json, Query};
use kit_ids::{AppId, ArtifactId};
use serde::Deserialize;
use serde_json::Value;

use crate::apps::{redact, sizes};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::{check, pages};
use crate::state::Controller;
use crate::store;
use crate::store::change::{Change, Op};

/// Where builds store slugs.
const SLUG_MANIFESTS: &str = "http://blobstore.discoverd/slugs/images/";
const SLUG_LAYERS: &str = "http://blobstore.discoverd/slugs/layers/{id}.squashfs";

#[derive(Deserialize)]
pub(crate) struct Owner {
    app: Option<String>,
}

/// `POST /artifacts[?app=A]`
pub(crate) async fn create(
    controller: Controller,
    caller: Caller,
    build: Option<Extension<BuildScope>>,
    headers: HeaderMap,
    Query(owner): Query<Owner>,
    Json(body): Json<Value>,
) -> Result<Json<Artifact>> {
    if build.is_none() {
        caller.require_cluster_admin("creating an artifact without a push or an import")?;
    }
    let body = check::object(body)?;
    check::one_of(&body, "type", &check::names(ArtifactType::ALL, ArtifactType::as_str))?;
    check::required(&body, "type")?;
    check::required(&body, "uri")?;
    check::uri(&body, "uri")?;
    let mut artifact: Artifact = check::read(body)?;
    if let Some(Extension(scope)) = &build {
        audit::set_app_id(&scope.app);
        check_slug(scope, &artifact)?;
    }
    if artifact.kind == Some(ArtifactType::Flynn) && artifact.manifest.is_none() {
        // Only the blob store gets the cluster's key.
        let is_stored = artifact
            .uri
            .strip_prefix(store::artifacts::BLOBSTORE)
            .is_some_and(|path| path.starts_with('/'));
        let http = if is_stored {
            layers::client_for(controller.config())?
        } else {
            controller.http().clone()
        };
        artifact.manifest = Some(manifest::fetch(&http, &artifact).await?);
    }
    sizes::artifact(&caller, &artifact)?;
    if let Some(given) = &artifact.manifest {
        manifest::check(given)?;
    }
    if let Some(Extension(scope)) = &build {
        let token = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        return create_slug(&controller, scope, token.unwrap_or_default(), artifact)
            .await
            .map(Json);
    }
    let owner = match &owner.app {
        Some(app) => {
            let found = store::apps::find_id(&controller.client().await?, app).await;
            let missing = Error::invalid(format!("app {app:?} not found"));
            Some(found.map_err(|error| error.if_not_found(missing))?)
        }
        None => None,
    };
    if let Some(app) = &owner {
        audit::set_app_id(app);
    }
    create_for(&controller, owner.as_ref(), artifact).await.map(Json)
}

/// Stores an artifact, or returns the one with its URI. An owner never gets one that it did not own before, because
/// another app may have chosen that URI for a different manifest.
pub(crate) async fn create_for(
    controller: &Controller,
    owner: Option<&AppId>,
    artifact: Artifact,
) -> Result<Artifact> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    layers::verify(controller.config(), &change, &artifact).await?;
    let (mut stored, is_new) = store::artifacts::insert_or_find(&change, artifact.clone()).await?;
    if let Some(app) = owner {
        if !is_new && !store::artifacts::is_owned_by(change.tx(), id_of(&stored)?, app).await? {
            // A fragment is ignored when the URI is fetched.
            let own = Artifact { uri: format!("{}#{app}", artifact.uri), ..artifact };
            (stored, _) = store::artifacts::insert_or_find(&change, own).await?;
        }
        store::artifacts::add_owner(&change, id_of(&stored)?, app).await?;
    }
    commit(change, stored).await
}

/// A slug with foreign layers gets no owner, so no deployer can use it. gitreceive reports that to the pusher.
async fn create_slug(
    controller: &Controller,
    scope: &BuildScope,
    authorization: &str,
    mut slug: Artifact,
) -> Result<Artifact> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    layers::verify(controller.config(), &change, &slug).await?;
    store::artifacts::make_uri_unique(&change, &mut slug).await?;
    let (stored, _) = store::artifacts::insert_or_find(&change, slug).await?;
    if id_of(&stored)? == &scope.artifact
        && layers::are_readable_with(controller.config(), authorization, &stored).await?
    {
        store::artifacts::add_owner(&change, &scope.artifact, &scope.app).await?;
    }
    commit(change, stored).await
}

async fn commit(mut change: Change<'_>, stored: Artifact) -> Result<Artifact> {
    change.announce(None, EventType::Artifact, id_of(&stored)?, Op::Create, &stored)?;
    change.commit().await?;
    Ok(stored)
}

fn id_of(stored: &Artifact) -> Result<&ArtifactId> {
    stored.id.as_ref().ok_or(Error::NotFound)
}

fn is_system_image(artifact: &Artifact) -> bool {
    artifact.meta.get(META_SYSTEM_IMAGE).is_some_and(|text| text == "true")
}

/// `GET /artifacts`
pub(crate) async fn list(controller: Controller, caller: Caller) -> Result<Response> {
    let client = controller.client().await?;
    let visible = caller.visible(&client).await?;
    let keys = store::artifacts::keys(&client, visible.ids().as_deref()).await?;
    let mut own = None;
    if let Some(apps) = visible.ids_with(Role::Deployer) {
        own = Some(BTreeSet::from_iter(store::artifacts::owned_by(&client, Some(&apps)).await?));
    }
    drop(client);
    let show = move |mut page: Vec<Artifact>| {
        let Some(own) = &own else { return page };
        for artifact in &mut page {
            let is_own = artifact.id.as_ref().is_some_and(|id| own.contains(id));
            if !is_system_image(artifact) && !is_own {
                redact::artifact(artifact);
            }
        }
        page
    };
    pages::respond(pages::read(&controller, keys, store::artifacts::page).map_ok(show)).await
}

/// `GET /artifacts/:id`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<Artifact>> {
    let id: ArtifactId = id.parse().map_err(|_| Error::NotFound)?;
    let client = controller.client().await?;
    let mut artifact = store::artifacts::find(&client, &id).await?;
    if caller.is_cluster_admin() || is_system_image(&artifact) {
        return Ok(Json(artifact));
    }
    let mut role = None;
    for app in store::artifacts::owners(&client, &id).await? {
        role = role.max(caller.role_on_app_id(&client, &app).await?);
    }
    if role.ok_or(Error::NotFound)? < Role::Deployer {
        redact::artifact(&mut artifact);
    }
    Ok(Json(artifact))
}

/// A build may only create the slug it was started for, stored where slugs are. Hosts and the worker use the
/// addresses in it, so a build must not choose them.
fn check_slug(scope: &BuildScope, artifact: &Artifact) -> Result<()> {
    let is_slug = artifact.id.as_ref() == Some(&scope.artifact)
        && artifact.kind == Some(ArtifactType::Flynn)
        && artifact.manifest.is_some()
        && artifact.uri.starts_with(SLUG_MANIFESTS)
        && !artifact.uri[SLUG_MANIFESTS.len()..].contains(['/', '#', '?', '%'])
        && artifact.uri.ends_with(".json")
        && artifact.layer_url_template == SLUG_LAYERS
        && !artifact.meta.contains_key(META_SYSTEM_IMAGE);
    if is_slug {
        return Ok(());
    }
    let text = "this token is only valid for the slug of its build";
    Err(ApiError::new(ErrorCode::Unauthorized, text).into())
}
