//! The history of process types and hosts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The series of one app, or of all hosts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "MetricsHistory")]
pub struct History {
    /// The interval of a point: 60 for up to 3 hours, 600 for up to 2 days, 3,600 for up to 30 days.
    pub step_seconds: u64,
    pub series: Vec<Series>,
}

/// One process type or host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "MetricsSeries")]
pub struct Series {
    /// The process type, or the host's ID.
    pub name: String,
    /// Oldest first. Intervals without data are left out, and the last one may be incomplete.
    pub points: Vec<Point>,
}

/// One interval. Hosts have only CPU, memory and jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "MetricsPoint")]
pub struct Point {
    /// The start of the interval, in seconds since the Unix epoch.
    pub time: u64,
    /// The average number of CPUs in use.
    pub cpu_cores: f32,
    /// The average, summed over the jobs.
    pub memory_bytes: u64,
    pub memory_max_bytes: u64,
    /// The average number of running jobs.
    pub jobs: f32,
    pub restarts: u64,
    pub oom_kills: u64,
    pub requests: u64,
    pub requests_4xx: u64,
    pub requests_5xx: u64,
    /// Estimated from the histogram; zero without requests.
    pub latency_p50_seconds: f32,
    pub latency_p95_seconds: f32,
    pub latency_p99_seconds: f32,
}
