//! Drains: receivers outside the platform to which a host sends log lines. ADR 26 explains the design.

use std::collections::BTreeMap;
use std::fmt;

use kit_ids::AppId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::omit::empty;

/// All drains of the cluster. `PUT /host/drains` replaces a host's set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DrainSet {
    pub drains: Vec<Drain>,
    /// The addresses that drains may connect to.
    pub egress: kit_egress::Policy,
    /// The names of the apps whose lines are drained. A missing name is taken from the line's job.
    pub app_names: BTreeMap<AppId, String>,
}

/// One receiver of an app's lines, or of all lines.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Drain {
    pub id: String,
    /// `None` for all apps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<AppId>,
    pub format: DrainFormat,
    /// This value may contain credentials.
    pub url: String,
    /// Identifies the drain to its receiver: `d.UUID`.
    #[serde(skip_serializing_if = "empty")]
    pub token: String,
    /// Additional headers of HTTP requests, such as an API key.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// PEM certificates that are trusted instead of the system's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// With [`DrainFormat::Syslog`]: accept any TLS certificate.
    #[serde(skip_serializing_if = "empty")]
    pub insecure: bool,
    /// With [`DrainFormat::Syslog`]: send the format of cluster sinks instead of Heroku's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sink: Option<SinkOptions>,
    /// Earlier lines are not sent. With the zero time, a host starts when it receives the drain.
    pub created_at: Timestamp,
}

impl Drain {
    /// The drain for a cluster sink of kind `syslog`.
    pub fn from_sink(id: &str, config: &serde_json::Value) -> Result<Self, serde_json::Error> {
        #[derive(Deserialize)]
        struct Config {
            url: String,
            #[serde(default)]
            insecure: bool,
            #[serde(flatten)]
            options: SinkOptions,
        }
        let Config { url, insecure, options } = Config::deserialize(config)?;
        Ok(Self { id: id.to_owned(), url, insecure, sink: Some(options), ..Self::default() })
    }
}

/// Leaves out the fields that may contain secrets.
impl fmt::Debug for Drain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Drain");
        fields.field("id", &self.id).field("app", &self.app).field("format", &self.format);
        fields.finish_non_exhaustive()
    }
}

/// What a drain sends. `syslog` needs a `syslog://` or `syslog+tls://` URL, the others `http://` or `https://`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DrainFormat {
    #[default]
    Syslog,
    Logplex,
    Json,
    Loki,
    Otlp,
    /// A format of a newer version: only this drain fails.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// The options of a cluster sink, with the original's names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SinkOptions {
    /// A [`PrefixTemplate`](crate::PrefixTemplate).
    #[serde(skip_serializing_if = "empty")]
    pub template: String,
    /// Send the app's ID instead of its name.
    #[serde(skip_serializing_if = "empty")]
    pub use_ids: bool,
    /// Send `[flynn seq="N"]`.
    #[serde(skip_serializing_if = "empty")]
    pub structured_data: bool,
    pub format: SinkFraming,
}

/// How a cluster sink separates messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SinkFraming {
    /// Each message follows its length.
    #[default]
    #[serde(alias = "")]
    Rfc6587,
    Newline,
    /// Like `Newline`, with the prefix before the header instead of before the text.
    PrefixedNewline,
}

/// The state of a drain on one host, or the sum over several hosts.
///
/// `GET /host/drains` omits drains that never had a line there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DrainStatus {
    #[schemars(extend("format" = "uuid"))]
    pub id: String,
    pub sent_lines: u64,
    /// Lines that were rotated away before they were sent, or that the receiver rejected.
    pub dropped_lines: u64,
    /// Lines that are waiting to be sent.
    pub lag_lines: u64,
    /// The age of the oldest waiting line.
    pub lag_seconds: u64,
    /// Whether the latest attempt to send failed.
    pub failing: bool,
    /// Remains after the drain has recovered. Contains no part of the URL but its host and port.
    pub last_error: Option<String>,
    pub last_error_at: Option<Timestamp>,
    pub last_sent_at: Option<Timestamp>,
}

impl DrainStatus {
    /// Adds the status of the same drain on another host.
    pub fn merge(&mut self, other: &Self) {
        self.sent_lines += other.sent_lines;
        self.dropped_lines += other.dropped_lines;
        self.lag_lines += other.lag_lines;
        self.lag_seconds = self.lag_seconds.max(other.lag_seconds);
        if (other.failing, other.last_error_at) > (self.failing, self.last_error_at) {
            self.last_error.clone_from(&other.last_error);
            self.last_error_at = other.last_error_at;
        }
        self.failing |= other.failing;
        self.last_sent_at = self.last_sent_at.max(other.last_sent_at);
    }
}
