//! The router's lines in the apps' logs: requests, and why the router responded in place of an app. They are sent in
//! batches to the router's host, whose files feed searches, drains and log aggregators. Requests never wait for that:
//! lines that do not fit into the queue are dropped, and a line reports their number.

mod queue;

use std::sync::Arc;
use std::time::Duration;

use ::http::Method;
use host_api::{PlatformLine, PlatformSource};
use kit_http::{Client, Ignored, Request};
use kit_ids::AppId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use self::queue::Queue;

/// How long lines are collected for a batch.
const INTERVAL: Duration = Duration::from_millis(100);
const HOST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Accepts lines from requests. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct AppLog(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// Locked only to add a line or to swap the queue.
    queue: Mutex<Queue>,
    is_filled: Notify,
}

impl AppLog {
    /// Adds a line to the log of the app with this ID. Routes without an app have no log.
    pub(crate) fn write(&self, app: &str, source: PlatformSource, text: String) {
        let Ok(app) = app.parse::<AppId>() else { return };
        let mut queue = self.0.queue.lock();
        let was_empty = queue.is_empty();
        queue.push(PlatformLine { app, source, text });
        drop(queue);
        if was_empty {
            self.0.is_filled.notify_one();
        }
    }

    /// Sends lines until it is dropped.
    pub(crate) async fn send(self, host: Client) {
        loop {
            self.0.is_filled.notified().await;
            sleep(INTERVAL).await;
            let batch = std::mem::take(&mut *self.0.queue.lock());
            if !send_to_host(&host, &batch.lines()).await {
                self.0.queue.lock().count_as_dropped(batch);
                self.0.is_filled.notify_one();
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Whether the host confirmed the lines. Only a request that certainly did not arrive is repeated, so that no line is
/// written twice.
async fn send_to_host(host: &Client, lines: &[PlatformLine]) -> bool {
    loop {
        let Ok(request) = Request::new(Method::POST, "/host/logs").json(lines) else {
            return false;
        };
        match host.call::<Ignored>(request.timeout(HOST_TIMEOUT)).await {
            Ok(_) => return true,
            Err(error) if error.is_connect() => sleep(RETRY_PAUSE).await,
            Err(error) => {
                tracing::debug!(%error, "cannot send log lines to the host");
                return false;
            }
        }
    }
}
