//! Holds requests while none of a service's backends accepts a connection, if it may sleep or its job is being
//! replaced. Nothing of such a request has been sent, and its body stays unread, so any request can be held.

use std::net::IpAddr;
use std::time::Duration;

use ::http::HeaderValue;
use tokio::time::{Instant, sleep_until};

use super::gateway_error::GatewayError;
use super::request_log::RequestInfo;
use crate::table::Target;
use crate::worker::Shared;

/// The bounds of the pause before backends that are listed but refuse connections are tried again.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(20);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Seconds after which a client should retry a request that could not be held any longer.
pub(super) const RETRY_AFTER: HeaderValue = HeaderValue::from_static("5");

/// The bytes of a method or path that the line about a wake shows.
const MAX_SHOWN: usize = 200;

/// Records the request if it is about to wake its service. Its query is left out, since that may contain secrets.
pub(super) fn record_wake(target: &Target, info: &RequestInfo, client: impl FnOnce() -> IpAddr) {
    let service = &target.service;
    if target.sleeps && service.activity.is_queue_empty() && service.backends().all.is_empty() {
        let [method, path] = [info.method.as_str(), info.uri.path()]
            .map(|text| &text[..text.floor_char_boundary(MAX_SHOWN)]);
        let request = format!("{method} {path:?} from {}", client());
        *service.activity.first_waiting.lock() = Some(request);
    }
}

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
pub(crate) struct Hold {
    deadline: Option<Instant>,
}

impl Hold {
    /// Waits until another search may succeed, after one that ended with `failure`. If the client disconnects, the
    /// future is dropped, which frees its place in the queue.
    pub(super) async fn wait(
        &mut self,
        shared: &Shared,
        target: &Target,
        failure: GatewayError,
    ) -> Result<(), GatewayError> {
        let was_refused = matches!(failure, GatewayError::Unreachable(..));
        // Boxed, so that the futures of other requests do not grow.
        match Box::pin(self.wait_in_queue(shared, target, was_refused)).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(failure),
            Err(error) => Err(GatewayError::NotStarted(Box::new(failure), error)),
        }
    }

    pub(super) fn has_waited(&self) -> bool {
        self.deadline.is_some()
    }

    /// Returns false if no backend is expected.
    pub(crate) async fn wait_in_queue(
        &mut self,
        shared: &Shared,
        target: &Target,
        was_refused: bool,
    ) -> Result<bool, HoldError> {
        let (demand, limit) = (&shared.demand, shared.limits.wake_timeout);
        // It is created before the service's state is read, so that no change is missed.
        let changed = target.service.activity.backends_changed.notified();
        if !self.expects_backend(target, limit) {
            return Ok(false);
        }
        let now = Instant::now();
        let deadline = *self.deadline.get_or_insert(now + limit);
        if now >= deadline {
            return Err(HoldError::TimedOut(limit));
        }
        let has_backend = !target.service.backends().eligible(target.leader).is_empty();
        if has_backend && !was_refused {
            return Ok(true);
        }
        let _place = demand.enqueue(&target.service).ok_or(HoldError::QueueFull)?;
        // A job without a health check is listed before it listens, so the first retries come sooner.
        let waited = limit.saturating_sub(deadline - now);
        let delay = (waited / 4).clamp(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
        let retry = if has_backend { deadline.min(now + delay) } else { deadline };
        tokio::select! {
            () = changed => Ok(true),
            () = sleep_until(retry) => Ok(true),
            () = demand.stopping.cancelled() => Err(HoldError::Stopping),
        }
    }

    /// No further request starts to wait once an outage has lasted for `limit`. The platform's own services are not
    /// awaited: their clients retry, and the controller could not report on itself.
    fn expects_backend(&self, target: &Target, limit: Duration) -> bool {
        if target.sleeps {
            return true;
        }
        if host_api::is_platform_service(&target.service.name) {
            return false;
        }
        let since = target.service.outage.observe(&target.app);
        since.is_some_and(|since| self.has_waited() || since.elapsed() < limit)
    }
}
