//! The floating IP over HTTP: its setting and status for operators, and the claims of other hosts.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, State};
use host_api::{FloatingIp, FloatingIpSetting, FloatingIpStatus};
use host_election::{Claim, Vote};
use http::HeaderMap;
use kit_http::{ApiError, Json, Query};
use serde::Deserialize;

use super::{callers, store_error};
use crate::floating_ip::{self, Message};
use crate::host::Host;

pub(super) async fn status(State(host): State<Arc<Host>>) -> Json<FloatingIpStatus> {
    Json(floating_ip::status(&host))
}

pub(super) async fn set(
    State(host): State<Arc<Host>>,
    Json(setting): Json<FloatingIpSetting>,
) -> Result<(), ApiError> {
    setting.floating_ip.iter().try_for_each(validate)?;
    floating_ip::adopt(&host, &setting).await.map_err(|error| store_error(&error))?;
    if host.settings.now().floating_ip != setting {
        return Err(ApiError::conflict("the floating IP was changed in the meantime"));
    }
    Ok(())
}

#[derive(Debug, Deserialize)]
pub(super) struct CheckQuery {
    #[serde(default)]
    probe: bool,
}

pub(super) async fn check(
    State(host): State<Arc<Host>>,
    Query(query): Query<CheckQuery>,
    Json(config): Json<FloatingIp>,
) -> Result<(), ApiError> {
    validate(&config)?;
    floating_ip::check(&host, &config, query.probe).await.map_err(ApiError::conflict)
}

/// Only other hosts may call this. It bypasses [`callers::check`], which can wait for the disk and would delay votes.
pub(super) async fn claim(
    State(host): State<Arc<Host>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
    Json(claim): Json<Message<Claim>>,
) -> Result<Json<Message<Vote>>, ApiError> {
    callers::check_remote(&host, peer.ip().to_canonical(), &headers)?;
    floating_ip::vote(&host, &claim).await.map(Json).map_err(|error| store_error(&error))
}

fn validate(config: &FloatingIp) -> Result<(), ApiError> {
    config.validate().map_err(|(field, what)| ApiError::validation(field, what))
}
