//! Recognizes hosts by their addresses in the job network. All subnets have the same size. A host uses the first two
//! addresses of its subnet (tunnel and bridge), which no job gets and no job can send from.

use std::net::{IpAddr, Ipv4Addr};

/// Which addresses belong to hosts.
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

    pub(crate) fn contains(self, peer: IpAddr) -> bool {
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
