//! Log drains, the cluster's log sinks, and the private networks that they may send to.

use std::collections::BTreeMap;
use std::fmt;

use kit_ids::AppId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The formats of drains. `syslog` needs a syslog URL, and the others an HTTP URL.
pub const DRAIN_FORMATS: [&str; 5] = ["syslog", "logplex", "json", "loki", "otlp"];

/// A receiver of log lines.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewDrain {
    /// With the scheme `https`, `http`, `syslog+tls` or `syslog`.
    #[schemars(extend("x-required" = true))]
    pub url: String,
    /// The default is `syslog`, `loki` or `logplex`, by the URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<host_api::DrainFormat>")]
    pub format: Option<String>,
    /// Sent with each HTTP request.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The PEM certificate to verify the receiver with, instead of the public CAs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

/// Leaves out the secrets.
impl fmt::Debug for NewDrain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewDrain").field("format", &self.format).finish_non_exhaustive()
    }
}

/// A drain without its secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Drain {
    #[schemars(extend("format" = "uuid"))]
    pub id: String,
    /// Absent for a drain of all apps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<AppId>,
    /// With `***` in place of the credentials, the path and the query.
    pub url: String,
    #[schemars(with = "host_api::DrainFormat")]
    pub format: String,
    /// Identifies the drain to its receiver. Empty for a sink.
    pub token: String,
    pub header_names: Vec<String>,
    pub has_ca: bool,
    pub created_at: Timestamp,
    /// The sum over the hosts that responded.
    pub status: host_api::DrainStatus,
    /// A sentence for each host that does not send to this drain, or whose status is missing.
    pub warnings: Vec<String>,
}

/// A drain of all apps in the form of the original's API.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Sink {
    pub id: String,
    /// Always `syslog`.
    #[schemars(extend("x-required" = true))]
    pub kind: String,
    /// Absent in events. In the stream of sinks, its absence means that the sink was deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "SinkConfig")]
    pub config: Option<serde_json::Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<Timestamp>,
}

/// Where and how a sink sends.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "it only describes `Sink::config`, which is stored as it was given")]
struct SinkConfig {
    /// With the scheme `syslog` or `syslog+tls`.
    url: String,
    /// A prefix for each line.
    #[serde(default, skip_serializing_if = "crate::wire::absent")]
    template: String,
    /// Send the IDs of apps instead of their names.
    #[serde(default, skip_serializing_if = "crate::wire::absent")]
    use_ids: bool,
    /// Accept any TLS certificate.
    #[serde(default, skip_serializing_if = "crate::wire::absent")]
    insecure: bool,
    /// Send a sequence number with each line.
    #[serde(default, skip_serializing_if = "crate::wire::absent")]
    structured_data: bool,
    /// `rfc6587` (default), `newline` or `prefixed_newline`.
    #[serde(default, skip_serializing_if = "crate::wire::absent")]
    format: String,
}

/// A private network that drains, alerts and metrics may be sent to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EgressNetwork {
    /// Such as `10.1.0.0/16`.
    #[schemars(extend("x-required" = true))]
    pub network: String,
}
