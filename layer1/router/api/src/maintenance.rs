//! Maintenance mode, as routers receive it with each HTTP route of an app.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Routers respond to all requests of the route with status 503.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RouteMaintenance")]
pub struct Maintenance {
    /// The app's own HTML page. Only the list of all routes and their events contain it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page: Option<String>,
}
