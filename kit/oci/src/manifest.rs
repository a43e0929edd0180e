//! Image manifests, and indexes of manifests by platform.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::wire::null_as_default;
use crate::{DOCKER_INDEX, DOCKER_MANIFEST, Digest, OCI_INDEX, OCI_MANIFEST, Platform};

/// The maximum size of a manifest, index or configuration in bytes, as in other registries.
pub const MAX_DOCUMENT: usize = 4 << 20;
/// The maximum number of layers, as in Docker.
pub const MAX_LAYERS: usize = 127;
const MAX_MANIFESTS: usize = 1000;

/// A blob or document by digest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    #[serde(default, deserialize_with = "null_as_default")]
    pub media_type: String,
    pub digest: Digest,
    /// Its length in bytes.
    pub size: u64,
    /// The platform of a manifest in an index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<Platform>,
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub annotations: BTreeMap<String, String>,
    /// The locations of a foreign layer. Foreign layers are not supported.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub urls: Vec<String>,
}

impl Descriptor {
    /// The descriptor of bytes in memory.
    pub fn from_bytes(media_type: &str, bytes: &[u8]) -> Self {
        Self::new(media_type, Digest::sha256(bytes), bytes.len() as u64)
    }

    pub fn new(media_type: &str, digest: Digest, size: u64) -> Self {
        Self {
            media_type: media_type.to_owned(),
            digest,
            size,
            platform: None,
            annotations: BTreeMap::new(),
            urls: Vec::new(),
        }
    }
}

/// An image for one platform.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// Always 2.
    pub schema_version: u8,
    /// Empty in old OCI manifests.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub media_type: String,
    /// The type of an artifact that is not an image.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub artifact_type: String,
    pub config: Descriptor,
    /// The layers, lowest first.
    #[serde(default, deserialize_with = "null_as_default")]
    pub layers: Vec<Descriptor>,
    /// The manifest that this one refers to, such as the image that it signs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<Descriptor>,
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub annotations: BTreeMap<String, String>,
}

impl Manifest {
    /// An OCI manifest of an image.
    pub fn new(config: Descriptor, layers: Vec<Descriptor>) -> Self {
        Self {
            schema_version: 2,
            media_type: OCI_MANIFEST.to_owned(),
            artifact_type: String::new(),
            config,
            layers,
            subject: None,
            annotations: BTreeMap::new(),
        }
    }

    /// Whether this is an image rather than another artifact, such as a signature or a Helm chart.
    pub fn is_image(&self) -> bool {
        let is_config = [crate::OCI_CONFIG, crate::DOCKER_CONFIG];
        self.artifact_type.is_empty() && is_config.contains(&self.config.media_type.as_str())
    }
}

/// The manifests of a multi-platform image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Index {
    /// Always 2.
    pub schema_version: u8,
    /// Empty in old OCI indexes.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub media_type: String,
    #[serde(default, deserialize_with = "null_as_default")]
    pub manifests: Vec<Descriptor>,
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub annotations: BTreeMap<String, String>,
}

/// An index without an image for the host.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the image is not available for {wanted}, only for {}: use another image or tag, or build it with `docker build --platform {wanted}`",
    listed(.offered)
)]
pub struct NoPlatform {
    pub wanted: Platform,
    pub offered: Vec<Platform>,
}

fn listed(platforms: &[Platform]) -> String {
    let names: Vec<_> = platforms.iter().take(10).map(Platform::to_string).collect();
    if names.is_empty() { "unnamed platforms".to_owned() } else { names.join(", ") }
}

impl Index {
    pub fn new(manifests: Vec<Descriptor>) -> Self {
        Self {
            schema_version: 2,
            media_type: OCI_INDEX.to_owned(),
            manifests,
            annotations: BTreeMap::new(),
        }
    }

