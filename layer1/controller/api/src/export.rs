//! The format of the archives of `flynn export`, and the request that imports one.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::resource_variables::Vars;
use crate::{ComposeDefinition, Route};

pub const APP: &str = "app.json";
pub const ROUTES: &str = "routes.json";
pub const MAINTENANCE_PAGE: &str = "maintenance-page.json";
pub const RELEASE: &str = "release.json";
pub const ARTIFACTS: &str = "artifacts.json";
pub const FORMATION: &str = "formation.json";
/// The databases. The original's archives have no such list.
pub const RESOURCES: &str = "resources.json";
/// The schedules that commands have added. Those of `app.json` are a part of the release.
pub const SCHEDULES: &str = "schedules.json";
/// The scaling policies, by process type.
pub const SCALING: &str = "scaling.json";
/// The drains, without their secrets.
pub const DRAINS: &str = "drains.json";
/// The consents that are not single-use.
pub const CONSENTS: &str = "consents.json";
/// The names of the variables that the export has left out.
pub const WRITE_ONLY: &str = "write-only.json";
/// Only the archive of a compose project has it.
pub const PROJECT: &str = "project.json";

/// How long the upload of an import may take.
pub const UPLOAD_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

/// The member with the dump of an engine's default database.
pub fn default_dump(provider: &str) -> String {
    format!("{provider}.dump")
}

/// The member with a layer.
pub fn layer_member(layer: &kit_artifact::Layer) -> String {
    format!("{}.layer", layer.id)
}

/// Only cluster admins get the digests of a route's passwords from the controller.
pub fn lacks_passwords(route: &Route) -> bool {
    route.settings.iter().flat_map(|settings| &settings.users).any(|user| user.digest.is_empty())
}

/// An item of [`RESOURCES`].
#[derive(Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "it contains secrets")]
pub struct Database {
    pub provider: String,
    pub env: Vars,
    /// The member with its data. A project has that only in the archive of the first app with the database.
    pub dump: Option<String>,
}

/// The content of [`PROJECT`]. The other members of such an archive are the archives of its apps.
#[derive(Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "it contains secrets")]
pub struct Project {
    pub name: String,
    /// In the order of their archives.
    pub services: Vec<String>,
    pub definition: ComposeDefinition,
}

impl Project {
    /// The member with a service's archive. Service names may differ only in case, which some file systems ignore.
    pub fn member(index: usize) -> String {
        format!("service-{index}.tar")
    }
}

/// The first line of an import's upload. The bytes of all `files` follow it, in their order.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "it contains secrets")]
pub struct ImportRequest {
    /// The default is the exported name. An app gets a generated name if this is empty.
    pub name: Option<String>,
    pub team: Option<String>,
    /// Whether custom domains and ports are imported.
    pub routes: bool,
    /// Whether the volumes start empty.
    pub no_volumes: bool,
    pub project: Option<Project>,
    /// The archive of the app, or one for each service of `project`.
    pub apps: Vec<AppArchive>,
}

/// The members of an app's archive.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "it contains secrets")]
pub struct AppArchive {
    /// Those that are JSON, by name.
    pub documents: BTreeMap<String, Value>,
    /// The name and size of each other one.
    pub files: Vec<(String, u64)>,
}
