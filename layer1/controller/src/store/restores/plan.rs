//! The saved form of an app or project, from a backup or another origin, and how much of it is loaded.
//! It contains secrets, and is a stored format.
//! IDs and names are those in the backup, except for the IDs of images and the fields named `new`.

use std::collections::BTreeMap;

use controller_api::write_only::Values;
use controller_api::{
    App, Artifact, Consent, NewSchedule, ProcessCounts, ProcessTags, Release, Resource, Route,
    SavedVolume, ScalingPolicy,
};
use kit_ids::{AppId, OperationId, ResourceId, VolumeId};
use serde::{Deserialize, Serialize};

use crate::store::compose::Definition;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Plan {
    /// The cluster's domain at the time of the backup.
    pub(crate) domain: String,
    pub(crate) project: Option<Definition>,
    pub(crate) apps: Vec<SavedApp>,
    /// All that are attached to the apps.
    pub(crate) databases: Vec<Database>,
    /// Those that are restored, least recently used first.
    pub(crate) volumes: Vec<Volume>,
    /// The new records of the images whose files have yet to be checked.
    pub(crate) images: Vec<Artifact>,
    /// The platform's own metadata for a new app. That of a saved app is dropped.
    pub(crate) meta: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SavedApp {
    pub(crate) id: AppId,
    pub(crate) app: App,
    /// Its name in the project.
    pub(crate) service: Option<String>,
    #[serde(default, deserialize_with = "crate::store::old_formats::planned_release")]
    pub(crate) release: Option<Release>,
    pub(crate) processes: ProcessCounts,
    pub(crate) tags: ProcessTags,
    pub(crate) write_only: Values,
    /// The IDs of the shared variables that its variables refer to.
    pub(crate) shared: BTreeMap<String, String>,
    pub(crate) routes: Vec<Route>,
    /// Without those of `app.json`, which the release has.
    pub(crate) schedules: Vec<NewSchedule>,
    pub(crate) drains: Vec<Drain>,
    pub(crate) policies: BTreeMap<String, ScalingPolicy>,
    pub(crate) maintenance_page: Option<String>,
    #[serde(default)]
    pub(crate) is_in_maintenance: bool,
    #[serde(default)]
    pub(crate) router_log: bool,
    /// Only the consents that are valid until they are removed.
    #[serde(default)]
    pub(crate) consents: Vec<Consent>,
}

impl SavedApp {
    /// An app that has no original in the cluster, and no release or other settings yet.
    pub(crate) fn new(app: App) -> Self {
        Self {
            id: AppId::random(),
            app,
            service: None,
            release: None,
            processes: ProcessCounts::new(),
            tags: ProcessTags::new(),
            write_only: Values::new(),
            shared: BTreeMap::new(),
            routes: Vec::new(),
            schedules: Vec::new(),
            drains: Vec::new(),
            policies: BTreeMap::new(),
            maintenance_page: None,
            is_in_maintenance: false,
            router_log: false,
            consents: Vec::new(),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Drain {
    pub(crate) format: String,
    pub(crate) url: String,
    pub(crate) headers: kit_egress::Headers,
    pub(crate) ca: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Database {
    pub(crate) resource: Resource,
    /// The name of the provider.
    pub(crate) provider: String,
    pub(crate) owner: Option<AppId>,
    /// The entry with its dump. `None` if it is not restored, and [`Self::EMPTY`] if it is created without data.
    pub(crate) entry: Option<String>,
    /// If `resource` has no variables: those that get the URL of the new one.
    #[serde(default)]
    pub(crate) variables: Vec<String>,
    /// The idempotency key of the request for the new resource.
    pub(crate) key: OperationId,
    /// The configuration in that request, from the time when the provider may have got it.
    pub(crate) config: Option<serde_json::Value>,
    /// The resource whose server and logins the new one inherits.
    #[serde(default)]
    pub(crate) replaces: Option<ResourceId>,
    /// The passwords of the read-only logins of that resource and of the new one.
    #[serde(default)]
    pub(crate) readers: [Option<String>; 2],
    /// No app has it before the switch.
    pub(crate) new: Option<ResourceId>,
    pub(crate) is_loaded: bool,
}

impl Database {
    pub(crate) const EMPTY: &str = "";

    /// One that is not restored.
    pub(crate) fn new(resource: Resource, provider: String, owner: Option<AppId>) -> Self {
        Self {
            resource,
            provider,
            owner,
            entry: None,
            variables: Vec::new(),
            key: OperationId::random(),
            config: None,
            replaces: None,
            readers: [None, None],
            new: None,
            is_loaded: false,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Volume {
    pub(crate) saved: SavedVolume,
    /// It counts as removed before the switch.
    pub(crate) new: Option<VolumeId>,
    /// The host of the new volume, once it has all files.
    pub(crate) loaded_on: Option<kit_ids::HostId>,
    /// Whether one of its files contains the password of a database in the backup.
    #[serde(default)]
    pub(crate) has_password: bool,
}

impl Volume {
    pub(crate) fn new(saved: SavedVolume) -> Self {
        Self { saved, new: None, loaded_on: None, has_password: false }
    }
}
