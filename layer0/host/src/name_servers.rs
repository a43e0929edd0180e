//! The name servers of this host. Jobs ask discoverd, which passes names outside the platform on to
//! these servers. The file is read each time, so that changes take effect at once.

use std::net::IpAddr;

use host_api::NetworkConfig;
use host_network::Subnet;

/// The file that names them (resolv.conf(5)).
const RESOLV_CONF: &str = "/etc/resolv.conf";

/// Adds the current name servers to a network configuration that has none.
pub(crate) fn filled_in(network: NetworkConfig) -> NetworkConfig {
    if !network.resolvers.is_empty() {
        return network;
    }
    let resolvers = network.subnet.parse().map(own).unwrap_or_default();
    NetworkConfig { resolvers, ..network }
}

/// The host's own name servers, without the bridge, which is discoverd.
pub(crate) fn own(subnet: Subnet) -> Vec<String> {
    let text = std::fs::read_to_string(RESOLV_CONF).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read {RESOLV_CONF}: jobs can resolve only the platform's names");
        String::new()
    });
    nameservers(&text, subnet)
}

/// The name servers in a resolv.conf outside of the subnet.
fn nameservers(text: &str, subnet: Subnet) -> Vec<String> {
    let servers = text.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        (words.next() == Some("nameserver")).then(|| words.next()?.parse::<IpAddr>().ok())?
    });
    let outside = servers.filter(|server| match server {
        IpAddr::V4(ip) => !subnet.contains(*ip),
        IpAddr::V6(_) => true,
    });
    outside.map(|server| server.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hosts_name_servers_are_used_without_its_bridge() {
        let subnet: Subnet = "100.100.5.1/24".parse().unwrap();
        let text = "search example.com\n# nameserver 192.0.2.9\nnameserver 192.0.2.1\n\
                    nameserver 100.100.5.1\nnameserver\tfd00::1\nnameserver nonsense\n\
                    nameserver 127.0.0.53 # local\n";
        assert_eq!(nameservers(text, subnet), ["192.0.2.1", "fd00::1", "127.0.0.53"]);
        assert!(nameservers("", subnet).is_empty());
    }

    #[test]
    fn configured_name_servers_are_kept() {
        let given = NetworkConfig {
            subnet: "100.100.5.1/24".to_owned(),
            resolvers: vec!["192.0.2.53".to_owned()],
            ..NetworkConfig::default()
        };
        assert_eq!(filled_in(given.clone()), given);
    }
}
