//! Apps and the keys of their metadata that mean something to the platform.

use std::collections::BTreeMap;

use kit_ids::{AppId, ReleaseId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::wire::{absent, blank_as_none, lenient, texts};

/// Metadata that marks an app of the platform itself: `"true"` means no default route, and jobs in
/// the partition `system`.
pub const META_SYSTEM_APP: &str = "flynn-system-app";
/// Metadata of a system app: `"true"` if its jobs are [confined](host_api::Job::is_confined) instead. Browsers connect
/// to such an app, so its routes get automatic certificates.
pub const META_SYSTEM_CONFINED: &str = "flynn-system-confined";
/// Metadata that keeps the scheduler from taking the last process of an app away: `"true"`.
pub const META_SYSTEM_CRITICAL: &str = "flynn-system-critical";
/// Meta of a system app: `"true"` while an update replaces its jobs. The scheduler starts and stops none of them.
pub const META_SYSTEM_UPDATING: &str = "flynn-system-updating";
/// Metadata of a system app: the URL of the provider that its `web` jobs serve. The controller starts the app when
/// the provider is first used.
pub const META_PROVIDER: &str = "flynn-provider";
/// Metadata of a system app: the process type whose jobs are database servers for apps. Their service has the app's
/// name.
pub const META_DATABASE: &str = "flynn-database";
/// Metadata of a system app that runs the servers of one resource: the name of its provider's app. An update gives it
/// that app's image.
pub const META_DATABASE_OF: &str = "flynn-database-of";
/// Metadata of such an app: when its resource was removed, in RFC 3339 format. It may then be stopped and deleted.
pub const META_DATABASE_REMOVED: &str = "flynn-database-removed";
/// Metadata: how many jobs a deployment with the strategy `in-batches` replaces at a time.
pub const META_DEPLOY_BATCH_SIZE: &str = "flynn-deploy-batch-size";
/// Metadata: `off` if jobs behind HTTP routes get no startup probe. The default is `on`.
pub const META_STARTUP_PROBE: &str = "flynn-startup-probe";
/// The keys of app metadata that begin with `flynn-` and are settings of the app's users.
pub const USER_META: [&str; 2] = [META_DEPLOY_BATCH_SIZE, META_STARTUP_PROBE];
/// Metadata: how many inactive releases made by a push are kept, or `"false"`.
pub const META_GC_MAX_INACTIVE: &str = "gc.max_inactive_slug_releases";
/// Metadata of a pull request's preview: the ID of the app that it belongs to.
pub const META_PREVIEW_OF: &str = "flynn-preview-of";
/// Metadata of a preview: `"true"` if its code comes from a fork.
pub const META_PREVIEW_FORK: &str = host_api::META_PREVIEW_FORK;
/// The team that every cluster has. It owns the apps that were created without a team.
pub const DEFAULT_TEAM: &str = "default";

/// An application that runs on the platform.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct App {
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub id: Option<AppId>,
    /// Unique among the cluster's apps. Generated if a request omits it.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub name: String,
    /// Metadata. Keys that begin with `flynn-` have a meaning to the platform.
    #[serde(deserialize_with = "texts")]
    pub meta: BTreeMap<String, String>,
    /// How a deployment of the app proceeds.
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub strategy: Option<Strategy>,
    /// The ID of its current release.
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub release: Option<ReleaseId>,
    /// Seconds that one step of a deployment may take.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub deploy_timeout: i32,
    /// When it was created.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub created_at: Option<Timestamp>,
    /// When it was last changed.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub updated_at: Option<Timestamp>,
    /// Its names before renames, oldest first. They stay reserved. Set by the controller.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub former_names: Vec<String>,
    /// Absent for the team `default`.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub team: String,
    /// Whether it was created without a route. It only gets the routes that are added explicitly.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub private: bool,
    /// The group that it belongs to. Set by the controller.
    #[serde(skip_serializing_if = "absent")]
    pub group: Option<crate::Membership>,
}

impl App {
    /// Whether its jobs behind HTTP routes get a startup probe.
    pub fn has_startup_probe(&self) -> bool {
        !self.is_system() && self.meta.get(META_STARTUP_PROBE).is_none_or(|value| value != "off")
    }

    pub fn group_id(&self) -> Option<&kit_ids::GroupId> {
        self.group.as_ref().map(|group| &group.id)
    }

    /// The name of the team that owns it.
    pub fn team_name(&self) -> &str {
        if self.team.is_empty() { DEFAULT_TEAM } else { &self.team }
    }

