//! The master keys on the hosts. Reading them needs discoverd and one host, but no database and no secret.

use std::time::Duration;

use futures_util::StreamExt as _;
use host_api::MasterKeys;
use kit_envelope::MasterKey;
use kit_http::ClientError;
use tokio::time::timeout;

use super::hosts::{Host, Hosts};
use crate::error::Result;

const CONCURRENT_REQUESTS: usize = 64;
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// A host syncs its disk before it responds.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// The keys of all hosts that respond.
pub(crate) async fn fetch(hosts: &Hosts) -> Result<Vec<MasterKey>> {
    Ok(parse(&union(&read(hosts).await?)))
}

/// Skips the texts that are not valid keys.
pub(crate) fn parse(keys: &MasterKeys) -> Vec<MasterKey> {
    keys.keys.iter().filter_map(|text| MasterKey::from_text(text).ok()).collect()
}

/// A host with its keys, or with a message that says why they are unknown.
pub(crate) type HostKeys = (Host, Result<MasterKeys, String>);

pub(crate) fn union(hosts: &[HostKeys]) -> MasterKeys {
    let known = hosts.iter().filter_map(|(_, keys)| keys.as_ref().ok());
    MasterKeys { keys: known.flat_map(|keys| keys.keys.clone()).collect() }
}

/// Queries all registered hosts.
pub(crate) async fn read(hosts: &Hosts) -> Result<Vec<HostKeys>> {
    let responses = futures_util::stream::iter(hosts.all().await?).map(|(host, _)| async move {
        let keys = call(&host, READ_TIMEOUT, host.client.master_keys()).await;
        (host, keys)
    });
    Ok(responses.buffered(CONCURRENT_REQUESTS).collect().await)
}

/// Adds `keys` to these hosts. Returns a message for each host that has not stored them.
pub(crate) async fn add(hosts: Vec<Host>, keys: &MasterKeys) -> Vec<String> {
    let responses = futures_util::stream::iter(hosts).map(|host| {
        let keys = keys.clone();
        async move { call(&host, WRITE_TIMEOUT, host.client.add_master_keys(&keys)).await.err() }
    });
    let failures: Vec<_> = responses.buffered(CONCURRENT_REQUESTS).collect().await;
    failures.into_iter().flatten().collect()
}

async fn call<T>(
    host: &Host,
    limit: Duration,
    request: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, String> {
    let id = &host.id;
    match timeout(limit, request).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(error)) => Err(format!("host {id}: {error}")),
        Err(_) => Err(format!("host {id} is not responding")),
    }
}
