//! Decides whether requests wait for a service that has lost its last job.
//!
//! Nothing announces such a loss: a crash cannot be announced, and an announcement could arrive after the first request.
//! So requests wait by default, and a background task queries the controller meanwhile. It ends the wait if no job is
//! about to start. While the controller is unavailable, only the time limits end it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::demand::Demand;
use crate::service::{Backends, Service};
use crate::source::{LostJob, RouteSource};

/// The pause between two queries about a service with waiting requests.
const INTERVAL: Duration = Duration::from_millis(500);
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_QUERIES: usize = 8;

/// Whether one service is without a reachable backend, and since when.
#[derive(Debug, Default)]
pub(crate) struct Outage(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    phase: Phase,
    /// The newest job that was listed. `None` if there was none, or if the backends are not jobs.
    job: Option<LostJob>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Serving,
    Since(Instant),
    /// The controller expects no job.
    Lasting,
}

impl Outage {
    /// Records a changed list of backends.
    pub(crate) fn listed(&self, before: &Backends, now: &Backends) {
        let mut state = self.0.lock();
        if let Some(newest) = now.all.last() {
            let (app, id) = (newest.identity.app.clone(), newest.identity.job.clone());
            let job = (!id.is_empty()).then(|| LostJob { id, app, route_app: String::new() });
            *state = State { phase: Phase::Serving, job };
        } else if !before.all.is_empty() {
            state.phase = Phase::Since(Instant::now());
        }
    }

    /// Records that a backend has accepted a connection.
    pub(crate) fn end(&self) {
        self.0.lock().phase = Phase::Serving;
    }

    /// Records that the service has no route any more, and so is not checked.
    pub(crate) fn forget(&self) {
        *self.0.lock() = State::default();
    }

    /// Records that a request on a route of `route_app` found no backend. Returns the start of the outage, or `None` if
    /// no job is expected.
    pub(crate) fn observe(&self, route_app: &str) -> Option<Instant> {
        let mut state = self.0.lock();
        route_app.clone_into(&mut state.job.as_mut()?.route_app);
        let since = match state.phase {
            Phase::Serving => Instant::now(),
            Phase::Since(since) => since,
            Phase::Lasting => return None,
        };
        state.phase = Phase::Since(since);
        Some(since)
    }

    fn current(&self) -> Option<(Instant, LostJob)> {
        let state = self.0.lock();
        let Phase::Since(since) = state.phase else { return None };
        Some((since, state.job.clone()?))
    }

    /// Has no effect on an outage that began later.
    fn set_lasting(&self, since: Instant) {
        let mut state = self.0.lock();
        if state.phase == Phase::Since(since) {
            state.phase = Phase::Lasting;
        }
    }
}

/// Releases the requests that wait for a job that is not expected.
pub(crate) async fn keep_checking(demand: Arc<Demand>, source: Arc<dyn RouteSource>) {
    loop {
        let checks = stream::iter(demand.next_awaited().await);
        checks
            .for_each_concurrent(CONCURRENT_QUERIES, |service| check(service, source.clone()))
            .await;
        sleep(INTERVAL).await;
    }
}

async fn check(service: Arc<Service>, source: Arc<dyn RouteSource>) {
    let Some((since, job)) = service.outage.current() else { return };
    match timeout(QUERY_TIMEOUT, source.expects_replacement(job)).await {
        Ok(Ok(true)) => {}
        Ok(Ok(false)) => {
            service.outage.set_lasting(since);
            service.activity.backends_changed.notify_waiters();
        }
        failure => {
            tracing::debug!(service = %service.name, ?failure, "cannot check whether a job is expected, retrying");
        }
    }
}
