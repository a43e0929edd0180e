//! Schedules and runs. Their IDs may be shortened with [`crate::short_id`].

use http::Method;
use kit_http::{ClientError, Request};

use super::{Client, path};
use crate::{NewRun, NewSchedule, Run, Schedule};

type Result<T> = std::result::Result<T, ClientError>;

impl Client {
    pub async fn schedules(&self, app: &str) -> Result<Vec<Schedule>> {
        self.http.get_json(&path(&["apps", app, "schedules"])).await
    }

    pub async fn create_schedule(&self, app: &str, schedule: &NewSchedule) -> Result<Schedule> {
        self.http.post_json(&path(&["apps", app, "schedules"]), schedule).await
    }

    pub async fn delete_schedule(&self, app: &str, id: &str) -> Result<Schedule> {
        self.delete_json(&path(&["apps", app, "schedules", id])).await
    }

    /// Pauses a schedule, or resumes it with its next due time.
    pub async fn set_schedule_paused(&self, app: &str, id: &str, paused: bool) -> Result<Schedule> {
        let path = path(&["apps", app, "schedules", id, if paused { "pause" } else { "resume" }]);
        self.http.call(Request::new(Method::POST, &path)).await
    }

    /// Queues a run of the schedule's command, and does not wait for it.
    pub async fn run_schedule(&self, app: &str, id: &str) -> Result<Run> {
        let path = path(&["apps", app, "schedules", id, "runs"]);
        self.http.call(Request::new(Method::POST, &path)).await
    }

    /// The newest runs of the app or of one schedule, newest first.
    pub async fn runs(&self, app: &str, schedule: Option<&str>) -> Result<Vec<Run>> {
        let path = match schedule {
            Some(id) => path(&["apps", app, "schedules", id, "runs"]),
            None => path(&["apps", app, "runs"]),
        };
        self.http.get_json(&path).await
    }

    /// Queues a one-off job with retries, and does not wait for it.
    pub async fn create_run(&self, app: &str, run: &NewRun) -> Result<Run> {
        self.http.post_json(&path(&["apps", app, "runs"]), run).await
    }

    pub async fn run(&self, app: &str, id: &str) -> Result<Run> {
        self.http.get_json(&path(&["apps", app, "runs", id])).await
    }

    /// The end of the output of the run's last attempt.
    pub async fn run_output(&self, app: &str, id: &str) -> Result<String> {
        let request = Request::get(&path(&["apps", app, "runs", id, "output"]));
        let bytes = self.http.send(request).await?.bytes().await?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Requests that a run is stopped and not retried, and does not wait for that.
    pub async fn cancel_run(&self, app: &str, id: &str) -> Result<Run> {
        self.delete_json(&path(&["apps", app, "runs", id])).await
    }
}
