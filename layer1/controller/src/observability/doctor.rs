//! The list of hosts and the findings of `doctor`. Both query every host, so concurrent requests share one result.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use controller_api::{ClusterHost, Diagnosis};
use kit_http::{ApiError, Json};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::config::Check;
use crate::error::Result;
use crate::state::Controller;

/// How long a result is reused, whether it succeeded or timed out.
const MAX_AGE: Duration = Duration::from_secs(10);
/// Shorter than the timeout of clients.
const TIMEOUT: Duration = Duration::from_secs(25);

/// The last result of a check. It is locked while the check runs.
#[derive(Clone)]
pub(crate) struct Cache<T>(Arc<Mutex<Option<Cached<T>>>>);

struct Cached<T> {
    finished_at: Instant,
    /// None after a timeout.
    value: Option<T>,
}

impl<T: Clone + Send + 'static> Cache<T> {
    pub(crate) fn new() -> Self {
        Self(Arc::default())
    }

    async fn get(self, controller: &Controller, check: Option<Check<T>>) -> Result<Json<T>> {
        let unavailable = |cause| {
            ApiError::service_unavailable(format!("{cause}: run `flynn-host doctor` on a host"))
        };
        let check = check.ok_or_else(|| unavailable("this controller cannot check the cluster"))?;
        let mut last = self.0.lock_owned().await;
        let value = match last.as_ref().filter(|last| last.finished_at.elapsed() < MAX_AGE) {
            Some(last) => last.value.clone(),
            None => {
                // The result is kept even if the client disconnects, so reloading a page starts no second check.
                let work = async move {
                    let value = tokio::time::timeout(TIMEOUT, check()).await.ok();
                    *last = Some(Cached { finished_at: Instant::now(), value: value.clone() });
                    Ok(value)
                };
                controller.finish("doctor", work).await?
            }
        };
        Ok(Json(value.ok_or_else(|| unavailable("checking the cluster timed out"))?))
    }
}

/// `GET /hosts`
pub(crate) async fn hosts(
    controller: Controller,
    Extension(cache): Extension<Cache<Vec<ClusterHost>>>,
) -> Result<Json<Vec<ClusterHost>>> {
    cache.get(&controller, controller.config().doctor.map(|doctor| doctor.hosts)).await
}

/// `GET /doctor`
pub(crate) async fn diagnose(
    controller: Controller,
    Extension(cache): Extension<Cache<Diagnosis>>,
) -> Result<Json<Diagnosis>> {
    cache.get(&controller, controller.config().doctor.map(|doctor| doctor.diagnose)).await
}