    /// Selects the manifest for the host's platform, or the only manifest if it has no platform.
    ///
    /// Of several variants it takes the host's, or else the lowest: `amd64/v3` crashes on older CPUs.
    pub fn choose(&self, host: &Platform) -> Result<&Descriptor, NoPlatform> {
        let candidates = self.manifests.iter().filter_map(|one| {
            let variant = &one.platform.as_ref().filter(|it| it.runs_on(host))?.variant;
            Some(((*variant != host.variant, variant), one))
        });
        if let Some((_, found)) = candidates.min_by_key(|(rank, _)| *rank) {
            return Ok(found);
        }
        match self.manifests.as_slice() {
            [only] if only.platform.is_none() => Ok(only),
            _ => {
                // Builders add attestations, whose platform is `unknown`.
                let named = self.manifests.iter().filter_map(|one| one.platform.clone());
                let offered = named.filter(|platform| platform.os != "unknown").collect();
                Err(NoPlatform { wanted: host.clone(), offered })
            }
        }
    }
}

/// The document that a tag points to.
#[expect(clippy::large_enum_variant, reason = "there are few at a time, and most are manifests")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Document {
    Manifest(Manifest),
    Index(Index),
}

/// An invalid manifest or index.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    /// Longer than [`MAX_DOCUMENT`].
    #[error("the manifest is larger than 4 MiB")]
    TooLarge,
    #[error("invalid manifest")]
    Json(#[from] serde_json::Error),
    /// Docker's obsolete schema 1.
    #[error("schema 1 manifests are not supported: push again with a current client")]
    Schema1,
    /// Neither a manifest nor an index.
    #[error("{0:?} is neither an image manifest nor an image index")]
    Type(String),
    /// The `Content-Type` differs from the document's `mediaType`.
    #[error("the manifest has media type {stated:?} but was sent as {announced:?}")]
    OtherType { stated: String, announced: String },
    /// Too many layers or manifests.
    #[error("the manifest has {found} {what}; at most {most} are allowed")]
    TooMany { what: &'static str, found: usize, most: usize },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Head {
    schema_version: u8,
    #[serde(default)]
    media_type: Option<String>,
    #[serde(default)]
    manifests: Option<serde::de::IgnoredAny>,
}

impl Document {
    /// The document's media type, or the OCI type if it has none.
    pub fn media_type(&self) -> &str {
        let (stated, default) = match self {
            Self::Manifest(manifest) => (&manifest.media_type, OCI_MANIFEST),
            Self::Index(index) => (&index.media_type, OCI_INDEX),
        };
        if stated.is_empty() { default } else { stated }
    }

    /// Parses a manifest or an index. `announced` is its `Content-Type`, which may be empty.
    pub fn parse(bytes: &[u8], announced: &str) -> Result<Self, DocumentError> {
        if bytes.len() > MAX_DOCUMENT {
            return Err(DocumentError::TooLarge);
        }
        let head: Head = serde_json::from_slice(bytes)?;
        if head.schema_version != 2 {
            return Err(DocumentError::Schema1);
        }
        let stated = head.media_type.unwrap_or_default();
        let announced = announced.split(';').next().unwrap_or_default().trim();
        let is_general = matches!(announced, "" | "application/json" | "application/octet-stream");
        let kind = match (stated.as_str(), is_general) {
            ("", true) if head.manifests.is_some() => OCI_INDEX,
            ("", true) => OCI_MANIFEST,
            ("", false) => announced,
            (stated, true) => stated,
            (stated, false) if stated == announced => stated,
            (_, false) => {
                return Err(DocumentError::OtherType { stated, announced: announced.to_owned() });
            }
        };
        match kind {
            OCI_MANIFEST | DOCKER_MANIFEST => {
                let manifest: Manifest = serde_json::from_slice(bytes)?;
                bounded("layers", manifest.layers.len(), MAX_LAYERS)?;
                Ok(Self::Manifest(manifest))
            }
            OCI_INDEX | DOCKER_INDEX => {
                let index: Index = serde_json::from_slice(bytes)?;
                bounded("manifests", index.manifests.len(), MAX_MANIFESTS)?;
                Ok(Self::Index(index))
            }
            other => Err(DocumentError::Type(other.to_owned())),
        }
    }
}

fn bounded(what: &'static str, found: usize, most: usize) -> Result<(), DocumentError> {
    if found > most { Err(DocumentError::TooMany { what, found, most }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn image(architecture: &str) -> Descriptor {
        let platform = Platform {
            architecture: architecture.to_owned(),
            os: if architecture == "unknown" { "unknown" } else { "linux" }.to_owned(),
            variant: String::new(),
        };
        let of = Descriptor::from_bytes(OCI_MANIFEST, architecture.as_bytes());
        Descriptor { platform: Some(platform), ..of }
    }

    #[test]
    fn the_image_for_the_host_is_chosen() {
        let host =
            Platform { architecture: "arm64".into(), os: "linux".into(), variant: "".into() };
        let index = Index::new(["amd64", "unknown", "arm64"].map(image).into());
        assert_eq!(index.choose(&host), Ok(&index.manifests[2]));
        let index = Index::new(["amd64", "unknown", "s390x"].map(image).into());
        let error = index.choose(&host).unwrap_err().to_string();
        let want = "the image is not available for linux/arm64, only for linux/amd64, linux/s390x: \
                    use another image or tag, or build it with `docker build --platform linux/arm64`";
        assert_eq!(error, want);
        let nameless = Index::new(vec![Descriptor::from_bytes(OCI_MANIFEST, b"x")]);
        assert!(nameless.choose(&host).is_ok());
    }

    #[test]
    fn the_lowest_variant_is_chosen_under_either_name() {
        let platform = |architecture: &str, variant: &str| Platform {
            architecture: architecture.to_owned(),
            os: "linux".to_owned(),
            variant: variant.to_owned(),
        };
        let offered = [("amd64", "v3"), ("amd64", "v2"), ("arm", "v7"), ("aarch64", "v8")];
        let entries = offered.map(|(name, variant)| Descriptor {
            platform: Some(platform(name, variant)),
            ..image(name)
        });
        let index = Index::new(entries.into());
        for (name, variant, at) in [("amd64", "", 1), ("x86_64", "v3", 0), ("arm64", "", 3)] {
            assert_eq!(index.choose(&platform(name, variant)), Ok(&index.manifests[at]));
        }
    }

    #[test]
    fn media_type_must_match_content_type() {
        let manifest = Manifest::new(Descriptor::from_bytes(crate::OCI_CONFIG, b"{}"), vec![]);
        let bytes = serde_json::to_vec(&manifest).unwrap();
        for announced in ["", "application/json", "application/vnd.oci.image.manifest.v1+json; x=1"]
        {
            let read = Document::parse(&bytes, announced).unwrap();
            assert_eq!(read, Document::Manifest(manifest.clone()));
        }
        let error = Document::parse(&bytes, DOCKER_MANIFEST).unwrap_err();
        assert!(matches!(error, DocumentError::OtherType { .. }));
        let index = br#"{"schemaVersion": 2, "manifests": null}"#;
        assert!(matches!(Document::parse(index, OCI_INDEX), Ok(Document::Index(_))));
        let old = br#"{"schemaVersion": 1}"#;
        assert!(matches!(Document::parse(old, ""), Err(DocumentError::Schema1)));
    }

    #[test]
    fn oversized_manifests_are_rejected() {
        let layer = Descriptor::from_bytes(crate::OCI_LAYER, b"x");
        let manifest = Manifest::new(layer.clone(), vec![layer; MAX_LAYERS + 1]);
        let error = Document::parse(json!(manifest).to_string().as_bytes(), "").unwrap_err();
        assert_eq!(error.to_string(), "the manifest has 128 layers; at most 127 are allowed");
        let long = vec![b' '; MAX_DOCUMENT + 1];
        assert!(matches!(Document::parse(&long, ""), Err(DocumentError::TooLarge)));
    }
}
