//! Resource usage of a host and its jobs: the response of `GET /host/usage`, an extension.

use kit_ids::{AppId, JobId};
use serde::{Deserialize, Serialize};

use crate::Space;

/// The usage of a machine and its jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostUsage {
    pub cpus: u32,
    /// CPU time outside the idle and I/O wait states since the machine booted, summed over all CPUs.
    pub cpu_micros: u64,
    pub memory: Space,
    /// The file system of the data directory.
    pub disk: Space,
    /// The jobs of apps that are running, or that exited in the last ten minutes.
    pub jobs: Vec<JobUsage>,
}

/// The usage of one job. Counters start with the job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobUsage {
    pub id: JobId,
    pub app: AppId,
    /// `run` for one-off jobs without a type.
    pub process_type: String,
    /// The name, such as `web.1`; empty if it has none.
    pub name: String,
    /// The services that its ports register.
    pub services: Vec<String>,
    pub age_seconds: u64,
    pub running: bool,
    /// Whether it exited without a stop request and gets a replacement.
    pub restarted: bool,
    /// May be zero after the job has exited.
    pub cpu_micros: u64,
    /// The working set: used memory without the inactive page cache.
    pub memory_bytes: u64,
    pub memory_limit_bytes: u64,
    /// Processes that the kernel killed for lack of memory.
    pub oom_kills: u64,
}
