//! The description of one job, which the daemon passes to its supervisor. The daemon has filled in
//! all defaults of the platform.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use kit_ids::JobId;
use kit_units::Bytes;
use serde::{Deserialize, Serialize};

/// Default size limit of each spooled stream.
pub const DEFAULT_SPOOL_BYTES: Bytes = Bytes::mib(8);

/// Everything the supervisor needs to run one job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JobSpec {
    /// The job's id; names its log lines.
    pub job_id: JobId,
    /// Existing directory, 0700 root: the supervisor puts its socket, spool and exit record here.
    pub job_dir: PathBuf,
    /// Read-only layers, bottom first: directories or mount points in the daemon's mount namespace.
    pub layers: Vec<PathBuf>,
    /// Existing directory on the job's bounded scratch file system; gets `upper`, `work` and `root`.
    pub scratch_dir: PathBuf,
    /// The user namespace; `None` runs the job with the host's user ids, which only partition
    /// `system` may have.
    pub user_namespace: Option<UserNamespace>,
    /// `NAME[:GROUP]` or numbers as the image's own accounts have them, with their further groups and, unless
    /// `env` has one, HOME. Takes the place of `uid` and `gid`; empty for those.
    #[serde(default)]
    pub user: String,
    /// User of the program, inside the namespace.
    pub uid: u32,
    /// Group of the program, inside the namespace.
    pub gid: u32,
    /// Program and arguments; the program is looked up in the environment's PATH.
    pub args: Vec<String>,
    /// The whole environment in order. Only HOME is added, as `user` says.
    pub env: Vec<(String, String)>,
    /// Directory the program starts in, created if it is missing; empty means `/`.
    pub working_dir: String,
    /// Host name inside the job; cut to 64 bytes.
    pub hostname: String,
    /// Give the program a terminal.
    pub tty: bool,
    /// Connect standard input; otherwise it is `/dev/null`.
    pub open_stdin: bool,
    /// Start the program without waiting for [`Order::Resume`](super::Order::Resume).
    #[serde(default)]
    pub resume_at_once: bool,
    /// Mounts from the job's configuration.
    #[serde(default)]
    pub mounts: Vec<ConfigMount>,
    /// Volumes: directories whose on-disk ids stay range independent.
    #[serde(default)]
    pub volumes: Vec<BindMount>,
    /// The targets of the volumes that other jobs may use at the same time.
    #[serde(default)]
    pub shared_volumes: Vec<String>,
    /// Single files such as `resolv.conf`, `hosts` and the CA bundle.
    #[serde(default)]
    pub bind_files: Vec<BindMount>,
    /// The job's configuration files, which are mounted after the volumes.
    #[serde(default)]
    pub files: Vec<FileMount>,
    pub network: NetworkSpec,
    /// Limits and the place in the cgroup trees.
    pub cgroup: CgroupSpec,
    /// Limits of the program's process.
    pub rlimits: Rlimits,
    /// The bounding set, exactly: names such as `CAP_CHOWN`.
    pub capabilities: Vec<String>,
    /// Devices beyond the always present null, zero, full, random, urandom and tty.
    #[serde(default)]
    pub devices: Vec<Device>,
    /// Paths hidden from the job, beyond the built-in list.
    #[serde(default)]
    pub masked_paths: Vec<String>,
    /// Directories made read-only, beyond the built-in list. Missing ones are created.
    #[serde(default)]
    pub readonly_paths: Vec<String>,
    /// Mount the job's own cgroups writable.
    #[serde(default)]
    pub writeable_cgroups: bool,
    /// Share the host's process ids; only without a user namespace.
    #[serde(default)]
    pub host_pid_namespace: bool,
    /// Services to register while the job runs.
    #[serde(default)]
    pub services: Vec<ServiceSpec>,
    /// The router, to which the job's connections to localhost on its ports are redirected.
    #[serde(default)]
    pub router: Option<RouterSpec>,
    /// Comma list of discoverd URLs; `None` (the wire's "none") waits for
    /// [`Order::SetDiscoverd`](super::Order::SetDiscoverd).
    #[serde(default)]
    pub discoverd: Option<String>,
    /// Metadata of every registered instance (FLYNN_APP_ID and so on).
    #[serde(default)]
    pub instance_meta: BTreeMap<String, String>,
    /// Size limit of each spooled stream; the oldest bytes are dropped first.
    #[serde(default = "default_spool")]
    pub spool_bytes: Bytes,
    /// Whether a program that prints faster than the log's limit has to wait.
    #[serde(default)]
    pub limit_log_rate: bool,
    /// Whether a client that stops reading the output blocks the program, instead of being disconnected.
    #[serde(default)]
    pub waits_for_readers: bool,
    /// How layers are passed to the overlay, as found by the daemon's probe.
    #[serde(default)]
    pub layer_method: LayerMethod,
}

