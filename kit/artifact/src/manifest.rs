//! The image manifest: how to start it and which layers it is made of.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};
use sha2::{Digest as _, Sha512_256};

use crate::artifact::is_zero;
use crate::digest::Hashes;
use crate::{Architecture, LayerId, ManifestId, canonical_json};

pub const MANIFEST_TYPE: &str = "application/vnd.flynn.image.manifest.v1+json";

/// The media type of layers that are squashfs files.
pub const LAYER_TYPE: &str = "application/vnd.flynn.image.squashfs.v1";

/// The entrypoint of process types that have none of their own.
pub const DEFAULT_ENTRYPOINT: &str = "_default";

/// An image: its layers, and how programs in it start. Empty fields are not written, and `null` reads as empty.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageManifest {
    /// [`MANIFEST_TYPE`]. Others are read, since clients of the original Flynn may state anything.
    #[serde(rename = "_type", deserialize_with = "null_as_default")]
    pub media_type: String,
    /// Free texts for programs.
    #[serde(deserialize_with = "texts", skip_serializing_if = "BTreeMap::is_empty")]
    pub meta: BTreeMap<String, String>,
    /// How programs start, by process type.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub entrypoints: BTreeMap<String, Entrypoint>,
    /// Its file systems, one per platform.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub rootfs: Vec<Rootfs>,
}

/// How a program of an image starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Entrypoint {
    /// The environment; variables of the release override it.
    #[serde(deserialize_with = "texts", skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub cwd: String,
    /// The program and its arguments.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// Capabilities, if they differ from the default ones.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub linux_capabilities: Vec<String>,
    /// The number of the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    /// The number of the group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gid: Option<u32>,
    /// User and group as a Dockerfile's USER names them, looked up in the image's own files; `uid` and `gid` win.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The signal that asks the program to end, by name; SIGTERM where it is empty.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub stop_signal: String,
}

/// A file system for one platform.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rootfs {
    /// The platform of its programs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub platform: Option<Platform>,
    /// Its layers, lowest first.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub layers: Vec<Layer>,
}

/// A processor architecture and an operating system, as Go names them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Platform {
    /// Such as `amd64`.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub architecture: String,
    /// Such as `linux`.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub os: String,
}

impl Platform {
    /// Linux on `architecture`.
    pub fn linux(architecture: Architecture) -> Self {
        Self { architecture: architecture.to_string(), os: "linux".to_owned() }
    }

    /// Linux on amd64.
    pub fn amd64_linux() -> Self {
        Self::linux(Architecture::Amd64)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Layer {
    pub id: LayerId,
    /// Its media type; only layers of [`LAYER_TYPE`] are mounted.
    #[serde(
        default,
        rename = "type",
        deserialize_with = "null_as_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub kind: String,
    /// Size of the file in bytes.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "is_zero")]
    pub length: u64,
    /// Hashes of the file.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "Hashes::is_empty"
    )]
    pub hashes: Hashes,
    /// Free texts for programs, such as the id of the tar it was made from.
    #[serde(default, deserialize_with = "texts", skip_serializing_if = "BTreeMap::is_empty")]
    pub meta: BTreeMap<String, String>,
}

impl Layer {
    /// A layer that is a squashfs file.
    pub fn squashfs(id: LayerId, length: u64, hashes: Hashes) -> Self {
        Self { id, kind: LAYER_TYPE.to_owned(), length, hashes, meta: BTreeMap::new() }
    }

    /// Whether it is a squashfs file; others are passed over.
    pub fn is_squashfs(&self) -> bool {
        self.kind == LAYER_TYPE
    }
}

impl Default for ImageManifest {
    fn default() -> Self {
        Self {
            media_type: MANIFEST_TYPE.to_owned(),
            meta: BTreeMap::new(),
            entrypoints: BTreeMap::new(),
            rootfs: Vec::new(),
        }
    }
}

