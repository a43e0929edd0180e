//! Database servers that belong to a team. Each is a system app whose jobs lack the rights of system jobs
//! (ADR 60).

use kit_ids::ResourceId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{App, META_DATABASE, META_DATABASE_OF, META_SYSTEM_APP, Strategy, Timestamp};

/// Metadata that marks a system app as a team's database server: its [`ServerKind`].
pub const META_DATABASE_SERVER: &str = "flynn-database-server";
/// Metadata of a system app without jobs, whose release new servers copy: `"true"`.
pub const META_DATABASE_TEMPLATE: &str = "flynn-database-template";
/// Metadata of a team's server or a template: the name of its provider.
pub const META_DATABASE_PROVIDER: &str = "flynn-database-provider";
/// Metadata of a team's server or a template: its major version.
pub const META_DATABASE_VERSION: &str = "flynn-database-version";
/// Metadata of a team's server: the number of replicas that somebody chose. Without it, they follow the hosts.
pub const META_DATABASE_REPLICAS: &str = "flynn-database-replicas";
/// Metadata of a team's server that was resized: the size of its volumes in bytes. Its release may state less.
pub const META_DATABASE_DISK: &str = "flynn-database-disk";
/// Metadata of a team's server whose volumes do not grow automatically: `"true"`.
pub const META_DATABASE_FIXED_DISK: &str = "flynn-database-fixed-disk";

/// Seconds that one step of a server's deployment may take.
const DEPLOY_TIMEOUT: i32 = 300;

crate::names::text_enum! {
    /// Which databases a server holds.
    ServerKind {
        /// Those of a team's apps.
        Team = "team",
        /// Those of a team's previews.
        Previews = "previews",
        /// One database, which has the server to itself.
        Dedicated = "dedicated",
    }
}

impl App {
    /// The app of a new server. `process` is the type of its database jobs, and `image_of` names the app whose image
    /// it gets in an update.
    pub fn team_server(
        name: &str,
        team: &str,
        kind: ServerKind,
        provider: &str,
        process: &str,
        image_of: &str,
    ) -> Self {
        let meta = [
            (META_SYSTEM_APP, "true"),
            (META_DATABASE_SERVER, kind.as_str()),
            (META_DATABASE_PROVIDER, provider),
            (META_DATABASE, process),
            (META_DATABASE_OF, image_of),
        ];
        Self {
            meta: meta.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            team: team.to_owned(),
            strategy: Some(Strategy::Sirenia),
            deploy_timeout: DEPLOY_TIMEOUT,
            ..Self::named(name)
        }
    }

    /// Whether it is a database server of its team.
    pub fn is_team_server(&self) -> bool {
        self.system_meta(META_DATABASE_SERVER).is_some()
    }

    pub fn server_kind(&self) -> Option<ServerKind> {
        self.system_meta(META_DATABASE_SERVER)?.parse().ok()
    }

    pub fn is_server_template(&self) -> bool {
        self.system_meta(META_DATABASE_TEMPLATE) == Some("true")
    }

    /// The provider's name of a team's server or a template.
    pub fn database_provider(&self) -> Option<&str> {
        self.system_meta(META_DATABASE_PROVIDER)
    }

    /// The major version of a team's server or a template.
    pub fn database_version(&self) -> Option<&str> {
        self.system_meta(META_DATABASE_VERSION)
    }

    /// Whether it is a team's server whose volumes grow before they fill. Those of Redis have no size.
    pub fn disk_grows(&self) -> bool {
        self.is_team_server()
            && self.database_version().is_some()
            && self.system_meta(META_DATABASE_FIXED_DISK).is_none()
    }

    fn system_meta(&self, key: &str) -> Option<&str> {
        self.meta.get(key).filter(|_| self.is_system()).map(String::as_str)
    }
}

/// The URL of the provider that runs beside a team's server.
pub fn server_provider_url(server: &str) -> String {
    format!("http://{server}-api.discoverd/databases")
}

