//! Whether apps are healthy, and what is wrong with them. Nothing here is a secret.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::names::text_enum;
use crate::{App, ProcessSummary, RouteSummary, Timestamp};

text_enum! {
    /// An app's condition. The first one that applies is reported.
    AppState {
        /// A build or a deployment is in progress.
        Deploying = "deploying",
        /// It has a problem that keeps all its jobs from running.
        Failed = "failed",
        /// It has any other problem.
        Degraded = "degraded",
        Maintenance = "maintenance",
        /// No code has been deployed.
        Empty = "empty",
        /// All process types are scaled to zero, or sleep if `jobs.sleeping` is set.
        Stopped = "stopped",
        /// Fewer jobs are up than desired.
        Starting = "starting",
        Running = "running",
    }
}

impl AppState {
    pub fn is_troubled(self) -> bool {
        matches!(self, Self::Failed | Self::Degraded)
    }
}

text_enum! {
    /// What is wrong with an app, the most urgent kind first.
    ProblemKind {
        /// The subject of this and the next three kinds is a process type.
        OutOfMemory = "out-of-memory",
        CrashLoop = "crash-loop",
        /// No host can run a job.
        Unplaced = "unplaced",
        /// A job has started, but does not pass its health check.
        NotReady = "not-ready",
        /// The subject is the build's number.
        BuildFailed = "build-failed",
        /// The subject is the release, such as `v12`.
        DeploymentFailed = "deployment-failed",
        /// A firing alert that no other kind covers. The subject is its summary.
        Alert = "alert",
        /// The subject is a domain.
        Certificate = "certificate",
    }
}

/// Something that is wrong with an app.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct AppProblem {
    pub kind: ProblemKind,
    /// A process type, build, release, domain or alert.
    pub subject: String,
    pub cause: String,
    /// For a failed build: the heading of its `failure`, if that is known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub title: String,
}

/// An app's state and problems.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AppStatus {
    pub app: App,
    pub state: AppState,
    /// The most urgent first.
    pub problems: Vec<AppProblem>,
    /// The sum of all process types.
    pub jobs: ProcessSummary,
    /// The number of the current release; 0 without one.
    pub release_number: i64,
    pub release_description: String,
    /// When the current release was last deployed.
    pub deployed_at: Option<Timestamp>,
    /// Sorted with the newest first.
    pub routes: Vec<RouteSummary>,
}

/// The query of `GET /app-statuses`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct AppStatusFilter {
    /// A part of the name of the app or its team.
    pub search: String,
    /// Selects the platform's apps instead of the users'.
    pub system: bool,
    pub offset: usize,
    /// The maximum number of apps; all by default.
    pub count: Option<usize>,
}

/// One page of apps: the troubled ones first, and otherwise by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AppStatusList {
    pub apps: Vec<AppStatus>,
    /// The apps on all pages.
    pub total: usize,
    /// The failed and degraded apps on all pages.
    pub troubled: usize,
}
