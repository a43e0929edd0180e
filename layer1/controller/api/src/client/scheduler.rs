//! The requests that only schedulers send.

use kit_http::{ClientError, Request};

use super::Client;
use super::path::with_query;
use crate::{Job, SCHEDULER_TURN, SchedulerChange, SchedulerTurn};

impl Client {
    /// The state of the apps that have changed since the response with the cursor `since`. It covers all apps with
    /// `all`, or if the cursor is empty or no longer valid.
    pub async fn scheduler_changes(
        &self,
        since: &str,
        all: bool,
    ) -> Result<Vec<SchedulerChange>, ClientError> {
        let query = [("since", since.to_owned()), ("all", all.to_string())];
        self.list(&with_query("/scheduler-changes", &query)).await
    }

    /// Like [`put_job_in_turn`](Self::put_job_in_turn) for several records, in order. It stores all of them or none.
    pub async fn put_jobs_in_turn(
        &self,
        jobs: &[Job],
        turn: SchedulerTurn,
    ) -> Result<Vec<Job>, ClientError> {
        let call = Request::new(http::Method::POST, "/scheduler-records").json(&jobs)?;
        let name = http::HeaderName::from_static(SCHEDULER_TURN);
        self.http.call(call.header(name, &turn.turn.to_string())?).await
    }
}
