//! Wire types of the controller and its typed client.
//!
//! The types are what stands in requests, answers and event streams; the
//! server and every client share them. [`JobBuilder`] turns a release into what a host is asked to
//! run, the same way for everybody who starts jobs. Nothing here knows how the controller stores
//! anything.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod accounts;
mod alert;
mod any_operation;
mod app;
mod app_info;
mod app_setup;
mod app_status;
mod architecture;
mod artifact;
mod artifact_build;
mod audit;
mod authorize;
mod backup;
mod backup_schedule;
mod backup_setup;
mod blob_storage;
mod build;
mod build_deployment;
mod build_variables;
mod client;
mod cluster_key;
pub mod command_text;
mod compose;
mod compose_link;
mod compose_source;
mod consent;
mod creation;
mod dashboard;
mod database;
mod database_engine;
mod deployment;
mod doctor;
mod domain;
mod drain;
pub mod duration;
mod encryption;
pub mod env_file;
mod event;
mod exec;
pub mod export;
mod failure;
pub mod files;
mod finding;
mod forge;
mod formation;
mod git_location;
mod group;
mod hold;
pub mod host_aliases;
mod incremental_backup;
mod job;
mod job_builder;
mod kept_copy;
mod limit_text;
mod limits;
mod log;
mod maintenance;
pub mod managed_variables;
mod metrics;
mod move_progress;
mod names;
mod operation;
mod port;
mod process_settings;
mod quota;
pub mod references;
mod release;
mod release_change;
mod resource;
pub mod resource_variables;
mod restart;
mod restart_after;
mod restart_policy;
mod restore;
mod rollback;
mod route_check;
mod route_move;
mod run_settings;
mod scaling;
mod scaling_text;
mod schedule;
mod scheduler;
mod server_name;
mod service;
mod shared_database;
mod shared_variable;
mod shared_volume;
mod ssh;
mod sso;
mod stopped_copy;
mod team_server;
mod transfer;
mod trust;
pub mod tunnel;
mod variable_name;
mod variables;
mod version;
mod volume;
mod volume_move;
mod volume_name;
mod wildcard;
mod wire;
pub mod write_only;

