//! The cache in front of a source of metrics.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use crate::error::Result;
use crate::state::Controller;

/// A refresh that takes longer has failed.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(60);
/// Older values are not served. Prometheus looks back as far.
const MAX_AGE: Duration = Duration::from_secs(300);

/// The last values of a source.
///
/// The first reader that finds them stale starts a refresh, in a task that outlives its request. There is one refresh
/// at a time, and a failure is cached like a value, so the source's load does not depend on the number of readers.
/// Readers wait only for the first seconds of a refresh; after that they get the previous values.
#[derive(Debug)]
pub(super) struct Source<T> {
    name: &'static str,
    /// How long a result is used.
    lifetime: Duration,
    state: watch::Sender<State<T>>,
}

#[derive(Debug)]
struct State<T> {
    /// The values of the last refresh, if it succeeded.
    values: Option<Arc<T>>,
    finished_at: Option<Instant>,
    refreshing_since: Option<Instant>,
}

/// What a reader gets.
#[derive(Debug)]
pub(super) struct Reading<T> {
    pub(super) source: &'static str,
    /// `None` while the source is down.
    pub(super) values: Option<Arc<T>>,
    pub(super) age: Duration,
}

impl<T: Send + Sync + 'static> Source<T> {
    pub(super) fn new(name: &'static str, lifetime: Duration) -> Self {
        let state = State { values: None, finished_at: None, refreshing_since: None };
        Self { name, lifetime, state: watch::Sender::new(state) }
    }

    /// `fetch` is run only if a refresh is due. `wait` counts from the start of the refresh.
    pub(super) async fn read(
        &self,
        controller: &Controller,
        wait: Duration,
        fetch: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Reading<T> {
        let is_due = self.state.send_if_modified(|state| {
            // A refresh that panicked never reports its end.
            let is_running = state.refreshing_since.is_some_and(|at| at.elapsed() < MAX_AGE);
            let is_fresh = state.finished_at.is_some_and(|at| at.elapsed() < self.lifetime);
            if is_running || is_fresh {
                return false;
            }
            state.refreshing_since = Some(Instant::now());
            true
        });
        if is_due {
            let refresh = refresh(self.name, self.state.clone(), fetch);
            controller.tasks().spawn_until_stop("metrics", refresh);
        }
        let mut changes = self.state.subscribe();
        let since = changes.borrow_and_update().refreshing_since;
        if let Some(since) = since {
            // The previous values are the result if the time runs out.
            drop(timeout_at(since + wait, changes.changed()).await);
        }
        let state = changes.borrow();
        let age = state.finished_at.map(|at| at.elapsed()).unwrap_or_default();
        Reading { source: self.name, values: state.values.clone().filter(|_| age < MAX_AGE), age }
    }
}

async fn refresh<T>(
    source: &'static str,
    state: watch::Sender<State<T>>,
    fetch: impl Future<Output = Result<T>>,
) {
    let result = timeout(REFRESH_TIMEOUT, fetch).await;
    let error = match &result {
        Ok(Ok(_)) => None,
        Ok(Err(error)) => Some(error.message().to_owned()),
        Err(_) => Some("timed out".to_owned()),
    };
    let values = result.ok().and_then(Result::ok).map(Arc::new);
    let finished_at = Some(Instant::now());
    let before = state.send_replace(State { values, finished_at, refreshing_since: None });
    let is_first_failure = before.values.is_some() || before.finished_at.is_none();
    if let Some(error) = error.filter(|_| is_first_failure) {
        tracing::warn!(source, error, "cannot read metrics");
    }
}
