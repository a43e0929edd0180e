//! Maintenance mode of an app, and whether routers have applied a change.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The size limit of a maintenance page in bytes. Routers receive a copy with each of the app's routes.
pub const MAX_MAINTENANCE_PAGE: usize = 64 * 1024;

/// While it is enabled, routers respond to all HTTP requests for the app with status 503.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Maintenance")]
pub struct AppMaintenance {
    pub enabled: bool,
    /// When it was enabled.
    pub since: Option<Timestamp>,
    /// The app's own HTML page, which is kept while maintenance mode is off.
    pub page: Option<String>,
    /// In the response to a change: which routers have not confirmed it, and why.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<String>,
}

/// A change of maintenance mode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MaintenanceUpdate {
    pub enabled: bool,
    /// A new page, or an empty text for the default one. Without this member the page is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page: Option<String>,
}

/// Whether routers serve an app's routes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RouterConfirmation {
    /// Which routers have not confirmed that they serve the app's stored routes, and why.
    pub unconfirmed: Vec<String>,
}