pub use accounts::{
    AppAccess, AppMove, CallerKind, Credential, ExposedDatabase, Grant, GrantUpdate, Invitation,
    InvitationAcceptance, InvitationCode, InvitationDetails, IssuedInvitation, IssuedToken, Login,
    MIN_PASSWORD_LENGTH, MovedApp, NewInvitation, NewTeam, NewToken, OtherCredentials,
    PasswordChange, PasswordProof, REASON_RESTORABLE_DATABASES, REASON_TOTP_REQUIRED,
    REASON_UNVERIFIED_USER, RecoveryCodes, RemovedRole, Team, Token, TotpCode, TotpEnrollment,
    User, Whoami,
};
pub use alert::{
    Alert, AlertChannel, AlertChannelType, AlertChannelUpdate, AlertMessage, AlertStatus,
    NewAlertChannel,
};
pub use any_operation::AnyOperation;
pub use app::{
    App, AppDeletion, AppDeletionEvent, AppGarbageCollection, AppGarbageCollectionEvent,
    AppRelease, AppUpdate, DEFAULT_TEAM, META_DATABASE, META_DATABASE_OF, META_DATABASE_REMOVED,
    META_DEPLOY_BATCH_SIZE, META_GC_MAX_INACTIVE, META_PREVIEW_FORK, META_PREVIEW_OF,
    META_PROVIDER, META_STARTUP_PROBE, META_SYSTEM_APP, META_SYSTEM_CONFINED, META_SYSTEM_CRITICAL,
    META_SYSTEM_UPDATING, Strategy, USER_META, valid_app_name,
};
pub use app_info::{
    AppInfo, AppRename, DependentRoute, NewName, ProcessSummary, ResourceSummary, RouteSummary,
};
pub use app_setup::{AppSetup, PROJECT_PATH};
pub use app_status::{
    AppProblem, AppState, AppStatus, AppStatusFilter, AppStatusList, ProblemKind,
};
pub use architecture::ArchitectureMismatch;
pub use artifact::{Artifact, ArtifactType, META_BLOBSTORE, META_SYSTEM_IMAGE};
pub use artifact_build::{
    ArtifactInput, ArtifactSource, BUILD_CONTEXT_TIMEOUT, BaseImage, BuildContext, BuildQueue,
    MAX_BUILD_CONTEXT, REGISTRY_AUTH,
};
pub use audit::{AuditEntry, AuditFilter, AuditVerification};
pub use authorize::{Action, Authorization, AuthorizeRequest, Requester, plain_http_refusal};
pub use backup::{BackupOutcome, BackupStatus, ClusterBackup};
pub use backup_schedule::{BackupSchedule, BackupScheduleUpdate, BackupSettings};
pub use backup_setup::{BackupSetupRequest, CONTINUOUS_BACKUP_PROCESS};
pub use blob_storage::{BlobStorage, BlobStorageUpdate, BlobUsage};
pub use build::{
    BUILD_HEADER, Build, BuildClaim, BuildInput, BuildKind, BuildOutcome, BuildOutput, BuildReport,
    BuildState, ClearedCache, DeployKey, FetchedCommit, GitCredential, GitSource,
    MAX_BUILD_ARCHIVE, NewBuild, NewPush, PushClaim,
};
pub use build_deployment::{
    AppSource, BuildDeployment, BuildResult, BuildSettings, BuildStep, DeclaredRoute, META_GIT_URL,
    META_IMAGE_SOURCE, NewBuildDeployment, SourceKind,
};
pub use build_variables::BuildVariables;
pub use client::{
    BuildOutputStream, Client, Denial, DeployRefusal, EventStream, EventsFrom, Followed,
    FormationStream, JsonScanner,
};
pub use cluster_key::{ClusterKey, ClusterKeyRotation, ClusterKeyStatus, IssuedClusterKey};
pub use compose::{
    ComposeAction, ComposeChange, ComposeChangeKind, ComposeDefinition, ComposeDeletion,
    ComposeDomain, ComposeFile, ComposeGoal, ComposeImport, ComposeImportStart, ComposeMessage,
    ComposeOffer, ComposeOperation, ComposePlan, ComposeProject, ComposeRequest, ComposeRevision,
    ComposeSelection, ComposeService, ComposeServiceKind, ComposeSource, ComposeStep,
    DeletedComposeProject, MAX_COMPOSE_REQUEST, Template,
};
pub use compose_link::{ComposeLink, META_COMPOSE_LINK};
pub use compose_source::{CatalogEntry, CatalogLinks, SourceDifference};
pub use consent::{Consent, ConsentRequired, NewConsent, Risk, UnsafeApp};
pub use creation::{
    AppCreation, AppDescription, CloneRequest, CloneSetting, DescribedDatabase, DescribedDrain,
    META_CREATED_FROM, RestoreOrigin,
};
pub use dashboard::{
    DASHBOARD_APP, DASHBOARD_URL_VARIABLE, Dashboard, FirstAdmin, REASON_ADMIN_EXISTS, SetupLink,
};
pub use database::{
    BaseBackup, DatabaseBackups, DatabaseChange, DatabaseCluster, DatabaseRestore,
    DatabaseRestoreRequest, DatabaseServer, RestoreDrill, ServerBackups,
};
pub use database_engine::DatabaseEngine;
pub use deployment::{
    CancelDeployment, Cancellation, Deployment, DeploymentEvent, DeploymentRequests,
    DeploymentStatus, REASON_DEPLOY_IN_PROGRESS, Replacement,
};
pub use doctor::{ClusterHost, Diagnosis, Finding, HostState, PlainHttpClient, Remedy, Severity};
pub use domain::{ClusterCertificate, DomainMigration, DomainMigrationEvent, DomainStatus};
pub use drain::{DRAIN_FORMATS, Drain, EgressNetwork, NewDrain, Sink};
pub use encryption::{
    ENCRYPTION_COVERAGE, EncryptionState, EncryptionStatus, READS_ENCRYPTED_SECRETS,
};
pub use event::{Event, EventFilter, EventType};
pub use exec::{CopyDirection, NewCopy, NewExec};
pub use failure::{
    FailedJob, Failure, FailureKind, OUT_OF_MEMORY, PRUNED_COMMAND_HINT, error_line, is_error_line,
    is_out_of_memory_line,
};
pub use finding::{BuildFinding, META_FINDINGS, META_SOURCE_FINDINGS};
pub use forge::{
    ConnectedForge, DEPLOY_HOOK_HEADER, DeliveryOutcome, DeployHook, DeployHookBuild,
    DeployHookUrl, DisconnectedForge, ForgeAccess, ForgeDelivery, ForgeLink, ForgeLinkUpdate,
    ForgeSetup, ForgeType, GitHubApp, GitHubAppCode, GitHubAppManifest, GitHubRepository,
    MAX_WEBHOOK_BYTES, NewForgeLink, NewGitHubApp, Preview, PreviewApproval, PreviewState,
};
pub use formation::{
    DeprecatedScale, ExpandedFormation, Formation, MAX_PROCESS_COUNT, ProcessCounts, ProcessTags,
    ScaleRequest, ScaleState,
};
pub use git_location::{GitLocation, LocationConflict};
pub use group::{
    Group, GroupMember, InvalidShortName, MAX_GROUP_MEMBERS, MAX_SHORT_NAMES, Membership,
    MembershipChange, MembershipUpdate, NewGroup, short_name,
};
pub use hold::{CONTINUOUS_BACKUP_APP, CONTINUOUS_BACKUP_KEEP_DAYS, Hold};
pub use host_aliases::{HostAliasesChange, MAX_HOST_ALIASES};
pub use incremental_backup::{
    BackupFrequency, BackupOverview, BackupPolicy, BackupRepository, BackupResult,
};
pub use job::{
    Job, JobState, JobUuid, NewJob, Partition, SCHEDULER_TURN, SchedulerTurn, WaitReason,
};
pub use job_builder::{
    BuildJobError, JobBuilder, META_APP, META_APP_NAME, META_FETCH, META_FORMATION, META_NAME,
    META_PREFIX, META_RELEASE, META_TYPE, is_platform_job_meta, reserved, with_defaults,
};
pub use kept_copy::{KeptCopy, KeptReason, PurgeRequest};
pub use limit_text::{Limit, LimitError, parse_limit};
pub use limits::{LimitTooLow, limits_too_low};
pub use log::{LogSearchEvent, RouterLog};
pub use maintenance::{
    AppMaintenance, MAX_MAINTENANCE_PAGE, MaintenanceUpdate, RouterConfirmation,
};
pub use metrics::{
    AppMetrics, MAX_HISTORY_SECONDS, MetricsPush, MetricsPushSettings, RouteRequests, Temporality,
};
pub use move_progress::MoveProgress;
pub use names::UnknownName;
pub use operation::{
    Operation, OperationKind, OperationMessage, OperationRequest, OperationStatus, PasswordCopies,
    PasswordHolder,
};
pub use port::{MAX_PORTS, port_service};
pub use process_settings::{
    DEFAULT_STOP_TIMEOUT, NewHealthCheck, ProcessSettings, SettingError, StopTimeout,
    effective_stop_timeout, read_only_volumes_note,
};
pub use quota::{QuotaLimits, QuotaUsage, REASON_QUOTA_EXCEEDED, TeamQuota};
pub use release::{
    AUTHOR_HEADER, META_IMAGE, META_RELEASE_COMMAND, Port, ProcessType, Promotion, PromotionEvent,
    Release, ReleaseDeletion, ReleaseDeletionEvent, SLUG_INIT, VolumeReq, parse_release_number,
};
pub use release_change::{EnvChange, LimitsChange, ProcessEnvChange, ReleaseChange, VolumesChange};
pub use resource::{
    CopyRequest, LoginUrls, Provider, ProviderStatus, Resource, ResourceInfo, ResourceReq,
    ResourceUrls,
};
pub use restart::{Restart, RestartRequest, RestartStep};
pub use restart_after::{
    DEFAULT_RESTART_AFTER, MAX_RESTART_AFTER, META_RESTART_AFTER, UNHEALTHY_PREFIX,
    parse_restart_after,
};
pub use restart_policy::RestartPolicy;
pub use restore::{
    BackupPart, BackupPartKind, DeletedSource, LostVolume, Recovery, RecoveryRequest,
    ResetVariables, Restore, RestoreKind, RestorePreview, RestoreRequest, RestoreSetting,
    RestoredJob, StoredBackup,
};
pub use rollback::{CodeChange, Rollback, RollbackPreview, VariableChange, VariableEffect};
pub use route_check::{DnsRecord, DnsState, RouteCheck};
pub use route_move::RouteMove;
pub use run_settings::{
    CommandCheck, META_RUN_SETTINGS, RunSetting, RunSettings, RunSettingsChange,
};
pub use scaling::{AppScaling, Autoscale, ProcessScaling, ScalingDecision, ScalingPolicy};
pub use scaling_text::{format_duration, parse_duration};
pub use schedule::{
    Concurrency, META_CRON, NewRun, NewSchedule, Run, RunState, Schedule, short_id,
};
pub use scheduler::{ChangeScope, MAX_JOB_RECORDS, SchedulerChange};
pub use service::{free_service_name, service_name, taken_service};
pub use shared_database::SharedDatabase;
pub use shared_variable::{SharedEnvChange, SharedVariable, SharedVariableUse};
pub use shared_volume::{
    ClaimedVolumes, MAX_SHARED_VOLUMES, SharedVolume, VolumeClaim, check_volume_name,
};
pub use ssh::{NewSshKey, SSH_PORT, SSH_SERVICE, SshKey, SshLogin, SshSecret, SshServer};
pub use sso::{
    GroupMapping, LOGIN_APPROVAL_PATH, LoginMethods, LoginProgress, LoginRedemption, LoginRequest,
    REASON_SSO_REQUIRED, SSO_CALLBACK_PATH, SsoCallback, SsoEmail, SsoIdentity, SsoLink, SsoLogin,
    SsoRedirect, SsoSettings, SsoStatus, login_request_code,
};
pub use stopped_copy::StoppedCopy;
pub use team_server::{
    GrowthLimit, META_DATABASE_DISK, META_DATABASE_FIXED_DISK, META_DATABASE_PROVIDER,
    META_DATABASE_REPLICAS, META_DATABASE_SERVER, META_DATABASE_TEMPLATE, META_DATABASE_VERSION,
    ServerKind, ServerOptions, ServerSpace, TeamServer, TeamServerChange, resource_alias,
    server_provider_url,
};
pub use transfer::{ARTIFACT_UPLOAD_TIMEOUT, AppRole, RunImage};
pub use trust::{NewTrustRule, TokenExchange, TrustRule};
pub use variable_name::check_variable_name;
pub use variables::Variable;
pub use version::{VERSION, VERSION_HEADER};
pub use volume::{
    META_VOLUME_ORIGIN, OrphanedVolume, ResizedVolume, SavedVolume, Volume, VolumeState, VolumeType,
};
pub use volume_move::{MoveStep, MovedVolume, NewVolumeMove, VolumeMove};
pub use volume_name::{VolumeError, VolumeName, parse_volume_size};
pub use wildcard::{
    DNS_CLOUDFLARE, DNS_HOOK, DNS_RFC2136, DnsProviderSettings, WildcardCertificate, WildcardStatus,
};

