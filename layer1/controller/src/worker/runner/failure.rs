//! Why a step has failed, and how often it is repeated.

use std::time::Duration;

use kit_http::ErrorCode;
use kit_pg::PgError;

use crate::error::Error;

/// How often a step is repeated while a provider is unavailable. The pauses add up to half a minute.
pub(in crate::worker) const RETRIES: u32 = 5;
/// The same where giving up would discard hours of work: 13 minutes, in which all servers can start after a power cut.
pub(in crate::worker) const PATIENT_RETRIES: u32 = 30;
/// The same where giving up would leave a change incomplete: about an hour.
pub(in crate::worker) const PERSISTENT_RETRIES: u32 = 125;
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(in crate::worker) enum Failure {
    /// Repeating the step would not help.
    Final(String),
    /// The step is repeated until it has failed this many times in a row.
    Temporary(String, u32),
}

/// The pause after a step has failed, and has been repeated `attempts` times.
pub(in crate::worker) fn pause(attempts: u32) -> Duration {
    Duration::from_secs(1 << attempts.min(8)).min(MAX_PAUSE)
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Api(error) if error.code == ErrorCode::ServiceUnavailable => {
                Self::Temporary(error.message, PERSISTENT_RETRIES)
            }
            Error::Api(error) => Self::Final(error.message),
            Error::NotFound => Self::Final(
                "the app, project or resource was deleted, or is no longer visible to the operation's author".to_owned(),
            ),
        }
    }
}

impl From<PgError> for Failure {
    fn from(error: PgError) -> Self {
        Error::from(error).into()
    }
}
