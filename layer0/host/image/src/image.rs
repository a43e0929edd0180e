//! The images of a host by name: `images.json` maps each name to the controller's artifact with its
//! manifest.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use kit_artifact::{Architecture, ImageManifest, LAYER_TYPE, MANIFEST_TYPE, canonical_text};
use serde::Deserialize as _;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha512_256};

use crate::Layer;

/// A named image: the controller's artifact with its manifest.
#[derive(Clone, Debug, PartialEq)]
pub struct Image {
    pub name: String,
    /// The artifact in the form that controllers take.
    pub artifact: Value,
}

/// Why an image cannot be read or stored.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// A file operation failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The file is no JSON object of artifacts.
    #[error("{} is corrupt", path.display())]
    Damaged { path: PathBuf, source: serde_json::Error },
    /// The artifact has no valid manifest.
    #[error("image {0:?} has no usable manifest")]
    Manifest(String),
}

impl Image {
    /// An image of imported layers, bottom first, served by the host at `host_url`.
    pub fn of_layers(name: &str, layers: &[Layer], host_url: &str) -> Self {
        let layers: Vec<Value> = layers
            .iter()
            .map(|layer| {
                json!({"id": layer.id, "type": LAYER_TYPE, "length": layer.size, "hashes": layer.hashes})
            })
            .collect();
        let platform = json!({"architecture": Architecture::NATIVE.as_str(), "os": "linux"});
        let rootfs = json!([{"platform": platform, "layers": layers}]);
        let manifest = json!({"_type": MANIFEST_TYPE, "rootfs": rootfs});
        Self::of_manifest(name, &manifest, host_url)
    }

    /// An image of a manifest, served by the host at `host_url`.
    pub fn of_manifest(name: &str, manifest: &Value, host_url: &str) -> Self {
        let text = canonical_text(manifest);
        let id = hex::encode(Sha512_256::digest(text.as_bytes()));
        let host_url = host_url.trim_end_matches('/');
        let artifact = json!({
            "type": "flynn",
            "uri": format!("{host_url}/host/images/{id}"),
            "meta": {"flynn.system-image": "true"},
            "manifest": manifest,
            "hashes": {"sha512_256": id},
            "size": text.len(),
            "layer_url_template": format!("{host_url}/host/layers/{{id}}"),
        });
        Self { name: name.to_owned(), artifact }
    }

    /// The manifest's id: the SHA-512/256 of its canonical JSON.
    pub fn manifest_id(&self) -> Option<String> {
        let manifest = self.artifact.get("manifest")?;
        Some(hex::encode(Sha512_256::digest(canonical_text(manifest).as_bytes())))
    }

    /// The manifest's canonical JSON, from which id and size are computed.
    pub fn manifest_text(&self) -> Option<String> {
        self.artifact.get("manifest").map(canonical_text)
    }

    /// The same image as another host serves it.
    #[must_use]
    pub fn served_by(&self, host_url: &str) -> Self {
        match self.artifact.get("manifest") {
            Some(manifest) => Self::of_manifest(&self.name, manifest, host_url),
            None => self.clone(),
        }
    }

    /// The layers, bottom first, with the URLs of the artifact's template.
    pub fn layers(&self) -> Result<Vec<Layer>, ImageError> {
        let mut rootfs = self.manifest()?.rootfs;
        if rootfs.len() != 1 {
            return Err(ImageError::Manifest(self.name.clone()));
        }
        let template = self.artifact.get("layer_url_template").and_then(Value::as_str);
        let layers = rootfs.remove(0).layers.into_iter();
        Ok(layers
            .map(|layer| Layer {
                url: template.unwrap_or_default().replace("{id}", layer.id.as_str()),
                id: layer.id.to_string(),
                size: layer.length,
                hashes: layer.hashes.into(),
            })
            .collect())
    }

    fn manifest(&self) -> Result<ImageManifest, ImageError> {
        let wrong = || ImageError::Manifest(self.name.clone());
        let manifest = self.artifact.get("manifest").ok_or_else(wrong)?;
        ImageManifest::deserialize(manifest).map_err(|_| wrong())
    }
}

/// The file of named images. Every call reads it again, so that an import is visible at once.
#[derive(Clone, Debug)]
pub struct Images {
    path: PathBuf,
}

impl Images {
    /// The images of a file; a missing one is empty.
    pub fn open(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    pub fn all(&self) -> Result<Vec<Image>, ImageError> {
        let artifacts = self.read()?.into_iter();
        Ok(artifacts.map(|(name, artifact)| Image { name, artifact }).collect())
    }

    /// The image of a name.
    pub fn get(&self, name: &str) -> Result<Option<Image>, ImageError> {
        Ok(self.all()?.into_iter().find(|image| image.name == name))
    }

    /// The image of a manifest id.
    pub fn by_manifest(&self, id: &str) -> Result<Option<Image>, ImageError> {
        Ok(self.all()?.into_iter().find(|image| image.manifest_id().as_deref() == Some(id)))
    }

    /// Adds an image or replaces the one with its name. A lock serializes concurrent imports.
    pub fn put(&self, image: Image) -> Result<(), ImageError> {
        self.change(|artifacts| drop(artifacts.insert(image.name, image.artifact)))
    }

    /// Removes an image, after which its unused layers may be removed too.
    pub fn remove(&self, name: &str) -> Result<(), ImageError> {
        self.change(|artifacts| drop(artifacts.remove(name)))
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<String, Value>)) -> Result<(), ImageError> {
        let lock_path = self.path.with_extension("lock");
        let lock = File::create(&lock_path).map_err(io_error("create", &lock_path))?;
        lock.lock().map_err(io_error("lock", &lock_path))?;
        let mut artifacts = self.read()?;
        change(&mut artifacts);
        let text = serde_json::to_vec_pretty(&artifacts)
            .map_err(|source| ImageError::Damaged { path: self.path.clone(), source })?;
        kit_atomic_file::replace(&self.path, &text, 0o644).map_err(io_error("write", &self.path))
    }

    fn read(&self) -> Result<BTreeMap<String, Value>, ImageError> {
        match fs::read(&self.path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|source| ImageError::Damaged { path: self.path.clone(), source }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
            Err(error) => Err(io_error("read", &self.path)(error)),
        }
    }
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ImageError {
    let path = path.to_owned();
    move |source| ImageError::Io { action, path, source }
}
