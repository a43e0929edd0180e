//! Volumes of a host and their providers.

use std::collections::BTreeMap;

use kit_http::null_as_default;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::omit::empty;
use crate::{Space, Timestamp};

/// The bytes of a host's disk that volumes with a size cannot reserve.
pub const VOLUME_KEPT_FREE: u64 = 1 << 30;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeInfo {
    #[serde(deserialize_with = "null_as_default")]
    pub id: String,
    /// `data`, `squashfs` or `ext2`.
    #[serde(rename = "type", deserialize_with = "null_as_default")]
    pub kind: String,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub meta: BTreeMap<String, String>,
    /// The most it may hold, in bytes; 0 where the host's disk is the limit.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub size: u64,
    /// When it was created.
    #[serde(deserialize_with = "null_as_default")]
    pub created_at: Timestamp,
}

/// The new size of a volume.
///
/// It is the body of `PUT /storage/volumes/ID/size`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "VolumeSize")]
pub struct VolumeResize {
    /// The new size in bytes.
    pub size: u64,
}

/// The result of a resize.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeResized {
    pub size: u64,
    /// The space is reserved, but only the next job that starts with the volume can use it.
    pub needs_restart: bool,
}

/// The response to `GET /storage/space`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StorageSpace {
    /// The file system that holds the volumes.
    pub disk: Space,
    /// Whether volumes grow while they are in use. Otherwise a resize needs a restart, and the space for a copy.
    pub grows_online: bool,
    /// The mounted volumes that have a size, by ID.
    pub volumes: BTreeMap<String, VolumeSpace>,
}

/// The space of a mounted volume, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeSpace {
    pub size: u64,
    /// The size that its job has. It is less than `size` while a resize waits for the next job.
    pub mounted_size: u64,
    pub file_system: Space,
}

/// Something happened to a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeEvent {
    #[serde(rename = "type")]
    pub kind: VolumeEventKind,
    pub volume: VolumeInfo,
}

/// What happened to a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VolumeEventKind {
    Create,
    Destroy,
    /// A kind this client does not know.
    #[serde(other)]
    Unknown,
}
