//! Moving a domain to another app.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::OtherRoutes;

/// The app that takes over a domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RouteMove {
    /// The app's name or ID.
    pub app: String,
    /// Its service for the domain. The default is the counterpart of the route's current service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// Whether that app's open routes, including its default domain, get the restrictions of the moved ones. It is
    /// required if they serve the same pages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_routes: Option<OtherRoutes>,
}
