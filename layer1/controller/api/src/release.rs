//! Releases: immutable descriptions of how an app's processes run.

use std::collections::BTreeMap;

use kit_ids::{AppId, ArtifactId, ReleaseId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::wire::{absent, blank_as_none, lenient, texts};
use crate::{Device, Mount, Nanoseconds, Resources, Service};

/// A build with its configuration. It never changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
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
    /// The variables of all processes. The values are empty for viewers.
    #[serde(deserialize_with = "texts", skip_serializing_if = "absent")]
    pub env: BTreeMap<String, String>,
    /// Metadata, such as the commit that it was built from.
    #[serde(deserialize_with = "texts", skip_serializing_if = "absent")]
    pub meta: BTreeMap<String, String>,
    /// The process types by name.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub processes: BTreeMap<String, ProcessType>,
    /// When it was created.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub created_at: Option<Timestamp>,
    /// Counts the app's releases from 1 and is never reused.
    ///
    /// The controller sets this and the next two fields and ignores them in requests, so a copy of
    /// a release does not inherit them.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub number: i64,
    /// The request's header `Flynn-Author`, or else the author of a pushed commit. It is not authenticated.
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

    /// The message of the commit that was built. That of a push has its own key, because `git.message` marks a build
    /// from a URL.
    pub fn commit_message(&self) -> Option<&String> {
        self.meta.get("git.message").or_else(|| self.meta.get("git.subject"))
    }

    /// The first line of the message of the commit that was built, shortened for a list. It is not escaped.
    pub fn commit_subject(&self) -> Option<String> {
        const MAX_CHARACTERS: usize = 72;
        let subject = self.commit_message()?.trim().lines().next()?;
        Some(match subject.chars().nth(MAX_CHARACTERS) {
            Some(_) => subject.chars().take(MAX_CHARACTERS - 3).chain("...".chars()).collect(),
            None => subject.to_owned(),
        })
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

/// A request to deploy another app's build.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Promotion {
    /// The name or ID of the app that has the build.
    #[schemars(extend("x-required" = true))]
    pub from: String,
    /// The ID or number of one of its releases; empty for the current one.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub release: String,
}

/// A step of a promotion. The stream ends with `deployment` or with an error.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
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

/// How to run a kind of job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProcessType {
    /// The command; the image's entry point if empty.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub args: Vec<String>,
    /// Added to the release's variables.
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
    /// A job is up once it is registered in this service.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub service: String,
    /// The host restarts the job after a reboot.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub resurrect: bool,
    /// Limits by name, such as `memory` and `cpu`. A new release gets defaults for missing ones.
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
    /// The process registers its services itself.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub register: bool,
    /// Nanoseconds from SIGTERM to SIGKILL; 0 means 30 seconds.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub stop_timeout: Nanoseconds,
}

/// A port a process listens on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Port {
    /// 0 lets the host choose.
    #[serde(deserialize_with = "lenient")]
    pub port: u16,
    /// `tcp` or `udp`.
    #[serde(deserialize_with = "lenient")]
    pub proto: String,
    /// Its registration in service discovery.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub service: Option<Service>,
}

impl From<Port> for host_api::Port {
    fn from(port: Port) -> Self {
        Self { port: port.port, proto: port.proto, service: port.service }
    }
}

/// A volume that each job gets: its own, or with a name one that all share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "VolumeRequest")]
pub struct VolumeReq {
    /// Where the job sees it.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub path: String,
    /// Bytes; 0 for no limit.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub size: i64,
    /// It is deleted when its job exits.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub delete_on_stop: bool,
    /// The name of a shared volume. If absent, the current release's name at this path applies.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub name: String,
    /// The app in the same group that owns the shared volume, if it is not this one. A name is stored as the ID.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub app: String,
    /// Jobs cannot write to the shared volume.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub read_only: bool,
    /// The user has chosen a separate volume for each job. With neither this nor a name, the process type is limited to one job.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub per_job: bool,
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
