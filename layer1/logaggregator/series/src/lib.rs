//! The history of metrics in rings of fixed size. Times are seconds since the Unix epoch.
#![forbid(unsafe_code)]

mod bytes;
mod point;
mod ring;
mod store;

pub use bytes::DecodeError;
pub use point::{LATENCY_BUCKETS, LatencyBounds, Point, Sample};
pub use store::{Key, MAX_SERIES, Store, step_for};
