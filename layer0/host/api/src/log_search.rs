//! Searching an app's log files. A host keeps no state: each request reads a bounded part of the files, and the
//! response says which range is left.

use chrono::{DateTime, Utc};
use kit_http::ClientError;
use kit_ids::AppId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::HostClient;

/// The body of `POST /host/logs/search`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogQuery {
    pub app: AppId,
    /// Selects the router's lines about the app, which have their own files, in place of the jobs' output.
    pub router: bool,
    pub range: LogRange,
    pub newest_first: bool,
    pub filter: LogFilter,
}

/// The lines between two positions, both excluded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRange {
    pub after: LogPosition,
    pub before: LogPosition,
}

/// A line's place in a host's log. No line has the sequence number 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPosition {
    pub time: DateTime<Utc>,
    pub seq: u64,
}

/// The conditions on a line, all of which must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogFilter {
    pub job: Option<String>,
    /// Empty for one-off jobs.
    pub process_type: Option<String>,
    /// Of `stdout`, `stderr` and `init`.
    pub streams: Vec<String>,
    /// Of `app` and `flynn`.
    pub sources: Vec<String>,
    /// Text that the message contains.
    pub text: String,
    /// Whether the text matches in any case.
    #[serde(default)]
    pub ignore_case: bool,
}

/// The response to a [`LogQuery`]. It can have no lines although the search is not finished.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPage {
    pub lines: Vec<LogLine>,
    /// The range of the next query, unless the search is finished.
    pub rest: Option<LogRange>,
    /// The time of the oldest line in the files.
    pub oldest: Option<DateTime<Utc>>,
    /// Whether the host is known to have deleted older lines.
    pub is_truncated: bool,
}

/// A line of an app's log.
///
/// It has the members that the log aggregator sends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LogLine {
    pub host_id: String,
    pub job_id: String,
    pub msg: String,
    pub process_type: String,
    #[schemars(extend("enum" = ["app", "flynn"]))]
    pub source: String,
    #[schemars(extend("enum" = ["stdout", "stderr", "init"]))]
    pub stream: String,
    pub timestamp: DateTime<Utc>,
}

impl LogFilter {
    /// Whether this message contains the text.
    pub fn matches(&self, message: &str) -> bool {
        message.contains(&self.text)
            || (self.ignore_case && message.to_lowercase().contains(&self.text.to_lowercase()))
    }

    /// Whether lines of this origin are selected, if they contain the text.
    pub fn selects(&self, process_type: &str, job: &str, source: &str, stream: &str) -> bool {
        self.job.as_deref().is_none_or(|wanted| wanted == job)
            && self.process_type.as_deref().is_none_or(|wanted| wanted == process_type)
            && self.sources.iter().any(|wanted| wanted == source)
            && self.streams.iter().any(|wanted| wanted == stream)
    }
}

impl HostClient {
    /// One page of a search.
    pub async fn search_log(&self, query: &LogQuery) -> Result<LogPage, ClientError> {
        self.http().post_json("/host/logs/search", query).await
    }
}
