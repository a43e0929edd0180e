//! Compose projects: requests, plans, operations and status (docs/adr/0046-compose.md).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kit_ids::{AppId, OperationId, ReleaseId};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::names::text_enum;
use crate::{
    AppProblem, AppState, ConsentRequired, OperationStatus, ProcessSummary, Risk, Role, Timestamp,
};

/// The largest body of a request with a [`ComposeSource`], in bytes.
pub const MAX_COMPOSE_REQUEST: usize = 4 << 20;

/// A project's files and options. The controller reads nothing else.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ComposeSource {
    /// The team of a new project. The default is that of a new app.
    pub team: String,
    /// Every file and directory that the project reads or mounts, by its path relative to the project directory.
    pub files: BTreeMap<String, ComposeFile>,
    /// The compose files in the order of merging. The default is `compose.yaml` or one of its other names, and its
    /// override file.
    pub compose_files: Vec<String>,
    /// The directory of `.env`, at which the paths in the compose files start. The default is the first file's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project_directory: Option<String>,
    /// The files with variables for interpolation. The default is `.env`.
    pub env_files: Vec<String>,
    /// Variables for interpolation. They take precedence over `env_files`. For a template, they replace its variables,
    /// also in later requests.
    pub variables: BTreeMap<String, String>,
    pub profiles: BTreeSet<String>,
    /// Services to replace with managed databases, in addition to those that already are.
    pub managed: BTreeSet<String>,
    /// Additional HTTP routes. Without any, the project keeps those of its last request.
    pub domains: Vec<ComposeDomain>,
    /// The digest of the build context of each service that has `build`.
    pub contexts: BTreeMap<String, String>,
    /// For each service whose Dockerfile uses images that other services build: the words that name those images, such
    /// as `$BASE`, and the references that they expand to.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub base_images: BTreeMap<String, BTreeMap<String, String>>,
    /// Whether images are pulled and built again although their sources are unchanged.
    pub pull: bool,
    /// Whether `files` contains a `template.toml` to expand.
    pub template: bool,
    /// Where the files are from, for display: a template's name or a commit.
    pub origin: String,
    /// The URL of the catalog that the template is from, for the next update.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub catalog: String,
}

/// Leaves out the files and variables, which contain secrets.
impl fmt::Debug for ComposeSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ComposeSource").field("files", &self.files.keys()).finish_non_exhaustive()
    }
}

/// A file or directory of a project.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ComposeFile {
    /// The content in Base64.
    #[serde(serialize_with = "to_base64", deserialize_with = "from_base64")]
    #[schemars(with = "String")]
    pub data: Vec<u8>,
    pub is_executable: bool,
    /// The permission bits. The default is 420 (octal 644), or 493 (octal 755) for an executable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<u32>,
    /// Only an empty directory needs an entry.
    pub is_directory: bool,
    /// The file or directory exists, but is too large to send. A directory's `data` is then the digest of a build context
    /// that copies it to `/.flynn/directories/$NAME`, or the reason why there is none.
    pub is_too_large: bool,
}

impl ComposeFile {
    pub fn new(data: impl Into<Vec<u8>>) -> Self {
        Self { data: data.into(), ..Self::default() }
    }
}

impl fmt::Debug for ComposeFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ComposeFile").field("bytes", &self.data.len()).finish_non_exhaustive()
    }
}

fn to_base64<S: Serializer>(data: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&STANDARD.encode(data))
}

fn from_base64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let decoded = STANDARD.decode(String::deserialize(deserializer)?);
    decoded.map_err(|_| serde::de::Error::custom("invalid Base64"))
}

/// A request for an HTTP route to a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ComposeDomain {
    #[schemars(extend("x-required" = true))]
    pub service: String,
    /// The port in the container. The default is the service's only or first port.
    pub port: Option<u16>,
    /// `HOST[/PATH]`. The default is the app's name under the cluster's domain.
    pub domain: String,
    /// Whether the path is removed from requests.
    pub strip_prefix: bool,
}

text_enum! {
    /// What a compose operation does.
    ComposeAction {
        /// Creates or updates the project from its files.
        Up = "up",
        /// Returns to an earlier revision without building.
        Rollback = "rollback",
        /// Stops the jobs of all services.
        Down = "down",
    }
}

