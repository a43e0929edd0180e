//! Requests for apps, artifacts and releases.

use std::collections::BTreeMap;

use kit_http::ClientError;
use kit_ids::{ArtifactId, ReleaseId};
use serde::Serialize;

use super::path::with_query;
use super::{Client, path};
use crate::{App, AppUpdate, Artifact, Release, Resource, Volume};

/// The body that names a release.
#[derive(Serialize)]
struct ReleaseRef<'a> {
    id: &'a ReleaseId,
}

#[derive(Serialize)]
struct MetaBody<'a> {
    meta: &'a BTreeMap<String, String>,
}

impl Client {
    /// All apps, the newest first.
    pub async fn apps(&self) -> Result<Vec<App>, ClientError> {
        self.list("/apps").await
    }

    pub async fn app(&self, app: &str) -> Result<App, ClientError> {
        self.http.get_json(&path(&["apps", app])).await
    }

    /// Creates an app. The server fills in missing fields, including the name.
    pub async fn create_app(&self, app: &App) -> Result<App, ClientError> {
        self.http.post_json("/apps", app).await
    }

    /// Updates the fields that are set in `update`.
    pub async fn update_app(&self, app: &str, update: &AppUpdate) -> Result<App, ClientError> {
        self.http.post_json(&path(&["apps", app]), update).await
    }

    /// Replaces an app's metadata; an empty map clears it.
    pub async fn set_app_meta(
        &self,
        app: &str,
        meta: &BTreeMap<String, String>,
    ) -> Result<App, ClientError> {
        self.http.post_json(&path(&["apps", app, "meta"]), &MetaBody { meta }).await
    }

    /// A summary of the app. Controllers of 0d0a3d3 return 404.
    pub async fn app_info(&self, app: &str) -> Result<crate::AppInfo, ClientError> {
        self.http.get_json(&path(&["apps", app, "info"])).await
    }

    /// The app's state and problems.
    pub async fn app_status(&self, app: &str) -> Result<crate::AppStatus, ClientError> {
        self.http.get_json(&path(&["apps", app, "status"])).await
    }

    /// The state and problems of many apps in one request.
    pub async fn app_statuses(
        &self,
        filter: &crate::AppStatusFilter,
    ) -> Result<crate::AppStatusList, ClientError> {
        let mut query = vec![
            ("search", filter.search.clone()),
            ("system", filter.system.to_string()),
            ("offset", filter.offset.to_string()),
        ];
        query.extend(filter.count.map(|count| ("count", count.to_string())));
        self.http.get_json(&with_query("/app-statuses", &query)).await
    }

    /// Renames an app. Controllers of 0d0a3d3 return 404.
    pub async fn rename_app(&self, app: &str, name: &str) -> Result<crate::AppRename, ClientError> {
        self.http
            .post_json(&path(&["apps", app, "rename"]), &crate::NewName { name: name.to_owned() })
            .await
    }

    /// Starts deleting an app. An `app_deletion` event reports the result.
    pub async fn delete_app(&self, app: &str) -> Result<(), ClientError> {
        self.http.delete(&path(&["apps", app])).await
    }

    /// Starts deleting old releases. An `app_garbage_collection` event reports the result.
    pub async fn collect_app(&self, app: &str) -> Result<(), ClientError> {
        self.post_empty(&path(&["apps", app, "gc"])).await
    }

    /// The current release; [`ClientError::is_not_found`] if the app has none.
    pub async fn app_release(&self, app: &str) -> Result<Release, ClientError> {
        self.http.get_json(&path(&["apps", app, "release"])).await
    }

    /// Makes a release the current one at once, without a deployment.
    pub async fn set_app_release(&self, app: &str, id: &ReleaseId) -> Result<Release, ClientError> {
        self.http.put_json(&path(&["apps", app, "release"]), &ReleaseRef { id }).await
    }

    /// An app's releases, the newest first.
    pub async fn app_releases(&self, app: &str) -> Result<Vec<Release>, ClientError> {
        self.http.get_json(&path(&["apps", app, "releases"])).await
    }

