//! Keeps WireGuard running, and its list of peers the same on all hosts (docs/adr/0048-wireguard.md).

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use host_api::{Credential, EncryptionMode, EncryptionSeed, PeerList};
use host_network::EncryptionError;
use kit_diagnostics::with_causes;
use kit_http::ApiError;

use crate::host::Host;
use crate::{credential, members};

/// How long a device or routes that another program removed may be missing.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The pause between two exchanges with all peers, and the shorter one after an exchange that failed.
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Imports what `flynn-host join` has left, and applies the stored state.
pub(crate) async fn apply(host: &Host) {
    if let Err(error) = import_seed(host).await {
        tracing::error!(error = %with_causes(&error), "cannot import {}", EncryptionSeed::FILE);
    }
    host.network.keep_encryption().await;
}

async fn import_seed(host: &Host) -> Result<(), EncryptionError> {
    let path = host.config.data_dir.join(EncryptionSeed::FILE);
    let text = match std::fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        read => read?,
    };
    let seed = serde_json::from_slice(&text).map_err(std::io::Error::from)?;
    host.network.import_seed(seed).await?;
    std::fs::remove_file(path)?;
    Ok(kit_atomic_file::sync_directory(&host.config.data_dir)?)
}

pub(crate) async fn keep(host: Arc<Host>) {
    loop {
        kit_tasks::tick(CHECK_INTERVAL).await;
        apply(&host).await;
    }
}

/// Exchanges lists through the tunnel, so that a host that was down learns of new and forgotten hosts.
pub(crate) async fn exchange_peers(host: Arc<Host>) {
    loop {
        let (mode, list) = host.network.peer_list().await;
        let mut exchanges = Vec::new();
        for peer in &list.peers {
            if mode >= EncryptionMode::Sending && peer.address != host.config.external_ip {
                exchanges.push(exchange(&host, peer.address, &list));
            }
        }
        let results = join_all(exchanges).await;
        let is_settled = !results.is_empty() && results.iter().all(Option::is_some);
        kit_tasks::tick(if is_settled { EXCHANGE_INTERVAL } else { RETRY_INTERVAL }).await;
    }
}

async fn exchange(host: &Host, ip: Ipv4Addr, list: &PeerList) -> Option<PeerList> {
    let own = host.settings.now().credential;
    let key = own.as_ref().map_or("", Credential::sent);
    let client = credential::client(&members::url(host, ip), key).ok()?;
    let merged = host.network.merge_peers(client.merge_peers(list).await.ok()?).await;
    merged
        .inspect_err(|error| tracing::warn!(%ip, %error, "cannot merge a host's WireGuard peers"))
        .ok()
}

/// Revokes the keys of forgotten hosts.
pub(crate) async fn revoke(host: &Host, addresses: &[Ipv4Addr]) -> Result<(), ApiError> {
    let (_, mut list) = host.network.peer_list().await;
    if addresses.iter().any(|ip| list.get(*ip).is_some()) {
        for ip in addresses {
            list.revoke(*ip);
        }
        host.network.merge_peers(list).await.map_err(|error| api_error(&error))?;
    }
    Ok(())
}

/// The cause is always included, because only operators call these endpoints and they can fix it.
pub(crate) fn api_error(error: &EncryptionError) -> ApiError {
    if let EncryptionError::Refused(text) = error {
        return ApiError::conflict(text.clone());
    }
    ApiError::conflict(format!("WireGuard failed: {}", with_causes(error)))
}
