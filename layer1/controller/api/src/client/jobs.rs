//! Requests for jobs and their logs.

use std::time::Duration;

use kit_http::{ClientError, Request, Response, Upgraded};

use super::path::with_query;
use super::{Client, path};
use crate::{Job, NewJob, SCHEDULER_TURN, SchedulerTurn};

/// The controller waits up to 30 s for a host to accept the job, which may then pull its image.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(330);

/// A host waits 30 s between SIGTERM and SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(60);

impl Client {
    /// An app's jobs, the newest first.
    pub async fn jobs(&self, app: &str) -> Result<Vec<Job>, ClientError> {
        self.http.get_json(&path(&["apps", app, "jobs"])).await
    }

    /// One job, by either of its ids.
    pub async fn job(&self, app: &str, id: &str) -> Result<Job, ClientError> {
        self.http.get_json(&path(&["apps", app, "jobs", id])).await
    }

    /// All pending, starting, running and stopping jobs, most recently updated first.
    pub async fn active_jobs(&self) -> Result<Vec<Job>, ClientError> {
        self.list("/active-jobs").await
    }

    /// Records a job's state. Used by the scheduler.
    pub async fn put_job(&self, job: &Job) -> Result<Job, ClientError> {
        let app = job.app.as_ref().map_or("", |id| id.as_str());
        let uuid = job.uuid.as_ref().map_or("", |id| id.as_str());
        self.http.put_json(&path(&["apps", app, "jobs", uuid]), job).await
    }

    /// Gets a new fencing token; records with an older one are refused from now on.
    pub async fn next_scheduler_turn(&self) -> Result<SchedulerTurn, ClientError> {
        let call = Request::new(http::Method::POST, "/scheduler-turns");
        self.http.call(call).await
    }

    /// Like [`put_job`](Self::put_job), but fails with `precondition_failed` once a later turn has
    /// begun.
    pub async fn put_job_in_turn(
        &self,
        job: &Job,
        turn: SchedulerTurn,
    ) -> Result<Job, ClientError> {
        let app = job.app.as_ref().map_or("", |id| id.as_str());
        let uuid = job.uuid.as_ref().map_or("", |id| id.as_str());
        let call =
            Request::new(http::Method::PUT, &path(&["apps", app, "jobs", uuid])).json(job)?;
        let name = http::HeaderName::from_static(SCHEDULER_TURN);
        self.http.call(call.header(name, &turn.turn.to_string())?).await
    }

    /// Runs a job outside any formation and does not wait for it.
    pub async fn run_job(&self, app: &str, request: &NewJob) -> Result<Job, ClientError> {
        self.http.post_json(&path(&["apps", app, "jobs"]), request).await
    }

    /// Runs a job and connects to it: attach frames (see `host_api::frame`) from the first byte on.
    pub async fn run_job_attached(
        &self,
        app: &str,
        request: &NewJob,
    ) -> Result<Upgraded, ClientError> {
        let call = Request::new(http::Method::POST, &path(&["apps", app, "jobs"])).json(request)?;
        self.http.upgrade(call.timeout(ATTACH_TIMEOUT), host_api::UPGRADE_PROTOCOL).await
    }

    /// An app's log as concatenated JSON messages. The query parameters are `follow`, `job_id`,
    /// `lines`, `process_type` and `stream_types`.
    pub async fn app_log(
        &self,
        app: &str,
        query: &[(&str, String)],
    ) -> Result<Response, ClientError> {
        self.http.send(Request::get(&with_query(&path(&["apps", app, "log"]), query))).await
    }

    pub async fn kill_job(&self, app: &str, id: &str) -> Result<(), ClientError> {
        let call = Request::new(http::Method::DELETE, &path(&["apps", app, "jobs", id]));
        self.http.call::<kit_http::Ignored>(call.timeout(KILL_TIMEOUT)).await.map(drop)
    }
}
