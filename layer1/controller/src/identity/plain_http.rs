//! Requests that reached the router without TLS. Those with a password, a code or a link are refused. Keys and tokens
//! are accepted, because existing clients send them, and are recorded for `doctor`.
//!
//! The router always sets `X-Forwarded-Proto`, and takes its value only from a trusted proxy. The dashboard, gitreceive
//! and the registry pass it on. A request without it comes from the cluster's own network, which has no TLS.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use controller_api::PlainHttpClient;
use http::HeaderMap;
use kit_http::{ApiError, Json};
use parking_lot::Mutex;

use crate::error::Result;
use crate::identity::auth::{Caller, Identity};
use crate::state::Controller;
use crate::store;

/// The minimum time between two writes for one credential.
const INTERVAL: Duration = Duration::from_secs(10 * 60);
/// The number of credentials whose last write is remembered.
pub const MAX_REMEMBERED: usize = 10_000;

fn is_plain(headers: &HeaderMap) -> bool {
    headers.get("x-forwarded-proto").is_some_and(|scheme| scheme != "https")
}

/// The middleware of the endpoints that require TLS.
pub(crate) async fn refuse(request: Request, next: Next) -> Response {
    if !is_plain(request.headers()) {
        return next.run(request).await;
    }
    let text = "passwords, one-time codes and invitations are refused over plain HTTP: use https://. \
         If a proxy terminates TLS, add its address to the router's TRUSTED_PROXIES and let it send X-Forwarded-Proto";
    ApiError::forbidden(text).with_reason("tls_required").into_response()
}

/// When this controller last recorded each credential, by token ID. `None` is the cluster key.
#[derive(Debug, Default)]
pub struct LastWrites(pub Mutex<HashMap<Option<String>, Instant>>);

impl LastWrites {
    /// Whether a write is due. If so, it counts as done.
    pub fn claim(&self, token: &Option<String>, now: Instant) -> bool {
        let mut writes = self.0.lock();
        if writes.get(token).is_some_and(|last| now < *last + INTERVAL) {
            return false;
        }
        if writes.len() >= MAX_REMEMBERED {
            writes.clear();
        }
        writes.insert(token.clone(), now);
        true
    }
}

/// Records the caller if the request had no TLS. The request does not wait for the write.
pub(crate) fn record(controller: &Controller, caller: &Caller, headers: &HeaderMap) {
    let is_reported = matches!(caller.identity, Identity::ClusterKey | Identity::Token(_));
    if !is_reported || !is_plain(headers) || !controller.is_ready() {
        return;
    }
    let token = caller.token().map(|token| token.id.clone());
    if !controller.shared::<LastWrites>().claim(&token, Instant::now()) {
        return;
    }
    let address = crate::identity::accounts::forwarded_for(headers);
    let address = address.map_or_else(|| "unknown".to_owned(), |address| address.to_string());
    let (name, writer) = (caller.name(), controller.clone());
    controller.tasks().spawn_until_stop("plain HTTP", async move {
        let write = async {
            store::plain_http::record(&writer.client().await?, token.as_deref(), &name, &address)
                .await
        };
        if let Err(error) = write.await {
            tracing::warn!(?error, name, address, "cannot record a use of plain HTTP");
        }
    });
}

/// `GET /plain-http-clients`
pub(crate) async fn list(controller: Controller) -> Result<Json<Vec<PlainHttpClient>>> {
    store::plain_http::recent(&controller.client().await?).await.map(Json)
}
