//! Request counters of a router: the response of its `GET /counters`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The upper bounds of the latency buckets, in microseconds. One more bucket holds all slower requests.
pub const LATENCY_BOUNDS_MICROS: [u64; 13] = [
    1_000, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    5_000_000, 10_000_000, 30_000_000,
];
pub const LATENCY_BUCKETS: usize = LATENCY_BOUNDS_MICROS.len() + 1;

/// The names of the status classes, in the order of [`RequestCounts::by_class`].
pub const STATUS_CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

/// What one router process has counted since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouterCounters {
    /// Random, and different after each restart.
    pub instance: String,
    /// All HTTP routes, including those without requests.
    pub routes: Vec<RouteCounters>,
}

/// The requests of one route on one router.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteCounters {
    /// The route's ID, without the prefix `http/`.
    pub route: String,
    /// The ID of the route's app; empty if it has none.
    pub app: String,
    pub service: String,
    /// How long the router has counted this route's requests.
    pub age_seconds: u64,
    pub requests: RequestCounts,
    /// The counted requests without a complete response: their client gave up before the headers, or the backend's
    /// body broke off.
    pub incomplete: u64,
    /// Requests that have now been waiting for their response headers for some seconds. They are not counted yet.
    pub hanging: u64,
}

/// Requests, counted when the response headers are ready.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RequestCounts {
    /// By status class, 1xx to 5xx. The router's own responses are included.
    pub by_class: [u64; STATUS_CLASSES.len()],
    /// By the time until the response headers, in the buckets of `flynn_http_request_duration_seconds`. Not cumulative:
    /// each request is in one bucket.
    ///
    /// See [`LATENCY_BOUNDS_MICROS`].
    pub by_latency: [u64; LATENCY_BUCKETS],
    pub latency_sum_micros: u64,
}

impl RequestCounts {
    pub fn total(&self) -> u64 {
        self.by_class.iter().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Requests with status 4xx.
    pub fn client_errors(&self) -> u64 {
        self.by_class[3]
    }

    /// Requests with status 5xx.
    pub fn failed(&self) -> u64 {
        self.by_class[4]
    }
}
