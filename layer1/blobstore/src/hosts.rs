//! Recognizes hosts by their addresses in the job network. All subnets have the same size. A host uses the first two
//! addresses of its subnet (tunnel and bridge), which no job gets and no job can send from. Without a tunnel
//! (backend `host-gw`), other hosts connect from their external addresses, which this job's host lists.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use host_api::AllowedCallers;
use kit_http::{Client, ClientError};
use parking_lot::Mutex;

/// Time limit of a request to the host.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Decides whether a peer is a host of the cluster.
#[derive(Debug)]
pub(crate) struct Hosts {
    internal: Option<HostAddresses>,
    api: Option<Client>,
    /// The host's last response, used while it is unavailable.
    last: Mutex<AllowedCallers>,
}

impl Hosts {
    pub(crate) fn new(
        internal: Option<HostAddresses>,
        api: Option<&str>,
    ) -> Result<Self, ClientError> {
        let api = api.map(|url| Client::builder(url).request_timeout(TIMEOUT).build());
        Ok(Self { internal, api: api.transpose()?, last: Mutex::default() })
    }

    pub(crate) async fn contains(&self, peer: IpAddr) -> bool {
        if self.internal.is_some_and(|internal| internal.contains(peer)) {
            return true;
        }
        let Some(api) = &self.api else { return false };
        match api.get_json::<AllowedCallers>("/host/callers").await {
            Ok(callers) => *self.last.lock() = callers,
            Err(error) => tracing::warn!(%error, "cannot get the cluster's hosts from this host"),
        }
        self.last.lock().is_host(peer.to_canonical())
    }
}

/// Which addresses of the job network belong to hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostAddresses {
    subnet_mask: u32,
}

impl HostAddresses {
    /// From a job's `/proc/net/route`. `None` unless it has a subnet whose second address is the default gateway.
    pub fn from_routes(table: &str) -> Option<Self> {
        let address = |hex: &str| {
            Some(Ipv4Addr::from(u32::from_str_radix(hex, 16).ok()?.to_ne_bytes()).to_bits())
        };
        let route = |line: &str| {
            let fields: Vec<_> = line.split_whitespace().collect();
            Some((address(fields.get(1)?)?, address(fields.get(2)?)?, address(fields.get(7)?)?))
        };
        let routes: Vec<_> = table.lines().filter_map(route).collect();
        let (_, gateway, _) = routes.iter().find(|(_, _, mask)| *mask == 0)?;
        let first = gateway.checked_sub(1)?;
        let (_, _, mask) =
            routes.iter().find(|(network, _, mask)| *mask != 0 && *network == first)?;
        Some(Self { subnet_mask: *mask })
    }

    fn contains(self, peer: IpAddr) -> bool {
        matches!(peer.to_canonical(), IpAddr::V4(peer) if (peer.to_bits() & !self.subnet_mask) <= 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_the_first_two_addresses_of_each_subnet() {
        let table = "Iface Destination Gateway Flags RefCnt Use Metric Mask\n\
                     eth0 00000000 01056464 0003 0 0 0 00000000\n\
                     eth0 00056464 00000000 0001 0 0 0 00FFFFFF\n";
        let hosts = HostAddresses::from_routes(table).unwrap();
        let peers = ["100.100.5.1", "100.100.9.0", "100.100.5.2", "100.100.9.129"];
        assert_eq!(
            peers.map(|peer| hosts.contains(peer.parse().unwrap())),
            [true, true, false, false]
        );
        assert_eq!(HostAddresses::from_routes(""), None);
    }
}
