//! Requests about the sessions, the log and the logins of an app's database.

use http::Method;
use kit_http::{ClientError, Ignored, Request};
use kit_ids::ResourceId;

use super::path::with_query;
use super::resources::PROVISION_TIMEOUT;
use super::{Client, path};
use crate::{
    ClosedSessions, DatabaseLogin, DatabaseSession, LogLine, ResourceUrls, SessionSelection,
    SlowQuery,
};

impl Client {
    pub async fn resource_sessions(
        &self,
        app: &str,
        id: &ResourceId,
    ) -> Result<Vec<DatabaseSession>, ClientError> {
        self.http.get_json(&below(app, id, "sessions")).await
    }

    /// Closes the session with this ID, or all.
    pub async fn close_resource_sessions(
        &self,
        app: &str,
        id: &ResourceId,
        session: Option<&str>,
    ) -> Result<ClosedSessions, ClientError> {
        let selection = SessionSelection { session: session.map(str::to_owned) };
        self.http.post_json(&(below(app, id, "sessions") + "/close"), &selection).await
    }

    /// The statements that have taken the most time.
    pub async fn slow_queries(
        &self,
        app: &str,
        id: &ResourceId,
    ) -> Result<Vec<SlowQuery>, ClientError> {
        self.http.get_json(&below(app, id, "slow-queries")).await
    }

    /// The last lines of the log of the database's server.
    pub async fn resource_log(
        &self,
        app: &str,
        id: &ResourceId,
        lines: u32,
    ) -> Result<Vec<LogLine>, ClientError> {
        self.http
            .get_json(&with_query(&below(app, id, "log"), &[("lines", lines.to_string())]))
            .await
    }

    pub async fn resource_urls(
        &self,
        app: &str,
        id: &ResourceId,
    ) -> Result<ResourceUrls, ClientError> {
        self.http.get_json(&below(app, id, "urls")).await
    }

    /// Creates or removes the read-only login. Its URL is in [`resource_urls`](Self::resource_urls).
    pub async fn set_read_only_login(
        &self,
        app: &str,
        id: &ResourceId,
        exists: bool,
    ) -> Result<(), ClientError> {
        let method = if exists { Method::PUT } else { Method::DELETE };
        let request = Request::new(method, &below(app, id, "read-only-login"));
        self.http.call::<Ignored>(request.timeout(PROVISION_TIMEOUT)).await.map(drop)
    }

    /// Temporary credentials with the owner's rights, which work while the owner is at its connection limit.
    pub async fn console_login(
        &self,
        app: &str,
        id: &ResourceId,
    ) -> Result<DatabaseLogin, ClientError> {
        self.http.call(Request::new(Method::POST, &below(app, id, "console-login"))).await
    }
}

fn below(app: &str, id: &ResourceId, name: &str) -> String {
    path(&["apps", app, "resources", id.as_str(), name])
}
