//! Announces this server to its host and registers it in discoverd itself. Starts DNS when the
//! host's network is known.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use discoverd_api::{Client, DiscoverdConfig, DiscoverdError, Instance, Servers, ServiceConfig};
use http::Method;
use kit_clock::Clock;
use kit_http::{ClientError, Request};
use kit_tasks::Tasks;
use serde::Deserialize;

use crate::callers::Callers;
use crate::config::{Config, DnsConfig, join};
use crate::dns;
use crate::http::Context;
use crate::server::StartError;

/// The service in which discoverd's servers are registered.
pub(crate) const SERVICE: &str = "discoverd";
/// How often to ask the host for its network.
const POLL: Duration = Duration::from_millis(500);
/// How often to ask the host whether its name servers have changed.
const FOLLOW: Duration = Duration::from_secs(5);
const HOST_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval of this server's own heartbeats.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// Delay after a failure to listen on the bridge's address.
const RETRY: Duration = Duration::from_secs(5);

/// Starts the announcements. `http` and `dns` are the server's addresses.
pub(crate) fn start(
    tasks: &Tasks,
    config: &Config,
    context: &Arc<Context>,
    http: SocketAddr,
    dns: Option<SocketAddr>,
    clock: Arc<dyn Clock>,
    callers: Callers,
) -> Result<(), StartError> {
    let client = Client::new(&Servers::parse(&reachable(http).to_string()));
    let client = client.map_err(StartError::Client)?;
    let own = join(&config.host, http.port());
    let context = Arc::clone(context);
    let (config, peers) = (config.clone(), config.peers_with_port(http.port()));
    let announcer = Announcer { config, peers, context, clock, callers, tasks: tasks.clone() };
    tasks.spawn_until_stop("announce", async move {
        let introduce = async {
            announcer.context.node.ready().await;
            announcer.register(client, Instance::new("tcp", &own));
            announcer.notify(dns).await;
        };
        let Some(url) = announcer.config.wait_net_dns.as_ref().filter(|_| dns.is_none()) else {
            return introduce.await;
        };
        // In a job, this server may be its own name server, which it needs to reach etcd.
        let etcd = announcer.config.etcd.as_ref();
        let (dns, recursors) = if etcd.is_some_and(|etcd| etcd.settings.has_host_names()) {
            tokio::join!(introduce, announcer.serve_bridge(url)).1
        } else {
            introduce.await;
            announcer.serve_bridge(url).await
        };
        announcer.notify(Some(dns)).await;
        follow_host(url, &recursors).await;
    });
    Ok(())
}

/// The address with which this machine can connect to a listener.
fn reachable(addr: SocketAddr) -> SocketAddr {
    let ip = match addr.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => std::net::Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => std::net::Ipv6Addr::LOCALHOST.into(),
        ip @ (IpAddr::V4(_) | IpAddr::V6(_)) => ip,
    };
    SocketAddr::new(ip, addr.port())
}

struct Announcer {
    config: Config,
    /// The configured peers, with this server's port.
    peers: Vec<String>,
    context: Arc<Context>,
    clock: Arc<dyn Clock>,
    callers: Callers,
    tasks: Tasks,
}

/// The part of the host's status that is needed here.
#[derive(Debug, Deserialize)]
struct HostStatus {
    network: Option<Network>,
}

#[derive(Debug, Deserialize)]
struct Network {
    #[serde(default)]
    subnet: String,
    #[serde(default)]
    resolvers: Option<Vec<String>>,
}

/// The server's own registration.
#[derive(Debug)]
pub(crate) struct Registration {
    client: Client,
    instance: Instance,
    tasks: Tasks,
}

impl Registration {
    /// Removes the registration. A server that is only restarted does not call this and keeps its
    /// instance.
    pub(crate) async fn end(&self) {
        self.tasks.shutdown(HEARTBEAT).await;
        let removal = self.client.remove_instance(SERVICE, &self.instance.id);
        match tokio::time::timeout(HEARTBEAT, removal).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot deregister this server: its instance stays until it expires");
            }
            Err(_) => {
                tracing::warn!(
                    "cannot deregister this server: its instance stays until it expires"
                );
            }
        }
    }

    async fn beat(client: Client, instance: Instance) {
        loop {
            if let Err(error) = put(&client, &instance).await {
                tracing::warn!(%error, "cannot register this server, trying again");
            }
            tokio::time::sleep(HEARTBEAT).await;
        }
    }
}

async fn put(client: &Client, instance: &Instance) -> Result<(), DiscoverdError> {
    match client.put_instance(SERVICE, instance).await {
        Err(error) if error.is_not_found() => {
            client.ensure_service(SERVICE, ServiceConfig::default()).await?;
            client.put_instance(SERVICE, instance).await
        }
        result => result,
    }
}

impl Announcer {
    fn register(&self, client: Client, mut instance: Instance) {
        // The scheduler reports a job as up once its service has an instance with the job's ID.
        if !self.config.job_id.is_empty() {
            instance = instance.with_meta("FLYNN_JOB_ID", &self.config.job_id);
        }
        let tasks = self.tasks.child("registration");
        tasks.spawn_until_stop("beat", Registration::beat(client.clone(), instance.clone()));
        // The announcer runs once, so there is no earlier registration.
        drop(self.context.registration.set(Registration { client, instance, tasks }));
    }

