//! `POST /host/logs/search`. Pages are read one at a time, and each is followed by a pause of the same length, so
//! all searches together use at most half a CPU.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::routing::{MethodRouter, post};
use host_api::{LogPage, LogQuery};
use kit_http::{ApiError, Json};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

use crate::host::Host;
use crate::logs;

/// How long a request waits for earlier ones. It is below the timeout of clients.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(20);

/// When the next page may be read. The lock is fair, so searches take turns.
type NextStart = Arc<Mutex<Instant>>;

pub(super) fn route() -> MethodRouter<Arc<Host>> {
    post(search).layer(Extension(NextStart::new(Mutex::new(Instant::now()))))
}

async fn search(
    State(host): State<Arc<Host>>,
    Extension(next_start): Extension<NextStart>,
    Json(query): Json<LogQuery>,
) -> Result<Json<LogPage>, ApiError> {
    let next_start = timeout(QUEUE_TIMEOUT, next_start.lock_owned()).await;
    let mut next_start = next_start.map_err(|_| ApiError::rate_limited("too many log searches"))?;
    sleep_until(*next_start).await;
    let page = tokio::task::spawn_blocking(move || {
        let started = Instant::now();
        let page = logs::search(&host.logs, host.config.id.as_str(), &query);
        *next_start = Instant::now() + started.elapsed();
        page
    });
    let page = page.await.map_err(|error| ApiError::internal(&error))?;
    page.map(Json).map_err(|error| ApiError::internal(&error))
}
