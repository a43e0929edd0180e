//! What reports on apps and on the platform: logs, drains, metrics, alerts and diagnoses.

pub(crate) mod activity;
pub(crate) mod alerts;
pub(crate) mod doctor;
pub(crate) mod drains;
pub(crate) mod log_search;
pub(crate) mod metrics;
pub(crate) mod unsafe_apps;
