//! How a job's program runs: arguments, environment, mounts, ports, permissions.

use std::collections::BTreeMap;
use std::time::Duration;

use kit_http::null_as_default;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::omit::empty;

/// The maximum time between SIGTERM and SIGKILL.
pub const MAX_STOP_TIMEOUT: Duration = Duration::from_secs(900);

/// Metadata of an instance whose health check fails only by timeouts. It stays registered, because it may only be busy.
/// Routers and DNS use it only if all instances of the service have this key.
pub const INSTANCE_CHECK_TIMES_OUT: &str = "FLYNN_CHECK_TIMES_OUT";

const MAX_CHECK_HEADERS: usize = 16;
const MAX_CHECK_HEADER_BYTES: usize = 4096;

/// How a job's program runs. Everything may be left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerConfig {
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub args: Vec<String>,
    /// Give the program a terminal.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub tty: bool,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub stdin: bool,
    /// Kept for old clients.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub data: bool,
    /// Environment of the program.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub env: BTreeMap<String, String>,
    /// Directories of the host; for partition `system` only.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub mounts: Vec<Mount>,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub volumes: Vec<VolumeBinding>,
    /// An extension: directories that the job cannot write to, unless they are in one of its volumes.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub read_only_paths: Vec<String>,
    /// Ports the program listens on.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub ports: Vec<Port>,
    /// Where the program starts.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub working_dir: String,
    /// User of the program.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    /// Group of the program.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gid: Option<u32>,
    /// An extension: `NAME[:GROUP]` or numbers, looked up in the image's `/etc/passwd` and `/etc/group`. Takes
    /// the place of `uid` and `gid`.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub user: String,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub host_network: bool,
    /// Use the host's process ids.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub host_pid_namespace: bool,
    /// Output goes to the attached client only, not into the log.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub disable_log: bool,
    /// The job's capabilities, with or without `CAP_`; the defaults when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub linux_capabilities: Option<Vec<String>>,
    /// Devices the job may use.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub allowed_devices: Vec<Device>,
    /// Devices that get a node in `/dev`.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub auto_created_devices: Vec<Device>,
    /// Make the job's cgroups writable.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub writeable_cgroups: bool,
    /// An extension: the job registers itself in discoverd, through its host's registration proxy.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub register: bool,
    /// An extension: how long the program has to end after SIGTERM before it is killed; zero means
    /// 30 s. At most [`MAX_STOP_TIMEOUT`].
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub stop_timeout: Nanoseconds,
    /// An extension: the signal that asks the program to end, such as `SIGQUIT`; empty means SIGTERM.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub stop_signal: String,
    /// An extension: files that are mounted after the volumes. The host reports them without their content.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub files: Vec<crate::JobFile>,
    /// An extension: a service that the job is registered in with port 0, for a health check without a port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<Service>,
}

impl ContainerConfig {
    /// The services in which the host registers the job.
    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.ports.iter().filter_map(|port| port.service.as_ref()).chain(&self.service)
    }
}

/// A mount from the host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Mount {
    /// Path in the container.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub location: String,
    /// Source on the host.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub target: String,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub writeable: bool,
    /// File system type; empty for a bind mount.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub device: String,
    /// Options of the file system.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub data: String,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub flags: u64,
}

/// A volume of the job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeBinding {
    /// Path in the container.
    #[serde(deserialize_with = "null_as_default")]
    pub target: String,
    #[serde(deserialize_with = "null_as_default")]
    pub volume: String,
    #[serde(deserialize_with = "null_as_default")]
    pub writeable: bool,
    /// Destroy the volume when the job ends.
    #[serde(deserialize_with = "null_as_default")]
    pub delete_on_stop: bool,
    /// Other jobs may use the volume at the same time.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub shared: bool,
}

/// A port the program listens on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Port {
    /// The number; zero lets the host choose.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub port: u16,
    /// The protocol: `tcp` or `udp`.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub proto: String,
    /// What to register while the port answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<Service>,
}

