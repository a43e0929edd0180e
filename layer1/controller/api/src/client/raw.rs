//! Requests with a caller-chosen JSON type. With `serde_json::Value`, members that this crate's
//! structs do not know are preserved.

use kit_http::ClientError;
use kit_ids::RouteId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::routes::{route_path, with_access_lists};
use super::{Client, path};
use crate::{App, Artifact, Release, Route, RouteKind};

type Result<T> = std::result::Result<T, ClientError>;

impl Client {
    pub async fn app_as<T: DeserializeOwned>(&self, app: &str) -> Result<T> {
        self.http.get_json(&path(&["apps", app])).await
    }

    pub async fn app_release_as<T: DeserializeOwned>(&self, app: &str) -> Result<T> {
        self.http.get_json(&path(&["apps", app, "release"])).await
    }

    pub async fn release_as<T: DeserializeOwned>(&self, id: &str) -> Result<T> {
        self.http.get_json(&path(&["releases", id])).await
    }

    pub async fn app_release_by_as<T: DeserializeOwned>(&self, app: &str, id: &str) -> Result<T> {
        self.http.get_json(&path(&["apps", app, "releases", id])).await
    }

    pub async fn app_releases_as<T: DeserializeOwned>(&self, app: &str) -> Result<T> {
        self.http.get_json(&path(&["apps", app, "releases"])).await
    }

    pub async fn artifact_as<T: DeserializeOwned>(&self, id: &str) -> Result<T> {
        self.http.get_json(&path(&["artifacts", id])).await
    }

    pub async fn app_routes_as<T: DeserializeOwned>(&self, app: &str) -> Result<T> {
        self.http.get_json(&path(&["apps", app, "routes"])).await
    }

    pub async fn route_as<T: DeserializeOwned>(
        &self,
        app: &str,
        kind: RouteKind,
        id: &RouteId,
    ) -> Result<T> {
        self.http.get_json(&route_path(app, kind, id)).await
    }

    pub async fn update_route_from(
        &self,
        app: &str,
        kind: RouteKind,
        id: &RouteId,
        route: &impl Serialize,
    ) -> Result<Route> {
        self.http.put_json(&route_path(app, kind, id), &with_access_lists(route)).await
    }

    pub async fn formation_as<T: DeserializeOwned>(&self, app: &str, release: &str) -> Result<T> {
        self.http.get_json(&path(&["apps", app, "formations", release])).await
    }

    pub async fn create_app_from(&self, app: &impl Serialize) -> Result<App> {
        self.http.post_json("/apps", app).await
    }

    pub async fn create_release_from(&self, release: &impl Serialize) -> Result<Release> {
        self.http.post_json("/releases", release).await
    }

    pub async fn create_artifact_from(&self, artifact: &impl Serialize) -> Result<Artifact> {
        self.http.post_json("/artifacts", artifact).await
    }

    pub async fn create_route_from(&self, app: &str, route: &impl Serialize) -> Result<Route> {
        self.http.post_json(&path(&["apps", app, "routes"]), route).await
    }
}
