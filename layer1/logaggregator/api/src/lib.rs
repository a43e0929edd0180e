//! The metrics API of log aggregators: its types and a typed client.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod client;
mod current;
mod history;

pub use client::{Client, Error, HTTP_PORT_META, SERVICE, http_url};
pub use current::{Current, HostMetrics, JobMetrics, ProcessMetrics, RouteMetrics};
pub use history::{History, Point, Series};
pub use router_api::{LATENCY_BOUNDS_MICROS, RequestCounts, STATUS_CLASSES};