/// The discoverd service in a resource's host name. It stays the same when the resource moves to another server.
pub fn resource_alias(provider: &str, external_id: &str) -> String {
    let digest = Sha256::digest(format!("{provider}\n{external_id}"));
    format!("db-{}", hex::encode(&digest[..16]))
}

/// Where and how a new database is created. By default it is on its team's server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServerOptions {
    /// The database gets a server of its own.
    #[serde(skip_serializing_if = "crate::wire::absent")]
    pub dedicated: bool,
    /// The name of an existing server of the team. Cluster admins may name a shared server, such as `postgres`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// The major version. By default that of the team's newest server, or else the newest available one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The memory limit of each replica of a new server, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<u64>,
    /// The size of each replica's volume on a new server, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<u64>,
    /// Whether a new server's volumes grow before they fill. By default they do, unless `disk` is given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grow: Option<bool>,
    /// The number of replicas of a new server, including the primary: 1 or 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u32>,
    /// How the database sorts text, such as `en_US.UTF-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locale: Option<String>,
}

impl ServerOptions {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A database server that belongs to a team.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TeamServer {
    /// The name of its app and of its service.
    pub name: String,
    pub team: String,
    /// The name of its provider.
    pub provider: String,
    pub kind: ServerKind,
    /// Its major version. Empty for Redis.
    pub version: String,
    /// The memory limit of each replica, in bytes.
    pub memory: u64,
    /// The size of each replica's volume, in bytes; 0 for no limit.
    pub disk: u64,
    /// Whether its volumes grow before they fill.
    #[serde(default)]
    pub grows: bool,
    /// Null while its hosts do not report it, and for Redis.
    #[serde(default)]
    pub space: Option<ServerSpace>,
    /// The number of replicas, including the primary.
    pub replicas: u32,
    /// The databases on it, without the removed ones.
    pub resources: Vec<ResourceId>,
    /// Whether its replicas are being restarted. If that fails, they keep their earlier memory limit.
    pub is_restarting: bool,
    pub created_at: Option<Timestamp>,
}

/// The disk space of a server's fullest replica, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServerSpace {
    /// What its databases, kept copies and logs occupy.
    pub used: u64,
    /// What can still be written before its databases become read-only, unless it grows.
    pub usable: u64,
    /// What `used` can reach, including growth.
    pub max_used: u64,
    /// The size that its volumes can reach now. It is their current size if they cannot grow.
    pub max_disk: u64,
    /// What keeps its volumes from growing beyond `max_disk`.
    pub limited_by: GrowthLimit,
    /// Whether a replica cannot use the server's new size yet.
    pub is_growing: bool,
    /// Whether it has reached the threshold of the alert `database-space`.
    pub is_nearly_full: bool,
}

crate::names::text_enum! {
    /// What limits the size of a server's volumes.
    GrowthLimit {
        /// Automatic growth is turned off.
        Setting = "setting",
        /// The team's database disk quota.
        Quota = "quota",
        /// The free space of a replica's host.
        Host = "host",
        /// The largest size of a volume.
        Maximum = "maximum",
    }
}

impl GrowthLimit {
    /// Completes "limited by".
    pub fn describe(self) -> &'static str {
        match self {
            Self::Setting => "its fixed size",
            Self::Quota => "the team's database disk quota",
            Self::Host => "the free space of its hosts",
            Self::Maximum => "the largest size of a volume",
        }
    }
}

/// New settings for a team's server. Those that are absent do not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TeamServerChange {
    /// The memory limit of each replica, in bytes. A change restarts the server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<u64>,
    /// The size of each replica's volume, in bytes. It can only grow. It restarts the server only on hosts that cannot
    /// grow a volume in use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<u64>,
    /// Whether the volumes grow before they fill.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grow: Option<bool>,
    /// The number of replicas, including the primary. It can only grow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u32>,
}
