//! The form that operations of all kinds have in common.

use kit_ids::OperationId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ComposeStep, ConsentRequired, MoveProgress, OperationStatus, Timestamp};

/// An operation of any kind: a change of several steps, which continues without its client. It contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AnyOperation {
    pub id: OperationId,
    /// `resource`, `restore`, `compose`, `backup` or `backup-setup`. Later versions may add others.
    pub kind: String,
    /// What it does, for people, such as `rotate postgres` or `compose up`.
    pub action: String,
    /// The name of the app that it changes or creates.
    pub app: Option<String>,
    /// The name of the compose project that it changes or creates.
    pub project: Option<String>,
    /// The team of that app or project.
    pub team: Option<String>,
    /// Who started the operation.
    pub author: String,
    pub status: OperationStatus,
    /// The current stage of a running operation. The names of stages may change between versions.
    pub stage: Option<String>,
    /// Who has requested the cancellation. A finished operation has it only if the cancellation is why it failed.
    pub canceled_by: Option<String>,
    /// Whether it is running, and the caller has the role that a cancellation requires.
    pub can_cancel: bool,
    /// What has happened so far, the oldest first. It is empty in lists.
    pub messages: Vec<ComposeStep>,
    /// The state of a move's copy, while that is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<MoveProgress>,
    /// Why the operation failed. It can have several lines.
    pub error: Option<String>,
    /// The consent that would have allowed it, if it has failed for lack of one and the caller may give it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consent: Option<ConsentRequired>,
    pub created_at: Timestamp,
    pub finished_at: Option<Timestamp>,
}

impl AnyOperation {
    /// The name of its app or project, or else `cluster`.
    pub fn target(&self) -> &str {
        self.app.as_deref().or(self.project.as_deref()).unwrap_or("cluster")
    }

    /// Whether a cancellation has ended it.
    pub fn is_canceled(&self) -> bool {
        self.status == OperationStatus::Failed && self.canceled_by.is_some()
    }

    /// Its status for people, which tells a cancellation from a failure.
    pub fn state(&self) -> &'static str {
        match (self.status, &self.canceled_by) {
            (OperationStatus::Running, Some(_)) => "canceling",
            (OperationStatus::Failed, Some(_)) => "canceled",
            (status, _) => status.as_str(),
        }
    }
}
