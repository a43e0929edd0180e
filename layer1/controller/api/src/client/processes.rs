//! Requests for restarts and for the settings of process types.

use std::time::Duration;

use kit_http::ClientError;

use super::{Client, path};
use crate::{Deployment, HealthCheck, ProcessSettings, RestartRequest, StopTimeout};

impl Client {
    /// Starts to replace the running jobs that `target` names: a process type, a job, or all if it is empty.
    pub async fn restart(&self, app: &str, target: &str) -> Result<Deployment, ClientError> {
        let request = RestartRequest { target: target.to_owned() };
        self.http.post_json(&path(&["apps", app, "restart"]), &request).await
    }

    /// The settings of the current release's process types.
    pub async fn process_settings(&self, app: &str) -> Result<Vec<ProcessSettings>, ClientError> {
        self.http.get_json(&path(&["apps", app, "processes"])).await
    }

    /// Deploys a release with this HTTP health check, or with the default check for `None`. Returns `None` if the
    /// process type already has that check.
    pub async fn set_check(
        &self,
        app: &str,
        process_type: &str,
        check: Option<&HealthCheck>,
    ) -> Result<Option<Deployment>, ClientError> {
        let path = path(&["apps", app, "processes", process_type, "check"]);
        match check {
            Some(check) => self.http.put_json(&path, check).await,
            None => self.delete_json(&path).await,
        }
    }

    /// Like [`set_check`](Self::set_check), and also sets the time after which an unhealthy job is restarted. Zero
    /// means never.
    pub async fn set_check_with_restart(
        &self,
        app: &str,
        process_type: &str,
        check: &HealthCheck,
        restart_after: Duration,
    ) -> Result<Option<Deployment>, ClientError> {
        #[derive(serde::Serialize)]
        struct Body<'a> {
            #[serde(flatten)]
            check: &'a HealthCheck,
            restart_after: crate::Nanoseconds,
        }
        let path = path(&["apps", app, "processes", process_type, "check"]);
        self.http.put_json(&path, &Body { check, restart_after: restart_after.into() }).await
    }

    /// Adds a `tcp` or `udp` port to a process type. Returns the deployment, or `None` if it has the port already.
    pub async fn add_port(
        &self,
        app: &str,
        process_type: &str,
        port: u16,
        proto: &str,
    ) -> Result<Option<Deployment>, ClientError> {
        self.http.put_json(&port_path(app, process_type, port, proto), &()).await
    }

    /// Removes a port that no route points to.
    pub async fn remove_port(
        &self,
        app: &str,
        process_type: &str,
        port: u16,
        proto: &str,
    ) -> Result<Option<Deployment>, ClientError> {
        self.delete_json(&port_path(app, process_type, port, proto)).await
    }

    /// Like [`set_check`](Self::set_check), for the stop timeout.
    pub async fn set_stop_timeout(
        &self,
        app: &str,
        process_type: &str,
        timeout: Option<Duration>,
    ) -> Result<Option<Deployment>, ClientError> {
        let path = path(&["apps", app, "processes", process_type, "stop-timeout"]);
        match timeout.map(|timeout| StopTimeout { stop_timeout: timeout.into() }) {
            Some(body) => self.http.put_json(&path, &body).await,
            None => self.delete_json(&path).await,
        }
    }
}

fn port_path(app: &str, process_type: &str, port: u16, proto: &str) -> String {
    path(&["apps", app, "processes", process_type, "ports", proto, &port.to_string()])
}
