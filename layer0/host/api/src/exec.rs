//! Commands that run inside a running job.

use std::collections::BTreeMap;

use kit_http::{ClientError, Request, Upgraded};
use kit_ids::JobId;
use serde::{Deserialize, Serialize};

use crate::{HostClient, UPGRADE_PROTOCOL};

/// A built-in command of every job. With a path as its argument, it writes that file or directory to stdout as a tar
/// archive.
pub const DOWNLOAD_COMMAND: &str = "flynn:download";
/// A built-in command of every job. It extracts a tar archive from stdin to the path that is its argument.
pub const UPLOAD_COMMAND: &str = "flynn:upload";

/// The body of `POST /host/jobs/ID/exec`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecRequest {
    /// The program and its arguments; empty for a shell.
    pub args: Vec<String>,
    /// Added to the job's environment.
    pub env: BTreeMap<String, String>,
    pub tty: bool,
    /// Rows of the terminal.
    pub height: u16,
    /// Columns of the terminal.
    pub width: u16,
    /// `NAME[:GROUP]`, in place of the job's user.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// In place of the job's working directory.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub working_dir: String,
}

impl HostClient {
    /// Starts a command in a job. The connection has [frames](crate::frame) from its first byte on, without a
    /// greeting. Closing it ends the command.
    pub async fn exec(&self, job: &JobId, request: &ExecRequest) -> Result<Upgraded, ClientError> {
        let path = format!("/host/jobs/{job}/exec");
        let request = Request::new(http::Method::POST, &path).json(request)?;
        self.http().upgrade(request.timeout(START_TIMEOUT), UPGRADE_PROTOCOL).await
    }
}

/// Longer than a host waits for a command to start.
const START_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(45);
