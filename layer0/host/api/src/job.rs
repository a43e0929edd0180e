//! The description of a job to run. Its state is in [`crate::ActiveJob`].

use std::collections::BTreeMap;
use std::fmt;

use kit_http::null_as_default;
use kit_ids::JobId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::omit::empty;
use crate::{ContainerConfig, RestartPolicy};

/// Metadata of a job that its host restarted: the id of the predecessor.
pub const META_PREDECESSOR: &str = "flynn-host.predecessor";
/// Metadata of a job that its host restarted: the number of restarts.
pub const META_RESTARTS: &str = "flynn-host.restarts";
/// Metadata of a job: `"true"` if its first port is not its main one, so that the host leaves `PORT` as it is.
pub const META_KEEP_PORT: &str = "flynn-host.keep-port";

/// Metadata of a job: the seconds that its process may run before its host stops it.
pub const META_TIME_LIMIT: &str = "flynn-host.time-limit";
/// The exit status of a job that was stopped at its time limit, as with timeout(1).
pub const TIME_LIMIT_STATUS: i32 = 124;

/// A job to run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The host's id and a UUID: `<host id>-<uuid>`.
    pub id: JobId,
    /// The image's layers, bottom first.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub mountspecs: Vec<Mountspec>,
    /// Texts by key; those of the controller begin with `flynn-controller.`.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub metadata: BTreeMap<String, String>,
    /// The job's requests and limits.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub resources: Resources,
    /// `user`, `background` or `system`; empty means `user`.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub partition: String,
    /// How the program runs.
    #[serde(default, deserialize_with = "null_as_default")]
    pub config: ContainerConfig,
    /// Whether its host restarts it whenever it ended without a stop request.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub resurrect: bool,
    /// An extension: when its host restarts it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<RestartPolicy>,
    /// Bundles of devices and capabilities.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub profiles: Vec<Profile>,
}

impl Job {
    /// A job with defaults for all but its id.
    pub fn new(id: JobId) -> Self {
        Self {
            id,
            mountspecs: Vec::new(),
            metadata: BTreeMap::new(),
            resources: Resources::default(),
            partition: String::new(),
            config: ContainerConfig::default(),
            resurrect: false,
            restart: None,
            profiles: Vec::new(),
        }
    }

    /// A text of the metadata.
    pub fn meta(&self, key: &str) -> Option<&str> {
        self.metadata.get(key).map(String::as_str)
    }

    /// The value of [`META_TIME_LIMIT`].
    pub fn time_limit(&self) -> Option<std::time::Duration> {
        let seconds: u32 = self.meta(META_TIME_LIMIT)?.parse().ok()?;
        Some(std::time::Duration::from_secs(seconds.into()))
    }
}

/// One layer of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mountspec {
    /// Type of the layer: always `squashfs`.
    #[serde(rename = "type", deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub kind: String,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub id: String,
    /// Where it can be fetched.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub url: String,
    /// Its length in bytes.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub size: i64,
    /// Its digests by algorithm: `sha256`, `sha512`, `sha512_256`.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub hashes: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub meta: BTreeMap<String, String>,
}

/// A bundle of devices and capabilities.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Profile {
    /// The job may administer ZFS.
    Zfs,
    /// The job may run virtual machines.
    Kvm,
    /// The job may use a loop device.
    Loop,
    /// The job builds container images: it may mount inside its user namespace. For partition
    /// `background` only.
    Build,
}

/// Requests and limits by kind. Unknown kinds are preserved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline, description = "")]
pub struct Resources(pub BTreeMap<String, Resource>);

/// The reservation and the limit of a resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Limit")]
pub struct Resource {
    /// How much is reserved for the job.
    pub request: Option<i64>,
    /// How much may be used at most.
    pub limit: Option<i64>,
}

/// The kinds of resources a host knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResourceKind {
    /// Main memory, in bytes.
    Memory,
    /// Thousandths of a processor.
    Cpu,
    /// Bytes of scratch disk.
    TempDisk,
    /// Number of open files.
    MaxFd,
    /// Number of processes and threads.
    MaxProcs,
}

impl ResourceKind {
    /// The name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Cpu => "cpu",
            Self::TempDisk => "temp_disk",
            Self::MaxFd => "max_fd",
            Self::MaxProcs => "max_procs",
        }
    }
}

impl fmt::Display for ResourceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Resources {
    /// Request and limit of a kind.
    pub fn get(&self, kind: ResourceKind) -> Resource {
        self.0.get(kind.as_str()).copied().unwrap_or_default()
    }

    /// Sets request and limit of a kind.
    pub fn set(&mut self, kind: ResourceKind, request: Option<i64>, limit: Option<i64>) {
        self.0.insert(kind.as_str().to_owned(), Resource { request, limit });
    }
}