impl JobSpec {
    /// Whether a service has a health check that is a command.
    pub(crate) fn has_command_checks(&self) -> bool {
        let mut checks = self.services.iter().filter_map(|service| service.check.as_ref());
        checks.any(|check| check.kind == CheckKind::Command)
    }
}

fn default_spool() -> Bytes {
    DEFAULT_SPOOL_BYTES
}

/// A range of host ids that the job's ids 0.. map to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserNamespace {
    /// Host id of the job's id 0.
    pub base: u32,
    /// How many ids; 65536, so that nobody (65534) and tty (5) are in it.
    pub size: u32,
}

/// How layers are passed to the overlay file system, newest kernel first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LayerMethod {
    /// Try each method in turn.
    #[default]
    Auto,
    /// Detached mounts by file descriptor (kernel 6.15).
    Descriptors,
    /// Attached mounts, one `lowerdir+` each (kernel 6.7).
    Paths,
    /// One option string to mount(2).
    Classic,
}

/// A mount of the job's configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigMount {
    /// Path in the container.
    pub location: String,
    /// Source on the host; ignored by file systems without one.
    pub target: String,
    #[serde(default)]
    pub writeable: bool,
    /// File system type; empty for a recursive bind mount of `target`.
    #[serde(default)]
    pub device: String,
    /// Options of the file system.
    #[serde(default)]
    pub data: String,
    /// Mount flags as of mount(2).
    #[serde(default)]
    pub flags: u64,
}

/// The file that supervisors lock while they prepare a shared volume. It is outside the volume, where no job can lock it.
pub fn volume_lock(source: &std::path::Path) -> PathBuf {
    source.with_extension("lock")
}

/// A host path made visible inside the job, id-mapped when the job has a user namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindMount {
    /// Path on the host.
    pub source: PathBuf,
    /// Path in the container; created when missing.
    pub target: String,
    pub writeable: bool,
}

/// A job's private copy of a configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileMount {
    pub bind: BindMount,
    pub mode: u32,
    /// The owner inside the job; the program's user if `None`.
    pub uid: Option<u32>,
    /// The group inside the job; the program's group if `None`.
    pub gid: Option<u32>,
    /// The source is an empty directory. A volume at its target takes its place, and is not filled from the image.
    #[serde(default)]
    pub is_directory: bool,
    /// The file is copied into such a volume, and belongs to its directory's owner by default.
    #[serde(default)]
    pub is_copy: bool,
    /// Version 0.4.0 mounted the file over the volume's, which no job has therefore seen.
    #[serde(default)]
    pub was_mounted: bool,
    /// The directory of the image that has this directory's files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layer: Option<String>,
    /// It applies to the volume at the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consent: Option<CopyConsent>,
}

/// Permits changes to a volume's copies, once for each ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyConsent {
    pub id: String,
    /// Copies replace the files that jobs have changed, except SQLite databases.
    pub overwrite: bool,
    /// The unchanged copies that a layer no longer has are deleted.
    pub delete: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NetworkSpec {
    Host,
    /// A network namespace prepared by the daemon, named by a path such as a pinned nsfs file.
    Namespace(PathBuf),
}

/// The router of the job's host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouterSpec {
    pub ip: Ipv4Addr,
    /// Its ports that are not the job's own.
    pub ports: Vec<u16>,
}

/// The job's cgroup, `/<prefix>/<partition>/<name>`, with its limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CgroupSpec {
    /// The host's folder, such as `flynn`; may hold slashes.
    pub prefix: String,
    /// `user`, `system` or `background`.
    pub partition: String,
    /// Unique per attempt: the job id.
    pub name: String,
    /// Memory limit, without swap.
    pub memory: Bytes,
    /// Most swap on top of `memory`; zero for none.
    #[serde(default)]
    pub swap: Bytes,
    /// CPU shares as of cgroup v1 (2..=262144); converted to a weight on v2.
    pub cpu_shares: u64,
    /// A hard CPU bound.
    #[serde(default)]
    pub cpu_quota: Option<CpuQuota>,
    /// Most processes and threads.
    pub pids: u64,
    /// Whether it is the dashboard, which shares the partition of builds but is killed after apps.
    #[serde(default)]
    pub is_confined: bool,
}

