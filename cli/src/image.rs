//! Reads container images from a file, a local Docker or Podman, or a registry.

pub(crate) mod archive;
mod engine;
pub(crate) mod layout;
pub(crate) mod login;
mod pull;
pub(crate) mod registry;

use std::io;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use kit_artifact::Architecture;
use kit_oci::{
    Descriptor, Digest, Document, ImageConfig, MAX_LAYERS, Manifest, OCI_MANIFEST, Platform,
};

pub(crate) use archive::Archive;
pub(crate) use engine::Engine;
pub(crate) use layout::{LayerFile, write_archive};
pub use pull::{ContainerImage, PullError};
pub(crate) use registry::{Registry, is_loopback};

use crate::connection::Controller;
use crate::environment::Environment;
use crate::error::Error;

/// The byte stream of a layer.
pub(crate) type Blob = BoxStream<'static, io::Result<Bytes>>;

/// An image's manifest and configuration. Layers are read from the source on demand.
#[derive(Debug)]
pub struct Image {
    /// The exact bytes of the manifest, which determine the image's digest.
    pub(crate) document: Vec<u8>,
    pub manifest: Manifest,
    /// The exact bytes of the configuration.
    pub(crate) config_document: Vec<u8>,
    pub config: ImageConfig,
    source: Source,
}

/// Where the layers of an image are.
#[derive(Debug)]
enum Source {
    Archive(Archive),
    Registry(Box<Registry>),
}

impl Image {
    /// Looks up `reference` as `docker run` would: in a file if it has a transport prefix, else in the local Docker or
    /// Podman, else in its registry. Also returns a description of the source.
    pub(crate) async fn find(
        reference: &str,
        platform: &Platform,
        environment: &Environment,
    ) -> Result<(Self, String), Error> {
        if let Some(file) = archive::file_of(reference) {
            let path = environment.directory.join(file);
            return Ok((Archive::open(&path)?.into_image(platform)?, file.to_owned()));
        }
        let parsed: kit_oci::Reference =
            reference.parse().map_err(Error::about("invalid image reference"))?;
        let engines = Engine::installed(environment);
        if let Some(engine) = engines.iter().find(|engine| engine.has(reference)) {
            let image = engine.save(reference)?.into_image(platform)?;
            return Ok((image, format!("{} on this machine", engine.name())));
        }
        let mut registry = Registry::from_reference(&parsed, environment)?;
        let (document, manifest) = registry.manifest(&parsed.manifest_name(), platform).await?;
        let config = registry.document(&manifest.config.digest).await?;
        let source = Source::Registry(Box::new(registry));
        Ok((Self::new(document, manifest, config, platform, source)?, parsed.registry))
    }

    /// Whether the cluster could pull it too.
    pub(crate) fn is_from_registry(&self) -> bool {
        matches!(self.source, Source::Registry(_))
    }

    /// Validates the configuration against the manifest and the cluster's platform.
    fn new(
        document: Vec<u8>,
        manifest: Manifest,
        config_document: Vec<u8>,
        platform: &Platform,
        source: Source,
    ) -> Result<Self, Error> {
        let config = ImageConfig::parse(&config_document);
        let config = config.map_err(Error::about("cannot use the image"))?;
        if config.rootfs.diff_ids.len() != manifest.layers.len() {
            return Err(Error::msg(
                "invalid image: the manifest and the configuration have different numbers of layers",
            ));
        }
        let layers = manifest.layers.len();
        if layers > MAX_LAYERS {
            let text = format!("the image has {layers} layers; at most {MAX_LAYERS} are allowed");
            return Err(Error::msg(text).hint("combine instructions, or use a multi-stage build"));
        }
        if !config.platform.runs_on(platform) {
            let built = &config.platform;
            let text = format!("the image is built for {built}, but the cluster runs {platform}");
            return Err(Error::msg(text).hint(match source {
                Source::Archive(_) => local_platform_hint(platform),
                Source::Registry(_) => format!(
                    "use another image or tag, or build it with `docker build --platform {platform}`"
                ),
            }));
        }
        Ok(Self { document, manifest, config_document, config, source })
    }

    /// The digest of the manifest.
    pub(crate) fn digest(&self) -> Digest {
        Digest::sha256(&self.document)
    }

    /// The `Content-Type` of the manifest.
    pub(crate) fn media_type(&self) -> &str {
        let stated = self.manifest.media_type.as_str();
        if stated.is_empty() { OCI_MANIFEST } else { stated }
    }

    /// Opens a layer for reading.
    pub(crate) async fn open(&mut self, layer: &Descriptor) -> Result<Blob, Error> {
        match &mut self.source {
            Source::Archive(archive) => archive.open_blob(&layer.digest).await,
            Source::Registry(registry) => registry.open_blob(&layer.digest).await,
        }
    }
}

/// Docker builds and pulls only its own machine's platform by default.
fn local_platform_hint(platform: &Platform) -> String {
    format!(
        "get it with `docker build --platform {platform}` or `docker pull --platform {platform}`"
    )
}

enum Step {
    Image(Box<Manifest>),
    /// Another manifest or index.
    Next(Digest),
}

/// The maximum nesting depth of indexes.
const MAX_INDEXES: usize = 4;

/// Parses a manifest, or selects the entry for `platform` from an index.
fn follow(document: &[u8], media_type: &str, platform: &Platform) -> Result<Step, Error> {
    let read = Document::parse(document, media_type);
    match read.map_err(Error::about("cannot use the image"))? {
        Document::Manifest(manifest) if manifest.is_image() => Ok(Step::Image(Box::new(manifest))),
        Document::Manifest(_) => {
            Err(Error::msg("the reference points to an OCI artifact that is not a container image"))
        }
        Document::Index(index) => {
            let chosen = index.choose(platform).map_err(Error::about("cannot use the image"))?;
            Ok(Step::Next(chosen.digest.clone()))
        }
    }
}

/// The cluster's architecture, whatever this machine's is.
pub(crate) async fn cluster_architecture(controller: &Controller) -> Result<Architecture, Error> {
    Ok(controller.domain().await?.architecture)
}

/// The platform of the images that the cluster runs.
pub(crate) async fn cluster_platform(controller: &Controller) -> Result<Platform, Error> {
    let architecture = cluster_architecture(controller).await?.to_string();
    Ok(Platform { architecture, ..Platform::host() })
}
