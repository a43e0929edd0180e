//! `floating-ip`: shows, sets and removes the floating IP. It uses only the hosts' APIs, so it works without discoverd.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use controller_api::META_APP_NAME;
use futures_util::future::{join_all, select_ok};
use host_api::{FloatingIp, FloatingIpSetting, FloatingIpStatus, HostClient};
use kit_http::{Client, ClientError};
use kit_terminal::Table;
use serde_json::json;
use tokio::net::TcpStream;

use crate::{Target, hinted, stdout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long `set` waits for a holder.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The default port of the route for git over SSH.
const GIT_SSH_PORT: u16 = 2222;
/// The router's variables with ports. The health check prefers plain HTTP.
const PORT_VARIABLES: [&str; 4] =
    ["DEFAULT_HTTP_PORT", "ADDITIONAL_HTTP_PORTS", "DEFAULT_HTTPS_PORT", "ADDITIONAL_HTTPS_PORTS"];

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct FloatingIpArgs {
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    command: Option<FloatingIpCommand>,
}

#[derive(Debug, Subcommand)]
enum FloatingIpCommand {
    /// Set the floating IP, replacing all of its previous options, and wait until a host holds it.
    Set(SetArgs),
    /// Remove the floating IP from all hosts.
    Remove {
        /// Continue even if some of its hosts are not responding.
        #[arg(short, long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
struct SetArgs {
    /// An unused IPv4 address.
    address: IpAddr,
    /// Comma-separated IP addresses of the hosts that may hold it. Defaults to all current hosts.
    #[arg(long, value_delimiter = ',')]
    hosts: Vec<Ipv4Addr>,
    /// Network interface. Defaults to the one whose subnet contains the address.
    #[arg(long)]
    interface: Option<String>,
    /// Executable on each host that routes the address to that host, for example through a cloud's API.
    #[arg(long, value_name = "PATH")]
    hook: Option<String>,
    /// Comma-separated TCP ports that hosts and apps may reach; the first gets the health check. Defaults to the router's ports.
    #[arg(long, value_delimiter = ',')]
    ports: Vec<u16>,
    /// Continue even if some hosts are not responding, or another machine responds for the address.
    #[arg(short, long)]
    force: bool,
}

/// The members of the cluster and their responses.
struct Cluster {
    own: HostClient,
    hosts: BTreeMap<Ipv4Addr, (HostClient, Result<FloatingIpStatus, String>)>,
}

pub(crate) async fn run(args: FloatingIpArgs, target: &Target) -> anyhow::Result<()> {
    if let Some(FloatingIpCommand::Set(SetArgs { address: IpAddr::V6(_), .. })) = args.command {
        let hint = "for IPv6, use one AAAA record per host or a load balancer";
        return Err(hinted("IPv6 floating IPs are not supported", hint));
    }
    let cluster = Cluster::query(target).await?;
    match args.command {
        None => show(&cluster, args.json),
        Some(FloatingIpCommand::Set(args)) => set(&cluster, args).await?,
        Some(FloatingIpCommand::Remove { force }) => {
            let Some(old) = cluster.setting().floating_ip else { bail!("no floating IP is set") };
            cluster.require(&old.hosts, force)?;
            cluster.store(None).await?;
            stdout(&format!("removed floating IP {}\n", old.address));
        }
    }
    Ok(())
}

/// The command that sets the same floating IP on all current hosts.
pub(crate) fn set_command(config: &FloatingIp) -> String {
    let ports: Vec<_> = config.ports.iter().map(u16::to_string).collect();
    format!("flynn-host floating-ip set {} --ports {}", config.address, ports.join(","))
        + &config.interface.as_ref().map_or(String::new(), |name| format!(" --interface {name}"))
        + &config.hook.as_ref().map_or(String::new(), |path| format!(" --hook {path}"))
}

/// A line of warning if the floating IP lists a removed host, or lacks the one that has `joined`; otherwise empty. Not
/// every host has the setting, so all are queried.
pub(crate) async fn hosts_warning(target: &Target, joined: Option<Ipv4Addr>) -> String {
    let Ok(cluster) = Cluster::query(target).await else { return String::new() };
    let members = cluster.hosts.keys().copied().collect();
    let config = cluster.setting().floating_ip;
    config.and_then(|config| outdated_hosts(&config, &members, joined)).unwrap_or_default()
}

fn outdated_hosts(
    config: &FloatingIp,
    members: &BTreeSet<Ipv4Addr>,
    joined: Option<Ipv4Addr>,
) -> Option<String> {
    let problem = match config.hosts.difference(members).next() {
        Some(ip) => format!("still lists the removed host {ip}, which counts against its majority"),
        None => format!("cannot move to {}", joined.filter(|ip| !config.hosts.contains(ip))?),
    };
    Some(format!("warning: the floating IP {problem}: run `{}`\n", set_command(config)))
}

fn show(cluster: &Cluster, as_json: bool) {
    let config = cluster.setting().floating_ip;
    let row = |ip: &Ipv4Addr| match cluster.status(*ip) {
        Ok(status) if status.holding => (*ip, "holder", status.problem.clone()),
        Ok(status) => (*ip, "standby", status.problem.clone()),
        Err(error) => (*ip, "unknown", Some(error.to_owned())),
    };
    let rows = config.iter().flat_map(|config| &config.hosts).map(row);
    if as_json {
        let hosts =
            rows.map(|(ip, role, problem)| json!({"ip": ip, "role": role, "problem": problem}));
        let all = json!({"floating_ip": config, "hosts": hosts.collect::<Vec<_>>()});
        return stdout(&format!("{all:#}\n"));
    }
    let Some(config) = &config else { return stdout("no floating IP is set\n") };
    let mut table = Table::with_header(&["HOST", "ROLE", "PROBLEM"]);
    for (ip, role, problem) in rows {
        table.row([ip.to_string(), role.to_owned(), problem.unwrap_or_default()]);
    }
    let method = config.hook.as_ref().map_or("ARP".to_owned(), |hook| format!("hook {hook}"));
    stdout(&format!("floating IP {}, moved by {method}\n{}", config.address, table.render()));
}

async fn set(cluster: &Cluster, args: SetArgs) -> anyhow::Result<()> {
    let SetArgs { address, hosts, interface, hook, ports, force } = args;
    let IpAddr::V4(address) = address else { bail!("{address} is not an IPv4 address") };
    let hosts = if hosts.is_empty() { cluster.hosts.keys().copied().collect() } else { hosts };
    let ports = if ports.is_empty() { router_ports(&cluster.own).await? } else { ports };
    let config = FloatingIp { address, hosts: hosts.into_iter().collect(), ports, interface, hook };
    if let Err((field, what)) = config.validate() {
        let hint = "see `flynn-host floating-ip set --help`";
        return Err(hinted(format!("invalid floating IP: {field} {what}"), hint));
    }
    if let Some(ip) = config.hosts.iter().find(|ip| !cluster.hosts.contains_key(*ip)) {
        let hint = "`flynn-host list` shows the addresses of the hosts";
        return Err(hinted(format!("{ip} is not a member of the cluster"), hint));
    }
    let old = cluster.setting().floating_ip;
    let old_hosts = old.iter().flat_map(|old| &old.hosts);
    cluster.require(&old_hosts.chain(&config.hosts).copied().collect(), force)?;
    // The networks of clouds respond to every ARP request.
    let is_new = old.as_ref().is_none_or(|old| old.address != address);
    check(cluster, &config, is_new && !force && config.hook.is_none()).await?;
    if !force {
        require_listener(&config).await?;
    }
    let setting = cluster.store(Some(config.clone())).await?;
    stdout("waiting for the hosts to elect a holder\n");
    let holder = wait_for_holder(cluster, &setting).await?;
    stdout(&format!("host {holder} holds floating IP {address}\n"));
    if config.hosts.len() < 3 {
        stdout("failover requires three hosts: run this command again after adding hosts\n");
    }
    Ok(())
}

async fn check(cluster: &Cluster, config: &FloatingIp, probe: bool) -> anyhow::Result<()> {
    let hosts = cluster.responding().filter(|(ip, _)| config.hosts.contains(ip));
    let checks = hosts.map(async |(ip, client)| {
        let error = client.check_floating_ip(config, probe).await.err()?;
        let cause = error.api().map_or_else(|| error.to_string(), |api| api.message.clone());
        Some(format!("host {ip}: {cause}"))
    });
    let problems: Vec<_> = join_all(checks).await.into_iter().flatten().collect();
    if problems.is_empty() {
        return Ok(());
    }
    let hint = "nothing was changed; use an unused address in the hosts' subnet, or see --interface, \
                --hook and --hosts";
    Err(hinted(format!("cannot use {}: {}", config.address, problems.join("; ")), hint))
}

/// With a wrong port, no host would take the address, and a working one would be lost.
async fn require_listener(config: &FloatingIp) -> anyhow::Result<()> {
    let port = config.ports.first().copied().unwrap_or_default();
    let attempts = config.hosts.iter().map(|ip| Box::pin(TcpStream::connect((*ip, port))));
    if let Ok(Ok(_)) = tokio::time::timeout(REQUEST_TIMEOUT, select_ok(attempts)).await {
        return Ok(());
    }
    let hint = "nothing was changed; put the router's port first in --ports, or use --force";
    Err(hinted(format!("no host accepts connections on port {port}"), hint))
}

async fn wait_for_holder(
    cluster: &Cluster,
    setting: &FloatingIpSetting,
) -> anyhow::Result<Ipv4Addr> {
    let started = Instant::now();
    while started.elapsed() < ELECTION_TIMEOUT {
        for (ip, client) in cluster.responding() {
            let status = client.floating_ip().await;
            if status.is_ok_and(|it| it.setting == *setting && it.holding && it.problem.is_none()) {
                return Ok(ip);
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let hint = "`flynn-host floating-ip` shows each host's problem";
    Err(hinted("the floating IP is set, but no host serves it yet", hint))
}

/// The ports of this host's router, or the default ones if it has none.
async fn router_ports(own: &HostClient) -> anyhow::Result<Vec<u16>> {
    let jobs = own.active_jobs().await.context("cannot list this host's jobs")?;
    let router = jobs.values().find(|it| it.job.meta(META_APP_NAME) == Some("router"));
    let listen_ip =
        router.and_then(|it| it.job.config.env.get("LISTEN_IP")?.parse::<IpAddr>().ok());
    if let Some(ip) = listen_ip.filter(|ip| !ip.is_unspecified()) {
        let hint =
            "run `flynn -a router env set LISTEN_IP=0.0.0.0`, or give the --ports of another proxy";
        return Err(hinted(format!("the router listens only on {ip}"), hint));
    }
    let lists = PORT_VARIABLES.iter().filter_map(|name| router?.job.config.env.get(*name));
    let ports = lists.flat_map(|list| list.split(',')).filter_map(|port| port.trim().parse().ok());
    let ports: Vec<u16> = ports.filter(|port| *port != 0).collect();
    let ports = if ports.is_empty() { vec![80, 443] } else { ports };
    Ok([ports, vec![GIT_SSH_PORT]].concat())
}

impl Cluster {
    async fn query(target: &Target) -> anyhow::Result<Self> {
        let own = own_client(target)?;
        let (status, health) = tokio::try_join!(own.status(), own.health()).map_err(|error| {
            let hint = "run this command on a host of the cluster whose daemon is running";
            hinted(format!("cannot query this host's daemon: {error}"), hint)
        })?;
        let addr = status.url.trim_start_matches("http://").parse::<std::net::SocketAddrV4>();
        let addr = addr.with_context(|| format!("invalid URL of this host: {}", status.url))?;
        let mut clients = vec![(*addr.ip(), own.clone())];
        for ip in health.members {
            clients.push((ip, client(&format!("http://{ip}:{}", addr.port()))?));
        }
        let hosts = clients.into_iter().map(async |(ip, client)| {
            let status = client.floating_ip().await;
            let status = status.map_err(|error| format!("is not responding: {error}"));
            (ip, (client, status))
        });
        Ok(Self { hosts: join_all(hosts).await.into_iter().collect(), own })
    }

    fn status(&self, ip: Ipv4Addr) -> Result<&FloatingIpStatus, &str> {
        let (_, status) = self.hosts.get(&ip).ok_or("is no longer a member of the cluster")?;
        status.as_ref().map_err(String::as_str)
    }

    fn responding(&self) -> impl Iterator<Item = (Ipv4Addr, &HostClient)> {
        let hosts = self.hosts.iter().filter(|(_, (_, status))| status.is_ok());
        hosts.map(|(ip, (client, _))| (*ip, client))
    }

    /// The newest setting of any host.
    fn setting(&self) -> FloatingIpSetting {
        let statuses = self.hosts.values().filter_map(|(_, status)| status.as_ref().ok());
        statuses.map(|status| status.setting.clone()).max().unwrap_or_default()
    }

    /// Fails unless those of `hosts` that are members respond. Hosts that miss a change could keep the old address.
    fn require(&self, hosts: &BTreeSet<Ipv4Addr>, force: bool) -> anyhow::Result<()> {
        let members = hosts.iter().filter(|ip| self.hosts.contains_key(*ip));
        let missing =
            members.filter_map(|ip| Some(format!("host {ip} {}", self.status(*ip).err()?)));
        let missing: Vec<_> = missing.collect();
        if missing.is_empty() || force {
            return Ok(());
        }
        let hint =
            "nothing was changed; start or update these hosts, or use --force if they are off";
        Err(hinted(missing.join("; "), hint))
    }

    /// Sends a setting to all responding hosts. It gets a new generation only if it differs from the current one.
    async fn store(&self, floating_ip: Option<FloatingIp>) -> anyhow::Result<FloatingIpSetting> {
        let old = self.setting();
        let generation = old.generation.saturating_add((old.floating_ip != floating_ip).into());
        let setting = FloatingIpSetting { generation, floating_ip };
        let requests = self.responding().map(async |(ip, client)| {
            let error = client.set_floating_ip(&setting).await.err()?;
            Some(format!("cannot update host {ip}: {error}"))
        });
        let errors: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
        if !errors.is_empty() {
            let hint = "other hosts may have the change: check `flynn-host floating-ip` and retry";
            return Err(hinted(errors.join("; "), hint));
        }
        Ok(setting)
    }
}

fn own_client(target: &Target) -> Result<HostClient, ClientError> {
    let local = || format!("http://127.0.0.1:{}", host_api::PORT);
    client(&target.host_url.clone().unwrap_or_else(local))
}

fn client(url: &str) -> Result<HostClient, ClientError> {
    let builder = Client::builder(url).connect_timeout(CONNECT_TIMEOUT);
    builder.request_timeout(REQUEST_TIMEOUT).build().map(HostClient::from_client)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_hosts_that_does_not_follow_the_cluster_is_reported() {
        let ip = |last| Ipv4Addr::new(192, 0, 2, last);
        let (hosts, ports) = ([1, 2, 3].map(ip).into(), vec![8000]);
        let config = FloatingIp { address: ip(99), hosts, ports, interface: None, hook: None };
        let warning = |members: &[u8], joined: Option<u8>| {
            outdated_hosts(&config, &members.iter().copied().map(ip).collect(), joined.map(ip))
        };
        assert_eq!((warning(&[1, 2, 3, 4], None), warning(&[1, 2, 3], Some(3))), (None, None));
        assert!(warning(&[2, 3, 4], None).unwrap().contains("the removed host 192.0.2.1,"));
        let expected = "warning: the floating IP cannot move to 192.0.2.4: \
                        run `flynn-host floating-ip set 192.0.2.99 --ports 8000`\n";
        assert_eq!(warning(&[1, 2, 3, 4], Some(4)).unwrap(), expected);
    }
}