/// A request to plan or start a compose operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ComposeRequest {
    pub action: ComposeAction,
    /// Required for `up`, except with the goal `start`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<ComposeSource>,
    /// For `rollback`. The default is the previous revision, or the current one after a failed operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u32>,
    /// The services to delete with their apps, volumes and databases. They must be in the plan's `deletable`. If `down`
    /// names all of them, it also deletes the project.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub delete: BTreeSet<String>,
    /// The digest of the plan that was confirmed. If the plan is now another, nothing starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// Whether the files' values replace those that were set by hand on the services' apps, and the project's files
    /// replace the copies that jobs have changed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overwrite: bool,
    /// Whether services may lose the volumes, databases and files in the plan's `detached`. Set it only on a person's word.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_detach: bool,
    /// Gives the plan's `consents` to these risks: `internet-access`, which is stored with each service's app, and
    /// `detach-data`, which is the same as `allow_detach`. Set it only on a person's word.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub accept: BTreeSet<Risk>,
    /// Limits `up` or `down` to some services. Such an operation records no revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selection: Option<ComposeSelection>,
    /// Whether `up` restarts the services that the selection names, or else all, although they are unchanged.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force_recreate: bool,
    /// For `up`: counts of jobs that replace those of the files until the next `up`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub scale: BTreeMap<String, u32>,
    /// Whether `up` finishes when the jobs have started, although some are not up yet. It still waits for the
    /// conditions of `depends_on`, and for jobs that replace ones that are up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub until_started: bool,
    /// For `up` by a cluster admin: published ports that keep their numbers outside the range of TCP and UDP routes.
    /// They stay allowed while the project publishes them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub allow_ports: BTreeSet<u16>,
}

/// The services that a compose operation changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ComposeSelection {
    /// The default is all services.
    pub services: BTreeSet<String>,
    /// Whether `up` leaves out the services that they depend on.
    pub no_deps: bool,
    /// What `up` does in place of starting them.
    pub goal: Option<ComposeGoal>,
}

text_enum! {
    /// What an `up` does in place of starting the selected services.
    ComposeGoal {
        /// Only pulls their images. The next `up` deploys them.
        Images = "images",
        /// Gives them a release for one-off jobs, and starts their dependencies. Running services do not change:
        /// if their definitions have, a step names a release that is not deployed.
        Prepare = "prepare",
        /// Only builds their images. The next `up` deploys them.
        Builds = "builds",
        /// Starts those that are stopped, with the releases that they have. The request has no `source`.
        Start = "start",
    }
}

impl ComposeRequest {
    /// The risks that `accept` may have.
    pub const RISKS: [Risk; 2] = [Risk::InternetAccess, Risk::DetachData];

    pub fn new(action: ComposeAction) -> Self {
        Self {
            action,
            source: None,
            revision: None,
            delete: BTreeSet::new(),
            digest: None,
            selection: None,
            overwrite: false,
            allow_detach: false,
            accept: BTreeSet::new(),
            force_recreate: false,
            scale: BTreeMap::new(),
            until_started: false,
            allow_ports: BTreeSet::new(),
        }
    }

    pub fn up(source: ComposeSource) -> Self {
        Self { source: Some(source), ..Self::new(ComposeAction::Up) }
    }

    pub fn accepts(&self, risk: Risk) -> bool {
        self.accept.contains(&risk) || risk == Risk::DetachData && self.allow_detach
    }

    /// Accepts the risks of a plan that a person will confirm. Returns whether the request has changed.
    pub fn accept_risks(&mut self, plan: &ComposePlan) -> bool {
        let risks = plan.consents.iter().map(|consent| consent.risk);
        let missing = Vec::from_iter(risks.filter(|risk| !self.accepts(*risk)));
        self.accept.extend(&missing);
        !missing.is_empty()
    }
}

