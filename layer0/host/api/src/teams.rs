//! Teams: sets of jobs that cannot connect to each other. ADR 25 explains how.

use kit_ids::{AppId, GroupId};
use serde::{Deserialize, Serialize};

use crate::Job;

/// The team of jobs that name none.
pub const DEFAULT_TEAM: &str = "default";
/// Metadata of a job: its team. Absent for [`DEFAULT_TEAM`].
pub const META_TEAM: &str = "flynn-controller.team";
/// Metadata of an instance in discoverd, set by its host: the team of its job. Instances without it are
/// visible to all teams.
pub const INSTANCE_TEAM: &str = "FLYNN_TEAM";

/// Whom a job outside partition `system` belongs to. `GET /host/owners` lists them by address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct JobOwner {
    /// `None` for [`DEFAULT_TEAM`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<AppId>,
    /// The [group](Job::group) of its app.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app_group: Option<GroupId>,
}

impl Job {
    /// Its team; `None` for [`DEFAULT_TEAM`], and for system jobs, which serve all teams.
    pub fn team(&self) -> Option<&str> {
        let team = self.meta(META_TEAM).filter(|_| self.partition != "system");
        team.filter(|team| !team.is_empty() && *team != DEFAULT_TEAM)
    }
}
