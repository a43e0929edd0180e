//! Calls to a host that starts a job, and what their failures mean for the client.

use host_api::HostClient;
use kit_http::{ApiError, ClientError, ErrorCode};

use crate::error::Error;

/// Why a host did not start a job.
pub(crate) enum NotStarted {
    /// The job does not run there, so another host may take it.
    Refused(Error),
    /// No host would take the job, or it may be running already.
    Failed(Error),
}

impl From<Error> for NotStarted {
    fn from(failure: Error) -> Self {
        Self::Failed(failure)
    }
}

/// Hands a job to its host.
pub(crate) async fn add(host: &HostClient, job: &host_api::Job) -> Result<(), NotStarted> {
    let Err(error) = host.add_job(job).await else { return Ok(()) };
    let failure = from_host(&error, "schedule failed");
    match error.api_code() {
        // Another host would refuse the job too.
        Some(ErrorCode::Validation | ErrorCode::Syntax) => Err(NotStarted::Failed(failure)),
        Some(_) => Err(NotStarted::Refused(failure)),
        // The host may have received the job.
        None => Err(NotStarted::Failed(failure)),
    }
}

/// A host's refusal goes to the client; an unreachable host is reported as a temporary error.
pub(crate) fn from_host(error: &ClientError, what: &str) -> Error {
    match error.api() {
        Some(refusal) => {
            let text = format!("{what}: {}", refusal.message);
            ApiError { message: text, code: ErrorCode::Conflict, ..refusal.clone() }.into()
        }
        None => {
            tracing::warn!(%error, "host call failed");
            ApiError::service_unavailable(format!("{what}: the host cannot be reached")).into()
        }
    }
}
