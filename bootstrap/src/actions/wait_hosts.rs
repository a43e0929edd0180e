//! Waits until every host is part of the cluster.

use std::time::Duration;

use discoverd_api::{Client, Servers};
use tokio::time::Instant;

use super::{ActionError, Context};
use crate::cluster::Host;
use crate::coordination::DISCOVERD_PORT;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STORE_TIMEOUT: Duration = Duration::from_secs(1);
/// The service every host daemon registers in.
pub(super) const SERVICE: &str = "flynn-host";

/// Waits until all hosts have a subnet and are registered in discoverd.
pub(super) async fn wait(context: &Context<'_>) -> Result<(), ActionError> {
    let limit = context.options.timeout;
    let deadline = Instant::now() + limit;
    loop {
        let mut missing = missing(context).await;
        if missing.is_empty() {
            return Ok(());
        }
        if Instant::now() + POLL_INTERVAL >= deadline {
            let what = format!("{} hosts to join the cluster", context.hosts.len());
            let problems = context.hosts.iter().map(store_problem);
            missing.extend(futures_util::future::join_all(problems).await.into_iter().flatten());
            let last = missing.join("; ");
            return Err(ActionError::TimedOut { what, seconds: limit.as_secs(), last });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// One message for each host that is not ready.
async fn missing(context: &Context<'_>) -> Vec<String> {
    let registered = match context.discoverd().await {
        Ok(Some(discoverd)) => discoverd.instances(SERVICE).await.unwrap_or_default(),
        Ok(None) | Err(_) => Vec::new(),
    };
    let ids: Vec<_> = registered.iter().filter_map(|instance| instance.meta.get("id")).collect();
    let mut missing = Vec::new();
    for host in context.hosts {
        let problem = host_problem(host, ids.iter().any(|id| *id == host.id.as_str())).await;
        missing.extend(problem.map(|problem| format!("host {} {problem}", host.id)));
    }
    missing
}

async fn host_problem(host: &Host, registered: bool) -> Option<String> {
    let status = match host.client.status().await {
        Ok(status) => status,
        Err(error) => return Some(format!("is not responding ({error})")),
    };
    if status.discoverd.is_none_or(|discoverd| discoverd.url.is_empty()) {
        Some("has no discoverd address".to_owned())
    } else if status.network.is_none_or(|network| network.subnet.is_empty()) {
        Some("has no subnet".to_owned())
    } else if !registered {
        Some(format!("is not registered in service {SERVICE}"))
    } else {
        None
    }
}

/// Why the host's discoverd cannot use etcd, if that is its store.
async fn store_problem(host: &Host) -> Option<String> {
    let server = Client::new(&Servers::parse(&format!("{}:{DISCOVERD_PORT}", host.ip))).ok()?;
    let store = tokio::time::timeout(STORE_TIMEOUT, server.external_store()).await.ok()?.ok()??;
    Some(format!("on host {}, {}", host.id, store.problem?.message))
}
