//! Gives the lines about apps with drains to one host, whose log files are the drains' queue. Drains cannot drop
//! duplicates, so the controllers share a stored position.

use std::time::Duration;

use host_api::{PlatformLine, PlatformSource};
use kit_http::ApiError;
use rand::seq::SliceRandom as _;
use tokio::time::{sleep, timeout};

use super::{BATCH, INTERVAL, REPLAYED, text};
use crate::error::Result;
use crate::state::Controller;
use crate::store::activity::Activity;
use crate::store::{self};

/// How long events are collected before a query.
const DEBOUNCE: Duration = Duration::from_millis(500);
/// How often to check for events that another controller has left.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
const HOST_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of hosts that one attempt tries.
const MAX_HOSTS: usize = 3;

/// Forwards lines until it is dropped.
pub(crate) async fn keep_forwarding(controller: Controller) {
    if controller.config().discoverd.is_none() {
        return;
    }
    loop {
        // Subscribes before the query, so that no event is missed between.
        let mut subscription = controller.hub().subscribe();
        match forward(&controller).await {
            Ok(true) => {}
            Ok(false) => {
                drop(timeout(POLL_INTERVAL, subscription.next_event()).await);
                sleep(DEBOUNCE).await;
            }
            Err(error) => {
                tracing::info!(
                    error = error.message(),
                    "cannot forward events to drains, retrying"
                );
                sleep(INTERVAL).await;
            }
        }
    }
}

/// Forwards one batch, and returns whether there are more events.
async fn forward(controller: &Controller) -> Result<bool> {
    let mut client = controller.client().await?;
    let drains = store::activity::drained_since(&client).await?;
    if drains.is_empty() {
        return Ok(false);
    }
    let newest = store::events::newest_id(&client).await?;
    let tx = client.transaction().await?;
    let forwarded = store::activity::lock_forwarded(&tx).await?;
    let Some(after) = forwarded.filter(|id| *id < newest) else {
        tx.commit().await?;
        return Ok(false);
    };
    let after = after.max(newest - REPLAYED);
    let until = newest.min(after + BATCH);
    let is_drained = |activity: &&Activity| {
        let since = [None, Some(activity.app.clone())].map(|app| drains.get(&app));
        since.into_iter().flatten().any(|since| since.0 <= activity.time.0)
    };
    let activities = store::activity::between(&tx, after, until).await?;
    let lines: Vec<_> = activities.iter().filter(is_drained).filter_map(line).collect();
    if !lines.is_empty() {
        append(controller, &lines).await?;
    }
    store::activity::set_forwarded(&tx, until).await?;
    tx.commit().await?;
    Ok(until < newest)
}

fn line(activity: &Activity) -> Option<PlatformLine> {
    let text = text::line(activity)?.text;
    Some(PlatformLine { app: activity.app.clone(), source: PlatformSource::Controller, text })
}

/// Prefers the same host every time, which keeps the lines in order.
async fn append(controller: &Controller, lines: &[PlatformLine]) -> Result<()> {
    let mut hosts = controller.hosts().all().await?;
    hosts.sort_by_key(|(host, is_leaving)| (*is_leaving, host.id.clone()));
    if let Some(others) = hosts.get_mut(1..) {
        others.shuffle(&mut rand::rng());
    }
    for (host, _) in hosts.iter().take(MAX_HOSTS) {
        if let Ok(Ok(())) = timeout(HOST_TIMEOUT, host.client.append_logs(lines)).await {
            return Ok(());
        }
    }
    Err(ApiError::service_unavailable("no host accepted the lines").into())
}