    /// The team that hosts know its jobs by. A preview and a team's database server each have one of their own, with a
    /// name that no real team can have.
    pub fn network_team(&self) -> String {
        match &self.id {
            Some(id) if self.is_team_server() => format!("database.{id}"),
            Some(id) if self.is_preview() => format!("preview.{id}"),
            Some(_) | None => self.team_name().to_owned(),
        }
    }

    /// Whether it is the preview of a pull request.
    pub fn is_preview(&self) -> bool {
        self.meta.contains_key(META_PREVIEW_OF)
    }

    /// Whether it runs the code of a fork, which must get no secrets.
    pub fn is_fork_preview(&self) -> bool {
        self.meta.contains_key(META_PREVIEW_FORK)
    }

    /// Its current name, then its former ones.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.name).chain(&self.former_names).map(String::as_str)
    }

    /// An app to be created under this name; the server fills in the rest.
    pub fn named(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    /// Whether this is part of the platform itself.
    pub fn is_system(&self) -> bool {
        self.meta.get(META_SYSTEM_APP).is_some_and(|value| value == "true")
    }

    /// Whether it is part of the platform, but its jobs lack the rights of system jobs.
    pub fn is_confined(&self) -> bool {
        self.is_system() && self.meta.get(META_SYSTEM_CONFINED).is_some_and(|value| value == "true")
    }

    /// Whether the scheduler must not take its last process away.
    pub fn is_critical(&self) -> bool {
        self.meta.get(META_SYSTEM_CRITICAL).is_some_and(|value| value == "true")
    }

    /// The process type of its database servers, if it is the app of an engine or of one resource.
    pub fn database_process(&self) -> Option<&str> {
        self.meta.get(META_DATABASE).filter(|_| self.is_system()).map(String::as_str)
    }

    /// Whether an update is replacing its jobs.
    pub fn is_updating(&self) -> bool {
        self.is_system() && self.meta.get(META_SYSTEM_UPDATING).is_some_and(|value| value == "true")
    }
}

/// The valid app name that is closest to a text. It is empty if the text has no letter or digit.
pub fn valid_app_name(text: &str) -> String {
    let lower = text.to_ascii_lowercase();
    let words = lower.split(|letter: char| !letter.is_ascii_alphanumeric());
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-")
}

/// Changes of an app. Omitted fields stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppUpdate {
    /// Replaces all of the app's metadata.
    #[serde(skip_serializing_if = "absent")]
    pub meta: Option<BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "absent")]
    #[schemars(with = "Strategy")]
    pub strategy: Option<Strategy>,
    /// Seconds that one step of a deployment may take.
    #[serde(skip_serializing_if = "absent")]
    #[schemars(with = "i32")]
    pub deploy_timeout: Option<i32>,
}

crate::names::text_enum! {
    /// How a deployment replaces jobs.
    Strategy {
        /// All new jobs first, then all old ones away.
        AllAtOnce = "all-at-once",
        /// One new job, then one old one away, and again.
        OneByOne = "one-by-one",
        /// A database cluster: asynchronous standbys first, the primary last.
        Sirenia = "sirenia",
        /// As `OneByOne`, each step confirmed by the app in its service's metadata.
        DiscoverdMeta = "discoverd-meta",
        /// One old job away, then one new one, and again.
        OneDownOneUp = "one-down-one-up",
        /// As `OneByOne` in larger steps.
        InBatches = "in-batches",
    }
}

/// A change of an app's current release, as the event `app_release` tells it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppRelease {
    /// What ran before, if anything.
    #[serde(skip_serializing_if = "absent")]
    pub prev_release: Option<crate::Release>,
    /// The release that runs now.
    pub release: Option<crate::Release>,
}

/// What the deletion of an app took away.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppDeletion {
    #[serde(serialize_with = "crate::wire::none_as_blank", deserialize_with = "blank_as_none")]
    pub app: Option<AppId>,
    pub deleted_routes: Option<Vec<crate::Route>>,
    /// Its resources that no other app uses.
    pub deleted_resources: Option<Vec<crate::Resource>>,
    pub deleted_releases: Option<Vec<crate::Release>>,
}

/// The data of an event `app_deletion`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppDeletionEvent {
    pub app_deletion: Option<AppDeletion>,
    /// Why it failed; empty when it did not.
    pub error: String,
}

/// The releases that a garbage collection deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppGarbageCollection {
    #[serde(serialize_with = "crate::wire::none_as_blank", deserialize_with = "blank_as_none")]
    pub app_id: Option<AppId>,
    /// What went; null when nothing did.
    pub deleted_releases: Option<Vec<ReleaseId>>,
}

/// The data of an event `app_garbage_collection`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppGarbageCollectionEvent {
    pub app_garbage_collection: Option<AppGarbageCollection>,
    /// Why it failed; empty when it did not.
    pub error: String,
}
