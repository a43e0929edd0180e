//! Builds, deploy keys and SSH keys. A build is identified by its ID or its number.

use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use http::Method;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use kit_http::{ClientError, Ignored, Request, SseError};

use super::{Client, path};
use crate::{
    App, AppSetup, BUILD_CONTEXT_TIMEOUT, Build, BuildClaim, BuildContext, BuildOutput, BuildQueue,
    BuildReport, ClearedCache, ComposeLink, DeployKey, NewBuild, NewPush, NewSshKey, PushClaim,
    SshKey, SshLogin, SshSecret, SshServer,
};

type Result<T> = std::result::Result<T, ClientError>;

/// Longer than the controller waits for a queued build.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(45);

/// The output of a build as it is written.
#[derive(Debug)]
pub struct BuildOutputStream(kit_http::EventStream);

impl BuildOutputStream {
    /// The next event. If `None` comes before an event with the finished build, resume after the last position.
    pub async fn next_output(&mut self) -> Option<std::result::Result<BuildOutput, SseError>> {
        self.0.next_json().await
    }
}

impl Client {
    /// Queues a build. It replaces the app's queued build, if there is one.
    pub async fn create_build(&self, app: &str, build: &NewBuild) -> Result<Build> {
        self.http.post_json(&path(&["apps", app, "builds"]), build).await
    }

    /// Gives the app its directory, variables and databases. Returns the queued build, if the request has a source.
    pub async fn set_up_app(&self, app: &str, setup: &AppSetup) -> Result<Option<Build>> {
        self.http.post_json(&path(&["apps", app, "setup"]), setup).await
    }

    /// Queues a build of an uncompressed tar archive of at most [`crate::MAX_BUILD_ARCHIVE`] bytes.
    pub async fn create_build_from_archive(&self, app: &str, tar: Bytes) -> Result<Build> {
        let request = Request::new(Method::POST, &path(&["apps", app, "builds", "archive"]));
        let request = request.header(CONTENT_TYPE, "application/x-tar")?;
        self.http.call(request.body(tar)).await
    }

    /// Stores a build context for the team's compose projects.
    pub async fn upload_build_context(
        &self,
        team: &str,
        context: &BuildContext,
        tar: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
    ) -> Result<BuildContext> {
        let url = path(&["teams", team, "build-contexts", &context.digest]);
        let request = Request::new(Method::PUT, &url)
            .header(CONTENT_TYPE, "application/x-tar")?
            .header(CONTENT_LENGTH, &context.size.to_string())?;
        self.http.call(request.body_stream(tar).timeout(BUILD_CONTEXT_TIMEOUT)).await
    }

    /// Makes the app's pushes and builds deploy a compose project, with these options.
    pub async fn link_compose(&self, app: &str, link: &ComposeLink) -> Result<App> {
        self.http.put_json(&path(&["apps", app, "compose"]), link).await
    }

    /// The app's builds, newest first.
    pub async fn builds(&self, app: &str) -> Result<Vec<Build>> {
        self.http.get_json(&path(&["apps", app, "builds"])).await
    }

    pub async fn build(&self, app: &str, build: &str) -> Result<Build> {
        self.http.get_json(&path(&["apps", app, "builds", build])).await
    }

    pub async fn cancel_build(&self, app: &str, build: &str) -> Result<Build> {
        self.delete_json(&path(&["apps", app, "builds", build])).await
    }

    /// The output so far.
    pub async fn build_output(&self, app: &str, build: &str) -> Result<String> {
        let request = Request::get(&path(&["apps", app, "builds", build, "output"]));
        let bytes = self.http.send(request).await?.bytes().await?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The output after the position `after`, which is 0 for all of it, until the build finishes.
    pub async fn follow_build(
        &self,
        app: &str,
        build: &str,
        after: i64,
    ) -> Result<BuildOutputStream> {
        let url = path(&["apps", app, "builds", build, "output"]);
        self.http.events(&url, Some(&after.to_string())).await.map(BuildOutputStream)
    }

    /// Makes the app's next build start without a cache.
    pub async fn clear_build_cache(&self, app: &str) -> Result<ClearedCache> {
        self.delete_json(&path(&["apps", app, "build-cache"])).await
    }

    /// The app's deploy key, which is created at first use.
    pub async fn deploy_key(&self, app: &str) -> Result<DeployKey> {
        self.http.get_json(&path(&["apps", app, "deploy-key"])).await
    }

    /// Creates a new deploy key, and forgets the host keys that builds have seen.
    pub async fn replace_deploy_key(&self, app: &str) -> Result<DeployKey> {
        self.http.call(Request::new(Method::POST, &path(&["apps", app, "deploy-key"]))).await
    }

    /// For gitreceive: waits some seconds for a build in the queue.
    pub async fn claim_build_from(&self, queue: BuildQueue) -> Result<Option<BuildClaim>> {
        let request = Request::new(Method::POST, &format!("/build-claims?queue={queue}"));
        self.http.call(request.timeout(CLAIM_TIMEOUT)).await
    }

    /// For gitreceive: a build of a team that has no running one in the queue.
    pub async fn claim_reserved_build(&self, queue: BuildQueue) -> Result<Option<BuildClaim>> {
        let url = format!("/build-claims?queue={queue}&reserved=true");
        self.http.call(Request::new(Method::POST, &url).timeout(CLAIM_TIMEOUT)).await
    }

    /// Waits some seconds for a queued build that is not part of a compose project.
    pub async fn claim_build(&self) -> Result<Option<BuildClaim>> {
        self.http.call(Request::new(Method::POST, "/build-claims").timeout(CLAIM_TIMEOUT)).await
    }

    /// For gitreceive: adds a running build for a push. None for a system app, which has no builds.
    pub async fn record_push(&self, app: &str, push: &NewPush) -> Result<Option<PushClaim>> {
        self.http.post_json(&path(&["apps", app, "pushes"]), push).await
    }

    /// For gitreceive. Fails with a conflict if the build was canceled or its claim has expired.
    pub async fn report_build(&self, id: &str, report: &BuildReport) -> Result<()> {
        self.http.put_json::<_, Ignored>(&path(&["build-claims", id]), report).await.map(drop)
    }

    /// The caller's SSH keys. A cluster admin gets those of all users.
    pub async fn ssh_keys(&self) -> Result<Vec<SshKey>> {
        self.http.get_json("/keys").await
    }

    pub async fn add_ssh_key(&self, key: &str) -> Result<SshKey> {
        self.http.post_json("/keys", &NewSshKey { key: key.to_owned() }).await
    }

    pub async fn remove_ssh_key(&self, id: &str) -> Result<SshKey> {
        self.delete_json(&path(&["keys", id])).await
    }

    pub async fn ssh_server(&self) -> Result<SshServer> {
        self.http.get_json("/ssh").await
    }

    /// For gitreceive: the private host key in OpenSSH's format.
    pub async fn ssh_host_key(&self) -> Result<SshSecret> {
        self.http.get_json("/ssh/host-key").await
    }

    /// For gitreceive: checks that a key belongs to a user. With an app, returns a token with the user's role on it.
    pub async fn ssh_login(&self, login: &SshLogin) -> Result<SshSecret> {
        self.http.post_json("/ssh/logins", login).await
    }

    /// For gitreceive: revokes a token of [`ssh_login`](Self::ssh_login).
    pub async fn ssh_logout(&self, token: &SshSecret) -> Result<()> {
        self.http.post_json::<_, Ignored>("/ssh/logouts", token).await.map(drop)
    }
}
