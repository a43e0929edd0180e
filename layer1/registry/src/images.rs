//! From a pushed image to an artifact of the controller: the manifest for the hosts' platform, its layers converted, its
//! configuration as Flynn's manifest has it.

use std::collections::BTreeMap;

use controller_api::{Artifact, Client, META_BLOBSTORE};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use kit_artifact::{ImageManifest, Layer, ManifestError};
use kit_diagnostics::with_causes;
use kit_http::ClientError;
use kit_ids::ArtifactId;
use kit_oci::{
    Compression, Descriptor, Digest, Document, ImageConfig, MAX_DOCUMENT, Manifest, Platform,
    image_manifest,
};

use crate::blobs::Blobs;
use crate::layer::Layers;
use crate::manifests::Manifests;
use crate::names::{self, Folder};
use crate::ownership::Ownership;
use crate::refusal::{Code, Refusal};
use crate::request::Reference;
use crate::store::Store;

/// Layers that are fetched or converted at the same time.
const AT_ONCE: usize = 4;
/// Whose image it is: equal images of two builds share layers, never their manifest, which is deleted with its
/// artifact.
const META_BUILD: &str = "image.build";

/// Makes artifacts. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Images {
    pub(crate) store: Store,
    pub(crate) blobs: Blobs,
    pub(crate) ownership: Ownership,
    pub(crate) manifests: Manifests,
    pub(crate) layers: Layers,
    pub(crate) controller: Client,
    /// Where hosts reach the blob store.
    pub(crate) blobstore_url: String,
}

impl Images {
    /// The image that hosts run of what was pushed; none when it is no image, such as a signature.
    pub(crate) async fn runnable(
        &self,
        folder: &Folder,
        document: Document,
    ) -> Result<Option<Manifest>, Refusal> {
        let manifest = match document {
            Document::Manifest(manifest) => manifest,
            Document::Index(index) => {
                let chosen = index.choose(&Platform::host()).map_err(|error| invalid(&error))?;
                let reference = Reference::Digest(chosen.digest.clone());
                let (_, text) = self.manifests.get(folder, &reference).await?;
                let read = Document::parse(&text.bytes, &text.media_type);
                match read.map_err(|error| invalid(&error))? {
                    Document::Manifest(manifest) => manifest,
                    Document::Index(_) => {
                        let text = "the index names another index for this platform";
                        return Err(Refusal::new(Code::ManifestInvalid, text));
                    }
                }
            }
        };
        Ok(Some(manifest).filter(Manifest::is_image))
    }

    /// Converts an image and tells the controller of it, under the id of a build's artifact if one is given. `meta` is
    /// what people know it by.
    pub(crate) async fn create(
        &self,
        folder: &Folder,
        image: &Manifest,
        build: Option<&ArtifactId>,
        meta: BTreeMap<String, String>,
    ) -> Result<Artifact, Refusal> {
        let config = self.config(&image.config).await?;
        let (platform, host) = (&config.platform, Platform::host());
        if !platform.runs_on(&host) {
            let text = format!("the image is made for {platform}, the hosts are {host}");
            return Err(Refusal::new(Code::ManifestInvalid, text));
        }
        let tars = &config.rootfs.diff_ids;
        if tars.len() != image.layers.len() {
            let text = "the manifest and the configuration name different numbers of layers";
            return Err(Refusal::new(Code::ManifestInvalid, text));
        }
        let layers = image.layers.iter().zip(tars).enumerate();
        let layers = layers.map(|(at, (part, tar))| self.layer(folder, at + 1, part, tar));
        let layers: Vec<_> = layers.collect();
        let layers = stream::iter(layers).buffered(AT_ONCE).try_collect().await?;
        let mut manifest = image_manifest(&config, layers).map_err(|error| invalid(&error))?;
        if let Some(build) = build {
            manifest.meta.insert(META_BUILD.to_owned(), build.to_string());
        }
        let known = self.tell(manifest, build, meta.clone()).await?;
        // The same image may have been pushed under another name before.
        Ok(Artifact { meta: known.meta.into_iter().chain(meta).collect(), ..known })
    }

    /// Stores a manifest and has the controller know it.
    pub(crate) async fn tell(
        &self,
        manifest: ImageManifest,
        id: Option<&ArtifactId>,
        meta: BTreeMap<String, String>,
    ) -> Result<Artifact, Refusal> {
        let failed = |error: ManifestError| Refusal::internal("a manifest was written", &error);
        let (text, manifest_id) = manifest.canonical().map_err(failed)?;
        let name = names::image(&manifest_id);
        self.store.put(&name, "application/json", text).await?;
        let (uri, layers) = (self.url(&name), self.url(names::LAYERS));
        let mut artifact =
            kit_artifact::Artifact::of_manifest(manifest, uri, layers).map_err(failed)?;
        artifact.id = id.cloned();
        artifact.meta = meta;
        artifact.meta.insert(META_BLOBSTORE.to_owned(), "true".to_owned());
        Ok(self.controller.http().post_json("/artifacts", &artifact).await?)
    }

    fn url(&self, name: &str) -> String {
        format!("{}{name}", self.blobstore_url)
    }

    async fn config(&self, part: &Descriptor) -> Result<ImageConfig, Refusal> {
        let text = self.store.read(&names::blob(&part.digest)).await;
        let text = match text {
            Err(ClientError::TooLarge { .. }) => {
                let text = format!("the configuration is larger than {MAX_DOCUMENT} bytes");
                return Err(Refusal::new(Code::ManifestInvalid, text));
            }
            other => other?.ok_or_else(|| gone(&part.digest))?,
        };
        ImageConfig::parse(&text.bytes).map_err(|error| invalid(&error))
    }

    async fn layer(
        &self,
        folder: &Folder,
        number: usize,
        part: &Descriptor,
        tar: &Digest,
    ) -> Result<Layer, Refusal> {
        // The configuration only claims `tar`: an existing layer is reused once the app's blob has proved it.
        if self.ownership.unpacks_to(folder, &part.digest, tar).await?
            && let Some(known) = self.layers.find(tar).await?
        {
            return Ok(known);
        }
        if Compression::of_layer(&part.media_type).is_none() {
            let text = format!("layer {number} is {:?}, which cannot be unpacked", part.media_type);
            return Err(Refusal::new(Code::ManifestInvalid, text));
        }
        let archive = self.blobs.open(&part.digest).await?.ok_or_else(|| gone(&part.digest))?;
        let made = self.layers.make(archive, tar).await.map_err(Refusal::from);
        let layer = made.map_err(|refusal| refusal.about(&format!("layer {number}")))?;
        self.ownership.record_archive(folder, &part.digest, tar).await?;
        Ok(layer)
    }
}

fn invalid(error: &dyn std::error::Error) -> Refusal {
    Refusal::new(Code::ManifestInvalid, with_causes(error))
}

fn gone(digest: &Digest) -> Refusal {
    Refusal::new(Code::ManifestBlobUnknown, format!("the blob {digest} is gone: push again"))
}
