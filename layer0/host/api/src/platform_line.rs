//! Lines that the platform's components write into an app's log.

use kit_ids::AppId;
use serde::{Deserialize, Serialize};

/// One line of `POST /host/logs`. The host gives it the time of its arrival.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlatformLine {
    pub app: AppId,
    pub source: PlatformSource,
    /// Control characters become spaces, and the text is cut at the maximum length of a line.
    pub text: String,
}

/// The component that wrote a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PlatformSource {
    /// Deployments, scaling and the states of jobs. Only drains get these lines from the host: the
    /// controller sends them to the log aggregator itself.
    Controller,
    /// A request that a router handled.
    Router,
    /// A request that failed, or lines that the router dropped. Its stream is `stderr`.
    RouterError,
}
