//! Requests to hosts, routers and peers. One that fails affects no other.

use std::time::Duration;

use discoverd_api::{Client as Discoverd, DiscoverdError, Instance};
use futures_util::future::join_all;
use host_api::{HostClient, HostUsage};
use kit_http::{Client, ClientError, Request};
use router_api::RouterCounters;
use tokio::time::timeout;

use super::Collector;
use super::state::Responses;

const HOST_SERVICE: &str = "flynn-host";
const ROUTER_SERVICE: &str = "router-api";
const POLL_TIMEOUT: Duration = Duration::from_secs(4);
const SHARE_TIMEOUT: Duration = Duration::from_secs(2);

/// The instances of a service, oldest first. A service that does not exist yet has none.
async fn instances(discoverd: &Discoverd, service: &str) -> Result<Vec<Instance>, DiscoverdError> {
    let mut instances = match discoverd.instances(service).await {
        Err(error) if error.is_not_found() => Vec::new(),
        listed => listed?,
    };
    instances.sort_by_key(|instance| instance.index);
    Ok(instances)
}

pub(super) async fn hosts_and_routers(discoverd: &Discoverd) -> Result<Responses, DiscoverdError> {
    let (hosts, routers) =
        tokio::try_join!(instances(discoverd, HOST_SERVICE), instances(discoverd, ROUTER_SERVICE))?;
    let (usages, counters) = tokio::join!(
        join_all(hosts.iter().map(|host| within_timeout(host, host_usage(host)))),
        join_all(routers.iter().map(|router| within_timeout(router, router_counters(router)))),
    );
    let mut responses = Responses::default();
    for (host, usage) in hosts.iter().zip(usages) {
        let id = host.meta.get("id").unwrap_or(&host.addr).clone();
        match usage {
            Some(usage) => drop(responses.hosts.insert(id, usage)),
            None => responses.missing_hosts.push(id),
        }
    }
    for (router, counters) in routers.iter().zip(counters) {
        match counters {
            Some(counters) => responses.routers.push(counters),
            None => responses.missing_routers.push(router.addr.clone()),
        }
    }
    Ok(responses)
}

async fn host_usage(host: &Instance) -> Result<HostUsage, ClientError> {
    HostClient::new(&format!("http://{}", host.addr))?.usage().await
}

async fn router_counters(router: &Instance) -> Result<RouterCounters, ClientError> {
    Client::new(&format!("http://{}", router.addr))?.get_json("/counters").await
}

async fn within_timeout<T>(
    instance: &Instance,
    request: impl Future<Output = Result<T, ClientError>>,
) -> Option<T> {
    let response = timeout(POLL_TIMEOUT, request).await.ok()?;
    response.inspect_err(|error| tracing::debug!(addr = %instance.addr, %error, "poll failed")).ok()
}

impl Collector {
    /// All registered aggregators, oldest first; none while discoverd is unavailable.
    pub(super) async fn aggregators(&self) -> Vec<Instance> {
        let listed = instances(&self.registration.discoverd, &self.registration.service);
        timeout(SHARE_TIMEOUT, listed).await.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// The base URLs of the other aggregators, oldest first.
    pub(super) async fn peers(&self) -> Vec<String> {
        let all = self.aggregators().await;
        let others = all.iter().filter(|instance| instance.addr != self.own_addr);
        others.map(logaggregator_api::http_url).collect()
    }

    pub(super) async fn share_ledger(&self) {
        let peers = self.peers().await;
        if peers.is_empty() {
            return;
        }
        let Ok(ledger) = serde_json::to_vec(&self.state.lock().ledger) else { return };
        let ledger = bytes::Bytes::from(ledger);
        let posts = peers.iter().map(|url| post_ledger(url, ledger.clone()));
        for error in join_all(posts).await.into_iter().filter_map(Result::err) {
            tracing::debug!(%error, "cannot send the counters to another aggregator");
        }
    }
}

async fn post_ledger(url: &str, ledger: bytes::Bytes) -> Result<(), ClientError> {
    let request = Request::new(axum::http::Method::POST, "/metrics/ledger").body(ledger);
    Client::new(url)?.send(request.timeout(SHARE_TIMEOUT)).await.map(drop)
}
