//! Formations (how many jobs of each process type are wanted) and requests to change them.

use std::collections::BTreeMap;

use kit_ids::{AppId, ReleaseId, ScaleRequestId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::wire::{OrBlank, absent, blank_as_none, lenient, none_as_blank, present};
use crate::{App, Artifact, Release};

/// Wanted jobs by process type.
pub type ProcessCounts = BTreeMap<String, u32>;

/// Host tags a process type asks for, by process type.
pub type ProcessTags = BTreeMap<String, BTreeMap<String, String>>;

/// The largest count of one process type that the controller accepts.
pub const MAX_PROCESS_COUNT: u32 = 10_000;

/// How many jobs of each process type of a release should run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Formation {
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub app: Option<AppId>,
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub release: Option<ReleaseId>,
    /// Wanted counts. In a request, none at all means none of every type.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub processes: Option<ProcessCounts>,
    /// Tags a host must have, by process type.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub tags: Option<ProcessTags>,
    /// When it was first created.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub created_at: Option<Timestamp>,
    /// When it was last changed.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub updated_at: Option<Timestamp>,
}

/// A formation with everything needed to start its jobs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExpandedFormation {
    /// The app; absent only in the sentinel that ends a stream's first part.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub app: Option<App>,
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub release: Option<Release>,
    /// The release's artifacts, in its order.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub artifacts: Vec<Artifact>,
    /// The counts that were requested.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub processes: ProcessCounts,
    /// Tags a host must have, by process type.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub tags: ProcessTags,
    /// When it was last changed.
    #[serde(deserialize_with = "lenient")]
    pub updated_at: Timestamp,
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub deleted: bool,
    /// The request that the scheduler has yet to complete.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub pending_scale_request: Option<ScaleRequest>,
    /// The jobs that a restart is replacing.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub restart_step: Option<crate::RestartStep>,
    /// Whether the app has a deployment in progress. Its unhealthy jobs are not restarted meanwhile.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub deploying: bool,
}

impl ExpandedFormation {
    /// Whether this is the empty object that separates what exists from what happens next.
    pub fn is_sentinel(&self) -> bool {
        self.app.is_none()
    }
}

/// A change of a formation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ScaleRequest {
    /// Set by the controller.
    #[serde(deserialize_with = "blank_as_none", serialize_with = "none_as_blank")]
    #[schemars(with = "OrBlank<ScaleRequestId>")]
    pub id: Option<ScaleRequestId>,
    #[serde(deserialize_with = "blank_as_none", serialize_with = "none_as_blank")]
    #[schemars(with = "OrBlank<AppId>")]
    pub app: Option<AppId>,
    #[serde(deserialize_with = "blank_as_none", serialize_with = "none_as_blank")]
    #[schemars(with = "OrBlank<ReleaseId>")]
    pub release: Option<ReleaseId>,
    #[serde(deserialize_with = "blank_as_none", serialize_with = "none_as_blank")]
    #[schemars(with = "ScaleState", extend("x-required" = true))]
    pub state: Option<ScaleState>,
    /// Counts before the request.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub old_processes: ProcessCounts,
    /// The new counts. Types that are not named keep their count.
    ///
    /// Absent and null both mean "unchanged"; see [`wanted_processes`](Self::wanted_processes).
    #[serde(deserialize_with = "present", skip_serializing_if = "absent")]
    #[schemars(extend("x-nullable" = true))]
    pub new_processes: Option<Option<ProcessCounts>>,
    /// Tags before the request.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub old_tags: ProcessTags,
    /// The new tags, like `new_processes`.
    #[serde(deserialize_with = "present", skip_serializing_if = "absent")]
    #[schemars(extend("x-nullable" = true))]
    pub new_tags: Option<Option<ProcessTags>>,
    /// When it was created.
    #[serde(deserialize_with = "lenient")]
    pub created_at: Option<Timestamp>,
    /// When its state last changed.
    #[serde(deserialize_with = "lenient")]
    pub updated_at: Option<Timestamp>,
}

impl ScaleRequest {
    /// A new request. `None` leaves that part of the formation as it is.
    pub fn pending(processes: Option<ProcessCounts>, tags: Option<ProcessTags>) -> Self {
        let state = Some(ScaleState::Pending);
        Self {
            state,
            new_processes: processes.map(Some),
            new_tags: tags.map(Some),
            ..Self::default()
        }
    }

    /// The counts asked for, if any.
    pub fn wanted_processes(&self) -> Option<&ProcessCounts> {
        self.new_processes.as_ref().and_then(Option::as_ref)
    }

    /// The tags asked for, if any.
    pub fn wanted_tags(&self) -> Option<&ProcessTags> {
        self.new_tags.as_ref().and_then(Option::as_ref)
    }
}

crate::names::text_enum! {
    /// The state of a scale request.
    ScaleState {
        /// The scheduler works on it.
        Pending = "pending",
        /// A newer one replaced it.
        Cancelled = "cancelled",
        /// What was wanted runs.
        Complete = "complete",
    }
}

/// The data of the deprecated event `scale`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeprecatedScale {
    /// The counts before the change.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub prev_processes: ProcessCounts,
    /// The counts after the change.
    #[serde(deserialize_with = "lenient")]
    pub processes: ProcessCounts,
    #[serde(deserialize_with = "blank_as_none", serialize_with = "none_as_blank")]
    pub release: Option<ReleaseId>,
}
