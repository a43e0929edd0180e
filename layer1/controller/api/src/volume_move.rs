//! Moves of volumes to other hosts ([ADR 52](../../../../docs/adr/0052-volume-moves.md)).

use kit_ids::{AppId, HostId, OperationId, VolumeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// A request to move a volume, together with those that must be on the same host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewVolumeMove {
    pub volume: VolumeId,
    /// The target host. The default is the suitable host with the most free disk space.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<HostId>,
}

/// A move of volumes from one host to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeMove {
    pub id: OperationId,
    pub app: AppId,
    pub from: HostId,
    pub to: HostId,
    pub volumes: Vec<MovedVolume>,
    pub step: MoveStep,
    /// What the step is waiting for, or a warning about a finished move.
    pub note: Option<String>,
    /// Why the move failed or is being undone.
    pub error: Option<String>,
    pub created_at: Timestamp,
    pub finished_at: Option<Timestamp>,
}

/// A volume in a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MovedVolume {
    /// Its ID on the source host.
    pub source: VolumeId,
    /// Its ID on the target host.
    pub copy: VolumeId,
    /// Its name, or `TYPE:PATH`.
    pub label: String,
}

crate::names::text_enum! {
    /// The current step of a move, or its result.
    MoveStep {
        /// The files are copied while the jobs run.
        Copy = "copy",
        /// The jobs that use the volumes are stopped.
        Stop = "stop",
        /// The last changes are copied, and the copies are verified.
        Sync = "sync",
        /// The copies replace the sources.
        Switch = "switch",
        /// The jobs start on the target. The move can no longer be cancelled.
        Start = "start",
        /// The jobs get the sources back.
        Undo = "undo",
        Done = "done",
        Failed = "failed",
        Cancelled = "cancelled",
    }
}

impl VolumeMove {
    /// The labels of its volumes, such as `uploads, web:/data`.
    pub fn labels(&self) -> String {
        Vec::from_iter(self.volumes.iter().map(|it| it.label.as_str())).join(", ")
    }

    /// A line about its current step or its result.
    pub fn describe(&self) -> String {
        let (Self { from, to, .. }, labels) = (self, self.labels());
        let error = self.error.as_deref().unwrap_or_default();
        let text = match self.step {
            MoveStep::Copy => format!("Copying {labels} from {from} to {to}"),
            MoveStep::Stop => "Stopping the jobs that use the files".to_owned(),
            MoveStep::Sync => "Copying the last changes and verifying the copy".to_owned(),
            MoveStep::Switch => format!("Switching to {to}"),
            MoveStep::Start => format!("Starting the jobs on {to}"),
            MoveStep::Undo => format!("Returning to {from}: {error}"),
            MoveStep::Done => format!("Moved {labels} from {from} to {to}"),
            MoveStep::Failed | MoveStep::Cancelled => {
                format!("did not move {labels} from {from} to {to}: {error}")
            }
        };
        match &self.note {
            Some(note) => format!("{text} ({note})"),
            None => text,
        }
    }
}