/// `quota` of CPU time in every `period`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CpuQuota {
    /// Microseconds of CPU time.
    pub quota_us: u64,
    /// Microseconds of wall time, commonly 100000.
    pub period_us: u64,
}

/// Resource limits of the program, (soft, hard).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rlimits {
    /// Limits of open files: RLIMIT_NOFILE.
    pub max_fd: Option<(u64, u64)>,
    /// Limits of processes and threads: RLIMIT_NPROC.
    pub max_procs: Option<(u64, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeviceKind {
    Char,
    Block,
}

/// A device the job may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// Node to make under `/dev`; empty makes none.
    #[serde(default)]
    pub path: String,
    pub kind: DeviceKind,
    /// Major number; `None` is every one.
    pub major: Option<u32>,
    /// Minor number; `None` is every one.
    pub minor: Option<u32>,
    /// Any of `r`, `w`, `m`.
    pub access: String,
    #[serde(default)]
    pub file_mode: u32,
    /// Owner of the node inside the job.
    #[serde(default)]
    pub uid: u32,
    /// Group of the node inside the job.
    #[serde(default)]
    pub gid: u32,
}

/// A service that the supervisor registers for the job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSpec {
    pub name: String,
    /// PUT the service first.
    pub create: bool,
    /// The protocol: `tcp` or `udp`.
    pub proto: String,
    /// `ip:port` others reach it at; checks connect there too.
    pub addr: String,
    /// Registered at once when `None`.
    #[serde(default)]
    pub check: Option<HealthCheck>,
    /// Without a check of its own, it is registered only when the job's other services have passed theirs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits_for_checks: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckKind {
    /// The port accepts connections, and then the command in the job ends with status 0.
    Command,
    /// A connection is enough.
    Tcp,
    /// A GET with the expected answer.
    Http,
    /// As http over TLS; asked of the daemon.
    Https,
}

/// A health check with its defaults filled in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    /// tcp, http or https.
    pub kind: CheckKind,
    /// Between checks; 2 s.
    pub interval: Duration,
    /// Consecutive results that change the status; 2.
    pub threshold: u32,
    /// Kill the job when it is down.
    pub kill_down: bool,
    /// How long after the start `kill_down` has no effect; 10 s.
    pub start_timeout: Duration,
    pub path: String,
    /// Host header of the request.
    pub host: String,
    /// Text that must occur in the first 5120 bytes; empty for any.
    pub expect_text: String,
    /// Expected status; 200 by default.
    pub expect_status: u16,
    /// Program and arguments of a `Command`.
    #[serde(default)]
    pub command: Vec<String>,
    /// Timeout of one check; 10 s, or 30 s for a `Command`.
    #[serde(default)]
    pub timeout: Duration,
    /// A `Command` does not wait for the port, and one success makes the service healthy.
    #[serde(default)]
    pub standalone: bool,
    /// Between the runs of a `Command` until its first success; 1 s if `None`.
    #[serde(default)]
    pub start_interval: Option<Duration>,
    /// Additional headers of the request.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// After the first success, a connection is enough.
    #[serde(default)]
    pub startup_only: bool,
    /// The app's domains, for a request without `host`; may be empty.
    #[serde(default)]
    pub default_hosts: Vec<String>,
    /// Until a `Tcp` check has passed once, it sends the request that `path` and `headers` describe.
    #[serde(default)]
    pub probe: Option<ProbeMode>,
}

/// What passes a startup probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProbeMode {
    /// Any response does, and so does a process that turns out not to speak HTTP.
    Optional,
    /// Only a status below 500, or 503, does.
    Required,
}

impl HealthCheck {
    /// A check of `kind` with the defaults of the wire.
    pub fn new(kind: CheckKind) -> Self {
        Self {
            kind,
            interval: Duration::from_secs(2),
            threshold: 2,
            kill_down: false,
            start_timeout: Duration::from_secs(10),
            path: "/".to_owned(),
            host: String::new(),
            expect_text: String::new(),
            expect_status: 200,
            command: Vec::new(),
            timeout: Duration::from_secs(if kind == CheckKind::Command { 30 } else { 10 }),
            standalone: false,
            start_interval: None,
            headers: BTreeMap::new(),
            startup_only: false,
            default_hosts: Vec::new(),
            probe: None,
        }
    }
}
