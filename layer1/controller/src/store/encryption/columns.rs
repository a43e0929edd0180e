//! Every column with secrets, and the secret fields in them. An entry decides what is encrypted, and what viewers get
//! (`apps::redact`). SQL cannot compare or search what is secret. A column's name is a part of its ciphertexts.
//!
//! An entry applies to existing rows only at the next rotation. So a new field, or an entry for a column that a released
//! version reads, comes with a new `ENCRYPTION_COVERAGE`, which makes the update rotate the data key. Such a column also needs
//! `since`. A field does not, because every version decrypts a document whatever its secret fields are.

use controller_api::{BackupSchedule, META_CRON, META_RELEASE_COMMAND, RunSettings};
use kit_envelope::json::Secret::{AllBut, Only};

use super::column::Form::{Bytes, Fields, Json, Text};
use super::column::Rows::{With, Without};
use super::column::{Column, Form};
use super::field::Field;
use super::field::Shown::{Blank, Nothing, Part};

const WHOLE: Form = Json(AllBut(&[]));
/// The types of events that SQL looks into, that have no secrets, or that have an entry of their own.
const OTHER_EVENTS: &[&str] = &[
    "app",
    "app_garbage_collection",
    "artifact",
    "cluster_backup",
    "deployment",
    "job",
    "release_deletion",
    "scale",
    "scale_request",
    "scale_request_cancelation",
    "volume",
];

/// Commands count as secret, because they often contain passwords.
const RELEASE_META_FIELDS: &[Field] = &[
    Field(&["file:*"], Blank),
    Field(&["reference:*"], Nothing),
    Field(&[crate::store::compose::META_APPLIED], Nothing),
    Field(&["process:*"], Part(without_commands)),
    Field(&[META_RELEASE_COMMAND], Nothing),
    Field(&[registry_api::META_PREDESTROY], Nothing),
    Field(&[META_CRON], Nothing),
    // It has a copy of the health checks in `app.json`.
    Field(&["app.json.settings"], Nothing),
];
const PROCESS_FIELDS: &[Field] = &[
    Field(&["*", "env"], Blank),
    Field(&["*", "args"], Nothing),
    // Only stored releases of earlier versions have these two.
    Field(&["*", "cmd"], Nothing),
    Field(&["*", "entrypoint"], Nothing),
    // The options of a network file system can include its password.
    Field(&["*", "mounts", "data"], Nothing),
    Field(&["*", "ports", "service", "check", "command"], Nothing),
    Field(&["*", "ports", "service", "check", "headers"], Blank),
    Field(&["*", "ports", "service", "check", "path"], Part(without_query)),
];

fn without_commands(text: &str) -> Option<String> {
    let mut settings: RunSettings = serde_json::from_str(text).ok()?;
    settings.redact();
    serde_json::to_string(&settings).ok().filter(|_| settings != RunSettings::default())
}

fn without_query(path: &str) -> Option<String> {
    path.split('?').next().map(str::to_owned)
}

pub(crate) const RELEASE_ENV: Column = Column::new("releases", "env", Fields(&[Field(&[], Blank)]));
pub(crate) const RELEASE_META: Column =
    Column::new("releases", "meta", Fields(RELEASE_META_FIELDS));
pub(crate) const RELEASE_PROCESSES: Column =
    Column::new("releases", "processes", Fields(PROCESS_FIELDS));
/// It has the image's variables, command and health check. SQL searches its layers.
pub(crate) const ARTIFACT_MANIFEST: Column =
    Column::new("artifacts", "manifest", Json(AllBut(&["rootfs"]))).since(2);
pub(crate) const ARTIFACT_EVENT: Column =
    Column::new("events", "data", WHOLE).only_in(With("object_type", &["artifact"])).since(2);
pub(crate) const KEPT_POSTDEPLOY: Column = Column::new("kept_builds", "postdeploy", Text).since(2);
pub(crate) const RESOURCE_ENV: Column =
    Column::new("resources", "env", Json(AllBut(&["PGDATABASE", "FLYNN_*"])));
pub(crate) const PROVIDER_URL: Column = Column::new("providers", "url", Text);
pub(crate) const PROVISION_CONFIG: Column =
    Column::new("resource_orders", "config", Json(AllBut(&["restore"])));
pub(crate) const OPERATION_PROGRESS: Column =
    Column::new("operations", "progress", Json(AllBut(&["stage"])));
pub(crate) const RESTORE_PROGRESS: Column =
    Column::new("restores", "progress", Json(AllBut(&["stage"])));
pub(crate) const BACKUP_SETUP_PROGRESS: Column =
    Column::new("backup_setups", "progress", Json(AllBut(&["stage"])));
pub(crate) const JOB_ARGS: Column = Column::new("jobs", "args", WHOLE);
pub(crate) const JOB_EVENT: Column =
    Column::new("events", "data", Json(Only(&["args"]))).only_in(With("object_type", &["job"]));
pub(crate) const EVENT_DATA: Column =
    Column::new("events", "data", WHOLE).only_in(Without("object_type", OTHER_EVENTS));
pub(crate) const CERTIFICATE_KEY: Column = Column::new("certificates", "key", Text);
pub(crate) const ROUTE_SETTINGS: Column = Column::new("routes", "settings", Json(Only(&["users"])));
pub(crate) const ACME_CREDENTIALS: Column = Column::new("acme_accounts", "credentials", Text);
pub(crate) const DNS_CREDENTIALS: Column = Column::new("dns_provider", "credentials", Text);
pub(crate) const DOMAIN_CERTIFICATE: Column = Column::new("domain_migrations", "tls_cert", WHOLE);
pub(crate) const OLD_DOMAIN_CERTIFICATE: Column =
    Column::new("domain_migrations", "old_tls_cert", WHOLE);
