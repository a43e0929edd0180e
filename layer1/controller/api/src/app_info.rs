//! The summary of an app, and the result of renaming one. Neither contains secrets.

use std::collections::BTreeMap;

use kit_ids::ResourceId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{App, Consent, Release, Route, RouteKind, Volume};

/// An app with everything that belongs to it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppInfo {
    pub app: App,
    /// The current release, without its variables and process types.
    pub release: Option<Release>,
    /// By process type of the current release.
    pub processes: BTreeMap<String, ProcessSummary>,
    pub resources: Vec<ResourceSummary>,
    /// All of its routes, the newest first.
    pub routes: Vec<RouteSummary>,
    /// The volumes that outlive their jobs, including removed ones whose data still exists.
    pub volumes: Vec<Volume>,
    pub maintenance: bool,
    /// Routes of other apps that point to this app's services or are below its domains.
    pub dependent_routes: Vec<DependentRoute>,
    /// Why the latest push to the connected branch was not built.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unbuilt_push: Option<String>,
    /// The risks that were accepted for it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub consents: Vec<Consent>,
}

/// The jobs of one process type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProcessSummary {
    /// Without the jobs of a sleeping process type.
    pub desired: u32,
    pub up: u32,
    /// Whether it sleeps until its next request. In a sum, whether any process type does.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sleeping: bool,
}

/// A resource without its credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ResourceSummary {
    pub id: Option<ResourceId>,
    /// The name of its provider, such as `postgres`.
    pub provider: String,
    /// The names of the other apps that it is attached to. It outlives this app if there are any.
    pub shared_with: Vec<String>,
    /// The names of apps that it is not attached to, but whose variables contain its URL.
    pub referenced_by: Vec<String>,
}

/// Where a route receives requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RouteSummary {
    #[serde(rename = "type")]
    pub kind: RouteKind,
    pub domain: String,
    /// Empty for a whole domain.
    pub path: String,
    /// 0 for the default HTTP ports.
    pub port: i64,
    /// Whether it has a certificate of its own.
    pub has_certificate: bool,
    pub redirect_to: Option<String>,
}

impl RouteSummary {
    /// The URL of the first HTTP route. Whole domains that serve the app themselves come first. `platform` is the
    /// `HOST[:PORT]` of any of the platform's HTTPS services.
    pub fn web_url(routes: &[Self], platform: &str) -> Option<String> {
        let http = routes.iter().filter(|route| route.kind == RouteKind::Http);
        let route = http.min_by_key(|route| {
            (route.domain.starts_with('*'), route.redirect_to.is_some(), !route.path.is_empty())
        })?;
        let Self { domain, path, .. } = route;
        Some(match platform.rsplit_once(':') {
            Some((_, port)) if route.port == 0 => format!("https://{domain}:{port}{path}"),
            _ if route.has_certificate => format!("https://{route}"),
            _ => format!("http://{route}"),
        })
    }
}

impl From<&Route> for RouteSummary {
    fn from(route: &Route) -> Self {
        Self {
            kind: route.kind,
            domain: route.domain.clone(),
            path: route.path.trim_end_matches('/').to_owned(),
            port: route.port,
            has_certificate: route.certificate.is_some(),
            redirect_to: route.redirect_to.clone(),
        }
    }
}

impl std::fmt::Display for RouteSummary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.kind, self.port) {
            (RouteKind::Tcp | RouteKind::Udp, port) => write!(f, "{}:{port}", self.kind),
            (RouteKind::Http, 0) => write!(f, "{}{}", self.domain, self.path),
            (RouteKind::Http, port) => write!(f, "{}:{port}{}", self.domain, self.path),
        }
    }
}

/// A route of another app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DependentRoute {
    /// The name of its app.
    pub app: String,
    pub route: RouteSummary,
}

/// A request to rename an app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewName {
    pub name: String,
}

/// What a rename changed, and what it kept.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppRename {
    /// The app with its new name.
    pub app: App,
    pub old_name: String,
    /// The routes of the new default domain: copies of the app's routes of the old one.
    pub added_routes: Vec<RouteSummary>,
    pub kept_routes: Vec<RouteSummary>,
    /// The services of the current release, which keep their names.
    pub services: Vec<String>,
    /// Routers that do not serve the added routes yet.
    pub warnings: Vec<String>,
}
