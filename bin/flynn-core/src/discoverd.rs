//! The flags and environment variables of discoverd.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use discoverd::{ClusterDomain, Config, DnsConfig, EtcdConfig};
use discoverd_api::{STORE_CLUSTER_VARIABLE, STORE_VARIABLE};
use kit_etcd::{Credentials, Settings};

/// The flags of `flynn-core discoverd`. In a job, some come from environment variables.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Directory of discoverd's data.
    #[arg(long, env = "DATA_DIR", default_value = "/data")]
    data_dir: PathBuf,
    /// The host name or address at which other servers reach this one.
    #[arg(long, env = "EXTERNAL_IP")]
    host: String,
    /// The first voters, including this server: a comma-separated list of HOST:PORT.
    #[arg(long, env = "DISCOVERD_PEERS", value_delimiter = ',')]
    peers: Vec<String>,
    /// Keep the log in etcd, in place of the embedded Raft:
    /// etcd://[USER@]HOST[:PORT][,HOST[:PORT]...]/PREFIX. The password is read from
    /// DISCOVERD_STORE_PASSWORD. For TLS, set DISCOVERD_STORE_CA, and optionally DISCOVERD_STORE_CERT
    /// and DISCOVERD_STORE_KEY, to PEM texts.
    #[arg(long, env = STORE_VARIABLE, value_name = "URL")]
    store: Option<String>,
    /// With --store: a text that all servers of this cluster share, and no other cluster has.
    #[arg(long, env = STORE_CLUSTER_VARIABLE, value_name = "ID")]
    store_cluster: Option<String>,
    /// Addresses for HTTP and for the other servers: a comma-separated list. :PORT means all
    /// addresses of this machine. The default is port 1111 of all addresses, and in a job port 1111
    /// of loopback and of --host, because the host listens on its bridge.
    #[arg(long, env = "DISCOVERD_LISTEN", value_delimiter = ',')]
    addr: Vec<String>,
    /// Address for DNS.
    #[arg(long)]
    dns_addr: Option<String>,
    /// DNS servers for names outside of Flynn: a comma-separated list. The default port is 53.
    #[arg(long, value_delimiter = ',')]
    recursors: Vec<String>,
    /// URL of the host that gets the addresses of discoverd and of its DNS server.
    #[arg(long, env = "DISCOVERD_NOTIFY")]
    notify: Option<String>,
    /// Serve DNS on the host's bridge as soon as the host has a network.
    #[arg(long, env = "DISCOVERD_WAIT_NET_DNS")]
    wait_net_dns: bool,
    /// URL of the host's status for --wait-net-dns. The default is port 1113 of --host.
    #[arg(long, env = "HOST_STATUS_URL")]
    host_status: Option<String>,
    /// The cluster's domain. DNS resolves names below it to --router-addrs.
    #[arg(long, env = "CLUSTER_DOMAIN")]
    domain: Option<String>,
    /// Addresses of the router: a comma-separated list. The default is that of --host.
    #[arg(long, env = "ROUTER_ADDRS", value_delimiter = ',')]
    router_addrs: Vec<IpAddr>,
    /// Id of the job in which this server runs.
    #[arg(long, env = "FLYNN_JOB_ID", default_value = "")]
    job_id: String,
}

const DNS_PORT: u16 = 53;

impl Arguments {
    /// Converts the flags to discoverd's configuration.
    pub(crate) fn into_config(self) -> anyhow::Result<Config> {
        let listen = self
            .listen_addrs()
            .iter()
            .map(|addr| parse_listen(addr))
            .collect::<Result<Vec<_>, _>>()?;
        let first = *listen.first().context("--addr has no address")?;
        let status = || format!("http://{}:1113/host/status", self.host);
        Ok(Config {
            listen,
            dns: self.dns()?,
            wait_net_dns: self
                .wait_net_dns
                .then(|| self.host_status.clone().unwrap_or_else(status)),
            domain: self.cluster_domain()?,
            peers: self.peers.iter().filter(|peer| !peer.is_empty()).cloned().collect(),
            notify: self.notify_url(),
            etcd: self.etcd()?,
            job_id: self.job_id,
            ..Config::new(self.data_dir, first, &self.host)
        })
    }

    fn etcd(&self) -> anyhow::Result<Option<EtcdConfig>> {
        let url = self.store.as_deref().filter(|url| !url.is_empty());
        let (url, cluster) = match (url, self.store_cluster.as_deref().filter(|id| !id.is_empty()))
        {
            (Some(url), Some(cluster)) => (url, cluster),
            (None, None) => return Ok(None),
            _ => anyhow::bail!("--store and --store-cluster must be given together"),
        };
        let credentials = Credentials::from_env(STORE_VARIABLE, |name| std::env::var(name).ok());
        Ok(Some(EtcdConfig::new(Settings::new(url, &credentials)?, cluster)))
    }

    fn listen_addrs(&self) -> Vec<String> {
        let given: Vec<_> = self.addr.iter().filter(|addr| !addr.is_empty()).cloned().collect();
        match (given.is_empty(), self.job_id.is_empty()) {
            (false, _) => given,
            (true, true) => vec![":1111".to_owned()],
            (true, false) => vec![format!("{}:1111", self.host), "127.0.0.1:1111".to_owned()],
        }
    }