    /// The releases that have served traffic, most recent first. Failed deployments do not count.
    pub async fn served_releases(&self, app: &str) -> Result<Vec<Release>, ClientError> {
        let served = [("served", "true".to_owned())];
        self.http.get_json(&with_query(&path(&["apps", app, "releases"]), &served)).await
    }

    /// Starts deleting a release. A `release_deletion` event reports the result.
    pub async fn delete_release(&self, app: &str, id: &ReleaseId) -> Result<(), ClientError> {
        self.http.delete(&path(&["apps", app, "releases", id.as_str()])).await
    }

    /// The resources an app uses.
    pub async fn app_resources(&self, app: &str) -> Result<Vec<Resource>, ClientError> {
        self.http.get_json(&path(&["apps", app, "resources"])).await
    }

    /// All artifacts, the newest first.
    pub async fn artifacts(&self) -> Result<Vec<Artifact>, ClientError> {
        self.http.get_json("/artifacts").await
    }

    pub async fn artifact(&self, id: &ArtifactId) -> Result<Artifact, ClientError> {
        self.http.get_json(&path(&["artifacts", id.as_str()])).await
    }

    /// Creates an artifact, or returns the existing one with the same type and URI.
    pub async fn create_artifact(&self, artifact: &Artifact) -> Result<Artifact, ClientError> {
        self.http.post_json("/artifacts", artifact).await
    }

    /// All releases, the newest first.
    pub async fn releases(&self) -> Result<Vec<Release>, ClientError> {
        self.http.get_json("/releases").await
    }

    pub async fn release(&self, id: &ReleaseId) -> Result<Release, ClientError> {
        self.http.get_json(&path(&["releases", id.as_str()])).await
    }

    /// One of an app's releases, by ID or by a number such as `v12`.
    pub async fn app_release_by(&self, app: &str, reference: &str) -> Result<Release, ClientError> {
        self.http.get_json(&path(&["apps", app, "releases", reference])).await
    }

    /// Runs another app's build in this app. The stream's items are [`crate::PromotionEvent`]s.
    pub async fn promote(
        &self,
        app: &str,
        promotion: &crate::Promotion,
    ) -> Result<kit_http::EventStream, ClientError> {
        let request = kit_http::Request::new(http::Method::POST, &path(&["apps", app, "promote"]));
        self.http.events_of(request.json(promotion)?).await
    }

    /// Creates a release for the app in its `app_id`.
    pub async fn create_release(&self, release: &Release) -> Result<Release, ClientError> {
        self.http.post_json("/releases", release).await
    }

    pub async fn volumes(&self) -> Result<Vec<Volume>, ClientError> {
        self.list("/volumes").await
    }

    pub async fn put_volume(&self, volume: &Volume) -> Result<Volume, ClientError> {
        let id = volume.id.as_ref().map_or("", |id| id.as_str());
        self.http.put_json(&path(&["volumes", id]), volume).await
    }

    pub async fn app_volumes(&self, app: &str) -> Result<Vec<Volume>, ClientError> {
        self.http.get_json(&path(&["apps", app, "volumes"])).await
    }

    /// One volume of an app.
    pub async fn app_volume(&self, app: &str, id: &str) -> Result<Volume, ClientError> {
        self.http.get_json(&path(&["apps", app, "volumes", id])).await
    }

    /// The servers of the replicated database that registers in `service`.
    pub async fn database_cluster(
        &self,
        service: &str,
    ) -> Result<crate::DatabaseCluster, ClientError> {
        self.http.get_json(&path(&["databases", service])).await
    }

    /// Takes a volume out of use for new jobs.
    pub async fn decommission_volume(
        &self,
        app: &str,
        volume: &Volume,
    ) -> Result<Volume, ClientError> {
        let id = volume.id.as_ref().map_or("", |id| id.as_str());
        self.http.put_json(&path(&["apps", app, "volumes", id, "decommission"]), volume).await
    }
}
