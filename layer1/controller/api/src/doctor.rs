//! The hosts of the cluster, and the findings of `flynn-host doctor`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;

use host_api::Capacity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// A member of the cluster. A host that does not respond has only its address, its state and perhaps its ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterHost {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    pub address: Ipv4Addr,
    pub state: HostState,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The number of jobs that are starting or running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jobs: Option<u64>,
    /// The capacity and reservations in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<Capacity>,
    /// In thousandths of a CPU.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu: Option<Capacity>,
    /// Its use of WireGuard: `required`, `off`, or during a switch `prepared` or `sending`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption: Option<String>,
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
}

impl ClusterHost {
    /// Its ID if that is known, or else its address.
    pub fn name(&self) -> String {
        self.id.clone().unwrap_or_else(|| self.address.to_string())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline, description = "")]
pub enum HostState {
    /// It responds and accepts jobs.
    Ready,
    /// It accepts no jobs, on an operator's request.
    Draining,
    /// It responds, but gets no jobs because discoverd does not list it.
    Unregistered,
    /// The machine is up, but its daemon is not running.
    Stopped,
    /// The machine does not respond.
    Unreachable,
}

impl fmt::Display for HostState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ready => "ready",
            Self::Draining => "draining",
            Self::Unregistered => "unregistered",
            Self::Stopped => "stopped",
            Self::Unreachable => "unreachable",
        })
    }
}

/// A key, token or session that a controller of 0.4 to 0.6 has accepted without TLS in the last 24 hours.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct PlainHttpClient {
    /// Its name in the audit log.
    pub name: String,
    /// The token's ID. The cluster key has none.
    pub token: Option<String>,
    /// The client's address at `last_used_at`.
    pub address: String,
    pub last_used_at: Timestamp,
}

/// The state of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Diagnosis {
    /// Whether all findings are notes.
    pub healthy: bool,
    pub summary: String,
    /// Ordered by severity, the worst first.
    pub findings: Vec<Finding>,
    pub checked_at: Timestamp,
}

/// One problem.
///
/// It displays as a paragraph for a terminal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The kind of problem, which never changes.
    pub code: String,
    pub severity: Severity,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// What was observed. With a host, it continues the host's name.
    pub seen: String,
    /// What the problem affects.
    pub why: String,
    /// The most likely remedy first.
    pub next: Vec<Remedy>,
}

/// The severity of a finding; the worst one is the smallest.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
#[schemars(inline, description = "")]
pub enum Severity {
    /// Something is not working.
    Critical,
    /// Redundancy or capacity is reduced, or about to be.
    Warning,
    /// No immediate action is needed.
    Note,
}

/// A command that may fix a problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Remedy {
    /// The condition under which it applies, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when: Option<String>,
    /// The host to run it on, if that matters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on: Option<String>,
    pub command: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.severity {
            Severity::Critical => "CRITICAL",
            Severity::Warning => "WARNING",
            Severity::Note => "NOTE",
        };
        let host = self.host.as_ref().map(|host| format!("{host}: ")).unwrap_or_default();
        writeln!(f, "{severity:<8}  {host}{}", self.seen)?;
        writeln!(f, "{:8}  why   {}", "", self.why)?;
        for (index, remedy) in self.next.iter().enumerate() {
            let word = if index == 0 { "next" } else { "or" };
            let when = remedy.when.as_ref().map(|when| format!("{when}: ")).unwrap_or_default();
            let on = remedy.on.as_ref().map(|host| format!("on {host}: ")).unwrap_or_default();
            writeln!(f, "{:8}  {word:<5} {when}{on}{}", "", remedy.command)?;
        }
        Ok(())
    }
}
