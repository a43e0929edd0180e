//! Access control of the router's API. The host's firewall guards the port; the same rule is applied
//! here, in case another program removed the firewall's rules or the API uses another port.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use host_api::AllowedCallers;
use kit_http::{ApiError, Client, ClientError};
use parking_lot::Mutex;

/// Time limit of a request to the host.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A client of the host API at `url`, which lists the allowed callers.
pub(crate) fn host_client(url: &str) -> Result<Client, ClientError> {
    Client::builder(url).request_timeout(TIMEOUT).build()
}

/// Restricts `api` to the cluster's hosts and this host's system jobs.
pub(crate) fn guard(api: Router, host: Option<Client>) -> Router {
    let Some(host) = host else { return api };
    api.layer(from_fn_with_state(Arc::new(Callers { host, last: Mutex::default() }), check))
}

struct Callers {
    host: Client,
    /// The host's last response, used while it is unavailable. Before the first one, only the firewall applies.
    last: Mutex<Option<AllowedCallers>>,
}

impl Callers {
    /// Queries the host each time: API requests are rare, and addresses of jobs are reused.
    async fn allows(&self, ip: IpAddr) -> bool {
        if ip.is_loopback() {
            return true;
        }
        match self.host.get_json::<AllowedCallers>("/host/callers").await {
            Ok(allowed) => *self.last.lock() = Some(allowed),
            Err(error) => tracing::debug!(%error, "cannot get the allowed callers from the host"),
        }
        self.last.lock().as_ref().is_none_or(|allowed| allowed.allows(ip))
    }
}

async fn check(
    State(callers): State<Arc<Callers>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    if callers.allows(peer.ip().to_canonical()).await {
        return next.run(request).await;
    }
    let text = "only the cluster's hosts and system jobs may use the router's API";
    ApiError::unauthorized(text).into_response()
}
