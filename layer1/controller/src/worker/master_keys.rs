//! Gives the master keys to hosts that have joined, were down or lost them. Former keys are included, because older
//! copies of the database need them.

use std::time::Duration;

use kit_envelope::MasterKey;
use kit_http::ApiError;

use super::Worker;
use crate::error::Result;
use crate::state::{master_keys, rounds};
use crate::store;

const INTERVAL: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
pub(super) async fn keep_distributing(worker: Worker) {
    loop {
        let result = Box::pin(distribute(&worker)).await;
        rounds::record(&worker.0.rounds, "give the hosts their master keys", &result);
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Fails only if a host refuses the keys. Hosts and services that are down are reported elsewhere.
async fn distribute(worker: &Worker) -> Result<()> {
    let Ok(hosts) = master_keys::read(&worker.0.hosts).await else { return Ok(()) };
    let mut all = master_keys::union(&hosts);
    // This process may have the last copy.
    let in_use = async { store::encryption::master_keys(&worker.client().await?).await };
    all.keys.extend(in_use.await.unwrap_or_default().iter().map(MasterKey::to_text));
    let lacking = hosts.into_iter().filter(|(_, keys)| keys.as_ref().is_ok_and(|it| *it != all));
    let lacking: Vec<_> = lacking.map(|(host, _)| host).collect();
    let failures = master_keys::add(lacking, &all).await;
    if failures.is_empty() { Ok(()) } else { Err(ApiError::conflict(failures.join("; ")).into()) }
}
