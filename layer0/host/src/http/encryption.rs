//! WireGuard between hosts over HTTP.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::middleware::from_fn_with_state;
use axum::routing::{get, post};
use host_api::{EncryptionChange, EncryptionStatus, PeerList, PeerProbe};
use kit_http::{ApiError, Json};

use super::callers;
use crate::encryption::api_error;
use crate::host::Host;

pub(super) fn routes(host: Arc<Host>) -> Router<Arc<Host>> {
    Router::new()
        .route("/host/encryption", get(status).put(set_mode))
        .route("/host/encryption/peers", post(merge_peers))
        .route("/host/encryption/probe", post(probe))
        .route_layer(from_fn_with_state(host, callers::require_credential))
}

async fn status(State(host): State<Arc<Host>>) -> Json<EncryptionStatus> {
    Json(host.network.encryption().await)
}

async fn set_mode(
    State(host): State<Arc<Host>>,
    Json(EncryptionChange { mode }): Json<EncryptionChange>,
) -> Result<Json<EncryptionStatus>, ApiError> {
    host.network.set_encryption(mode).await.map_err(|error| api_error(&error))?;
    tracing::info!(%mode, "set the encryption mode");
    Ok(Json(host.network.encryption().await))
}

async fn merge_peers(
    State(host): State<Arc<Host>>,
    Json(list): Json<PeerList>,
) -> Result<Json<PeerList>, ApiError> {
    host.network.merge_peers(list).await.map(Json).map_err(|error| api_error(&error))
}

async fn probe(State(host): State<Arc<Host>>) -> Json<Vec<PeerProbe>> {
    Json(host.network.probe_peers().await)
}
