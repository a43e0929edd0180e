//! Decisions about scale. A [`Scaler`] observes one process type about once a second, and returns what its [`Policy`]
//! requires. [`disk`] decides when a database server grows.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

pub mod disk;
mod policy;
mod scaler;
#[cfg(test)]
mod tests;
mod traffic;
mod window;

pub use policy::{Autoscale, Policy, PolicyError};
pub use scaler::{Decision, Process, Reason, SCALE_DOWN_DELAY, Scaler, WakeReason};
pub use traffic::{Load, REPORT_LIFETIME, Report, Traffic};