pub(crate) const TOTP_SECRET: Column = Column::new("users", "totp_secret", Bytes);
pub(crate) const TOTP_PENDING: Column = Column::new("users", "totp_pending", Bytes);
pub(crate) const SSO_CLIENT_SECRET: Column = Column::new("sso_settings", "client_secret", Text);
pub const SSH_HOST_KEY: Column = Column::new("ssh_host_key", "private_key", Text);
pub(crate) const DEPLOY_KEY: Column = Column::new("deploy_keys", "private_key", Text);
pub const DRAIN_URL: Column = Column::new("drains", "url", Text);
pub(crate) const DRAIN_HEADERS: Column = Column::new("drains", "headers", WHOLE);
pub const DRAIN_SINK: Column = Column::new("drains", "sink", WHOLE);
pub(crate) const METRICS_PUSH: Column =
    Column::new("metrics_push", "settings", Json(AllBut(&["interval_seconds"])));
pub(crate) const CHANNEL_DESTINATION: Column = Column::new("alert_channels", "destination", WHOLE);
pub(crate) const BUILD_INPUT: Column =
    Column::new("builds", "input", Json(AllBut(&["kind", "blob"])));
pub const BUILD_OUTPUT: Column = Column::new("build_output", "text", Text);
pub(crate) const GITHUB_REGISTRATION: Column = Column::new("github_apps", "registration", WHOLE);
pub(crate) const FORGE_SETTINGS: Column =
    Column::new("forge_links", "settings", Json(Only(&["token", "secret"])));
pub(crate) const PREVIEW_ENV: Column = Column::new("preview_variables", "env", WHOLE);
pub(crate) const WRITE_ONLY_VALUE: Column = Column::new("write_only_values", "value", Text);
pub(crate) const SHARED_VARIABLE: Column = Column::new("shared_variables", "value", Text);
pub(crate) const SCHEDULE_SETTINGS: Column =
    Column::new("schedules", "settings", Fields(&[Field(&["command"], Blank)]));
pub(crate) const RUN_COMMAND: Column = Column::new("runs", "command", Text)
    .only_in(Without("command", &[BackupSchedule::BACKUP, BackupSchedule::DRILL]));
pub(crate) const RUN_REQUEST: Column = Column::new("runs", "request", WHOLE);
pub(crate) const RUN_OUTPUT: Column = Column::new("runs", "output", Text);
pub(crate) const BACKUP_VARIABLES: Column = Column::new("backup_schedule", "variables", WHOLE);
pub(crate) const DRILL_KEY: Column = Column::new("backup_schedule", "drill_key", Text);
pub(crate) const REPOSITORY_PASSWORD: Column = Column::new("backup_repository", "password", Text);
pub(crate) const COMPOSE_SETTINGS: Column = Column::new("compose_projects", "settings", WHOLE);
pub(crate) const COMPOSE_STATE: Column =
    Column::new("compose_services", "state", Json(Only(&["built", "deployed", "restoring"])));
pub(crate) const DELETED_PROJECT: Column = Column::new("deleted_projects", "contents", WHOLE);
pub(crate) const COMPOSE_SOURCE: Column = Column::new("compose_sources", "source", WHOLE);
pub(crate) const COMPOSE_TARGET: Column = Column::new("compose_revisions", "target", WHOLE);
pub(crate) const COMPOSE_REQUEST: Column = Column::new("compose_operations", "request", WHOLE);

pub const ALL: &[Column] = &[
    RELEASE_ENV,
    RELEASE_META,
    RELEASE_PROCESSES,
    ARTIFACT_MANIFEST,
    ARTIFACT_EVENT,
    KEPT_POSTDEPLOY,
    RESOURCE_ENV,
    PROVIDER_URL,
    PROVISION_CONFIG,
    OPERATION_PROGRESS,
    RESTORE_PROGRESS,
    BACKUP_SETUP_PROGRESS,
    JOB_ARGS,
    JOB_EVENT,
    EVENT_DATA,
    CERTIFICATE_KEY,
    ROUTE_SETTINGS,
    ACME_CREDENTIALS,
    DNS_CREDENTIALS,
    DOMAIN_CERTIFICATE,
    OLD_DOMAIN_CERTIFICATE,
    TOTP_SECRET,
    TOTP_PENDING,
    SSO_CLIENT_SECRET,
    SSH_HOST_KEY,
    DEPLOY_KEY,
    DRAIN_URL,
    DRAIN_HEADERS,
    DRAIN_SINK,
    METRICS_PUSH,
    CHANNEL_DESTINATION,
    BUILD_INPUT,
    BUILD_OUTPUT,
    GITHUB_REGISTRATION,
    FORGE_SETTINGS,
    PREVIEW_ENV,
    WRITE_ONLY_VALUE,
    SHARED_VARIABLE,
    SCHEDULE_SETTINGS,
    RUN_COMMAND,
    RUN_REQUEST,
    RUN_OUTPUT,
    BACKUP_VARIABLES,
    DRILL_KEY,
    REPOSITORY_PASSWORD,
    COMPOSE_SETTINGS,
    COMPOSE_STATE,
    DELETED_PROJECT,
    COMPOSE_SOURCE,
    COMPOSE_TARGET,
    COMPOSE_REQUEST,
];
