//! Requests about providers and resources.

use std::time::Duration;

use kit_http::{ClientError, Request, Upgraded};
use kit_ids::{AppId, ResourceId};

use super::path::with_query;
use super::{Client, path};
use crate::{
    CopyRequest, PasswordCopies, Provider, ProviderStatus, RemovedResource, Resource, ResourceInfo,
    ResourceReq, ResourceUsage, Transfer, tunnel,
};

/// A provider may have to start a database cluster first.
pub(super) const PROVISION_TIMEOUT: Duration = Duration::from_secs(660);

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

    /// What a provider offers. Starts nothing.
    pub async fn provider_status(&self, provider: &str) -> Result<ProviderStatus, ClientError> {
        self.http.get_json(&path(&["providers", provider, "status"])).await
    }

    /// Starts a provider's engine unless it is running, and waits until it is ready. Provisioning does the same.
    pub async fn start_provider(&self, provider: &str) -> Result<ProviderStatus, ClientError> {
        let request = Request::new(http::Method::POST, &path(&["providers", provider, "start"]));
        self.http.call(request.timeout(PROVISION_TIMEOUT)).await
    }

    /// Dumps a resource in its engine's format.
    pub async fn dump_resource(
        &self,
        provider: &str,
        id: &ResourceId,
    ) -> Result<Transfer, ClientError> {
        let url = format!("{}/dump", resource_path(provider, id));
        Transfer::start(&self.http, Request::get(&url)).await
    }

    /// Replaces a resource's data with a dump, which `with_dump` adds to the request, for example with
    /// [`Request::body_stream`]. If the provider reports a failure, the data is unchanged.
    pub async fn load_resource(
        &self,
        provider: &str,
        id: &ResourceId,
        with_dump: impl FnOnce(Request) -> Request,
    ) -> Result<Transfer, ClientError> {
        self.load_dump(provider, id, None, None, with_dump).await
    }

    /// Restores a PostgreSQL dump in one transaction. The objects that are not in it stay, unless `clean` is set.
    pub async fn load_resource_in_place(
        &self,
        provider: &str,
        id: &ResourceId,
        clean: bool,
        with_dump: impl FnOnce(Request) -> Request,
    ) -> Result<Transfer, ClientError> {
        self.load_dump(provider, id, Some(clean), None, with_dump).await
    }

    /// [`Self::load_resource`], or with `clean` [`Self::load_resource_in_place`]. A team's server first grows for a
    /// dump whose `size` is known.
    pub async fn load_dump(
        &self,
        provider: &str,
        id: &ResourceId,
        clean: Option<bool>,
        size: Option<u64>,
        with_dump: impl FnOnce(Request) -> Request,
    ) -> Result<Transfer, ClientError> {
        let path = resource_path(provider, id);
        let (method, url, separator) = match clean {
            Some(clean) => (http::Method::POST, format!("{path}/load?clean={clean}"), '&'),
            None => (http::Method::PUT, format!("{path}/dump"), '?'),
        };
        let size = size.map(|size| format!("{separator}size={size}")).unwrap_or_default();
        Transfer::upload(&self.http, with_dump(Request::new(method, &(url + &size)))).await
    }

    pub async fn redis_settings(
        &self,
        app: &str,
        id: &ResourceId,
    ) -> Result<crate::RedisSettings, ClientError> {
        self.http.get_json(&path(&["apps", app, "resources", id.as_str(), "settings"])).await
    }

    /// Returns the new settings, which apply when the servers have restarted.
    pub async fn change_redis_settings(
        &self,
        app: &str,
        id: &ResourceId,
        change: &crate::RedisSettingsChange,
    ) -> Result<crate::RedisSettings, ClientError> {
        let url = path(&["apps", app, "resources", id.as_str(), "settings"]);
        self.http.call(Request::new(http::Method::PATCH, &url).json(change)?).await
    }

    /// Replaces a resource's data with that of `from`, within the cluster.
    pub async fn copy_resource(
        &self,
        provider: &str,
        id: &ResourceId,
        from: &ResourceId,
    ) -> Result<Transfer, ClientError> {
        let url = format!("{}/copy", resource_path(provider, id));
        let request = Request::new(http::Method::POST, &url);
        Transfer::start(&self.http, request.json(&CopyRequest { from: from.clone() })?).await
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

    /// The state of a database that is attached to the app.
    pub async fn resource_info(
        &self,
        app: &str,
        id: &ResourceId,
    ) -> Result<ResourceInfo, ClientError> {
        self.http.get_json(&path(&["apps", app, "resources", id.as_str(), "info"])).await
    }

    /// The copies of an attached resource's password that a rotation updates only on request.
    pub async fn password_copies(
        &self,
        app: &str,
        id: &ResourceId,
    ) -> Result<PasswordCopies, ClientError> {
        self.http.get_json(&path(&["apps", app, "resources", id.as_str(), "copies"])).await
    }

    /// Deletes all data of a database that is attached to the app. Its credentials stay valid.
    pub async fn reset_resource(
        &self,
        app: &str,
        id: &ResourceId,
    ) -> Result<Transfer, ClientError> {
        let url = path(&["apps", app, "resources", id.as_str(), "reset"]);
        Transfer::start(&self.http, Request::new(http::Method::POST, &url)).await
    }

    /// Opens one connection to the primary of a database that is attached to the app.
    pub async fn connect_to_resource(
        &self,
        app: &str,
        id: &ResourceId,
    ) -> Result<Upgraded, ClientError> {
        let url = path(&["apps", app, "resources", id.as_str(), "tunnel"]);
        self.http.upgrade(Request::new(http::Method::POST, &url), tunnel::PROTOCOL).await
    }

    /// Replaces a resource's password. Returns the resource with its new variables.
    pub async fn rotate_credentials(
        &self,
        provider: &str,
        id: &ResourceId,
    ) -> Result<Resource, ClientError> {
        let url = format!("{}/credentials", resource_path(provider, id));
        let request = Request::new(http::Method::POST, &url).json(&serde_json::json!({}))?;
        self.http.call(request.timeout(PROVISION_TIMEOUT)).await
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
