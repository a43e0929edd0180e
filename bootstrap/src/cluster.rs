//! The hosts a bootstrap works with.

use std::time::Duration;

use futures_util::future::join_all;
use host_api::{Architecture, HostClient};
use kit_backoff::Backoff;
use kit_http::ClientError;
use kit_ids::HostId;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A host whose daemon responds.
#[derive(Clone, Debug)]
pub struct Host {
    pub id: HostId,
    pub ip: String,
    pub client: HostClient,
    pub architecture: Architecture,
}

/// Too few hosts came online before the timeout.
#[derive(Debug, thiserror::Error)]
#[error("timed out waiting for {wanted} hosts to come online (currently {online} online){}", list(.missing))]
pub struct HostsMissing {
    wanted: usize,
    online: usize,
    missing: Vec<String>,
}

/// The hosts cannot form a cluster, because no image would run on all of them.
#[derive(Debug, thiserror::Error)]
#[error("the hosts have different architectures: create the cluster from hosts of only one{}", list(.hosts))]
pub struct MixedArchitectures {
    hosts: Vec<String>,
}

/// Fails unless all hosts have the same architecture.
pub(crate) fn check_architecture(hosts: &[Host]) -> Result<(), MixedArchitectures> {
    if hosts.windows(2).all(|pair| pair[0].architecture == pair[1].architecture) {
        return Ok(());
    }
    let describe = |host: &Host| format!("{} ({}): {}", host.id, host.ip, host.architecture);
    Err(MixedArchitectures { hosts: hosts.iter().map(describe).collect() })
}

/// Waits until `wanted` of the hosts at `urls` respond, and returns them sorted by address.
pub(crate) async fn online(
    urls: &[String],
    wanted: usize,
    timeout: Duration,
) -> Result<Vec<Host>, HostsMissing> {
    let deadline = Instant::now() + timeout;
    let mut pauses = Backoff::new(POLL_INTERVAL, MAX_POLL_INTERVAL, rand::random());
    loop {
        let results = join_all(urls.iter().map(|url| connect(url))).await;
        let mut hosts = Vec::new();
        let mut missing = Vec::new();
        for (url, result) in urls.iter().zip(results) {
            match result {
                Ok(host) => hosts.push(host),
                Err(error) => missing.push(format!("{url}: {error}")),
            }
        }
        hosts.sort_by(|one, other| ip_order(&one.ip).cmp(&ip_order(&other.ip)));
        hosts.dedup_by(|one, other| one.id == other.id);
        if hosts.len() >= wanted {
            return Ok(hosts);
        }
        let pause = pauses.next_delay();
        if Instant::now() + pause >= deadline {
            return Err(HostsMissing { wanted, online: hosts.len(), missing });
        }
        tokio::time::sleep(pause).await;
    }
}

pub(crate) async fn connect(url: &str) -> Result<Host, ClientError> {
    let client = HostClient::new(url)?;
    let status = client.status().await?;
    let advertised = url_host(&status.url);
    let ip = if advertised.is_empty() { url_host(url) } else { advertised }.to_owned();
    Ok(Host { id: status.id, ip, client, architecture: status.architecture })
}

fn url_host(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split('/').next().unwrap_or_default();
    authority.rsplit_once(':').map_or(authority, |(host, _)| host)
}

/// A sort key that orders IP addresses numerically.
fn ip_order(text: &str) -> (Option<std::net::IpAddr>, &str) {
    (text.parse().ok(), text)
}

fn list(hosts: &[String]) -> String {
    hosts.iter().map(|host| format!("\n  {host}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_part_of_a_url_is_found() {
        for (url, host) in [
            ("http://192.0.2.1:1113", "192.0.2.1"),
            ("http://host1/x", "host1"),
            ("192.0.2.1:1113", "192.0.2.1"),
            ("", ""),
        ] {
            assert_eq!(url_host(url), host, "{url}");
        }
    }
}
