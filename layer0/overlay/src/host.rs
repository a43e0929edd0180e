//! Requests to the host daemon: the address of discoverd, and the configuration of the host's
//! network.

use std::time::Duration;

use discoverd_api::Servers;
use host_api::{HostClient, NetworkConfig, OverlayConfig};
use kit_backoff::Backoff;
use kit_http::ClientError;
use netplan::Block;

/// Delays between attempts. They are short because jobs wait for the network.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// The delays while the host daemon or discoverd are unavailable.
pub(crate) fn backoff() -> Backoff {
    Backoff::new(RETRY_DELAY, RETRY_DELAY_MAX, rand::random())
}

/// Waits until the host daemon has an address of discoverd.
pub(crate) async fn discoverd(host: &HostClient) -> Servers {
    let mut backoff = backoff();
    loop {
        match host.status().await {
            Ok(status) => match status.discoverd {
                Some(discoverd) if !discoverd.url.is_empty() => {
                    return Servers::parse(&discoverd.url);
                }
                Some(_) | None => tracing::debug!("the host has no address of discoverd yet"),
            },
            Err(error) => tracing::debug!(%error, "the host is not responding yet"),
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// The network configuration for the host daemon.
pub(crate) fn network_config(
    job_id: &str,
    subnet: Block,
    mtu: u32,
    overlay: Option<OverlayConfig>,
) -> NetworkConfig {
    NetworkConfig {
        job_id: job_id.to_owned(),
        subnet: bridge(subnet),
        mtu,
        overlay,
        ..NetworkConfig::default()
    }
}

/// Configures the host's network. Repeats the request until the host accepts or refuses it.
pub(crate) async fn configure_with_retries(
    host: &HostClient,
    config: &NetworkConfig,
) -> Result<(), ClientError> {
    let mut backoff = backoff();
    loop {
        match configure(host, config).await {
            Err(error) if !is_refusal(&error) => {
                tracing::warn!(%error, subnet = %config.subnet, "cannot configure the host's network, trying again");
            }
            done => return done,
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Configures the host's network with one request.
pub(crate) async fn configure(
    host: &HostClient,
    config: &NetworkConfig,
) -> Result<(), ClientError> {
    host.configure_network(config).await?;
    let hosts = config.overlay.as_ref().map_or(0, |overlay| overlay.hosts.len());
    tracing::info!(subnet = %config.subnet, mtu = config.mtu, hosts, "configured the host's network");
    Ok(())
}

/// Address of the host's bridge: the second one of the subnet.
fn bridge(subnet: Block) -> String {
    let ip = std::net::Ipv4Addr::from(u32::from(subnet.first()) + 1);
    format!("{ip}/{}", subnet.prefix_len())
}

/// Whether the host refused the request, so that repeating it is useless.
pub(crate) fn is_refusal(error: &ClientError) -> bool {
    matches!(error, ClientError::Api { status, error } if status.is_client_error() && !error.retry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bridge_is_the_first_address() {
        assert_eq!(bridge("100.100.12.0/24".parse().unwrap()), "100.100.12.1/24");
    }
}