/// Why a manifest cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// Not the JSON of a manifest.
    #[error("not an image manifest")]
    Json(#[from] serde_json::Error),
    /// The JSON of something else.
    #[error("not an image manifest: its type is {0:?}")]
    Type(String),
}

impl ImageManifest {
    /// Reads a manifest; other types are refused.
    pub fn parse(json: &[u8]) -> Result<Self, ManifestError> {
        let manifest: Self = serde_json::from_slice(json)?;
        if manifest.media_type != MANIFEST_TYPE {
            return Err(ManifestError::Type(manifest.media_type));
        }
        Ok(manifest)
    }

    /// The canonical JSON and the id, which is its hash.
    pub fn canonical(&self) -> Result<(Vec<u8>, ManifestId), ManifestError> {
        let text = canonical_json(self)?;
        let id = ManifestId::of_digest(&Sha512_256::digest(&text));
        Ok((text, id))
    }

    pub fn id(&self) -> Result<ManifestId, ManifestError> {
        Ok(self.canonical()?.1)
    }

    /// The squashfs layers, lowest first. A manifest with no or with several file systems has none: which
    /// to take would be a guess.
    pub fn layers(&self) -> impl Iterator<Item = &Layer> {
        let single = match self.rootfs.as_slice() {
            [rootfs] => rootfs.layers.as_slice(),
            [] | [_, _, ..] => &[],
        };
        single.iter().filter(|layer| layer.is_squashfs())
    }
}

/// The entrypoint of a process type in a release's images (lowest first): the type's own of the topmost
/// image that has one, else the topmost default.
pub fn entrypoint_for<'a>(
    manifests: impl DoubleEndedIterator<Item = &'a ImageManifest> + Clone,
    process_type: &str,
) -> Option<&'a Entrypoint> {
    let mut defaults = manifests.clone().rev();
    let own = manifests.rev().find_map(|image| image.entrypoints.get(process_type));
    own.or_else(|| defaults.find_map(|image| image.entrypoints.get(DEFAULT_ENTRYPOINT)))
}

