//! Requests that change a part of an app's release. The controller creates the release and starts its deployment.

use std::collections::BTreeMap;

use kit_ids::ReleaseId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::wire::absent;
use crate::{Deployment, ResourceKind};

/// A change of an app's variables. Variables that it does not name are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EnvChange {
    /// Literal values by name, for all process types. A write-only variable stays write-only.
    #[serde(skip_serializing_if = "absent")]
    pub set: BTreeMap<String, String>,
    /// Templates by name. In every release, `${NAME}` in a template is replaced by that variable's value.
    #[serde(skip_serializing_if = "absent")]
    pub references: BTreeMap<String, String>,
    /// Values by name that the API never returns. The release gets a placeholder for each.
    #[serde(skip_serializing_if = "absent")]
    pub write_only: BTreeMap<String, String>,
    /// For each name, the team's shared variable whose current value it gets. The first use of a shared variable
    /// requires the role deployer on the team.
    #[serde(skip_serializing_if = "absent")]
    pub shared: BTreeMap<String, String>,
    /// The names of the variables to remove.
    #[serde(skip_serializing_if = "absent")]
    pub unset: Vec<String>,
    /// Changes of the variables of single process types.
    #[serde(skip_serializing_if = "absent")]
    pub processes: BTreeMap<String, ProcessEnvChange>,
    /// The ID of the release that must still be current, or empty if the app must have none. Otherwise the response
    /// is 409. Without it, the change applies to any current release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base: Option<String>,
}

/// A change of the variables of one process type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ProcessEnvChange {
    /// Literal values by name.
    #[serde(skip_serializing_if = "absent")]
    pub set: BTreeMap<String, String>,
    /// Templates by name. They can refer to the variables of the process type and to those of the app.
    #[serde(skip_serializing_if = "absent")]
    pub references: BTreeMap<String, String>,
    /// Values by name that the API never returns.
    #[serde(skip_serializing_if = "absent")]
    pub write_only: BTreeMap<String, String>,
    /// The names of the variables to remove.
    #[serde(skip_serializing_if = "absent")]
    pub unset: Vec<String>,
}

impl EnvChange {
    /// Sets the change of one process type, or that of the app if `process_type` is empty.
    #[must_use]
    pub fn with(mut self, process_type: &str, change: ProcessEnvChange) -> Self {
        if process_type.is_empty() {
            let ProcessEnvChange { set, references, write_only, unset } = change;
            return Self { set, references, write_only, unset, ..self };
        }
        self.processes.insert(process_type.to_owned(), change);
        self
    }
}

/// New limits for each job of a process type. Limits that it does not name are kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LimitsChange {
    /// The memory limit, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<i64>,
    /// The CPU limit, in millicores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu: Option<i64>,
    /// Temporary disk space in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub temp_disk: Option<i64>,
    /// The number of open files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_fd: Option<i64>,
}

impl LimitsChange {
    /// The limits that `resources` has, in the form of a request.
    pub fn from_resources(resources: &crate::Resources) -> Self {
        let limit = |kind| resources.get(kind).limit;
        Self {
            memory: limit(ResourceKind::Memory),
            cpu: limit(ResourceKind::Cpu),
            temp_disk: limit(ResourceKind::TempDisk),
            max_fd: limit(ResourceKind::MaxFd),
        }
    }

    /// The limits that are set.
    pub fn limits(self) -> impl Iterator<Item = (ResourceKind, i64)> {
        let all = [
            (ResourceKind::Memory, self.memory),
            (ResourceKind::Cpu, self.cpu),
            (ResourceKind::TempDisk, self.temp_disk),
            (ResourceKind::MaxFd, self.max_fd),
        ];
        all.into_iter().filter_map(|(kind, limit)| Some((kind, limit?)))
    }
}

/// A change of the volumes that a process type declares. It deletes no files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct VolumesChange {
    /// The sizes of new shared volumes by path, in bytes. With 0, the host's disk is the limit. A volume that is not shared
    /// becomes shared with its files, and a path that another process type has gets that type's volume.
    #[serde(skip_serializing_if = "absent")]
    pub add: BTreeMap<String, i64>,
    /// Like `add`, but each job gets its own volume.
    #[serde(skip_serializing_if = "absent")]
    pub per_job: BTreeMap<String, i64>,
    /// Like `add`, for restored volumes: they are shared only if they were before.
    #[serde(skip_serializing_if = "absent")]
    pub attach: BTreeMap<String, i64>,
    /// Shared volumes with a name, by path. If the process type has its own volume at a path, that becomes the shared one.
    #[serde(skip_serializing_if = "absent")]
    pub share: BTreeMap<String, crate::SharedVolume>,
    /// New sizes by path, in bytes. They apply only to volumes that are created later.
    #[serde(skip_serializing_if = "absent")]
    pub resize: BTreeMap<String, i64>,
    /// The paths of the volumes that jobs no longer get.
    #[serde(skip_serializing_if = "absent")]
    pub remove: Vec<String>,
}

/// The release that a change has created, and its deployment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReleaseChange {
    /// The ID of the new release.
    pub release: ReleaseId,
    /// The number of the new release.
    pub number: i64,
    /// How it differs from the previous release.
    pub description: String,
    /// The deployment. It is already complete if the app has no jobs.
    pub deployment: Deployment,
    /// Effects that the caller may not have intended.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Whether the request changed nothing. The release is then the current one, and the deployment has no ID.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unchanged: bool,
}

impl ReleaseChange {
    /// The release's number in the form `v12`.
    pub fn label(&self) -> String {
        format!("v{}", self.number)
    }
}
