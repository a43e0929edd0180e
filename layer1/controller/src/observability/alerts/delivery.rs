//! Sends queued messages: one at a time and in order for each channel, several channels at once.
//!
//! A message leaves its queue only after the receiver has accepted it. If the worker is killed between the two, the
//! channel's lease expires and the message is sent again with the same ID.

use std::sync::Arc;
use std::time::Duration;

use alerting::Kind;
use controller_api::{AlertMessage, AlertStatus};
use kit_egress::Egress;
use kit_tasks::Tasks;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::Alerter;
use super::destination::Failure;
use crate::apps::egress;
use crate::error::Result;
use crate::state::hosts::Hosts;
use crate::state::team_slots::TeamSlots;
use crate::store::alert_channels::{self, Claim};
use crate::store::change::Change;

const MAX_CONCURRENT: usize = 32;
const MAX_PER_TEAM: usize = 8;
/// Longer than both timeouts together, so that no two workers send to one channel at a time.
const LEASE: Duration = Duration::from_secs(60);
const POLICY_TIMEOUT: Duration = Duration::from_secs(15);
const SEND_TIMEOUT: Duration = Duration::from_secs(35);
const RECORD_RETRY: Duration = Duration::from_secs(1);

/// Checks the queues whenever it is woken, which is at least once in each interval.
pub(super) async fn run(alerter: Alerter, tasks: Tasks, wake: Arc<Notify>) {
    let slots = TeamSlots::new(MAX_CONCURRENT, MAX_PER_TEAM);
    loop {
        let vacancy = slots.vacancy().await;
        let claim = async {
            alert_channels::claim(&alerter.pool.client().await?, LEASE, &vacancy.busy_teams).await
        };
        match claim.await {
            Ok(Some(claim)) => {
                let (alerter, slot) = (alerter.clone(), vacancy.fill(&claim.team));
                // A worker that shuts down finishes it, since an interrupted delivery may be repeated.
                tasks.spawn("alert-delivery", async move {
                    deliver(&alerter, &claim).await;
                    drop(slot);
                });
                continue;
            }
            Ok(None) => {}
            Err(error) => tracing::debug!(?error, "cannot claim an alert message, retrying"),
        }
        tokio::select! {
            () = slots.freed() => {}
            () = wake.notified() => {}
        }
    }
}

async fn deliver(alerter: &Alerter, claim: &Claim) {
    let deadline = Instant::now() + LEASE;
    let failure = send(alerter, claim).await.err();
    if let Some(failure) = &failure {
        tracing::warn!(channel = claim.channel, error = failure.message, "cannot deliver an alert");
    }
    // Alerts are likely during a failover of the database, and an unrecorded delivery is repeated.
    while let Err(error) = record(alerter, claim, failure.as_ref()).await {
        if Instant::now() >= deadline {
            return tracing::warn!(channel = claim.channel, ?error, "cannot record a delivery");
        }
        tokio::time::sleep(RECORD_RETRY).await;
    }
}

async fn send(alerter: &Alerter, claim: &Claim) -> Result<(), Failure> {
    let hosts = Hosts::new(alerter.discoverd.clone());
    let policy = async { egress::policy(&alerter.pool.client().await?, &hosts).await };
    let Ok(Ok(policy)) = timeout(POLICY_TIMEOUT, policy).await else {
        let text = "cannot check the address: discoverd or the database is unavailable";
        return Err(Failure::temporary(text.to_owned()));
    };
    let resolution = Kind::from_name(&claim.alert.kind).map_or("it is over", Kind::resolution);
    let message = AlertMessage {
        id: claim.id.clone(),
        status: claim.status,
        cluster: policy.domain.clone(),
        created_at: claim.created_at,
        alert: claim.alert.clone(),
        resolution: (claim.status == AlertStatus::Resolved).then(|| resolution.to_owned()),
    };
    claim.destination.send(Egress::new(policy), &message, SEND_TIMEOUT).await
}

async fn record(alerter: &Alerter, claim: &Claim, failure: Option<&Failure>) -> Result<()> {
    let mut client = alerter.pool.client().await?;
    let change = Change::begin(&mut client).await?;
    match failure {
        Some(Failure { message, is_final: false, retry_after }) => {
            let delay = alerting::retry_delay(claim.failures, *retry_after);
            alert_channels::retry_after(&change, claim, delay, message).await?;
        }
        Some(Failure { message, .. }) => {
            alert_channels::finish(&change, claim, Some(message)).await?
        }
        None => alert_channels::finish(&change, claim, None).await?,
    }
    Ok(change.commit().await?)
}
