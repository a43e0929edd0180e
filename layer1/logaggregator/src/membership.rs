//! Joins the other aggregators: loads the leader's lines, then registers, after which hosts send lines. This
//! runs in the background, because an aggregator works without the others.

use std::net::SocketAddr;
use std::time::Duration;

use discoverd_api::{DiscoverdError, Instance, ServiceConfig};
use kit_diagnostics::with_causes;
use kit_tasks::Tasks;
use logaggregator_api::{HTTP_PORT_META, http_url};

use crate::Registration;
use crate::snapshot;
use crate::store::Store;

/// How long to look for a leader. Without one the memory starts empty, and hosts send their files again.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long loading a snapshot may take. Hosts do not send to this aggregator in the meantime.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// Loads the leader's snapshot, then registers `syslog` until the tasks are stopped.
pub(crate) fn join(
    tasks: &Tasks,
    registration: Registration,
    http: SocketAddr,
    syslog: SocketAddr,
    store: Store,
) {
    let node = tasks.clone();
    tasks.spawn_until_stop("join", async move {
        let addr = SocketAddr::new(registration.address, syslog.port()).to_string();
        let instance =
            Instance::new("tcp", &addr).with_meta(HTTP_PORT_META, &http.port().to_string());
        load_from_leader(&registration, &instance, &store).await;
        let Registration { discoverd, service, .. } = registration;
        // The registration's task continues without its handle.
        drop(discoverd.announce(&node, &service, ServiceConfig::default(), instance));
    });
}

async fn load_from_leader(registration: &Registration, own: &Instance, store: &Store) {
    let leader = registration.discoverd.leader(&registration.service);
    let leader = match tokio::time::timeout(LEADER_TIMEOUT, leader).await {
        Ok(Ok(Some(leader))) if leader.id != own.id => leader,
        Ok(Ok(_)) => return,
        Ok(Err(error)) => return no_leader(&error),
        Err(_) => {
            return tracing::warn!(
                "discoverd is unavailable, starting without the lines of other aggregators"
            );
        }
    };
    let url = http_url(&leader);
    match tokio::time::timeout(LOAD_TIMEOUT, snapshot::load(&url, store)).await {
        Ok(Ok(lines)) => tracing::info!(%url, lines, "loaded the leader's snapshot"),
        Ok(Err(error)) => {
            tracing::warn!(%url, error = %with_causes(&error), "cannot load the leader's snapshot")
        }
        Err(_) => tracing::warn!(%url, "timed out loading the leader's snapshot"),
    }
}

fn no_leader(error: &DiscoverdError) {
    tracing::warn!(%error, "no leader found, starting without the lines of other aggregators");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_asked_where_its_http_is() {
        let leader = Instance::new("tcp", "192.0.2.1:514");
        assert_eq!(http_url(&leader), "http://192.0.2.1");
        assert_eq!(http_url(&leader.with_meta("http_port", "5000")), "http://192.0.2.1:5000");
        assert_eq!(http_url(&Instance::new("tcp", "[2001:db8::1]:514")), "http://[2001:db8::1]");
    }
}