/// What an operation would do. It contains no secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ComposePlan {
    pub project: String,
    pub team: String,
    /// Whether the project does not exist yet.
    pub is_new: bool,
    /// In the order of deployment.
    pub services: Vec<ComposeChange>,
    /// Keys that have no effect here, or another than with Docker.
    pub notes: Vec<ComposeMessage>,
    /// All reasons why the operation cannot start.
    pub refusals: Vec<ComposeMessage>,
    /// The data that services would no longer reach, or that would be deleted. It needs the consent `detach-data`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub detached: Vec<ComposeMessage>,
    /// The consents that the operation needs, and that the services' apps lack. Unless the request accepts its risk, each
    /// one is also a refusal.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub consents: Vec<ConsentRequired>,
    /// Services that could be managed databases.
    pub offers: Vec<ComposeOffer>,
    /// The services that the request's `delete` may name.
    pub deletable: Vec<ComposeDeletion>,
    /// The services whose build contexts must be uploaded, and the large directories, each as `./PATH`.
    pub uploads: Vec<String>,
    /// The project's unfinished operation. An equal request joins it; others are refused.
    pub running: Option<OperationId>,
    /// Identifies the changes, for the request's `digest`.
    pub digest: String,
}

impl ComposePlan {
    pub fn has_changes(&self) -> bool {
        self.services.iter().any(|service| service.kind != ComposeChangeKind::Unchanged)
    }

    /// The apps of services on internal networks that lack the consent `internet-access`.
    pub fn internal_apps(&self) -> Vec<&str> {
        let consents = self.consents.iter().filter(|consent| consent.risk == Risk::InternetAccess);
        consents.map(|consent| consent.app.as_str()).collect()
    }
}

text_enum! {
    /// What happens to a service.
    ComposeChangeKind {
        Create = "create",
        Update = "update",
        Unchanged = "unchanged",
        /// Its jobs stop, and its data is kept. If it has left the project, its routes are removed.
        Stop = "stop",
        /// It is deleted with its data.
        Delete = "delete",
    }
}

/// The planned change to one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ComposeChange {
    pub service: String,
    /// The name of its app.
    pub app: String,
    pub kind: ComposeChangeKind,
    /// One line for each difference, such as `image nginx:1.27`, and for what was set by hand and is kept.
    pub details: Vec<String>,
}

/// A note or a refusal, with its place in the project.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ComposeMessage {
    /// Empty if it concerns the whole project.
    pub service: String,
    pub file: String,
    /// From 1, or 0 without a file.
    pub line: u32,
    pub text: String,
}

/// `FILE:LINE: service NAME: TEXT`, without the parts that are missing.
impl fmt::Display for ComposeMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.file.as_str(), self.line) {
            ("", _) => {}
            (file, 0) => write!(f, "{file}: ")?,
            (file, line) => write!(f, "{file}:{line}: ")?,
        }
        if !self.service.is_empty() {
            write!(f, "service {}: ", self.service)?;
        }
        f.write_str(&self.text)
    }
}

/// A service that a managed database can replace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ComposeOffer {
    pub service: String,
    pub provider: String,
}

/// A service that does not run after the operation, and the data that would be deleted with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ComposeDeletion {
    pub service: String,
    /// Such as `volume uploads` or `postgres database`.
    pub data: Vec<String>,
}

/// A change of several steps to a compose project. It continues without its client, and contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ComposeOperation {
    pub id: OperationId,
    pub project: String,
    pub action: ComposeAction,
    pub status: OperationStatus,
    /// Who started the operation.
    pub author: String,
    /// What has happened so far, the oldest first. Steps are only appended.
    pub steps: Vec<ComposeStep>,
    /// Why the operation failed. It can have several lines.
    pub error: Option<String>,
    /// The project's revision after a complete `up` or `rollback`.
    pub revision: Option<u32>,
    pub created_at: Timestamp,
    pub finished_at: Option<Timestamp>,
}

/// A line of a compose operation's progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ComposeStep {
    /// Empty if it concerns the whole project.
    pub service: String,
    pub text: String,
    /// Whether it still matters when the operation has finished.
    pub is_warning: bool,
    /// The app of `build` or `run`.
    pub app: Option<AppId>,
    /// A build that has been queued. Its output can be streamed.
    pub build: Option<String>,
    /// A run that has finished. Its output can be fetched.
    pub run: Option<String>,
    /// A release that the goal `prepare` has created for one-off jobs, and has not deployed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseId>,
}

