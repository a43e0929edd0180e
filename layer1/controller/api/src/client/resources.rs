//! Requests about providers and resources.

use std::time::Duration;

use kit_http::{ClientError, Request};
use kit_ids::{AppId, ResourceId};

use super::path::with_query;
use super::{Client, path};
use crate::{Provider, RemovedResource, Resource, ResourceReq, ResourceUsage};

/// A provider may have to start a database cluster first.
const PROVISION_TIMEOUT: Duration = Duration::from_secs(330);

impl Client {
    pub async fn providers(&self) -> Result<Vec<Provider>, ClientError> {
        self.http.get_json("/providers").await
    }

    pub async fn provider(&self, provider: &str) -> Result<Provider, ClientError> {
        self.http.get_json(&path(&["providers", provider])).await
    }

    pub async fn create_provider(&self, provider: &Provider) -> Result<Provider, ClientError> {
        self.http.post_json("/providers", provider).await
    }

    pub async fn resources(&self) -> Result<Vec<Resource>, ClientError> {
        self.http.get_json("/resources").await
    }

    pub async fn provider_resources(&self, provider: &str) -> Result<Vec<Resource>, ClientError> {
        self.http.get_json(&path(&["providers", provider, "resources"])).await
    }

    pub async fn resource(&self, provider: &str, id: &ResourceId) -> Result<Resource, ClientError> {
        self.http.get_json(&resource_path(provider, id)).await
    }

    /// Provisions a new resource.
    pub async fn provision_resource(
        &self,
        provider: &str,
        request: &ResourceReq,
    ) -> Result<Resource, ClientError> {
        let url = path(&["providers", provider, "resources"]);
        let call = Request::new(http::Method::POST, &url).json(request)?;
        self.http.call(call.timeout(PROVISION_TIMEOUT)).await
    }

    /// Records a resource that was provisioned elsewhere.
    pub async fn put_resource(
        &self,
        provider: &str,
        resource: &Resource,
    ) -> Result<Resource, ClientError> {
        let id = resource.id.as_ref().map_or("", |id| id.as_str());
        self.http.put_json(&path(&["providers", provider, "resources", id]), resource).await
    }

    /// Removed resources that can be restored, most recently removed first.
    pub async fn removed_resources(
        &self,
        provider: &str,
    ) -> Result<Vec<RemovedResource>, ClientError> {
        self.http.get_json(&path(&["providers", provider, "removed-resources"])).await
    }

    /// Restores a removed resource and attaches it to these apps.
    pub async fn restore_resource(
        &self,
        provider: &str,
        removed: &str,
        apps: &[&str],
    ) -> Result<Resource, ClientError> {
        let apps = apps.iter().map(|app| (*app).to_owned()).collect();
        let config = Some(serde_json::json!({ "restore": removed }));
        self.provision_resource(provider, &ResourceReq { apps, config }).await
    }

    /// Destroys a resource and its data immediately.
    pub async fn destroy_resource(
        &self,
        provider: &str,
        id: &ResourceId,
    ) -> Result<Resource, ClientError> {
        let now = [("now", "true".to_owned())];
        self.delete_json(&with_query(&resource_path(provider, id), &now)).await
    }

    /// Removes a resource. Some providers keep its data for several days.
    pub async fn delete_resource(
        &self,
        provider: &str,
        id: &ResourceId,
    ) -> Result<Resource, ClientError> {
        self.delete_json(&resource_path(provider, id)).await
    }

    /// Like [`delete_resource`](Self::delete_resource), but fails unless the resource is attached to the app.
    pub async fn delete_app_resource(
        &self,
        provider: &str,
        id: &ResourceId,
        app: &str,
    ) -> Result<Resource, ClientError> {
        let app = [("app", app.to_owned())];
        self.delete_json(&with_query(&resource_path(provider, id), &app)).await
    }

    /// The size and health of a resource. Not all providers report them.
    pub async fn resource_usage(
        &self,
        provider: &str,
        id: &ResourceId,
    ) -> Result<ResourceUsage, ClientError> {
        self.http.get_json(&format!("{}/usage", resource_path(provider, id))).await
    }

    /// Replaces a resource's password. Returns the resource with its new variables.
    pub async fn rotate_credentials(
        &self,
        provider: &str,
        id: &ResourceId,
    ) -> Result<Resource, ClientError> {
        let url = format!("{}/credentials", resource_path(provider, id));
        self.http.post_json(&url, &serde_json::json!({})).await
    }

    /// Attaches a resource to an app.
    pub async fn add_resource_app(
        &self,
        provider: &str,
        id: &ResourceId,
        app: &AppId,
    ) -> Result<Resource, ClientError> {
        let url = format!("{}/apps/{app}", resource_path(provider, id));
        self.http.call(Request::new(http::Method::PUT, &url)).await
    }

    /// Detaches a resource from an app.
    pub async fn remove_resource_app(
        &self,
        provider: &str,
        id: &ResourceId,
        app: &AppId,
    ) -> Result<Resource, ClientError> {
        self.delete_json(&format!("{}/apps/{app}", resource_path(provider, id))).await
    }
}

fn resource_path(provider: &str, id: &ResourceId) -> String {
    path(&["providers", provider, "resources", id.as_str()])
}
