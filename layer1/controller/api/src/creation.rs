//! Requests that create an app or project from another one, or from a description. Each starts a [`Restore`].

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ProcessCounts, ProcessType, Restore, RestoreKind};

/// Metadata of an app that was created from an [`AppDescription`]: its `source`.
pub const META_CREATED_FROM: &str = "flynn-created-from";

crate::names::text_enum! {
    /// What a restore creates its app or project from.
    RestoreOrigin {
        Backup = "backup",
        /// An app or project in the cluster.
        Clone = "clone",
        Export = "export",
        Description = "description",
    }
}

impl RestoreOrigin {
    pub(crate) fn backup() -> Self {
        Self::Backup
    }

    pub fn is_backup(&self) -> bool {
        *self == Self::Backup
    }
}

crate::names::text_enum! {
    /// What has effects outside a clone, and is started only on request.
    CloneSetting {
        /// The process types and services that are not needed to serve HTTP requests.
        Workers = "workers",
        /// Without it, schedules are paused.
        Schedules = "schedules",
        Drains = "drains",
    }
}

/// A request to clone an app or project within its team.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CloneRequest {
    pub kind: RestoreKind,
    pub source: String,
    /// The name of the clone.
    pub name: String,
    /// Copies the contents of databases and volumes. Otherwise they are empty.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub with_data: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub with: Vec<CloneSetting>,
}

impl CloneRequest {
    pub fn new(kind: RestoreKind, source: &str, name: &str) -> Self {
        Self {
            kind,
            source: source.to_owned(),
            name: name.to_owned(),
            with_data: false,
            with: Vec::new(),
        }
    }
}

/// An app without code or data. It starts with its first push.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AppDescription {
    pub name: String,
    /// The default is the only team of which the caller is an admin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// One line that identifies the original. If the app exists and has this source, the request changes nothing.
    pub source: String,
    pub env: BTreeMap<String, String>,
    /// Only their `resources` are used.
    pub process_types: BTreeMap<String, ProcessType>,
    /// The jobs that the first push starts.
    pub processes: ProcessCounts,
    pub databases: Vec<DescribedDatabase>,
    /// Whether the app gets no route for its default domain.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub private: bool,
    /// Each gets an HTTP route, besides the default domain.
    pub domains: Vec<String>,
    pub drains: Vec<DescribedDrain>,
}

impl fmt::Debug for AppDescription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AppDescription")
            .field("name", &self.name)
            .field("source", &self.source)
            .finish_non_exhaustive()
    }
}

/// A new, empty database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DescribedDatabase {
    pub provider: String,
    /// The variables that are set to its URL. The provider's own variables are added where the app lacks them.
    pub variables: Vec<String>,
}

/// A log drain. If it is refused, the app is created with a warning.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DescribedDrain {
    /// Empty for the default of the URL.
    pub format: String,
    pub url: String,
}

impl fmt::Debug for DescribedDrain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DescribedDrain").field("format", &self.format).finish_non_exhaustive()
    }
}

/// The response to an [`AppDescription`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppCreation {
    /// The operation that creates the app. Null if an earlier request has created it.
    pub restore: Option<Restore>,
}
