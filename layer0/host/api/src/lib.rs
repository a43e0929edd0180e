//! The API of flynn-host: its types and a typed client.
//!
//! The daemon and all clients share these types of requests, answers, event streams and attach
//! frames. They are independent of how a host runs jobs and stores its state.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod active;
mod attach;
mod attachment;
mod backups;
mod callers;
mod client;
mod config;
mod confinement;
mod conflict;
mod copies;
mod credential;
mod databases;
mod drain;
mod encryption;
mod exec;
mod file;
mod floating_ip;
pub mod frame;
mod groups;
mod health;
mod job;
mod join;
mod journal;
mod layers;
mod log_search;
mod master_keys;
mod omit;
mod package;
mod peers;
mod platform_line;
mod prefix;
mod probe;
mod restart;
mod services;
mod status;
mod tags;
mod teams;
mod timestamp;
mod usage;
mod volume;
mod volume_files;
mod volume_move;
mod volume_set;
mod volume_warnings;

pub use active::{ActiveJob, Event, EventKind, JobStatus, UnknownStatus};
pub use attach::{AttachFlags, AttachReq, Offsets, SentInput, UPGRADE_PROTOCOL};
pub use attachment::{AttachError, Attachment, FrameReader, FrameWriter};
pub use backups::{BACKUP_DIR, BackupDirectory, BackupFile, HOST_SCHEME, MAX_BACKUP_FILE};
pub use callers::AllowedCallers;
pub use client::{HostClient, JobEvents, PORT};
pub use config::{
    ContainerConfig, Device, HealthCheck, INSTANCE_CHECK_TIMES_OUT, MAX_STOP_TIMEOUT, Mount,
    Nanoseconds, Port, Service, VolumeBinding,
};
pub use confinement::{DASHBOARD_SERVICE, META_CONFINED, META_PREVIEW_FORK};
pub use conflict::{ConflictKind, NetworkConflict};
pub use copies::{CopyConsent, VolumeCopies};
pub use credential::{
    Credential, CredentialChange, CredentialKey, CredentialOrder, CredentialStatus,
    HOST_API_VARIABLE, OwnHost,
};
pub use databases::{
    AttachedApps, DATABASES_SERVICE, DatabaseServer, META_SERVER_SERVICE, META_SERVER_TEAM,
};
pub use drain::{Drain, DrainFormat, DrainSet, DrainStatus, SinkFraming, SinkOptions};
pub use encryption::{
    EncryptionChange, EncryptionMode, EncryptionSeed, EncryptionStatus, MIN_WIREGUARD_MTU,
    PeerProbe, PeerStatus, WIREGUARD_PORT,
};
pub use exec::{DOWNLOAD_COMMAND, ExecRequest, UPLOAD_COMMAND};
pub use file::{InvalidFile, JobFile};
pub use floating_ip::{FloatingIp, FloatingIpSetting, FloatingIpStatus, HEALTH_CHECK_PATH};
pub use groups::{
    GROUPS_SERVICE, INSTANCE_GROUP, INSTANCE_SHORT_NAMES, JobNames, META_DOTTED_NAMES, META_GROUP,
    META_HOST_ALIAS_PREFIX, META_SHORT_NAMES, STABLE_ADDRESSES, host_in, stable_address,
};
pub use health::{HostHealth, Space};
pub use job::{
    Job, META_KEEP_PORT, META_PREDECESSOR, META_RESTARTS, META_TIME_LIMIT, Mountspec, Profile,
    Resource, ResourceKind, Resources, TIME_LIMIT_STATUS,
};
pub use join::{
    GROWTH_SERVICE, InvalidJoinToken, JOIN_PATH, JoinRequest, JoinResponse, JoinSetup, JoinToken,
    NewJoinToken,
};
pub use journal::{ChangedJobs, JobJournal};
pub use kit_artifact::Architecture;
pub use layers::{LayerCheck, LayerDamage};
pub use log_search::{LogFilter, LogLine, LogPage, LogPosition, LogQuery, LogRange};
pub use master_keys::MasterKeys;
pub use package::{PackageState, PackageStatus};
pub use peers::{InvalidKey, Peer, PeerList, PublicKey};
pub use platform_line::{PlatformLine, PlatformSource};
pub use prefix::{InvalidTemplate, PrefixTemplate};
pub use probe::{PROBE_ERROR_PREFIX, PROBE_PATH, PROBE_USER_AGENT, ProbeMode};
pub use restart::{
    HealthPolicy, RestartOn, RestartPolicy, RestartToken, SchedulerHeartbeat, UNHEALTHY_PREFIX,
};
pub use services::{is_database_alias, is_peer_name, is_platform_service};
pub use status::{
    Capacity, DiscoverdConfig, Draining, HostPort, HostResources, HostStatus, Isolation,
    MemberChange, NetworkConfig, OverlayConfig, Refusal, ResourceCheck,
};
pub use tags::parse_tags;
pub use teams::{DEFAULT_TEAM, INSTANCE_TEAM, JobOwner, META_TEAM};
pub use timestamp::Timestamp;
pub use usage::{HostUsage, JobUsage};
pub use volume::{
    StorageSpace, VOLUME_KEPT_FREE, VolumeEvent, VolumeEventKind, VolumeInfo, VolumeResize,
    VolumeResized, VolumeSpace,
};
pub use volume_files::{VOLUME_IDLE_TIMEOUT, VOLUME_UPLOAD_TIMEOUT};
pub use volume_move::{MovedVolume, VolumeCopy, VolumeCopyProgress, VolumeMove, VolumeMoveState};
pub use volume_set::{CopyPart, SnapshotReport, VolumeSet};
pub use volume_warnings::{CHANGED_DURING_COPY, WarningReader, WarningWriter, is_inconsistency};

/// The daemon's configuration file.
pub const CONFIG_FILE: &str = "/etc/flynn/host.json";
/// The daemon's default data directory.
pub const DATA_DIR: &str = "/var/lib/flynn";

/// The refusal of a second client that attaches to a job. Attach errors have no code, so this text is part of the
/// protocol.
pub const ALREADY_ATTACHED: &str = "host: job is attached";

/// Starts the error of a job that listens on another address than its health check uses. Job errors are stored as
/// text only, so this prefix is part of the protocol.
pub const WRONG_ADDRESS_PREFIX: &str = "listens on ";

/// In the exit reason of a job that was killed because its host had no memory left.
pub const HOST_OUT_OF_MEMORY: &str = "the host ran out of memory";
