//! `POST /join`: checks a new host's token, and makes the host a member on all hosts.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use axum::Extension;
use axum::extract::{ConnectInfo, State};
use futures_util::future::join_all;
use host_api::{Credential, HostClient, JoinRequest, JoinResponse, MemberChange};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use kit_auth::Credentials;
use kit_http::{ApiError, Json};

use super::{Issued, digest};
use crate::host::Host;
use crate::http::store_error;
use crate::{credential, members};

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
    check(&host, token, &request, peer)?;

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
        let change = MemberChange { add: vec![address], remove: Vec::new() };
        members::change(&host, change.clone()).await.map_err(|error| store_error(&error))?;
        tracing::info!(%id, %address, "admitted a host with a join token");
        token.used_by.insert(address, id);
        // Hosts that miss this learn of the new one from discoverd.
        join_all(responding.iter().map(|((_, client), _)| client.change_members(&change))).await;
    }
    let peers = std::iter::once(host.config.external_ip).chain(others).collect();
    Ok(Json(JoinResponse { peers, setup: token.setup.clone() }))
}

fn check(
    host: &Host,
    token: &Issued,
    request: &JoinRequest,
    peer: SocketAddr,
) -> Result<(), ApiError> {
    let (address, source) = (request.address, peer.ip().to_canonical());
    if source != address {
        return Err(ApiError::conflict(format!(
            "the request of {address} came from {source}: hosts must reach each other without NAT"
        )));
    }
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
