//! Operations: changes of several steps to an app's resources, which continue without their client.

use kit_ids::{AppId, DeploymentId, OperationId, ReleaseId, ResourceId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ConsentRequired, MoveProgress, ServerOptions, Timestamp};

crate::names::text_enum! {
    /// What an operation does.
    OperationKind {
        /// Creates a resource, and deploys the app with its variables.
        Add = "add",
        /// The same for a removed resource. With `from`, it replaces the data of an attached one instead.
        Restore = "restore",
        /// The same for an existing resource.
        Attach = "attach",
        /// Deploys the app without a resource's variables, and detaches the resource.
        Detach = "detach",
        /// Deploys the app without a resource's variables, and removes the resource.
        Remove = "remove",
        /// Changes a resource's password, and deploys its attached apps.
        Rotate = "rotate",
        /// Switches the app to a new database with a copy of another one's data.
        Fork = "fork",
        /// Switches the app to a new database with another one's data at an earlier time.
        Recover = "recover",
        /// Moves a database to another server, with the same ID and credentials.
        Move = "move",
    }
}

crate::names::text_enum! {
    /// The state of an operation.
    OperationStatus {
        Running = "running",
        Complete = "complete",
        Failed = "failed",
    }
}

/// A request to start an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OperationRequest {
    pub kind: OperationKind,
    /// The name or ID of the provider.
    pub provider: String,
    /// The resource to attach, detach, remove, rotate, move or replace the data of, or the source of a fork.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource: Option<ResourceId>,
    /// For `restore`: the provider's ID of the removed resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed: Option<String>,
    /// For `restore` with `resource`, instead of `removed`: the URL of a PostgreSQL database outside the cluster. A
    /// verified copy of it replaces all data of the resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// For `recover`: the name of the database in the continuous backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<String>,
    /// For `recover`: the time of the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
    /// The app gets the variable `NAME_URL` instead of the provider's variables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// For `attach`, `fork` and `recover`: the app's resource whose place the other one takes in the variables. The
    /// last two replace the database in `NAME_URL` by default, or else the app's default database of that engine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace: Option<ResourceId>,
    /// For `rotate`: the names of the apps whose copies of the password are updated. Attached apps need not be named,
    /// except for their preview variables.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub update_apps: Vec<String>,
    /// For `rotate`: the teams whose shared variables are updated, with the apps that refer to those variables.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub update_teams: Vec<String>,
    /// For `add` and `move`: the database's server, and the locale of a new one.
    #[serde(default, skip_serializing_if = "ServerOptions::is_default")]
    pub options: ServerOptions,
    /// For `move`: the longest pause, in seconds. The database stays on its server if the rehearsal or the copy takes
    /// longer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_pause: Option<u32>,
    /// For `move`: stops after the rehearsal. With `undo`, it only reports the writes that would be lost.
    #[serde(default, skip_serializing_if = "crate::wire::absent")]
    pub dry_run: bool,
    /// For `move`: returns to the old copy that the last move has kept. It lacks all later writes.
    #[serde(default, skip_serializing_if = "crate::wire::absent")]
    pub undo: bool,
}

/// The copies of a resource's current password that a rotation updates only on request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PasswordCopies {
    pub holders: Vec<PasswordHolder>,
    /// The number of further apps and teams with copies, on which the caller has no role.
    pub hidden: usize,
}

/// An app or a team that has copies of a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PasswordHolder {
    /// The name of the app. Null for a team's shared variables.
    pub app: Option<String>,
    /// The team, or the app's team.
    pub team: String,
    /// Where the copies are, such as `variable DATABASE_URL` or `file /etc/app.ini`.
    pub places: Vec<String>,
    /// Whether the caller has the role deployer, which an update requires.
    pub updatable: bool,
}

impl std::fmt::Display for PasswordHolder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(app) = &self.app {
            write!(f, "app {app} of ")?;
        }
        write!(f, "team {} ({})", self.team, self.places.join(", "))
    }
}

impl OperationRequest {
    pub fn new(kind: OperationKind, provider: &str) -> Self {
        Self {
            kind,
            provider: provider.to_owned(),
            resource: None,
            removed: None,
            from: None,
            database: None,
            at: None,
            name: None,
            replace: None,
            update_apps: Vec::new(),
            update_teams: Vec::new(),
            options: ServerOptions::default(),
            max_pause: None,
            dry_run: false,
            undo: false,
        }
    }

    /// Whether a rotation is asked to update this holder's copies.
    pub fn names(&self, holder: &PasswordHolder) -> bool {
        match &holder.app {
            Some(app) => self.update_apps.contains(app),
            None => self.update_teams.contains(&holder.team),
        }
    }

    /// A request about an existing resource.
    pub fn for_resource(kind: OperationKind, provider: &str, resource: &ResourceId) -> Self {
        Self { resource: Some(resource.clone()), ..Self::new(kind, provider) }
    }
}

/// A change of several steps to an app's resources. It contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Operation {
    pub id: OperationId,
    pub app: AppId,
    pub kind: OperationKind,
    /// The name of the provider.
    pub provider: String,
    pub status: OperationStatus,
    /// Who started the operation.
    pub author: String,
    /// The resource that it changes or has created.
    pub resource: Option<ResourceId>,
    /// The app's resource that was replaced in the variables. It stays attached.
    pub replaced: Option<ResourceId>,
    /// The release that it created for the app.
    pub release: Option<ReleaseId>,
    /// The deployment of that release.
    pub deployment: Option<DeploymentId>,
    /// The app's variables that got the resource's URL.
    pub variables: Vec<String>,
    /// What has happened so far, the oldest first.
    pub messages: Vec<OperationMessage>,
    /// The state of a move's copy, while that is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<MoveProgress>,
    /// Whether it is a move that changes nothing, as in its request.
    #[serde(default, skip_serializing_if = "crate::wire::absent")]
    pub dry_run: bool,
    /// Whether it is the undo of a move, as in its request.
    #[serde(default, skip_serializing_if = "crate::wire::absent")]
    pub undo: bool,
    /// Why the operation failed.
    pub error: Option<String>,
    /// The consent that would have allowed it, if it has failed for lack of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consent: Option<ConsentRequired>,
    pub created_at: Timestamp,
    pub finished_at: Option<Timestamp>,
}

/// A line of an operation's progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OperationMessage {
    pub text: String,
    /// Whether it still matters when the operation has finished.
    pub is_warning: bool,
    /// The app that it is about. Only callers with a role on that app get the message.
    pub app: Option<AppId>,
}
