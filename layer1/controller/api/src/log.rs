//! Searches of an app's log, and its router lines.

use host_api::LogLine;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A matching line, a warning about missing lines, or the end of the search.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "event", content = "data", rename_all = "lowercase")]
pub enum LogSearchEvent {
    Message(LogLine),
    /// Says which lines may be missing.
    Warning(String),
    /// The search is finished. A stream that ends without it was interrupted.
    Eof,
}

/// Whether routers write a line for each request to an app's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RouterLog {
    /// Whether routers write a line for each request to the app's log.
    pub enabled: bool,
    /// In the response to a change: which routers have not applied it, and why.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<String>,
}
