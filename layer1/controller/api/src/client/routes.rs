//! Requests for the routes of apps.

use kit_http::ClientError;
use kit_ids::RouteId;

use super::{Client, path};
use crate::{
    AppMaintenance, MaintenanceUpdate, Route, RouteCheck, RouteKind, RouteMove, RouterConfirmation,
};

impl Client {
    /// All routes, with certificates and their keys.
    pub async fn routes(&self) -> Result<Vec<Route>, ClientError> {
        self.list("/routes").await
    }

    /// An app's routes, the newest first.
    pub async fn app_routes(&self, app: &str) -> Result<Vec<Route>, ClientError> {
        self.http.get_json(&path(&["apps", app, "routes"])).await
    }

    /// Adds a route to an app.
    pub async fn create_route(&self, app: &str, route: &Route) -> Result<Route, ClientError> {
        self.http.post_json(&path(&["apps", app, "routes"]), route).await
    }

    /// One route of an app.
    pub async fn route(
        &self,
        app: &str,
        kind: RouteKind,
        id: &RouteId,
    ) -> Result<Route, ClientError> {
        self.http.get_json(&route_path(app, kind, id)).await
    }

    /// Checks the DNS records of an HTTP route's domain.
    pub async fn check_route(&self, app: &str, id: &RouteId) -> Result<RouteCheck, ClientError> {
        self.http.get_json(&format!("{}/check", route_path(app, RouteKind::Http, id))).await
    }

    /// Replaces a route; it must have an id.
    pub async fn update_route(&self, app: &str, route: &Route) -> Result<Route, ClientError> {
        let id = route.id.as_ref().map_or("", |id| id.as_str());
        let url = path(&["apps", app, "routes", route.kind.as_str(), id]);
        self.http.put_json(&url, &with_access_lists(route)).await
    }

    /// Moves a domain's route, with the app's routes for its paths, to another app.
    pub async fn move_route(
        &self,
        app: &str,
        id: &RouteId,
        request: &RouteMove,
    ) -> Result<Route, ClientError> {
        let url = format!("{}/move", route_path(app, RouteKind::Http, id));
        self.http.post_json(&url, request).await
    }

    pub async fn delete_route(
        &self,
        app: &str,
        kind: RouteKind,
        id: &RouteId,
    ) -> Result<(), ClientError> {
        self.http.delete(&route_path(app, kind, id)).await
    }

    /// Waits until all routers serve the app's routes as they are stored, for up to 20 seconds.
    pub async fn wait_for_routers(&self, app: &str) -> Result<RouterConfirmation, ClientError> {
        self.http.get_json(&path(&["apps", app, "routers"])).await
    }

    pub async fn maintenance(&self, app: &str) -> Result<AppMaintenance, ClientError> {
        self.http.get_json(&path(&["apps", app, "maintenance"])).await
    }

    /// Turns maintenance mode on or off, and waits like [`Client::wait_for_routers`].
    pub async fn set_maintenance(
        &self,
        app: &str,
        update: &MaintenanceUpdate,
    ) -> Result<AppMaintenance, ClientError> {
        self.http.put_json(&path(&["apps", app, "maintenance"]), update).await
    }
}

pub(super) fn route_path(app: &str, kind: RouteKind, id: &RouteId) -> String {
    path(&["apps", app, "routes", kind.as_str(), id.as_str()])
}

/// The body of an update. Settings are serialized without empty lists, but the controller requires those that the route has.
pub(super) fn with_access_lists(route: &impl serde::Serialize) -> serde_json::Value {
    let mut body = serde_json::to_value(route).unwrap_or_default();
    if let Some(settings) = body.get_mut("settings").and_then(serde_json::Value::as_object_mut) {
        for name in ["allow", "users"] {
            settings.entry(name).or_insert_with(|| serde_json::Value::Array(Vec::new()));
        }
    }
    body
}