pub use access::Role;
pub use appliance_api::provider::{
    ClosedSessions, Connections, DatabaseLogin, DatabaseSession,
    Description as ProviderDescription, LOCALE_VARIABLE, RemovedResource, ResourceUsage,
    SessionSelection, SlowQuery, TunnelClient,
};
pub use appliance_api::redis::{RedisSettings, RedisSettingsChange};
pub use appliance_api::settings::{ServerSetting, ServerSettings, ServerSettingsChange};
pub use appliance_api::transfer::{Event as TransferEvent, REASON_STATEMENT_FAILED, Transfer};
pub use host_api::JobFile as ReleaseFile;
pub use host_api::{
    Capacity, Device, HealthCheck, LogLine, Mount, Nanoseconds, ProbeMode, Profile, ResourceKind,
    Resources, Service, Timestamp,
};
pub use kit_artifact::{
    Architecture, DEFAULT_ENTRYPOINT, Entrypoint as ImageEntrypoint, ImageManifest, LAYER_TYPE,
    Layer as ImageLayer, MANIFEST_TYPE, Platform as ImagePlatform, Rootfs as ImageRootfs,
};
pub use kit_http::ClientError;
pub use logaggregator_api::{
    History as MetricsHistory, HostMetrics, JobMetrics, Point as MetricsPoint, ProcessMetrics,
    RequestCounts, Series as MetricsSeries,
};
pub use router_api::{
    AcmeChallenge, BasicUser, Certificate, DomainName, HttpSettings, MAX_FORMER_DOMAINS,
    ManagedCertificate, Network, OtherRoutes, PrivateKeyPem, RateLimit, Route, RouteKind,
    UnsupportedFormat, normal_path,
};

/// Private items that the tests in `tests/api/unit` use. This is not a stable API.
#[doc(hidden)]
pub mod internals {
    pub use crate::client::path::{path, with_query};
    pub use crate::deployment::grouped;
    pub use crate::failure::{MAX_LINE, MAX_LINES};
    pub use crate::restart_after::key;
}
