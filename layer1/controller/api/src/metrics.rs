//! An app's current metrics, and the push of all metrics to an OTLP receiver.

use std::collections::BTreeMap;

use kit_ids::AppId;
use logaggregator_api::{ProcessMetrics, RequestCounts};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The longest history that can be requested: 30 days.
pub const MAX_HISTORY_SECONDS: u64 = 30 * 24 * 3600;

/// The current values of one app.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AppMetrics {
    pub id: AppId,
    pub name: String,
    pub processes: Vec<ProcessMetrics>,
    pub routes: Vec<RouteRequests>,
    /// The number of hosts that did not report. Their jobs are missing.
    pub missing_hosts: usize,
}

/// The request counters of one HTTP route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RouteRequests {
    #[schemars(extend("format" = "uuid"))]
    pub id: String,
    /// The domain, and the path unless it is `/`.
    pub name: String,
    pub requests: RequestCounts,
}

/// What the values of counters and histograms mean in OTLP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline, description = "")]
pub enum Temporality {
    /// The increase since the previous push.
    #[default]
    Delta,
    /// The increase since a fixed start time.
    Cumulative,
}

/// An OTLP/HTTP receiver for all metrics.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct MetricsPushSettings {
    /// With its path, usually `/v1/metrics`.
    #[schemars(extend("x-required" = true))]
    pub url: String,
    pub headers: BTreeMap<String, String>,
    /// The receiver's CA certificate as PEM, if the system does not trust it.
    pub ca: Option<String>,
    /// By default `delta`.
    pub temporality: Temporality,
    /// From 10 to 600; by default 60.
    pub interval_seconds: u32,
}

impl Default for MetricsPushSettings {
    fn default() -> Self {
        Self {
            url: String::new(),
            headers: BTreeMap::new(),
            ca: None,
            temporality: Temporality::default(),
            interval_seconds: 60,
        }
    }
}

impl std::fmt::Debug for MetricsPushSettings {
    /// The URL and the headers stay out of logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MetricsPushSettings").finish_non_exhaustive()
    }
}

/// The settings of the push without their secrets, and its state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MetricsPush {
    /// Without credentials, path and query.
    pub url: String,
    pub header_names: Vec<String>,
    pub temporality: Temporality,
    pub interval_seconds: u32,
    /// The end of the last successful push.
    pub pushed_at: Option<Timestamp>,
    /// The number of data points in that push.
    pub points: u64,
    /// The number of pushes that have failed since.
    pub failures: u64,
    /// Remains after the push has recovered.
    pub last_error: Option<String>,
    pub last_error_at: Option<Timestamp>,
}
