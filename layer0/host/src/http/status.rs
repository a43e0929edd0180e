//! The host's own status and settings over HTTP.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use axum::extract::State;
use discoverd_api::Servers;
use host_api::{
    Architecture, Capacity, DiscoverdConfig, Draining, HostPort, HostResources, HostStatus,
    MemberChange, NetworkConfig, NetworkConflict, OverlayConfig, ResourceCheck,
};
use host_network::{BlockError, NetworkError, Overlay, OverlayBackend, Subnet};
use kit_http::{ApiError, Json, Query};
use serde_json::{Value, json};

use super::store_error;
use crate::host::Host;
use crate::{members, name_servers};

/// MTU of a network that states none.
const DEFAULT_MTU: u32 = 1500;

pub(super) async fn status(State(host): State<Arc<Host>>) -> Json<HostStatus> {
    let settings = host.settings.now();
    let (capacity, reserved, generation) = host.jobs.reservations().await;
    let flags = Some(host.config.flags.clone()).filter(|flags| !flags.is_empty());
    Json(HostStatus {
        id: host.config.id.clone(),
        tags: settings.tags.unwrap_or_else(|| host.config.tags.clone()),
        pid: std::process::id(),
        url: host.url.clone(),
        discoverd: settings.discoverd,
        network: settings.network.map(name_servers::filled_in),
        version: host.config.version.clone(),
        flags,
        resources: Some(HostResources {
            memory: Capacity { total: capacity.memory.0, reserved: reserved.memory.0 },
            cpu: Capacity { total: capacity.cpu.0, reserved: reserved.cpu.0 },
            generation,
        }),
        draining: settings.draining,
        isolation: Some(host.config.isolation.clone()),
        architecture: Architecture::NATIVE,
    })
}

pub(super) async fn network(
    State(host): State<Arc<Host>>,
    Json(config): Json<NetworkConfig>,
) -> Result<(), ApiError> {
    let subnet: Subnet =
        config.subnet.parse().map_err(|error| ApiError::validation("subnet", error))?;
    let mtu = if config.mtu == 0 { DEFAULT_MTU } else { config.mtu };
    let overlay = config.overlay.as_ref().map(overlay).transpose()?;
    // The firewall rules come before the bridge that they protect.
    if let Some(overlay) = overlay {
        host.network.set_overlay(overlay).await.map_err(|error| ApiError::internal(&error))?;
    }
    host.network.configure(subnet, mtu).await.map_err(|error| match error {
        NetworkError::SubnetInUse { .. } => ApiError::conflict(error.to_string()),
        NetworkError::NotConfigured
        | NetworkError::NoAddress(_)
        | NetworkError::Firewall(_)
        | NetworkError::Link(_)
        | NetworkError::Io { .. } => ApiError::internal(&error),
    })?;
    let mut config = config;
    let change = host.settings.change(|settings| {
        let before = settings.network.take().and_then(|network| network.overlay);
        config.overlay = config.overlay.or(before);
        settings.network = Some(config);
    });
    let change = change.await;
    change.map_err(|error| store_error(&error))
}

#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct ConflictsQuery {
    /// A network to check instead of the current one.
    network: String,
    /// Comma-separated TCP ports that clients must reach.
    ports: String,
}

pub(super) async fn network_conflicts(
    State(host): State<Arc<Host>>,
    Query(query): Query<ConflictsQuery>,
) -> Result<Json<Vec<NetworkConflict>>, ApiError> {
    let network = (!query.network.is_empty()).then(|| query.network.parse()).transpose();
    let network = network.map_err(|error: BlockError| ApiError::validation("network", error))?;
    let ports: Result<Vec<u16>, _> = query.ports.split_terminator(',').map(str::parse).collect();
    let ports = ports.map_err(|error| ApiError::validation("ports", error))?;
    let mut conflicts = host.network.conflicts(network, &ports).await;
    if network.is_none() {
        conflicts.extend(crate::probe::apparmor_conflict());
    }
    Ok(Json(conflicts))
}

