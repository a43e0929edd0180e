//! Requests that enter a running job. `job` is its ID, its name or its process type.

use std::time::Duration;

use kit_http::{ClientError, Request, Upgraded};

use super::{Client, path};
use crate::{NewCopy, NewExec};

/// A copy from a volume without a job starts one, which may have to fetch its image.
const START_TIMEOUT: Duration = Duration::from_secs(330);

impl Client {
    /// Runs a command in a job. The connection has attach frames (see `host_api::frame`) from the first byte on.
    /// Closing it ends the command.
    pub async fn exec(
        &self,
        app: &str,
        job: &str,
        exec: &NewExec,
    ) -> Result<Upgraded, ClientError> {
        self.enter_job(&["apps", app, "jobs", job, "exec"], exec).await
    }

    /// Copies files from or to a job, over a connection like that of [`exec`](Self::exec). The copy is complete
    /// only if its exit status is 0.
    pub async fn copy_files(
        &self,
        app: &str,
        job: &str,
        copy: &NewCopy,
    ) -> Result<Upgraded, ClientError> {
        self.enter_job(&["apps", app, "jobs", job, "copy"], copy).await
    }

    async fn enter_job(
        &self,
        segments: &[&str],
        body: &(impl serde::Serialize + Sync),
    ) -> Result<Upgraded, ClientError> {
        let call = Request::new(http::Method::POST, &path(segments)).json(body)?;
        self.http.upgrade(call.timeout(START_TIMEOUT), host_api::UPGRADE_PROTOCOL).await
    }
}
