//! The health check for load balancers and DNS failover: whether this host should get new requests.
//!
//! Whether the host is draining is queried only when a check arrives, and at most once per [`MAX_AGE`].

use std::sync::Arc;
use std::time::Duration;

use kit_http::Client;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use crate::core::StatusReport;

const MAX_AGE: Duration = Duration::from_secs(1);
/// How long a check waits for the host's daemon. The router serves requests without it, so its last response stays valid.
const HOST_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Readiness {
    /// The router has no routes yet.
    #[default]
    Starting,
    Draining,
    Ready,
}

#[derive(Debug, Default)]
pub(crate) struct HealthCheck {
    is_wanted: Notify,
    /// The last result, and when it was determined.
    latest: watch::Sender<(Readiness, Option<Instant>)>,
}

/// The part of the host's status that matters here.
#[derive(Deserialize)]
struct HostStatus {
    #[serde(default)]
    draining: bool,
}

impl HealthCheck {
    pub(crate) async fn readiness(&self) -> Readiness {
        let mut latest = self.latest.subscribe();
        if latest.borrow_and_update().1.is_none_or(|at| at.elapsed() >= MAX_AGE) {
            self.is_wanted.notify_one();
            drop(timeout(2 * HOST_TIMEOUT, latest.changed()).await);
        }
        latest.borrow().0
    }

    /// Determines the result whenever a check needs it, until it is dropped.
    pub(crate) async fn refresh(
        self: Arc<Self>,
        host: Option<Client>,
        report: Arc<Mutex<StatusReport>>,
    ) {
        let mut is_draining = false;
        loop {
            self.is_wanted.notified().await;
            if let Some(host) = &host
                && let Ok(Ok(status)) =
                    timeout(HOST_TIMEOUT, host.get_json::<HostStatus>("/host/status")).await
            {
                is_draining = status.draining;
            }
            let readiness = match (report.lock().routes, is_draining) {
                (0, _) => Readiness::Starting,
                (_, true) => Readiness::Draining,
                (_, false) => Readiness::Ready,
            };
            self.latest.send_replace((readiness, Some(Instant::now())));
        }
    }
}
