//! Gives the master keys to hosts that have joined, were down or lost them. Former keys are included, because older
//! copies of the database need them.

use std::time::Duration;

use kit_envelope::MasterKey;
use kit_http::ApiError;
use kit_pg::Pool;

use super::Worker;
use crate::error::Result;
use crate::state::hosts::Hosts;
use crate::state::{master_keys, rounds};
use crate::store;

const INTERVAL: Duration = Duration::from_secs(10);

/// Runs until it is dropped. Returns at once if no discoverd is configured, because then there are no hosts.
pub(super) async fn keep_distributing(worker: Worker) {
    if worker.0.config.discoverd.is_none() {
        return;
    }
    loop {
        let result = Box::pin(distribute(&worker.0.hosts, &worker.0.pool)).await;
        rounds::record(&worker.0.rounds, "give the hosts their master keys", &result);
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Fails if the list of hosts or the database cannot be read, if a host refuses the keys, or if no host can receive
/// them. Single hosts that are down are reported elsewhere.
pub async fn distribute(hosts: &Hosts, pool: &Pool) -> Result<()> {
    let hosts = master_keys::read(hosts).await?;
    let mut all = master_keys::union(&hosts);
    // This process may have the last copy. Without the database, the hosts still get each other's keys.
    let in_use = async { store::encryption::master_keys(&pool.client().await?).await }.await;
    all.keys.extend(in_use.iter().flatten().map(MasterKey::to_text));
    let unread: Vec<_> =
        hosts.iter().filter_map(|(_, keys)| keys.as_ref().err().cloned()).collect();
    if !all.keys.is_empty() && !unread.is_empty() && unread.len() == hosts.len() {
        return Err(ApiError::service_unavailable(unread.join("; ")).into());
    }
    let lacking = hosts.into_iter().filter(|(_, keys)| keys.as_ref().is_ok_and(|it| *it != all));
    let lacking: Vec<_> = lacking.map(|(host, _)| host).collect();
    let failures = master_keys::add(lacking, &all).await;
    in_use?;
    if failures.is_empty() { Ok(()) } else { Err(ApiError::conflict(failures.join("; ")).into()) }
}
