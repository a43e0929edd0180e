//! The current values of all metrics. Counters are cumulative: they continue across restarts of jobs, routers and
//! host daemons, and all aggregators report the same totals.

use host_api::Space;
use kit_ids::{AppId, JobId};
use router_api::RequestCounts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The whole cluster. Deleted routes and process types without jobs remain for up to two hours.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Current {
    pub processes: Vec<ProcessMetrics>,
    pub routes: Vec<RouteMetrics>,
    /// The hosts that responded.
    pub hosts: Vec<HostMetrics>,
    /// The IDs of registered hosts that did not respond, or whose version reports no usage.
    pub missing_hosts: Vec<String>,
    /// The same for routers, by address.
    pub missing_routers: Vec<String>,
    /// Process types and hosts without history, because its limit is reached.
    pub series_dropped: u64,
}

/// One process type of an app.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ProcessMetrics {
    pub app: AppId,
    /// `run` for one-off jobs.
    pub process_type: String,
    /// The counter of CPU time.
    pub cpu_seconds: f64,
    /// The counter of jobs that exited without a stop request and were replaced.
    pub restarts: u64,
    /// The counter of processes that were killed for lack of memory.
    pub oom_kills: u64,
    /// Only the jobs that are running now.
    pub jobs: Vec<JobMetrics>,
}

impl ProcessMetrics {
    pub fn cpu_cores(&self) -> f64 {
        self.jobs.iter().fold(0.0, |sum, job| sum + job.cpu_cores)
    }

    pub fn memory_bytes(&self) -> u64 {
        self.jobs.iter().map(|job| job.memory_bytes).sum()
    }

    pub fn memory_limit_bytes(&self) -> u64 {
        self.jobs.iter().map(|job| job.memory_limit_bytes).sum()
    }
}

/// The current usage of one running job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct JobMetrics {
    pub id: JobId,
    /// The name, such as `web.1`; empty if it has none.
    pub name: String,
    pub host: String,
    /// CPUs in use, averaged over the last 15 to 30 seconds.
    pub cpu_cores: f64,
    /// The working set: used memory without the inactive page cache.
    pub memory_bytes: u64,
    pub memory_limit_bytes: u64,
}

/// The counters of one HTTP route, summed over all routers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteMetrics {
    /// The route's ID, without the prefix `http/`.
    pub route: String,
    pub app: Option<AppId>,
    pub requests: RequestCounts,
}

/// The usage of a whole machine.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HostMetrics {
    pub id: String,
    pub cpus: u32,
    /// The counter of busy CPU time since the machine booted.
    pub cpu_seconds: f64,
    /// CPUs in use, averaged over the last 15 to 30 seconds.
    pub cpu_cores: f64,
    pub memory: Space,
    /// The file system of the data directory.
    pub disk: Space,
    /// The number of running jobs.
    pub jobs: u64,
}
