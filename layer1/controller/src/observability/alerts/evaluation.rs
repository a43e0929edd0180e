//! Evaluates the rules in rounds. Any worker starts the next round, and none keeps state in memory.

use std::sync::Arc;
use std::time::Duration;

use alerting::{Key, Kind, Notice, Readings};
use controller_api::AlertStatus;
use kit_clock::Wall;
use tokio::sync::Notify;

use super::{Alerter, facts};
use crate::error::Result;
use crate::store::change::Change;
use crate::store::{alert_channels, alerts};

/// `wake` tells the delivery loop about new messages.
pub(super) async fn run(alerter: Alerter, wake: Arc<Notify>) {
    let mut interval = alerter.interval;
    loop {
        let result = round(&alerter, interval).await;
        if !matches!(result, Ok(false)) {
            crate::state::rounds::record(&alerter.rounds, "evaluate alerts", &result);
        }
        if let Err(error) = result {
            tracing::warn!(?error, "cannot evaluate alerts, retrying");
        }
        wake.notify_one();
        let urgent = tokio::time::timeout(alerter.interval, alerter.urgent.notified()).await;
        interval = if urgent.is_ok() { Duration::ZERO } else { alerter.interval };
    }
}

/// Returns false if a worker has started a round within `interval`.
async fn round(alerter: &Alerter, interval: Duration) -> Result<bool> {
    let client = alerter.pool.client().await?;
    let owners = alert_channels::owners(&client).await?;
    // Without a channel only the error rate is evaluated, and its source is found through discoverd.
    if owners.is_empty() && alerter.discoverd.is_none() {
        return Ok(true);
    }
    let Some(now) = alerts::start_round(&client, interval).await? else { return Ok(false) };
    drop(client);
    let readings = alerting::evaluate(&facts::gather(alerter, &owners).await?, now);
    let mut client = alerter.pool.client().await?;
    let change = Change::begin(&mut client).await?;
    if alerts::finish_round(&change, now).await? {
        apply(&change, &readings, now).await?;
    }
    change.commit().await?;
    Ok(true)
}

/// Stores the states and their messages in one transaction, so that each change of state is queued exactly once.
async fn apply(change: &Change<'_>, readings: &Readings, now: Wall) -> Result<()> {
    alert_channels::delete_of_deleted_apps(change).await?;
    alerts::delete_unwatched(change).await?;
    let owners = alert_channels::owners(change.tx()).await?;
    let is_watched = |key: &Key| owners.contains(&None) || owners.contains(&key.app);
    let before = alerts::states(change.tx()).await?;
    let (after, notices) = alerting::advance(&before, readings, now);
    for (key, state) in &after {
        // An app's status includes its error rate, with or without a channel.
        let is_kept = is_watched(key) || key.kind == Kind::ErrorRate;
        if is_kept && before.get(key) != Some(state) {
            alerts::put(change, key, state).await?;
        }
    }
    for (key, notice) in notices.iter().filter(|(key, _)| is_watched(key)) {
        let status = match notice {
            Notice::Firing => AlertStatus::Firing,
            Notice::Resolved => AlertStatus::Resolved,
        };
        let alert = alerts::find(change.tx(), key).await?;
        tracing::info!(%status, kind = alert.kind, app = alert.app, subject = alert.subject, "alert");
        alert_channels::enqueue(change, key.app.as_deref(), None, status, &alert).await?;
    }
    for key in before.keys().filter(|key| !after.contains_key(key)) {
        alerts::delete(change, key).await?;
    }
    alert_channels::trim_queues(change).await
}
