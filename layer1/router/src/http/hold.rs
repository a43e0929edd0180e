//! Holds requests for a service that may sleep while none of its backends accepts a connection. Nothing of such a
//! request has been sent, and its body stays unread, so any request can be held.

use std::time::Duration;

use ::http::HeaderValue;
use tokio::time::{Instant, sleep_until};

use super::gateway_error::GatewayError;
use crate::table::Target;
use crate::worker::Worker;

/// The bounds of the pause before backends that are listed but refuse connections are tried again.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(20);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Seconds after which a client should retry a request that could not be held any longer.
pub(super) const RETRY_AFTER: HeaderValue = HeaderValue::from_static("5");

/// Why a request is not held any longer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HoldError {
    #[error("too many requests are waiting")]
    QueueFull,
    #[error("the request waited for {} seconds", .0.as_secs())]
    TimedOut(Duration),
    #[error("the router is shutting down")]
    Stopping,
}

/// The time that one request may still wait, over all of its searches for a backend.
#[derive(Debug, Default)]
pub(super) struct Hold {
    deadline: Option<Instant>,
}

impl Hold {
    /// Waits until another search may succeed, after one that ended with `failure`. If the client disconnects, the
    /// future is dropped, which frees its place in the queue.
    pub(super) async fn wait(
        &mut self,
        worker: &Worker,
        target: &Target,
        failure: GatewayError,
    ) -> Result<(), GatewayError> {
        if !target.sleeps {
            return Err(failure);
        }
        let was_refused = matches!(failure, GatewayError::Unreachable(..));
        // Boxed, so that the futures of other requests do not grow.
        let waited = Box::pin(self.wait_in_queue(worker, target, was_refused)).await;
        waited.map_err(|error| GatewayError::NotWoken(Box::new(failure), error))
    }

    async fn wait_in_queue(
        &mut self,
        worker: &Worker,
        target: &Target,
        was_refused: bool,
    ) -> Result<(), HoldError> {
        let (demand, limit) = (&worker.shared.demand, worker.shared.limits.wake_timeout);
        let now = Instant::now();
        let deadline = *self.deadline.get_or_insert(now + limit);
        if now >= deadline {
            return Err(HoldError::TimedOut(limit));
        }
        // It is created before the list is read, so that no change is missed.
        let changed = target.service.activity.backends_changed.notified();
        let has_backend = !target.service.backends().eligible(target.leader).is_empty();
        if has_backend && !was_refused {
            return Ok(());
        }
        let _place = demand.enqueue(&target.service).ok_or(HoldError::QueueFull)?;
        // A job without a health check is listed before it listens, so the first retries come sooner.
        let waited = limit.saturating_sub(deadline - now);
        let delay = (waited / 4).clamp(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
        let retry = if has_backend { deadline.min(now + delay) } else { deadline };
        tokio::select! {
            () = changed => Ok(()),
            () = sleep_until(retry) => Ok(()),
            () = demand.stopping.cancelled() => Err(HoldError::Stopping),
        }
    }
}
