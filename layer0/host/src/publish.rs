//! Registers the host with its tags in discoverd, and watches other hosts and log aggregators
//! there. Discoverd may be unavailable at any time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use discoverd_api::{Client, Heartbeat, Instance, Servers, ServiceConfig};
use host_api::MemberChange;
use tokio::sync::watch;

use crate::host::Host;
use crate::members;
use crate::settings::HostSettings;
use crate::sinks::follow_aggregators;

/// How often discoverd's leader is asked for; the quarantine of an address is much longer.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The service all hosts are in.
const SERVICE: &str = "flynn-host";

/// Keeps the host registered, also when its settings change.
pub(crate) async fn publish(host: Arc<Host>) {
    let mut settings = host.settings.watch();
    loop {
        let urls = url_of(&settings.borrow_and_update());
        let urls = match urls {
            Some(urls) => urls,
            // A host that joins is registered before it runs a discoverd of its own.
            None => tokio::select! {
                changed = settings.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => return,
                },
                urls = members::discoverd_of_peers(&host) => urls,
            },
        };
        let client = match Client::new(&Servers::parse(&urls)) {
            Ok(client) => client,
            Err(error) => {
                tracing::warn!(%urls, %error, "discoverd's URLs cannot be used");
                if settings.changed().await.is_err() {
                    return;
                }
                continue;
            }
        };
        let tasks = host.tasks.child("discoverd");
        tasks.spawn_until_stop("peers", peers(host.clone(), client.clone()));
        tasks.spawn_until_stop(
            "address quarantine",
            extend_quarantine(host.clone(), client.clone()),
        );
        let short_names = crate::short_names::follow(host.clone(), client.clone());
        tasks.spawn_until_stop("short names", short_names);
        tasks.spawn_until_stop("databases", crate::databases::follow(host.clone(), client.clone()));
        let aggregators = follow_aggregators(host.clone(), client.clone());
        tasks.spawn_until_stop("log aggregators", aggregators);
        let instance = Instance { meta: meta(&host), ..Instance::new("tcp", &address(&host)) };
        let heartbeat = client.announce(&tasks, SERVICE, ServiceConfig::default(), instance);
        until_other_urls(&host, &heartbeat, &mut settings, &urls).await;
        // The instance stays registered: the next heartbeat renews it.
        heartbeat.hand_over().await;
        tasks.stop();
    }
}

/// Publishes changed tags until discoverd's URLs change.
async fn until_other_urls(
    host: &Host,
    heartbeat: &Heartbeat,
    settings: &mut watch::Receiver<HostSettings>,
    urls: &str,
) {
    while settings.changed().await.is_ok() {
        let now = url_of(&settings.borrow_and_update());
        if now.is_some_and(|now| now != urls) {
            return;
        }
        heartbeat.set_meta(meta(host));
    }
}

async fn peers(host: Arc<Host>, client: Client) {
    let mut watch = client.watch(SERVICE);
    loop {
        watch.next().await;
        let addrs = watch.instances().values().map(|instance| &instance.addr);
        let add = addrs.filter_map(|addr| addr.split(':').next()?.parse().ok()).collect();
        let seen = MemberChange { add, remove: Vec::new() };
        if let Err(error) = members::change(&host, seen).await {
            tracing::error!(%error, "cannot store the cluster's members");
        }
    }
}

/// Extends the quarantine of addresses while discoverd has no leader. Registrations do not expire
/// then, so routers still send requests to the addresses of ended jobs.
async fn extend_quarantine(host: Arc<Host>, client: Client) {
    loop {
        kit_tasks::tick(LEADER_CHECK_INTERVAL).await;
        if client.raft_leader().await.is_err() {
            host.network.extend_quarantine().await;
        }
    }
}

fn url_of(settings: &HostSettings) -> Option<String> {
    let url = &settings.discoverd.as_ref()?.url;
    (!url.is_empty()).then(|| url.clone())
}

/// `ip:port` of the API.
fn address(host: &Host) -> String {
    host.url.trim_start_matches("http://").to_owned()
}

fn meta(host: &Host) -> BTreeMap<String, String> {
    let tags = host.settings.now().published_tags.unwrap_or_else(|| host.config.tags.clone());
    let mut meta: BTreeMap<_, _> =
        tags.into_iter().map(|(key, value)| (format!("tag:{key}"), value)).collect();
    meta.insert("id".to_owned(), host.config.id.to_string());
    if host.settings.now().draining {
        meta.insert("shutdown".to_owned(), "true".to_owned());
    }
    meta
}
