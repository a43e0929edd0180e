//! Searches of an app's log, and its router lines.

use host_api::LogLine;
use serde::{Deserialize, Serialize};

/// An event of `GET /apps/A/log/search`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", content = "data", rename_all = "lowercase")]
pub enum LogSearchEvent {
    Message(LogLine),
    /// Says which lines may be missing.
    Warning(String),
    /// The search is finished. A stream that ends without it was interrupted.
    Eof,
}

/// The body of `GET` and `PUT /apps/A/log/router`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouterLog {
    /// Whether routers write a line for each request to the app's log.
    pub enabled: bool,
    /// In the response to a change: which routers have not applied it, and why.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<String>,
}
