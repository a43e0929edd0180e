//! The policy for addresses that users give, and the endpoints for the private networks that it allows.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use controller_api::EgressNetwork;
use futures_util::StreamExt as _;
use host_api::NetworkConfig;
use kit_egress::{Egress, Network, Policy, Url};
use kit_http::{ApiError, Json, Query};
use kit_pg::GenericClient;

use crate::apps::domain::variables;
use crate::config::former_domains;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::state::hosts::Hosts;
use crate::store;
use crate::store::change::Change;

const MAX_NETWORKS: usize = 100;
/// Any host knows the job network, so only a few are queried at a time.
const CONCURRENT_REQUESTS: usize = 3;
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// The current policy. Fails if discoverd is unavailable or the cluster is held.
pub(crate) async fn policy(db: &impl GenericClient, hosts: &Hosts) -> Result<Policy> {
    crate::apps::hold::refuse(db, "contact another server").await?;
    let controller = store::egress::system_env(db, "controller").await?;
    let get = |name: &str| controller.get(name).filter(|value| !value.is_empty()).cloned();
    let mut policy = Policy {
        allowed: store::egress::networks(db).await?,
        router_ports: http_ports(&store::egress::system_env(db, "router").await?),
        domain: get(variables::DOMAIN).unwrap_or_default().to_ascii_lowercase(),
        former_domains: former_domains::former(get, "DOMAIN"),
        ca: former_domains::ca_bundle(get),
        ..Policy::default()
    };
    let tcp_ports = store::egress::tcp_route_ports(db).await?;
    policy.router_ports.extend(tcp_ports.into_iter().filter_map(|port| u16::try_from(port).ok()));
    let Some(addresses) = hosts.addresses().await? else { return Ok(policy) };
    policy.hosts.extend(addresses);
    if let Some(NetworkConfig { subnet, overlay, .. }) = network_config(hosts).await? {
        let network = overlay.as_ref().map_or(&subnet, |overlay| &overlay.network);
        policy.job_networks.extend(network.parse().ok().map(Network::aligned));
        // This includes hosts that are not registered at the moment.
        policy.hosts.extend(overlay.into_iter().flat_map(|it| it.hosts).map(IpAddr::V4));
    }
    if policy.job_networks.is_empty() {
        // Any private network may contain the jobs.
        policy.allowed.retain(|network| !network.is_private());
    }
    Ok(policy)
}

/// The HTTP and HTTPS ports of routers with these variables.
fn http_ports(env: &BTreeMap<String, String>) -> BTreeSet<u16> {
    ["DEFAULT_HTTP_PORT", "DEFAULT_HTTPS_PORT", "ADDITIONAL_HTTP_PORTS", "ADDITIONAL_HTTPS_PORTS"]
        .into_iter()
        .filter_map(|name| env.get(name))
        .flat_map(|ports| ports.split(','))
        .filter_map(|port| port.trim().parse().ok())
        .collect()
}

/// The network settings of the first host that responds with some.
async fn network_config(hosts: &Hosts) -> Result<Option<NetworkConfig>> {
    let mut configs = futures_util::stream::iter(hosts.all().await?)
        .map(|(host, _)| async move {
            tokio::time::timeout(STATUS_TIMEOUT, host.client.status()).await.ok()?.ok()?.network
        })
        .buffer_unordered(CONCURRENT_REQUESTS);
    while let Some(config) = configs.next().await {
        if config.is_some() {
            return Ok(config);
        }
    }
    Ok(None)
}

/// Refuses a new URL that no connection would be allowed to, or whose name does not resolve.
pub(crate) async fn check(controller: &Controller, field: &str, url: &Url) -> Result<()> {
    let policy = policy(&controller.client().await?, controller.hosts()).await?;
    Egress::new(policy).check(url).await.map_err(|error| refusal(field, &error))
}

/// The response to a request whose `field` has this problem.
pub(crate) fn refusal(field: &str, error: &kit_egress::Error) -> Error {
    Error::field(field, format!("is refused: {error}"))
}

/// `GET /egress/networks`
pub(crate) async fn list(controller: Controller) -> Result<Json<Vec<EgressNetwork>>> {
    let networks = store::egress::networks(&controller.client().await?).await?;
    Ok(Json(networks.into_iter().map(shown).collect()))
}

/// `POST /egress/networks`
pub(crate) async fn allow(
    controller: Controller,
    JsonBody(body): JsonBody<EgressNetwork>,
) -> Result<Json<EgressNetwork>> {
    let network = parse(&body)?;
    if !network.is_private() {
        let text = "must be a part of 10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, 100.64.0.0/10, 198.18.0.0/15 or \
             fc00::/7: public addresses need no permission, and loopback and link-local ones cannot be allowed";
        return Err(Error::field("network", text));
    }
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    store::egress::allow(&change, network).await?;
    if store::egress::networks(change.tx()).await?.len() > MAX_NETWORKS {
        return Err(Error::invalid(format!("at most {MAX_NETWORKS} networks can be allowed")));
    }
    audit::note("network", network);
    change.commit().await?;
    controller.host_settings_changed().notify_one();
    Ok(Json(shown(network)))
}

/// `DELETE /egress/networks?network=N`
pub(crate) async fn remove(
    controller: Controller,
    Query(query): Query<EgressNetwork>,
) -> Result<()> {
    let network = parse(&query)?;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    if !store::egress::remove(&change, network).await? {
        let text = format!("{network} is not one of the allowed networks");
        return Err(ApiError::object_not_found(text).into());
    }
    audit::note("network", network);
    change.commit().await?;
    controller.host_settings_changed().notify_one();
    Ok(())
}

fn parse(given: &EgressNetwork) -> Result<Network> {
    let invalid = |error| Error::field("network", format!("is invalid: {error}"));
    let network = given.network.parse::<Network>().map_err(invalid)?;
    if network != network.aligned() {
        let text = format!("must begin with its first address: use {}", network.aligned());
        return Err(Error::field("network", text));
    }
    Ok(network)
}

fn shown(network: Network) -> EgressNetwork {
    EgressNetwork { network: network.to_string() }
}
