//! Deploys finished builds, and an app's latest build again.

use kit_http::ClientError;
use serde_json::json;

use super::{Client, path};
use crate::{AppSource, Build, BuildDeployment, Deployment, NewBuildDeployment};

type Result<T> = std::result::Result<T, ClientError>;

impl Client {
    /// Puts a build into the app's current release, and deploys that. It fails while another deployment is in progress
    /// ([`crate::DeployRefusal`]).
    pub async fn deploy_build(
        &self,
        app: &str,
        request: &NewBuildDeployment,
    ) -> Result<BuildDeployment> {
        self.http.post_json(&path(&["apps", app, "deploy-build"]), request).await
    }

    /// Like [`Self::deploy_build`], for the push whose build has this ID. Fails if that build was canceled.
    pub async fn deploy_push(
        &self,
        app: &str,
        build: &str,
        request: &NewBuildDeployment,
    ) -> Result<BuildDeployment> {
        let post =
            kit_http::Request::new(http::Method::POST, &path(&["apps", app, "deploy-build"]));
        let name = http::HeaderName::from_static(crate::BUILD_HEADER);
        self.http.call(post.header(name, build)?.json(request)?).await
    }

    /// The source of the app's latest build, if it has a build.
    pub async fn app_source(&self, app: &str) -> Result<Option<AppSource>> {
        self.http.get_json(&path(&["apps", app, "source"])).await
    }

    /// Deploys the app's latest build with its current configuration.
    pub async fn redeploy(&self, app: &str) -> Result<Deployment> {
        self.http.post_json(&path(&["apps", app, "redeploy"]), &json!({})).await
    }

    /// Queues a build from the source of the app's latest build.
    pub async fn rebuild(&self, app: &str) -> Result<Build> {
        self.http.post_json(&path(&["apps", app, "rebuild"]), &json!({})).await
    }
}
