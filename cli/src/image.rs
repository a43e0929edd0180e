//! Container images that people deploy: in a file, in docker or podman on this machine, or in a registry.
//! What the cluster makes of an image is decided by its own registry.

mod archive;
mod engine;
mod layout;
mod login;
mod registry;

use std::io;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use kit_oci::{Descriptor, Digest, Document, ImageConfig, Manifest, OCI_MANIFEST, Platform};

pub(crate) use archive::Archive;
pub(crate) use engine::Engine;
pub(crate) use layout::{LayerFile, write_archive};
pub(crate) use registry::Registry;

use crate::environment::Environment;
use crate::error::Error;

/// The content of a layer, piece by piece.
pub(crate) type Blob = BoxStream<'static, io::Result<Bytes>>;

/// An image whose layers are still where they were found.
#[derive(Debug)]
pub(crate) struct Image {
    /// The manifest's own bytes: their digest names the image.
    pub(crate) document: Vec<u8>,
    pub(crate) manifest: Manifest,
    /// The configuration's own bytes, which the manifest names by digest.
    pub(crate) config_document: Vec<u8>,
    pub(crate) config: ImageConfig,
    source: Source,
}

/// Where the layers of an image are.
#[derive(Debug)]
enum Source {
    Archive(Archive),
    Registry(Registry),
}

impl Image {
    /// Finds the image that `reference` names, as `docker run` would: in a file that it names as such, in docker
    /// or podman on this machine, else in its registry. The second value says where that was.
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
            reference.parse().map_err(Error::about("the image cannot be looked up"))?;
        let engines = Engine::installed(environment);
        if let Some(engine) = engines.iter().find(|engine| engine.has(reference)) {
            let image = engine.save(reference)?.into_image(platform)?;
            return Ok((image, format!("{} on this machine", engine.name())));
        }
        let mut registry = Registry::of(&parsed, environment)?;
        let (document, manifest) = registry.manifest(&parsed.manifest_name(), platform).await?;
        let config = registry.document(&manifest.config.digest).await?;
        let source = Source::Registry(registry);
        Ok((Self::new(document, manifest, config, platform, source)?, parsed.registry))
    }

    /// Refuses an image whose configuration does not fit its manifest or the cluster.
    fn new(
        document: Vec<u8>,
        manifest: Manifest,
        config_document: Vec<u8>,
        platform: &Platform,
        source: Source,
    ) -> Result<Self, Error> {
        let config = ImageConfig::parse(&config_document);
        let config = config.map_err(Error::about("the image cannot be used"))?;
        if config.rootfs.diff_ids.len() != manifest.layers.len() {
            return Err(Error::msg(
                "the image is damaged: manifest and configuration name different layers",
            ));
        }
        if !config.platform.runs_on(platform) {
            return Err(Error::msg(format!(
                "the image is made for {}, the cluster runs {platform}: build it with --platform {platform}",
                config.platform
            )));
        }
        Ok(Self { document, manifest, config_document, config, source })
    }

    /// The digest that names this very image.
    pub(crate) fn digest(&self) -> Digest {
        Digest::of(&self.document)
    }

    /// The type under which the manifest is sent.
    pub(crate) fn media_type(&self) -> &str {
        let stated = self.manifest.media_type.as_str();
        if stated.is_empty() { OCI_MANIFEST } else { stated }
    }

    /// Begins to read a layer.
    pub(crate) async fn open(&mut self, layer: &Descriptor) -> Result<Blob, Error> {
        match &mut self.source {
            Source::Archive(archive) => archive.open_blob(&layer.digest).await,
            Source::Registry(registry) => registry.open_blob(&layer.digest).await,
        }
    }
}

/// What a manifest or an index leads to.
enum Step {
    Image(Box<Manifest>),
    /// Another manifest or index.
    Next(Digest),
}

/// How many indexes may lead to an image.
const MAX_INDEXES: usize = 4;

/// Reads a manifest or an index, of which the image for `platform` is chosen.
fn follow(document: &[u8], media_type: &str, platform: &Platform) -> Result<Step, Error> {
    let read = Document::parse(document, media_type);
    match read.map_err(Error::about("the image cannot be used"))? {
        Document::Manifest(manifest) if manifest.is_image() => Ok(Step::Image(Box::new(manifest))),
        Document::Manifest(_) => {
            Err(Error::msg("this is no container image but another thing that registries keep"))
        }
        Document::Index(index) => {
            let chosen =
                index.choose(platform).map_err(Error::about("the image cannot be used"))?;
            Ok(Step::Next(chosen.digest.clone()))
        }
    }
}

/// The platform of the cluster's hosts, unless somebody says otherwise: most have the processor that this
/// machine has, if it runs Linux.
pub(crate) fn default_platform() -> Platform {
    let here = Platform::host();
    if cfg!(target_os = "linux") {
        return here;
    }
    Platform { architecture: "amd64".to_owned(), ..here }
}
