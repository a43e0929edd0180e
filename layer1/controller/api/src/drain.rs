//! Log drains, the cluster's log sinks, and the private networks that they may send to.

use std::collections::BTreeMap;
use std::fmt;

use kit_ids::AppId;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The formats of drains. `syslog` needs a syslog URL, and the others an HTTP URL.
pub const DRAIN_FORMATS: [&str; 5] = ["syslog", "logplex", "json", "loki", "otlp"];

/// The body of `POST /apps/A/drains` and `POST /drains`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NewDrain {
    pub url: String,
    /// One of [`DRAIN_FORMATS`]. The default is `syslog`, `loki` or `logplex`, by the URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<String>,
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Drain {
    pub id: String,
    /// `None` for a drain of all apps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<AppId>,
    /// With `***` in place of the credentials, the path and the query.
    pub url: String,
    pub format: String,
    /// Identifies the drain to its receiver.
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
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sink {
    pub id: String,
    /// Always `syslog`.
    pub kind: String,
    /// Absent in events. In the stream of sinks, its absence means that the sink was deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<serde_json::Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<Timestamp>,
}

/// The body of `POST /egress/networks`: a private network that users' addresses may be in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EgressNetwork {
    /// Such as `10.1.0.0/16`.
    pub network: String,
}