/// A compose project and the state of its services. It contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ComposeProject {
    pub name: String,
    pub team: String,
    /// They are sorted by name.
    pub services: Vec<ComposeService>,
    /// The retained revisions, the current one first.
    pub revisions: Vec<ComposeRevision>,
    /// The running or latest operation.
    pub operation: Option<ComposeOperation>,
    /// The name of the template that it was created from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<String>,
    /// The caller's role on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
}

text_enum! {
    /// How a service runs.
    ComposeServiceKind {
        /// Its jobs keep running.
        Service = "service",
        /// It runs once in each operation that changes it.
        Job = "job",
        /// A managed database has replaced it.
        Database = "database",
    }
}

/// The state of one service of a project.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ComposeService {
    pub name: String,
    pub kind: ComposeServiceKind,
    /// The name of its app.
    pub app: String,
    pub app_id: AppId,
    /// The image reference, `build`, or the provider of a managed database.
    pub image: String,
    pub state: AppState,
    pub jobs: ProcessSummary,
    pub problems: Vec<AppProblem>,
    /// Such as `https://shop-web.example.com` or `tcp://example.com:2222`.
    pub urls: Vec<String>,
    /// Whether it is no longer in the project's files.
    pub is_orphan: bool,
}

/// The result of a complete `up` or `rollback`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ComposeRevision {
    pub number: u32,
    pub author: String,
    /// Such as `Update web, worker` or `Rollback to revision 3`.
    pub description: String,
    pub created_at: Timestamp,
}

/// A project that was deleted with its data, and can still be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeletedComposeProject {
    /// The ID of the operation that deleted it.
    pub id: OperationId,
    pub name: String,
    pub team: String,
    pub deleted_at: Timestamp,
    pub kept_until: Timestamp,
}

/// What a project has deployed, without its images and data. It contains secrets, such as a template's passwords.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ComposeDefinition {
    /// The version of the format of `data`.
    pub format: u32,
    /// Clients pass it on unchanged.
    pub data: serde_json::Value,
}

impl fmt::Debug for ComposeDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ComposeDefinition").field("format", &self.format).finish_non_exhaustive()
    }
}

/// A request to create a project with an empty app for each service of a definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ComposeImport {
    /// The default is that of a new app.
    #[serde(default)]
    pub team: String,
    pub definition: ComposeDefinition,
}

/// A request to start an imported project whose apps have got their releases and data.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ComposeImportStart {
    pub definition: ComposeDefinition,
    /// Whether services keep their custom domains and public ports. Otherwise the cluster chooses them.
    #[serde(default)]
    pub routes: bool,
    /// For the ID of each new database, the variables that its original had. Their values are replaced in all texts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub databases: BTreeMap<String, BTreeMap<String, String>>,
    /// Whether the services stay stopped. A rollback to revision 1 starts them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
}

/// Leaves out the variables, which contain secrets.
impl fmt::Debug for ComposeImportStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ComposeImportStart").field("routes", &self.routes).finish_non_exhaustive()
    }
}

/// A template that comes with the platform, or is from a catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Template {
    pub name: String,
    /// The name as its makers write it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub title: String,
    pub version: String,
    /// The version was released on this day or earlier. Only built-in templates have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub released_by: Option<Timestamp>,
    pub description: String,
    pub website: String,
    /// How to log in for the first time.
    pub login: String,
    /// The `files` of a compose source with `template`.
    pub files: BTreeMap<String, ComposeFile>,
    /// Its variables with their defaults. Null stands for a generated value.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, Option<String>>,
    /// The services that clients replace with managed databases in a new project, if its plan offers that.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub managed: Vec<String>,
}

impl Template {
    /// The `origin` of a source is this prefix and the template's name.
    pub const ORIGIN_PREFIX: &str = "template ";

    /// A sentence about the age of the template's version, if that is known.
    pub fn age_notice(&self) -> Option<String> {
        let days = (chrono::Utc::now() - self.released_by?.0).num_days();
        let version = &self.version;
        (days > 1).then(|| {
            format!("The template's version, {version}, is at least {days} days old, and may lack security fixes.")
        })
    }

    /// Completes the source of a request that deploys this template.
    pub fn source(&self, options: ComposeSource) -> ComposeSource {
        let origin = format!("{}{}", Self::ORIGIN_PREFIX, self.name);
        ComposeSource { files: self.files.clone(), template: true, origin, ..options }
    }
}
