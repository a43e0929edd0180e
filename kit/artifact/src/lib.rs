//! Image manifests, layers and their content-addressed ids; hash verification of what was fetched.
//! No IO: bytes come in, verdicts go out. Making and mounting squashfs files is the host's business.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod architecture;
mod artifact;
mod canonical;
mod digest;
mod id;
mod manifest;
mod template;
mod verify;

pub use architecture::{Architecture, UnsupportedArchitecture};
pub use artifact::{Artifact, ArtifactKind, BLOBSTORE_META, STATIC_TYPES_META};
pub use canonical::{canonical_json, canonical_text};
pub use digest::{HashAlgorithm, Hasher, Hashes, LayerDigest};
pub use id::{LayerId, ManifestId, ParseContentIdError};
pub use manifest::{
    DEFAULT_ENTRYPOINT, Entrypoint, ImageManifest, LAYER_TYPE, Layer, MANIFEST_TYPE, ManifestError,
    Platform, Rootfs, entrypoint_for,
};
pub use template::{TemplateError, layer_url};
pub use verify::{Verifier, VerifyError, verify};
