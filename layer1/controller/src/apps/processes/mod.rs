//! Restarts of an app's jobs, and the settings of its process types.

pub(crate) mod ports;
pub(crate) mod restart;
pub(crate) mod settings;
