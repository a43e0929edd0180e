//! `POST /join`: checks a new host's token, and makes the host a member on all hosts.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use axum::Extension;
use axum::extract::{ConnectInfo, State};
use futures_util::future::join_all;
use host_api::{
    Architecture, Credential, EncryptionMode, HostClient, JoinRequest, JoinResponse, MemberChange,
    Peer, PeerList,
};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use kit_auth::Credentials;
use kit_http::{ApiError, Json};

use super::{Issued, digest};
use crate::host::Host;
use crate::http::store_error;
use crate::{credential, encryption, members};

pub(super) async fn join(
    State(host): State<Arc<Host>>,
    Extension(ConnectInfo(peer)): Extension<ConnectInfo<SocketAddr>>,
    headers: HeaderMap,
    Json(request): Json<JoinRequest>,
) -> Result<Json<JoinResponse>, ApiError> {
    let unknown = || ApiError::unauthorized("the join token is wrong, expired or revoked");
    let header = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let Some(Credentials::Basic { password, .. }) = header.and_then(Credentials::parse) else {
        return Err(unknown());
    };
    // Held until the host is a member, so that concurrent requests see each other's effects.
    let mut guard = host.join_port.0.lock().await;
    let tokens = &mut guard.as_mut().ok_or_else(unknown)?.tokens;
    let admitted: Vec<_> = tokens.values().flat_map(|token| token.used_by.clone()).collect();
    let token = tokens.get_mut(&digest(&password));
    let token = token.filter(|token| host.clock.mono() < token.expires).ok_or_else(unknown)?;
    let (mode, mut list) = host.network.peer_list().await;
    let entry = wireguard_peer(&request, mode, &list)?;
    check_source(
        request.address,
        peer,
        entry.as_ref().filter(|_| mode >= EncryptionMode::Sending),
    )?;
    check(&host, token, &request)?;

    let JoinRequest { id, address, .. } = request;
    let mut others = members::addresses(&host);
    others.remove(&address);
    let clients: Vec<_> = others.iter().filter_map(|ip| Some((*ip, client(&host, *ip)?))).collect();
    let statuses = join_all(clients.iter().map(|(_, client)| client.status())).await;
    let responding: Vec<_> =
        clients.iter().zip(statuses).filter_map(|(it, status)| Some((it, status.ok()?))).collect();
    let mut ids = vec![(host.config.external_ip, host.config.id.clone())];
    ids.extend(responding.iter().map(|((ip, _), status)| (*ip, status.id.clone())));
    ids.extend(admitted.into_iter().filter(|(ip, _)| others.contains(ip)));
    if let Some((ip, _)) = ids.iter().find(|(_, known)| *known == id) {
        return Err(ApiError::conflict(format!(
            "the host at {ip} already has the ID {id}: change the new host's name, or add `-- --id NAME`"
        )));
    }
    if !request.dry_run {
        if let Some(entry) = entry {
            list.admit(entry);
            let merged = host.network.merge_peers(list).await;
            list = merged.map_err(|error| encryption::api_error(&error))?;
            // Hosts that miss this get the list at their next exchange.
            join_all(responding.iter().map(|((_, client), _)| client.merge_peers(&list))).await;
        }
        let change = MemberChange { add: vec![address], remove: Vec::new() };
        members::change(&host, change.clone()).await.map_err(|error| store_error(&error))?;
        tracing::info!(%id, %address, "admitted a host with a join token");
        token.used_by.insert(address, id);
        // Hosts that miss this learn of the new one from discoverd.
        join_all(responding.iter().map(|((_, client), _)| client.change_members(&change))).await;
    }
    let peers = std::iter::once(host.config.external_ip).chain(others).collect();
    let setup = token.setup.clone();
    Ok(Json(JoinResponse { peers, setup, encryption: mode, wireguard_peers: list }))
}

/// The new host's entry, if the cluster uses WireGuard.
fn wireguard_peer(
    request: &JoinRequest,
    mode: EncryptionMode,
    list: &PeerList,
) -> Result<Option<Peer>, ApiError> {
    if mode == EncryptionMode::Off {
        return Ok(None);
    }
    let address = request.address;
    let Some(entry) = request.wireguard.clone().filter(|entry| entry.address == address) else {
        let cause =
            request.no_wireguard.as_deref().unwrap_or("install the cluster's version on it");
        return Err(ApiError::conflict(format!(
            "traffic between the hosts is encrypted, and the new host cannot use WireGuard: {cause}"
        )));
    };
    if list.revoked.contains(&entry.public_key) {
        return Err(ApiError::conflict(
            "the new host's key is revoked: run `flynn-host join` again",
        ));
    }
    // Machines in different private networks can have the same address.
    if let Some(known) =
        list.get(address).filter(|known| known.endpoint.ip() != entry.endpoint.ip())
    {
        return Err(ApiError::conflict(format!(
            "the host at {} already has the address {address}: change the new host's address, or run \
             `flynn-host forget {address}`",
            known.endpoint.ip()
        )));
    }
    Ok(Some(entry))
}

/// Only a host that is reached through the tunnel, and so has an `entry`, can be behind NAT.
fn check_source(address: Ipv4Addr, peer: SocketAddr, entry: Option<&Peer>) -> Result<(), ApiError> {
    let source = peer.ip().to_canonical();
    if source == address || entry.is_some_and(|entry| source == *entry.endpoint.ip()) {
        return Ok(());
    }
    let hint = match entry {
        Some(_) => format!("behind one-to-one NAT, add `-- --wireguard-endpoint {source}`"),
        None => "without encryption, hosts must reach each other without NAT".to_owned(),
    };
    Err(ApiError::conflict(format!("the request of {address} came from {source}: {hint}")))
}

fn check(host: &Host, token: &Issued, request: &JoinRequest) -> Result<(), ApiError> {
    let address = request.address;
    let is_used_up = match token.used_by.contains_key(&address) {
        true => host.settings.now().forgotten.contains(&address),
        false => token.used_by.len() >= token.uses,
    };
    if is_used_up {
        return Err(ApiError::unauthorized("the join token has already been used"));
    }
    if address == host.config.external_ip {
        return Err(ApiError::conflict("this host issued the token: use it on the new host"));
    }
    if request.architecture != Architecture::NATIVE {
        return Err(ApiError::conflict(format!(
            "the new host is {}, but the cluster is {}: add only hosts of the cluster's architecture",
            request.architecture,
            Architecture::NATIVE
        )));
    }
    if request.version != host.config.version {
        return Err(ApiError::conflict(format!(
            "the cluster runs version {}: install it on the new host, which has {}",
            host.config.version, request.version
        )));
    }
    Ok(())
}

fn client(host: &Host, ip: Ipv4Addr) -> Option<HostClient> {
    let own = host.settings.now().credential;
    credential::client(&members::url(host, ip), own.as_ref().map_or("", Credential::sent)).ok()
}
