//! Turns a pushed image into an artifact: selects the manifest for the hosts' platform, converts its layers, and
//! translates its configuration into a Flynn manifest.

use std::collections::BTreeMap;

use controller_api::{Artifact, Client, META_BLOBSTORE};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use kit_artifact::{ImageManifest, Layer, ManifestError};
use kit_diagnostics::with_causes;
use kit_http::ClientError;
use kit_oci::{
    Compression, Descriptor, Digest, Document, ImageConfig, MAX_DOCUMENT, Manifest, Platform,
    image_manifest,
};

use crate::blobs::Blobs;
use crate::error::{Code, Error};
use crate::layer::Layers;
use crate::manifests::Manifests;
use crate::names::{self, RepositoryDir};
use crate::ownership::Ownership;
use crate::quota::Quotas;
use crate::request::Reference;
use crate::server::Target;
use crate::store::Store;

/// Layers that are fetched or converted at the same time.
const CONCURRENCY: usize = 4;
/// The build that pushed the image. It gives identical images of two builds separate manifests, because a manifest is
/// deleted with its artifact.
const META_BUILD: &str = "image.build";

/// Creates artifacts from images. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Images {
    pub(crate) store: Store,
    pub(crate) blobs: Blobs,
    pub(crate) ownership: Ownership,
    pub(crate) manifests: Manifests,
    pub(crate) layers: Layers,
    pub(crate) quotas: Quotas,
    pub(crate) controller: Client,
    /// Where hosts reach the blob store.
    pub(crate) blobstore_url: String,
}

impl Images {
    /// The manifest for the hosts' platform, or `None` for artifacts that are not images, such as signatures.
    pub(crate) async fn runnable(
        &self,
        dir: &RepositoryDir,
        document: Document,
    ) -> Result<Option<Manifest>, Error> {
        let manifest = match document {
            Document::Manifest(manifest) => manifest,
            Document::Index(index) => {
                let chosen = index.choose(&Platform::host()).map_err(|error| invalid(&error))?;
                let reference = Reference::Digest(chosen.digest.clone());
                let (_, text) = self.manifests.get(dir, &reference).await?;
                let read = Document::parse(&text.bytes, &text.media_type);
                match read.map_err(|error| invalid(&error))? {
                    Document::Manifest(manifest) => manifest,
                    Document::Index(_) => {
                        let text = "nested image indexes are not supported";
                        return Err(Error::new(Code::ManifestInvalid, text));
                    }
                }
            }
        };
        Ok(Some(manifest).filter(Manifest::is_image))
    }

    /// Converts an image and registers it with the controller, under the build's artifact ID if there is one.
    pub(crate) async fn create(
        &self,
        target: &Target,
        image: &Manifest,
        meta: BTreeMap<String, String>,
    ) -> Result<Artifact, Error> {
        let build = target.build.as_ref();
        let config = self.config(&image.config).await?;
        let (platform, host) = (&config.platform, Platform::host());
        if !platform.runs_on(&host) {
            let text = format!(
                "the image is built for {platform}, but the hosts run {host}: build it with `--platform {host}`, \
                 or use a multi-platform image"
            );
            return Err(Error::new(Code::ManifestInvalid, text));
        }
        let tars = &config.rootfs.diff_ids;
        if tars.len() != image.layers.len() {
            let text = "the manifest and the configuration have different numbers of layers";
            return Err(Error::new(Code::ManifestInvalid, text));
        }
        let layers = image.layers.iter().zip(tars).enumerate();
        let layers = layers.map(|(at, (part, tar))| self.layer(target, at + 1, part, tar));
        let layers: Vec<_> = layers.collect();
        let layers = stream::iter(layers).buffered(CONCURRENCY).try_collect().await?;
        let mut manifest = image_manifest(&config, layers).map_err(|error| invalid(&error))?;
        if let Some(build) = build {
            manifest.meta.insert(META_BUILD.to_owned(), build.to_string());
        }
        let known = self.register(manifest, target, meta.clone()).await?;
        // The same image may have been pushed under another name before.
        Ok(Artifact { meta: known.meta.into_iter().chain(meta).collect(), ..known })
    }

    /// Stores a Flynn manifest and creates its artifact in the controller.
    async fn register(
        &self,
        manifest: ImageManifest,
        target: &Target,
        meta: BTreeMap<String, String>,
    ) -> Result<Artifact, Error> {
        let failed = |error: ManifestError| Error::internal("encode the manifest", &error);
        let (text, manifest_id) = manifest.canonical().map_err(failed)?;
        let name = names::image(&manifest_id);
        self.store.put(&name, "application/json", text).await?;
        let (uri, layers) = (self.url(&name), self.url(names::LAYERS));
        let mut artifact =
            kit_artifact::Artifact::of_manifest(manifest, uri, layers).map_err(failed)?;
        artifact.id.clone_from(&target.build);
        artifact.meta = meta;
        artifact.meta.insert(META_BLOBSTORE.to_owned(), "true".to_owned());
        Ok(self
            .controller
            .http()
            .post_json(&format!("/artifacts?app={}", target.id), &artifact)
            .await?)
    }

    fn url(&self, name: &str) -> String {
        format!("{}{name}", self.blobstore_url)
    }

    async fn config(&self, part: &Descriptor) -> Result<ImageConfig, Error> {
        let text = self.store.read(&names::blob(&part.digest)).await;
        let text = match text {
            Err(ClientError::TooLarge { .. }) => {
                let text = format!("the configuration is larger than {MAX_DOCUMENT} bytes");
                return Err(Error::new(Code::ManifestInvalid, text));
            }
            other => other?.ok_or_else(|| gone(&part.digest))?,
        };
        ImageConfig::parse(&text.bytes).map_err(|error| invalid(&error))
    }

    async fn layer(
        &self,
        target: &Target,
        number: usize,
        part: &Descriptor,
        tar: &Digest,
    ) -> Result<Layer, Error> {
        let (dir, build) = (&target.dir, target.build.as_ref());
        // The configuration only claims `tar`: an existing layer is reused once the app's blob has proved it.
        if self.ownership.unpacks_to(dir, &part.digest, tar).await?
            && let Some(known) = self.layers.find(tar).await?
        {
            return Ok(known);
        }
        if Compression::from_media_type(&part.media_type).is_none() {
            let text =
                format!("layer {number} has the unsupported media type {:?}", part.media_type);
            return Err(Error::new(Code::ManifestInvalid, text));
        }
        let archive = self.blobs.open(&part.digest).await?.ok_or_else(|| gone(&part.digest))?;
        let made =
            self.layers.make(target.app.team_name(), archive, tar).await.map_err(Error::from);
        let layer = made.map_err(|failure| failure.about(&format!("layer {number}")))?;
        // A small compressed blob can become a large layer.
        build.map_or(Ok(()), |build| self.quotas.charge(build, layer.length))?;
        self.ownership.record_archive(dir, &part.digest, tar).await?;
        Ok(layer)
    }
}

fn invalid(error: &dyn std::error::Error) -> Error {
    Error::new(Code::ManifestInvalid, with_causes(error))
}

fn gone(digest: &Digest) -> Error {
    Error::new(
        Code::ManifestBlobUnknown,
        format!("blob {digest} no longer exists: push the image again"),
    )
}