    /// Reports this server's address to the host.
    async fn notify(&self, dns: Option<SocketAddr>) {
        let Some(url) = &self.config.notify else { return };
        let body = DiscoverdConfig {
            job_id: self.config.job_id.clone(),
            url: self.context.node.servers(&self.peers).join(","),
            dns: dns.map(|addr| addr.to_string()).unwrap_or_default(),
        };
        if let Err(error) = post(url, &body).await {
            tracing::warn!(%url, %error, "cannot report this server's address to its host");
        }
    }

    /// Waits for the host's network, then serves DNS on its bridge.
    async fn serve_bridge(&self, status: &str) -> (SocketAddr, dns::Recursors) {
        loop {
            let config = self.bridge(status).await;
            let (state, clock) = (Arc::clone(&self.context.state), Arc::clone(&self.clock));
            let zone = dns::Zone::new(state, clock, self.config.domain.clone());
            match dns::start(&self.tasks, &config, zone, self.callers.clone()).await {
                Ok(started) => return started,
                Err(error) => {
                    tracing::warn!(%error, addr = %config.listen, "cannot serve DNS, trying again");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }

    async fn bridge(&self, url: &str) -> DnsConfig {
        loop {
            match get::<HostStatus>(url).await {
                Ok(status) => {
                    if let Some(config) = status.network.as_ref().and_then(bridge_dns) {
                        return config;
                    }
                }
                Err(error) => tracing::debug!(%url, %error, "the host is not responding yet"),
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Uses the host's name servers as recursors, also when its resolv.conf changes.
async fn follow_host(status: &str, recursors: &dns::Recursors) {
    loop {
        tokio::time::sleep(FOLLOW).await;
        let found = match get::<HostStatus>(status).await {
            Ok(found) => found.network.as_ref().and_then(bridge_dns),
            Err(error) => {
                tracing::debug!(url = status, %error, "cannot get the host's name servers");
                None
            }
        };
        // While the file is written, it may be empty for a moment.
        let Some(now) = found.map(|dns| dns.recursors).filter(|now| !now.is_empty()) else {
            continue;
        };
        let changed = recursors.send_if_modified(|before| {
            let changes = *before != now;
            before.clone_from(&now);
            changes
        });
        if changed {
            tracing::info!(recursors = ?now, "the host's name servers have changed");
        }
    }
}

/// The DNS configuration for a network with a subnet such as `100.100.5.1/24`; `None` without a
/// subnet.
fn bridge_dns(network: &Network) -> Option<DnsConfig> {
    let ip: IpAddr = network.subnet.split('/').next()?.parse().ok()?;
    let resolvers = network.resolvers.iter().flatten();
    let recursors = resolvers.filter_map(|text| recursor(text)).collect();
    Some(DnsConfig { listen: SocketAddr::new(ip, 53), recursors })
}

/// `8.8.8.8`, `8.8.8.8:53`, `::1` or `[::1]:53`.
fn recursor(text: &str) -> Option<SocketAddr> {
    let with_port = text.parse::<SocketAddr>();
    with_port.or_else(|_| text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, 53))).ok()
}

async fn post(url: &str, body: &DiscoverdConfig) -> Result<(), ClientError> {
    let (base, path) = split(url);
    let client = kit_http::Client::builder(base).request_timeout(HOST_TIMEOUT).build()?;
    let request = Request::new(Method::POST, path).json(body)?;
    client.send(request).await.map(drop)
}

async fn get<T: serde::de::DeserializeOwned>(url: &str) -> Result<T, ClientError> {
    let (base, path) = split(url);
    let client = kit_http::Client::builder(base).request_timeout(HOST_TIMEOUT).build()?;
    let whole = async { client.send(Request::get(path)).await?.json().await };
    tokio::time::timeout(HOST_TIMEOUT, whole).await.unwrap_or_else(|_| {
        Err(ClientError::Timeout { what: "the host's status", within: HOST_TIMEOUT })
    })
}

/// `http://host:port` and the path after it.
pub(crate) fn split(url: &str) -> (&str, &str) {
    let after_scheme = url.find("://").map_or(0, |at| at + 3);
    match url[after_scheme..].find('/') {
        Some(slash) => url.split_at(after_scheme + slash),
        None => (url, "/"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recursors_get_their_port_and_brackets() {
        for (text, want) in [
            ("8.8.8.8", Some("8.8.8.8:53")),
            ("8.8.8.8:5353", Some("8.8.8.8:5353")),
            ("2001:db8::1", Some("[2001:db8::1]:53")),
            ("[2001:db8::1]:54", Some("[2001:db8::1]:54")),
            ("nonsense", None),
        ] {
            assert_eq!(recursor(text).map(|addr| addr.to_string()).as_deref(), want, "{text}");
        }
    }

    #[test]
    fn urls_split_before_their_path() {
        for (url, want) in [
            ("http://h:1/a/b", ("http://h:1", "/a/b")),
            ("http://h:1", ("http://h:1", "/")),
            ("h:1/a", ("h:1", "/a")),
        ] {
            assert_eq!(split(url), want);
        }
    }
}
