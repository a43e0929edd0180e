//! The time for which a move locks the apps out, and its limit. It is measured from the stored start of the pause, so
//! it includes retries and the time until another worker takes over.

use std::time::Duration;

use controller_api::{MoveProgress, Timestamp};
use tokio::time::Instant;

use super::side::{Side, after_call};
use crate::error::Error;
use crate::worker::operation::{Failure, Run, Step};
use crate::worker::runner;

/// The maximum of a pause that has begun.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit {
    seconds: u32,
    deadline: Instant,
}

/// Drops `work` when the limit is reached.
pub(super) async fn enforce<T>(
    limit: Option<Limit>,
    work: impl Future<Output = Step<T>>,
) -> Step<T> {
    let Some(Limit { seconds, deadline }) = limit else { return work.await };
    tokio::time::timeout_at(deadline, work).await.unwrap_or_else(|_| {
        Err(Failure::Final(format!(
            "the maximum pause of {seconds} s was reached: allow a longer pause, or try again when the servers are \
             less busy"
        )))
    })
}

impl Run<'_> {
    /// Stores that the source may be locked from now on, and fences it.
    pub(super) async fn begin_pause(&mut self, note: &str, source: &Side) -> Step<()> {
        let plan = self.operation.progress.moving.as_mut().ok_or(Error::NotFound)?;
        plan.locked_at.get_or_insert(Timestamp(chrono::Utc::now()));
        // The queue knows a paused move by this progress, and continues it before other copies have finished.
        let paused_seconds = self.paused_for().map(|it| it.as_secs());
        let stage = "closing the connections".to_owned();
        self.operation.report.progress = Some(MoveProgress { stage, bytes: 0, paused_seconds });
        self.note(note);
        enforce(self.pause_limit(), self.fence(source, after_call)).await
    }

    /// `None` before the lock.
    pub(super) fn paused_for(&self) -> Option<Duration> {
        let start = self.operation.progress.moving.as_ref()?.locked_at?;
        Some((chrono::Utc::now() - start.0).to_std().unwrap_or_default())
    }

    pub(super) fn pause_limit(&self) -> Option<Limit> {
        let seconds = self.operation.request.max_pause?;
        let left = Duration::from_secs(seconds.into()).saturating_sub(self.paused_for()?);
        Some(Limit { seconds, deadline: Instant::now() + left })
    }

    /// Makes a failure final if the next attempt would begin after the limit.
    pub(super) fn limit_retries(&self, failure: Failure) -> Failure {
        let next_attempt = Instant::now() + runner::pause(self.operation.progress.attempts);
        match (failure, self.pause_limit().filter(|limit| limit.deadline <= next_attempt)) {
            (Failure::Temporary(cause, _), Some(Limit { seconds, .. })) => Failure::Final(format!(
                "the maximum pause of {seconds} s leaves no time to try again: {cause}"
            )),
            (failure, _) => failure,
        }
    }
}
