//! The hosts of the cluster, for starting one-off jobs and stopping jobs.

use std::collections::BTreeMap;
use std::time::Duration;

use discoverd_api::{Client as Discoverd, DiscoverdResolver};
use futures_util::StreamExt as _;
use host_api::HostClient;
use kit_ids::HostId;
use kit_units::{Bytes, Millicpu};
use placement::{Candidate, HostState, Reservation};

use crate::error::{Error, Result};

/// The service every flynn-host registers itself in.
const SERVICE: &str = "flynn-host";

/// The number of concurrent status requests, and the timeout of each.
const CONCURRENT_REQUESTS: usize = 64;
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Finds hosts through discoverd.
#[derive(Clone, Debug)]
pub struct Hosts {
    discoverd: Option<Discoverd>,
}

#[derive(Clone, Debug)]
pub(crate) struct Host {
    pub(crate) id: HostId,
    pub(crate) client: HostClient,
}

impl Hosts {
    pub fn new(discoverd: Option<Discoverd>) -> Self {
        Self { discoverd }
    }

    pub(crate) fn discoverd(&self) -> Option<&Discoverd> {
        self.discoverd.as_ref()
    }

    /// All hosts that respond, with their capacity. A host that does not report its capacity counts as large:
    /// it refuses jobs for which it has none.
    pub(crate) async fn candidates(&self) -> Result<BTreeMap<HostId, (Host, Candidate)>> {
        let candidates = futures_util::stream::iter(self.all().await?)
            .map(|(host, is_leaving)| async move {
                let candidate = candidate(&host, is_leaving).await?;
                Some((host.id.clone(), (host, candidate)))
            })
            .buffer_unordered(CONCURRENT_REQUESTS);
        let candidates: BTreeMap<_, _> = candidates.filter_map(std::future::ready).collect().await;
        if candidates.is_empty() {
            let text = "none of the hosts registered in discoverd is responding";
            return Err(kit_http::ApiError::service_unavailable(text).into());
        }
        Ok(candidates)
    }

    /// One host; none when discoverd does not know it.
    pub(crate) async fn find(&self, id: &HostId) -> Result<Option<Host>> {
        let hosts = self.all().await?;
        Ok(hosts.into_iter().map(|(host, _)| host).find(|host| host.id == *id))
    }

    /// The number of hosts that are not shutting down.
    pub(crate) async fn count(&self) -> Result<usize> {
        Ok(self.all().await?.iter().filter(|(_, is_leaving)| !is_leaving).count())
    }

    /// The ids of the hosts that have all of these tags and are not shutting down.
    pub(crate) async fn with_tags(&self, tags: &BTreeMap<String, String>) -> Result<Vec<String>> {
        let mut hosts = self.instances().await?;
        hosts.retain(|host| !host.meta.contains_key("shutdown"));
        for (key, value) in tags {
            hosts.retain(|host| host.meta.get(&format!("tag:{key}")) == Some(value));
        }
        Ok(hosts.iter().filter_map(|host| host.meta.get("id").cloned()).collect())
    }

    /// The hosts' external addresses. `None` if no discoverd is configured.
    pub(crate) async fn addresses(&self) -> Result<Option<Vec<std::net::IpAddr>>> {
        if self.discoverd.is_none() {
            return Ok(None);
        }
        let hosts = self.instances().await?;
        let addrs = hosts.iter().filter_map(|host| host.addr.parse::<std::net::SocketAddr>().ok());
        Ok(Some(addrs.map(|addr| addr.ip()).collect()))
    }

    async fn instances(&self) -> Result<Vec<discoverd_api::Instance>> {
        let unavailable = || {
            let text = "cannot list the hosts: discoverd is unavailable";
            Error::Api(kit_http::ApiError::service_unavailable(text))
        };
        let discoverd = self.discoverd.as_ref().ok_or_else(unavailable)?;
        discoverd.instances(SERVICE).await.map_err(|error| {
            tracing::warn!(%error, "cannot list hosts");
            unavailable()
        })
    }

    /// All registered hosts, and whether each is shutting down.
    pub(crate) async fn all(&self) -> Result<Vec<(Host, bool)>> {
        let instances = self.instances().await?;
        let host = |instance: &discoverd_api::Instance| {
            let id = instance.meta.get("id")?.parse().ok()?;
            let client = HostClient::new(&format!("http://{}", instance.addr)).ok()?;
            Some((Host { id, client }, instance.meta.contains_key("shutdown")))
        };
        Ok(instances.iter().filter_map(host).collect())
    }
}

async fn candidate(host: &Host, is_leaving: bool) -> Option<Candidate> {
    let response = tokio::time::timeout(STATUS_TIMEOUT, host.client.status()).await.ok()?;
    let resources = match response {
        Ok(status) => status.resources,
        Err(error) if error.api().is_some() || error.is_not_found() => None,
        Err(error) => {
            tracing::info!(host = %host.id, %error, "skipping a host that is not responding");
            return None;
        }
    };
    let state = if is_leaving { HostState::Draining } else { HostState::Serving };
    let large = Reservation { memory: Bytes::gib(1024), cpu: Millicpu(1_000_000) };
    let (capacity, used) = resources.map_or((large, Reservation::default()), |resources| {
        let of = |memory, cpu| Reservation { memory: Bytes(memory), cpu: Millicpu(cpu) };
        (
            of(resources.memory.total, resources.cpu.total),
            of(resources.memory.reserved, resources.cpu.reserved),
        )
    });
    Some(Candidate { host: placement::Host { tags: BTreeMap::new(), capacity, state }, used })
}

/// An HTTP client that also resolves names below `.discoverd`.
pub(crate) fn http_client(
    discoverd: Option<&Discoverd>,
) -> Result<kit_http::Client, kit_http::ClientError> {
    // The base URL is never used: all requests have absolute URLs.
    let builder = kit_http::Client::builder("http://controller.discoverd");
    let builder = builder.connect_timeout(std::time::Duration::from_secs(5));
    match discoverd {
        Some(client) => {
            builder.resolver(std::sync::Arc::new(DiscoverdResolver::new(client.clone()))).build()
        }
        None => builder.build(),
    }
}
