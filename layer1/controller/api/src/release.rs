//! Releases: immutable descriptions of how an app's processes run.

use std::collections::BTreeMap;

use kit_ids::{AppId, ArtifactId, ReleaseId};
use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::wire::{absent, blank_as_none, lenient, texts};
use crate::{Device, Mount, Nanoseconds, Resources, Service};

/// What a release runs: images, environment, process types. Never changed after it was made.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Release {
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub id: Option<ReleaseId>,
    /// The app it belongs to.
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub app_id: Option<AppId>,
    /// Images and file sets, the bottom one first.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub artifacts: Vec<ArtifactId>,
    /// Environment of every process.
    #[serde(deserialize_with = "texts", skip_serializing_if = "absent")]
    pub env: BTreeMap<String, String>,
    /// Free texts: `git`, `docker-receive`, `slugrunner.stack` have a meaning.
    #[serde(deserialize_with = "texts", skip_serializing_if = "absent")]
    pub meta: BTreeMap<String, String>,
    /// The process types by name.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub processes: BTreeMap<String, ProcessType>,
    /// When it was made.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub created_at: Option<Timestamp>,
    /// The first of `artifacts`, for old clients; on create used only when `artifacts` is empty.
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub artifact: Option<ArtifactId>,
    /// Counts the app's releases from 1 and is never reused; 0 from older controllers. The controller sets this and
    /// the next two fields and ignores them in requests, so a copy of a release does not inherit them.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub number: i64,
    /// The request's [`AUTHOR_HEADER`], else the author of a pushed commit. It is not authenticated.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub author: String,
    /// How it differs from the release that was current when it was created, such as `Set DATABASE_URL`.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub description: String,
}

/// The request header with the percent-encoded name of the person who makes a change.
pub const AUTHOR_HEADER: &str = "flynn-author";

/// Metadata of releases: the release command in `app.json`, which applies if there is no process type `release`.
pub const META_RELEASE_COMMAND: &str = "git.release_command";

/// Metadata of a release: the container image that it runs.
pub const META_IMAGE: &str = "image";
/// The entry point of slugs. It loads the buildpack's profile before it runs a command.
pub const SLUG_INIT: &str = "/runner/init";

impl Release {
    /// Whether a buildpack built it, as opposed to a Dockerfile or an uploaded image.
    pub fn is_slug(&self) -> bool {
        let meta = |key: &str| self.meta.get(key);
        let is_pushed = meta("git").is_some_and(|git| git == "true");
        meta("slugrunner.stack").is_some() || (is_pushed && meta(META_IMAGE).is_none())
    }

    /// The number in the form `v12`, or the ID if the release has no number.
    pub fn label(&self) -> String {
        match (self.number, &self.id) {
            (0, Some(id)) => id.to_string(),
            (number, _) => format!("v{number}"),
        }
    }
}

/// The number in a reference such as `v12`.
pub fn parse_release_number(text: &str) -> Option<i64> {
    let digits = text.strip_prefix('v')?;
    digits.parse().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The body of `POST /apps/APP/promote`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Promotion {
    /// The name or ID of the app that has the build.
    pub from: String,
    /// The ID or number of one of its releases; empty for the current one.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub release: String,
}

/// An event in the response to a [`Promotion`]. The stream ends with `Deployment` or with an error.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", content = "data", rename_all = "snake_case")]
pub enum PromotionEvent {
    /// The new release was created.
    Release(Box<Release>),
    /// The release command is starting.
    Command,
    Warning(String),
    /// Output of the release command.
    Output(String),
    /// The deployment has started.
    Deployment(Box<crate::Deployment>),
}

/// How the jobs of one process type run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessType {
    /// The program and its arguments; empty means the image's entrypoint.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub args: Vec<String>,
    /// Environment on top of the release's.
    #[serde(deserialize_with = "texts", skip_serializing_if = "absent")]
    pub env: BTreeMap<String, String>,
    /// Ports the process listens on; number 0 lets the host choose.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub ports: Vec<Port>,
    /// Storage that outlives the job.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub volumes: Vec<VolumeReq>,
    /// The count is per host.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub omni: bool,
    /// Runs in the host's network.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub host_network: bool,
    /// Sees the host's processes.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub host_pid_namespace: bool,
    /// The service in which a job counts as up once it is registered there.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub service: String,
    /// The host restarts it, not the scheduler.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub resurrect: bool,
    /// Limits; what is missing is filled in when the release is made.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub resources: Resources,
    /// Mounts from the host.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub mounts: Vec<Mount>,
    /// Sets of devices and rights by name (`zfs`, `kvm`, `loop`).
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub profiles: Vec<String>,
    /// Replaces the host's default capabilities.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub linux_capabilities: Vec<String>,
    /// Replaces the host's default devices.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub allowed_devices: Vec<Device>,
    /// The process may write its cgroups.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub writeable_cgroups: bool,
    /// The process registers services of its own app itself (ours: see the design, D5).
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub register: bool,
    /// How long a program has to end after SIGTERM before it is killed; 0 means the host's 30 s (ours).
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub stop_timeout: Nanoseconds,
    /// Deprecated: the end of `args`.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub cmd: Vec<String>,
    /// Deprecated: the start of `args`.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub entrypoint: Vec<String>,
    /// Deprecated: a volume at `/data`.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub data: bool,
}

/// A port a process listens on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Port {
    /// The number; 0 lets the host choose.
    #[serde(deserialize_with = "lenient")]
    pub port: u16,
    /// `tcp` or `udp`.
    #[serde(deserialize_with = "lenient")]
    pub proto: String,
    /// What is registered while the port answers.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub service: Option<Service>,
}

impl From<Port> for host_api::Port {
    fn from(port: Port) -> Self {
        Self { port: port.port, proto: port.proto, service: port.service }
    }
}

/// Storage a process asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeReq {
    /// Where the job sees it.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub path: String,
    /// The most it may hold, in bytes; 0 where the host's disk is the limit.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub size: i64,
    /// It goes when the job ends.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub delete_on_stop: bool,
}

/// What the deletion of a release took away.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseDeletion {
    /// The app it was deleted from.
    #[serde(serialize_with = "crate::wire::none_as_blank", deserialize_with = "blank_as_none")]
    pub app: Option<AppId>,
    #[serde(serialize_with = "crate::wire::none_as_blank", deserialize_with = "blank_as_none")]
    pub release: Option<ReleaseId>,
    /// Apps that still use it, which is why it stays.
    pub remaining_apps: Option<Vec<AppId>>,
    /// URLs of the files deleted from the blob store.
    pub deleted_files: Option<Vec<String>>,
}

/// The data of an event `release_deletion`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseDeletionEvent {
    pub release_deletion: Option<ReleaseDeletion>,
    /// Why it failed; empty when it did not.
    pub error: String,
}
