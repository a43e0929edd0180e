//! The load of jobs, from a router's `GET /load`. The scheduler reads it before it removes or restarts a job.

use serde::{Deserialize, Serialize};

/// The requests of one backend at one router. A job has an entry for each of its routed services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobLoad {
    pub job_id: String,
    /// Open requests, WebSockets, TCP connections and UDP flows.
    pub open: u64,
    /// Those of them that can be expected to finish: HTTP requests other than event streams.
    pub finite: u64,
    /// The time since its last response with a status below 500, or since the end of its last TCP connection on
    /// which it sent data. Null if there was none.
    pub response_age_millis: Option<u64>,
}