    /// The URL to notify. In a job, this is the host on which it runs.
    fn notify_url(&self) -> Option<String> {
        let own = || format!("http://{}:1113/host/discoverd", self.host);
        let in_job = !self.job_id.is_empty();
        self.notify.clone().filter(|url| !url.is_empty()).or_else(|| in_job.then(own))
    }

    fn dns(&self) -> anyhow::Result<Option<DnsConfig>> {
        let Some(addr) = &self.dns_addr else { return Ok(None) };
        let recursors = self.recursors.iter().filter(|text| !text.is_empty());
        let recursors = recursors.map(|text| resolve(text)).collect::<Result<_, _>>()?;
        Ok(Some(DnsConfig { listen: parse_listen(addr)?, recursors }))
    }

    fn cluster_domain(&self) -> anyhow::Result<Option<ClusterDomain>> {
        let Some(domain) = self.domain.as_ref().filter(|domain| !domain.is_empty()) else {
            return Ok(None);
        };
        // The domain may have the router's port, which DNS does not need.
        let name = domain.split(':').next().unwrap_or_default().to_owned();
        let addrs = if self.router_addrs.is_empty() {
            let own = self.host.parse().with_context(|| {
                format!("--host {} is not an IP address: --domain needs --router-addrs", self.host)
            })?;
            vec![own]
        } else {
            self.router_addrs.clone()
        };
        Ok(Some(ClusterDomain { name, addrs }))
    }
}

/// Parses `HOST:PORT`. Without a host, it means all addresses.
fn parse_listen(text: &str) -> anyhow::Result<SocketAddr> {
    let whole = if text.starts_with(':') { format!("0.0.0.0{text}") } else { text.to_owned() };
    whole.parse().with_context(|| format!("invalid listen address {text:?}: expected IP:PORT"))
}

/// Parses an address, or resolves a name once.
fn resolve(text: &str) -> anyhow::Result<SocketAddr> {
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, DNS_PORT));
    }
    let with_port = if text.rsplit_once(':').is_some() {
        text.to_owned()
    } else {
        format!("{text}:{DNS_PORT}")
    };
    let mut found = with_port
        .to_socket_addrs()
        .with_context(|| format!("cannot resolve the recursor {text:?}"))?;
    found.next().with_context(|| format!("recursor {text:?} has no address"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Whole {
        #[command(flatten)]
        arguments: Arguments,
    }

    fn config(flags: &[&str]) -> anyhow::Result<Config> {
        let flags = ["discoverd", "--host", "192.0.2.1"].iter().chain(flags);
        Whole::try_parse_from(flags)?.arguments.into_config()
    }

    #[test]
    fn flags_become_settings() {
        let flags = ["--peers", "192.0.2.1:1111,192.0.2.2:1111", "--addr", ":1234,127.0.0.1:1234"];
        let config = config(&flags).unwrap();
        assert_eq!(config.peers, ["192.0.2.1:1111", "192.0.2.2:1111"]);
        let listen: Vec<_> = config.listen.iter().map(ToString::to_string).collect();
        assert_eq!(listen, ["0.0.0.0:1234", "127.0.0.1:1234"]);
        assert_eq!((config.dns, config.wait_net_dns), (None, None));
    }

    #[test]
    fn in_a_job_discoverd_listens_on_loopback_and_host_and_notifies_the_host() {
        let config = config(&["--job-id", "host1-x"]).unwrap();
        let listen: Vec<_> = config.listen.iter().map(ToString::to_string).collect();
        assert_eq!(listen, ["192.0.2.1:1111", "127.0.0.1:1111"]);
        assert_eq!(config.notify.as_deref(), Some("http://192.0.2.1:1113/host/discoverd"));
    }

    #[test]
    fn the_store_is_raft_unless_etcd_and_a_cluster_id_are_given() {
        const URL: &str = "etcd://192.0.2.21,192.0.2.22:2380/flynn";
        assert!(config(&[]).unwrap().etcd.is_none());
        let etcd = config(&["--store", URL, "--store-cluster", "a"]).unwrap().etcd.unwrap();
        assert_eq!((etcd.settings.to_string().as_str(), etcd.cluster.as_str()), (URL, "a"));
        assert!(config(&["--store", URL]).unwrap_err().to_string().contains("--store-cluster"));
    }

    #[test]
    fn recursors_get_the_port_of_dns() {
        let flags = ["--dns-addr", "127.0.0.1:5353", "--recursors", "8.8.8.8,127.0.0.1:54,::1"];
        let dns = config(&flags).unwrap().dns.unwrap();
        let recursors: Vec<_> = dns.recursors.iter().map(ToString::to_string).collect();
        assert_eq!(recursors, ["8.8.8.8:53", "127.0.0.1:54", "[::1]:53"]);
    }

    #[test]
    fn the_domain_has_no_port_and_the_routers_addresses() {
        let domain = config(&["--domain", "flynn.localhost:8080"]).unwrap().domain.unwrap();
        assert_eq!(
            (domain.name.as_str(), domain.addrs),
            ("flynn.localhost", vec!["192.0.2.1".parse().unwrap()])
        );
        assert_eq!(
            config(&["--wait-net-dns"]).unwrap().wait_net_dns.as_deref(),
            Some("http://192.0.2.1:1113/host/status")
        );
    }
}