/// The overlay in the form that the firewall takes.
pub(crate) fn overlay(config: &OverlayConfig) -> Result<Overlay, ApiError> {
    let invalid = |field, error: &dyn std::fmt::Display| ApiError::validation(field, error);
    let network =
        config.network.parse().map_err(|error: BlockError| invalid("overlay.network", &error))?;
    let backend = match config.backend.as_str() {
        "alloc" => OverlayBackend::None,
        "host-gw" => OverlayBackend::Routes,
        "vxlan" if (1..1 << 24).contains(&config.vni) && config.port > 0 => {
            OverlayBackend::Tunnel { vni: config.vni, port: config.port }
        }
        "vxlan" => return Err(invalid("overlay.vni", &"must be 1 to 16777215, with a port")),
        other => return Err(invalid("overlay.backend", &format!("unknown backend {other:?}"))),
    };
    Ok(Overlay { network, backend, hosts: config.hosts.iter().copied().collect() })
}

/// Empty fields keep their former values: without discoverd's address the host could start no job.
pub(super) async fn discoverd(
    State(host): State<Arc<Host>>,
    Json(config): Json<DiscoverdConfig>,
) -> Result<(), ApiError> {
    if !config.url.is_empty() {
        let client = discoverd_api::Client::new(&Servers::parse(&config.url));
        client.map_err(|error| ApiError::validation("url", error))?;
    }
    let change = host.settings.change(|settings| {
        let known = settings.discoverd.get_or_insert_default();
        for (known, new) in [
            (&mut known.url, config.url),
            (&mut known.dns, config.dns),
            (&mut known.job_id, config.job_id),
        ] {
            if !new.is_empty() {
                *known = new;
            }
        }
    });
    change.await.map_err(|error| store_error(&error))
}

/// The status shows the tags posted last; discoverd gets all tags ever posted, merged, without
/// empty values.
pub(super) async fn tags(
    State(host): State<Arc<Host>>,
    Json(tags): Json<BTreeMap<String, String>>,
) -> Result<(), ApiError> {
    let configured = host.config.tags.clone();
    let change = host.settings.change(move |settings| {
        let mut published = settings.published_tags.take().unwrap_or(configured);
        published.extend(tags.clone());
        published.retain(|_, value| !value.is_empty());
        settings.published_tags = Some(published);
        settings.tags = Some(tags);
    });
    change.await.map_err(|error| store_error(&error))
}

/// Admits hosts before they are registered in discoverd, and forgets hosts that left.
pub(super) async fn members(
    State(host): State<Arc<Host>>,
    Json(change): Json<MemberChange>,
) -> Result<(), ApiError> {
    crate::encryption::revoke(&host, &change.remove).await?;
    members::change(&host, change).await.map_err(|error| store_error(&error))
}

/// Published in discoverd as `shutdown=true`: schedulers then move the host's jobs away.
pub(super) async fn draining(
    State(host): State<Arc<Host>>,
    Json(order): Json<Draining>,
) -> Result<(), ApiError> {
    let change = host.settings.change(|settings| settings.draining = order.draining).await;
    change.map_err(|error| store_error(&error))
}

/// Checks every port; those in use are the detail of the `conflict`.
pub(super) async fn resource_check(
    Json(check): Json<ResourceCheck>,
) -> Result<Json<Value>, ApiError> {
    let mut taken = Vec::new();
    for wanted in check.ports {
        let proto = if wanted.proto.is_empty() { "tcp".to_owned() } else { wanted.proto };
        if !is_free(wanted.port, &proto).await? {
            taken.push(HostPort { port: wanted.port, proto });
        }
    }
    if taken.is_empty() {
        return Ok(Json(json!({})));
    }
    let detail = json!(ResourceCheck { ports: taken });
    Err(ApiError::conflict("Conflicting resources found").with_detail(detail))
}

async fn is_free(port: u16, proto: &str) -> Result<bool, ApiError> {
    let everywhere = (Ipv4Addr::UNSPECIFIED, port);
    match proto {
        "tcp" => Ok(tokio::net::TcpListener::bind(everywhere).await.is_ok()),
        "udp" => Ok(tokio::net::UdpSocket::bind(everywhere).await.is_ok()),
        other => Err(ApiError::validation("proto", format!("{other:?} must be tcp or udp"))),
    }
}
