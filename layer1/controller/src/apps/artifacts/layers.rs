//! Keeps the layers of an image in the blob store while the image exists.
//!
//! Images share layers, and a push that finds a layer in the store may create its artifact minutes later. So the
//! files of a deleted image stay for [`DELETION_DELAY`], the worker deletes only those that no image uses by then,
//! and a new artifact is refused if a layer is missing. A lock orders the last two checks.

use std::sync::Arc;
use std::time::Duration;

use controller_api::{Artifact, META_BLOBSTORE};
use discoverd_api::{Client as Discoverd, DiscoverdResolver};
use http::header::AUTHORIZATION;
use http::{Method, StatusCode};
use kit_artifact::{HashAlgorithm, Hashes, ImageManifest, Layer};
use kit_http::{ApiError, ClientError, Request};

use crate::config::Config;
use crate::error::{Error, Result};
use crate::store;
use crate::store::artifacts::BLOBSTORE;
use crate::store::change::Change;

/// How long the files of a deleted image stay.
pub(crate) const DELETION_DELAY: Duration = Duration::from_secs(3600);
/// How long the blob store may take for one file.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Metadata of a slug: the layers with tools that the app's next build mounts, as JSON.
const META_TOOLS: &str = "slugbuilder.tools";

/// The layers with installed dependencies that the app's next build mounts. They stay as long as the slug.
pub(crate) fn dependencies_of(slug: &Artifact) -> Vec<Layer> {
    let listed = slug.meta.get(store::artifacts::META_DEPENDENCIES);
    listed.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// A client of the blob store.
pub(crate) fn client(
    key: &str,
    discoverd: Option<&Discoverd>,
) -> Result<kit_http::Client, ClientError> {
    let builder = kit_http::Client::builder(BLOBSTORE).key(key).request_timeout(TIMEOUT);
    match discoverd {
        Some(client) => builder.resolver(Arc::new(DiscoverdResolver::new(client.clone()))).build(),
        None => builder.build(),
    }
}

pub(crate) fn client_for(config: &Config) -> Result<kit_http::Client> {
    let client = client(config.own_key(), config.discoverd.as_ref());
    client.map_err(|error| Error::internal(&error))
}

/// Fails if a layer of an image in the blob store is missing. No layer is deleted until the transaction ends.
pub(super) async fn verify(config: &Config, change: &Change<'_>, image: &Artifact) -> Result<()> {
    let is_stored = image.meta.get(META_BLOBSTORE).is_some_and(|text| text == "true");
    let template = image.layer_url_template.strip_prefix(BLOBSTORE);
    let template = template.filter(|path| is_stored && path.starts_with('/'));
    let (Some(template), Some(manifest), Some(_)) = (template, &image.manifest, &config.discoverd)
    else {
        return Ok(());
    };
    let manifest: ImageManifest =
        serde_json::from_value(manifest.clone()).map_err(|error| Error::internal(&error))?;
    let blobs = client_for(config)?;
    store::artifacts::lock_layers_shared(change).await?;
    for layer in manifest.rootfs.iter().flat_map(|rootfs| &rootfs.layers) {
        let id = layer.id.as_str();
        let request = Request::new(Method::HEAD, &template.replace("{id}", id));
        if !is_found(&blobs, request, id).await? {
            let text = format!("layer {id} is missing from the blob store: push the image again");
            return Err(Error::invalid(text));
        }
    }
    Ok(())
}

/// Whether a build, whose token is in `authorization`, can read all layers that its slug names. Hosts mount whatever
/// they have under a stated hash, so any other layer could be another app's code.
pub(super) async fn are_readable_with(
    config: &Config,
    authorization: &str,
    slug: &Artifact,
) -> Result<bool> {
    let manifest = slug.manifest.clone().map(serde_json::from_value::<ImageManifest>);
    let tools = slug.meta.get(META_TOOLS).map_or("[]", String::as_str);
    let (Some(Ok(manifest)), Some(template)) =
        (manifest, slug.layer_url_template.strip_prefix(BLOBSTORE))
    else {
        return Ok(false);
    };
    let mut for_builds: Vec<Layer> = serde_json::from_str(tools).unwrap_or_default();
    for_builds.extend(dependencies_of(slug));
    let blobs = client("", config.discoverd.as_ref()).map_err(|error| Error::internal(&error))?;
    for layer in manifest.rootfs.iter().flat_map(|rootfs| &rootfs.layers).chain(&for_builds) {
        let id = layer.id.as_str();
        let request = Request::new(Method::HEAD, &template.replace("{id}", id));
        let request = request
            .header(AUTHORIZATION, authorization)
            .map_err(|error| Error::internal(&error))?;
        if layer.hashes != Hashes::of(HashAlgorithm::Sha512_256, id)
            || (config.discoverd.is_some() && !is_found(&blobs, request, id).await?)
        {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn is_found(blobs: &kit_http::Client, request: Request, layer: &str) -> Result<bool> {
    let problem = match blobs.send_raw(request).await.map(|response| response.status()) {
        Ok(status) if status.is_success() || status.is_redirection() => return Ok(true),
        Ok(StatusCode::NOT_FOUND) => return Ok(false),
        Ok(status) => format!("status {status}"),
        Err(error) => kit_diagnostics::with_causes(&error),
    };
    let text = format!("cannot check layer {layer} in the blob store, try again: {problem}");
    Err(ApiError::service_unavailable(text).into())
}
