//! Data types of OCI and Docker images, with bounded parsers. This crate does no I/O.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod accounts;
mod config;
mod digest;
mod ids;
mod image;
mod manifest;
mod media;
mod platform;
mod port;
mod process;
mod reference;
mod signal;
mod wire;

pub use accounts::{Accounts, UnknownUser, User, UserIds};
pub use config::{ConfigError, Empty, HealthConfig, History, ImageConfig, RootFs, RunConfig};
pub use digest::{Algorithm, Digest, DigestError, Hasher};
pub use ids::{AccountFile, MAX_ID, map_high_id, map_id};
pub use image::{ImageFacts, image_manifest};
pub use manifest::{
    Descriptor, Document, DocumentError, Index, MAX_DOCUMENT, MAX_LAYERS, Manifest, NoPlatform,
};
pub use media::{
    Compression, DOCKER_CONFIG, DOCKER_INDEX, DOCKER_LAYER_GZIP, DOCKER_MANIFEST, OCI_CONFIG,
    OCI_INDEX, OCI_LAYER, OCI_LAYER_GZIP, OCI_LAYER_ZSTD, OCI_MANIFEST,
};
pub use platform::Platform;
pub use port::{ExposedPort, Protocol};
pub use process::{DEFAULT_PATH, HealthCheck, Process, ProcessError};
pub use reference::{Reference, ReferenceError, Repository, Tag};
pub use signal::{Signal, UnknownSignal};