/// The registration of a port in service discovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Service {
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub name: String,
    /// Create the service first.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub create: bool,
    /// Register only while this check passes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<HealthCheck>,
}

/// Decides when a job receives requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HealthCheck {
    /// `tcp`, `http`, `https` or `command`.
    #[serde(rename = "type", deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub kind: String,
    /// Nanoseconds from one check to the next.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub interval: Nanoseconds,
    /// Consecutive results that change the status.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub threshold: u32,
    /// Kill the job when it is down.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub kill_down: bool,
    /// Nanoseconds that `kill_down` waits at first.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub start_timeout: Nanoseconds,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub path: String,
    /// Host header of the request.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub host: String,
    /// Text that the response must contain.
    #[serde(rename = "match", deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub expect_text: String,
    /// The status that counts as healthy.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub status: u16,
    /// For the type `command`: it runs in the job once the port accepts connections. Status 0 is healthy.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub command: Vec<String>,
    /// Nanoseconds that one check may take; 0 means 10 seconds, or 30 for the type `command`.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub timeout: Nanoseconds,
    /// For the type `command`: as in Docker, it does not wait for the port, and one success makes the job healthy.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub standalone: bool,
    /// For the type `command`: nanoseconds between checks until the first success; 0 means one second.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub start_interval: Nanoseconds,
    /// Additional headers of the request. Viewers get only their names.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub headers: BTreeMap<String, String>,
    /// For the types `http` and `https`: after the first success, the port only has to accept connections.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub startup_only: bool,
    /// The Host headers to try if `host` is empty. The controller sets them for schedulers, from the app's routes.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub default_hosts: Vec<String>,
    /// For the type `tcp`: a starting job must also respond to one HTTP request. The controller sets it for schedulers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probe: Option<crate::ProbeMode>,
}

impl HealthCheck {
    /// Checks that the headers can be written into a request unescaped.
    ///
    /// # Errors
    /// A message that contains no header value.
    pub fn validate_headers(&self) -> Result<(), String> {
        if self.headers.len() > MAX_CHECK_HEADERS {
            return Err(format!("too many headers: expected at most {MAX_CHECK_HEADERS}"));
        }
        let is_token =
            |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        for (name, value) in &self.headers {
            let is = |other: &str| name.eq_ignore_ascii_case(other);
            if name.len() + value.len() > MAX_CHECK_HEADER_BYTES {
                return Err(format!("a header is longer than {MAX_CHECK_HEADER_BYTES} bytes"));
            } else if name.is_empty() || !name.bytes().all(is_token) {
                return Err("invalid header name: expected a name such as X-Api-Key".to_owned());
            } else if is("host") {
                return Err(format!("invalid header {name}: set the check's host instead"));
            } else if is("content-length") || is("transfer-encoding") {
                return Err(format!("invalid header {name}: the request has no body"));
            } else if !value.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic()) {
                return Err(format!(
                    "invalid value of the header {name}: expected printable ASCII"
                ));
            }
        }
        Ok(())
    }
}

/// A duration in JSON: an integer of nanoseconds.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(transparent)]
#[schemars(inline, description = "")]
pub struct Nanoseconds(pub i64);

impl Nanoseconds {
    /// As a duration; negative values count as zero.
    pub fn duration(self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0).unwrap_or(0))
    }
}

impl From<Duration> for Nanoseconds {
    fn from(span: Duration) -> Self {
        Self(i64::try_from(span.as_nanos()).unwrap_or(i64::MAX))
    }
}

/// A device the job may use. A number of -1 stands for all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Device {
    /// 99 (`c`) or 98 (`b`).
    #[serde(rename = "type")]
    pub kind: u32,
    /// Path of the node; no node is created when empty.
    pub path: String,
    pub major: i64,
    pub minor: i64,
    /// Any of `r`, `w`, `m`.
    pub permissions: String,
    pub file_mode: u32,
    /// Owner of the node.
    pub uid: u32,
    /// Group of the node.
    pub gid: u32,
    /// Allow rather than deny.
    pub allow: bool,
}
