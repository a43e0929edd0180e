//! The status of the overlay: healthy if this is the only host, or if at least one other host
//! answers.

use std::net::Ipv4Addr;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use kit_http::{Client, Request, Status};
use netplan::{Backend, Block, Lease};

use crate::reconcile::OverlayState;

/// Number of concurrent checks of other hosts.
const CONCURRENCY: usize = 5;
/// Time limit for the check of one host.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for all checks. Clients wait 2 s for the status.
const TOTAL_TIMEOUT: Duration = Duration::from_millis(1800);

/// Checks the other hosts and returns the status.
pub(crate) async fn current(state: &OverlayState, own_ip: Ipv4Addr) -> Status {
    if state.subnet.is_none() {
        return Status::unhealthy(
            state.lease_error.as_deref().unwrap_or("the host has no subnet yet"),
        );
    }
    if let Some(connection_error) = &state.connection_error {
        return Status::unhealthy(connection_error.as_str());
    }
    let others =
        state.leases.iter().filter(|(_, lease)| lease.public_ip != own_ip && lease.http_port > 0);
    let urls: Vec<_> = others.map(|(subnet, lease)| url(*subnet, lease)).collect();
    let count = urls.len();
    let answers = stream::iter(urls).map(answers).buffer_unordered(CONCURRENCY);
    let mut any = std::pin::pin!(answers.filter(|answered| std::future::ready(*answered)));
    let connected = count == 0
        || tokio::time::timeout(TOTAL_TIMEOUT, any.next()).await.is_ok_and(|one| one.is_some());
    if connected {
        Status::healthy()
    } else {
        Status::unhealthy(format!("none of {count} neighbours responds"))
    }
}

/// URL of another host's overlay: through the tunnel, if there is one.
fn url(subnet: Block, lease: &Lease) -> String {
    let ip = match lease.backend {
        Backend::Vxlan(_) => subnet.first(),
        Backend::Alloc | Backend::HostGw => lease.public_ip,
    };
    format!("http://{ip}:{}", lease.http_port)
}

async fn answers(url: String) -> bool {
    let client = Client::builder(&url).connect_timeout(TIMEOUT).request_timeout(TIMEOUT).build();
    match client {
        Ok(client) => {
            let ping = client.send(Request::get("/ping"));
            matches!(tokio::time::timeout(TIMEOUT, ping).await, Ok(Ok(_)))
        }
        Err(_) => false,
    }
}
