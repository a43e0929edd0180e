//! Conflicts between the job network and the rest of a host's configuration.

use serde::{Deserialize, Serialize};

/// One item of the response to `GET /host/network/conflicts`, an extension.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkConflict {
    pub kind: ConflictKind,
    /// What was found, naming the other program or route.
    pub message: String,
    /// Shell commands that resolve it, to be run as root in this order.
    #[serde(default)]
    pub commands: Vec<String>,
}

/// What a conflict breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConflictKind {
    /// Another firewall drops the traffic of jobs, or that between hosts.
    JobsBlocked,
    /// Another firewall drops connections to the router.
    PortsClosed,
    /// Another route or a name server has addresses of the job network.
    Overlap,
    /// Another program changed a kernel setting, and the daemon restored it.
    SettingRepaired,
    /// A kernel setting is wrong, and the daemon cannot change it.
    SettingWrong,
    /// The machine's AppArmor profiles attach to the programs of jobs.
    HostProfiles,
    /// A kind that a later version added.
    #[serde(other)]
    Other,
}
