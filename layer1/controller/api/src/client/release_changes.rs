//! Requests that change a part of an app's release and deploy it.
//!
//! While the app has a deployment in progress, they fail with an error for which
//! [`is_deploy_in_progress`](super::DeployRefusal::is_deploy_in_progress) is true.

use kit_http::{ClientError, Request};
use serde::Serialize;

use super::{Client, path};
use crate::{EnvChange, LimitsChange, ReleaseChange, VolumesChange};

type Result<T> = std::result::Result<T, ClientError>;

impl Client {
    pub async fn change_env(&self, app: &str, change: &EnvChange) -> Result<ReleaseChange> {
        self.patch_release(&["apps", app, "env"], change).await
    }

    pub async fn change_host_aliases(
        &self,
        app: &str,
        change: &crate::HostAliasesChange,
    ) -> Result<ReleaseChange> {
        self.patch_release(&["apps", app, "host-aliases"], change).await
    }

    pub async fn change_limits(
        &self,
        app: &str,
        process_type: &str,
        change: &LimitsChange,
    ) -> Result<ReleaseChange> {
        self.patch_release(&["apps", app, "processes", process_type, "limits"], change).await
    }

    pub async fn change_volumes(
        &self,
        app: &str,
        process_type: &str,
        change: &VolumesChange,
    ) -> Result<ReleaseChange> {
        self.patch_release(&["apps", app, "processes", process_type, "volumes"], change).await
    }

    /// The files of the current release, with their contents.
    pub async fn files(&self, app: &str) -> Result<Vec<crate::ReleaseFile>> {
        self.http.get_json(&path(&["apps", app, "files"])).await
    }

    pub async fn change_files(
        &self,
        app: &str,
        change: &crate::files::FilesChange,
    ) -> Result<ReleaseChange> {
        self.patch_release(&["apps", app, "files"], change).await
    }

    /// Returns `None` if the process type already has these settings.
    pub async fn change_run_settings(
        &self,
        app: &str,
        process_type: &str,
        change: &crate::RunSettingsChange,
    ) -> Result<Option<crate::Deployment>> {
        let path = path(&["apps", app, "processes", process_type, "run"]);
        self.http.call(Request::new(http::Method::PATCH, &path).json(change)?).await
    }

    async fn patch_release(&self, parts: &[&str], body: &impl Serialize) -> Result<ReleaseChange> {
        self.http.call(Request::new(http::Method::PATCH, &path(parts)).json(body)?).await
    }
}