/// Go writes `null` for empty lists and maps.
pub(crate) fn null_as_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::<T>::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// A map of texts in which `null` reads as an empty text.
fn texts<'de, D>(deserializer: D) -> Result<BTreeMap<String, String>, D::Error>
where
    D: Deserializer<'de>,
{
    let map: BTreeMap<String, Option<String>> = null_as_default(deserializer)?;
    Ok(map.into_iter().map(|(key, text)| (key, text.unwrap_or_default())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Artifact, LayerDigest};

    // A manifest as clients of the original Flynn write it.
    const MAN: &str = r#"{"_type":"application/vnd.flynn.image.manifest.v1+json","entrypoints":{"_default":{"env":{"A":"1"},"args":["/bin/run"]}},"rootfs":[{"platform":{"architecture":"amd64","os":"linux"},"layers":[{"id":"aa11","type":"application/vnd.flynn.image.squashfs.v1","length":4096,"hashes":{"sha512_256":"aa11"}}]}]}"#;

    #[test]
    fn a_manifest_reads_back_as_written() {
        let manifest = ImageManifest::parse(MAN.as_bytes()).unwrap();
        assert_eq!(serde_json::to_string(&manifest).unwrap(), MAN);
        assert_eq!(manifest.layers().map(|layer| layer.length).collect::<Vec<_>>(), [4096]);
    }

    #[test]
    fn the_id_does_not_depend_on_the_order_of_keys() {
        let stored = r#"{"_type":"application/vnd.flynn.image.manifest.v1+json","meta":null,"rootfs":[{"layers":[{"id":"aa11","type":"application/vnd.flynn.image.squashfs.v1","hashes":{"sha512_256":"aa11"},"length":4096}],"platform":{"os":"linux","architecture":"amd64"}}],"entrypoints":{"_default":{"env":{"A":"1"},"args":["/bin/run"]}}}"#;
        let (text, id) = ImageManifest::parse(MAN.as_bytes()).unwrap().canonical().unwrap();
        assert_eq!(
            String::from_utf8(text.clone()).unwrap(),
            r#"{"_type":"application/vnd.flynn.image.manifest.v1+json","entrypoints":{"_default":{"args":["/bin/run"],"env":{"A":"1"}}},"rootfs":[{"layers":[{"hashes":{"sha512_256":"aa11"},"id":"aa11","length":4096,"type":"application/vnd.flynn.image.squashfs.v1"}],"platform":{"architecture":"amd64","os":"linux"}}]}"#
        );
        assert_eq!(ImageManifest::parse(stored.as_bytes()).unwrap().id().unwrap(), id);
        assert_eq!(id.as_str(), hex::encode(Sha512_256::digest(text)));
    }

    #[test]
    fn an_artifact_of_a_manifest_verifies_its_file() {
        let manifest = ImageManifest::parse(MAN.as_bytes()).unwrap();
        let (text, _) = manifest.canonical().unwrap();
        let artifact =
            Artifact::of_manifest(manifest, "http://h/m.json", "http://h/{id}.squashfs").unwrap();
        assert_eq!(crate::verify(&text, artifact.size, &artifact.hashes), Ok(()));
        let wire = serde_json::to_value(&artifact).unwrap();
        assert_eq!(wire["type"], "flynn");
        assert!(!wire.as_object().unwrap().contains_key("meta"), "empty fields do not stand");
        assert_eq!(serde_json::from_value::<Artifact>(wire).unwrap(), artifact);
        let url = artifact.layer_url(&"aa11".parse().unwrap()).unwrap();
        assert_eq!(url, "http://h/aa11.squashfs");
    }

    #[test]
    fn null_reads_as_empty() {
        let text = r#"{"meta":{"a":null},"entrypoints":{"web":{"cwd":null,"args":null}},"rootfs":[{"platform":null,"layers":null}]}"#;
        let manifest: ImageManifest = serde_json::from_str(text).unwrap();
        assert_eq!(manifest.meta["a"], "");
        assert_eq!(manifest.entrypoints["web"], Entrypoint::default());
        assert_eq!(
            (manifest.rootfs, manifest.media_type.as_str()),
            (vec![Rootfs::default()], MANIFEST_TYPE)
        );
    }

    #[test]
    fn another_type_and_other_file_systems_are_no_image() {
        assert!(ImageManifest::parse(br#"{"_type":"application/other"}"#).is_err());
        let layer = |kind: &str| Layer { kind: kind.to_owned(), ..LayerDigest::new().finish() };
        let rootfs = |kinds: &[&str]| Rootfs {
            platform: Some(Platform::amd64_linux()),
            layers: kinds.iter().map(|kind| layer(kind)).collect(),
        };
        let of = |rootfs: Vec<Rootfs>| ImageManifest { rootfs, ..ImageManifest::default() };
        assert_eq!(of(vec![rootfs(&[LAYER_TYPE, "other", LAYER_TYPE])]).layers().count(), 2);
        assert_eq!(of(vec![]).layers().count(), 0);
        assert_eq!(of(vec![rootfs(&[LAYER_TYPE]), rootfs(&[LAYER_TYPE])]).layers().count(), 0);
    }

    #[test]
    fn the_topmost_image_decides_how_to_start() {
        let image = |names: &[(&str, &str)]| {
            let entrypoint =
                |cwd: &str| Entrypoint { cwd: cwd.to_owned(), ..Entrypoint::default() };
            let named = names.iter().map(|(name, cwd)| ((*name).to_owned(), entrypoint(cwd)));
            ImageManifest { entrypoints: named.collect(), ..ImageManifest::default() }
        };
        let base = image(&[("_default", "base"), ("web", "base-web")]);
        let slug = image(&[("_default", "slug")]);
        let images = [base, slug];
        let cwd =
            |process_type| entrypoint_for(images.iter(), process_type).map(|e| e.cwd.as_str());
        assert_eq!(cwd("web"), Some("base-web"));
        assert_eq!(cwd("worker"), Some("slug"));
        assert_eq!(entrypoint_for([].iter(), "web"), None);
    }
}
