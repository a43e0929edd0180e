//! The original's image upload API: each layer by the digest of its tar, then the manifest.

use std::time::Duration;

use controller_api::Artifact;
use http::Method;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use kit_artifact::Layer;
use kit_http::{Client, Request};
use kit_oci::Compression;

use crate::context::Context;
use crate::error::Error;
use crate::image::Image;

/// Includes the conversion, which finishes before the response.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);

/// Uploads the image and returns its artifact.
pub(super) async fn upload(
    http: &Client,
    image: &mut Image,
    context: &mut Context<'_>,
) -> Result<Artifact, Error> {
    let mut layers = Vec::new();
    for at in 0..image.manifest.layers.len() {
        let id = image.config.rootfs.diff_ids[at].hex().to_owned();
        context.stderr(format!("uploading layer {id}"))?;
        layers.push(layer(http, image, at, &id).await?);
    }
    let manifest = kit_oci::image_manifest(&image.config, layers);
    let manifest = manifest.map_err(Error::about("cannot use the image"))?;
    Ok(http.post_json("/artifact", &manifest).await?)
}

/// Returns the stored layer, uploading it if necessary.
async fn layer(http: &Client, image: &mut Image, at: usize, id: &str) -> Result<Layer, Error> {
    let path = format!("/layer/{id}");
    match http.get_json(&path).await {
        Ok(layer) => return Ok(layer),
        Err(error) if error.is_not_found() => {}
        Err(error) => return Err(error.into()),
    }
    let layer = image.manifest.layers[at].clone();
    let mut request = Request::new(Method::POST, &path)
        .header(CONTENT_TYPE, "application/x-tar")?
        .timeout(UPLOAD_TIMEOUT);
    request = match Compression::from_media_type(&layer.media_type) {
        Some(Compression::Gzip) => request.header(CONTENT_ENCODING, "gzip")?,
        Some(Compression::Zstd) => request.header(CONTENT_ENCODING, "zstd")?,
        Some(Compression::None) | None => request,
    };
    let blob = image.open(&layer).await?;
    Ok(http.call(request.body_stream(blob)).await?)
}
