//! A host's subnet in the form of the API: the bridge's address with the prefix length,
//! `100.100.12.1/24`.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

use host_job::AddressRange;
use netplan::Block;

/// A block of addresses for a host's jobs, with the address of the bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Subnet {
    bridge_ip: Ipv4Addr,
    prefix_len: u8,
}

/// Why a text is no subnet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubnetError {
    /// The text is not `a.b.c.d/len`.
    #[error(
        "invalid subnet {0:?}: expected an IPv4 address and a prefix length, such as 100.100.12.1/24"
    )]
    Syntax(String),
    /// The prefix length is not usable.
    #[error("a prefix length of {0} is not usable: it must be between 8 and 30")]
    Length(u8),
    /// The address is the block's first or last.
    #[error("{0} cannot be a bridge's address: it is the first or last one of its subnet")]
    Bridge(Ipv4Addr),
}

impl Subnet {
    /// A subnet whose bridge has the address `bridge_ip`.
    pub fn new(bridge_ip: Ipv4Addr, prefix_len: u8) -> Result<Self, SubnetError> {
        if !(8..=30).contains(&prefix_len) {
            return Err(SubnetError::Length(prefix_len));
        }
        let subnet = Self { bridge_ip, prefix_len };
        if bridge_ip == subnet.network() || bridge_ip == subnet.broadcast() {
            return Err(SubnetError::Bridge(bridge_ip));
        }
        Ok(subnet)
    }

    /// The bridge's address: gateway and name server of all jobs.
    pub fn bridge_ip(self) -> Ipv4Addr {
        self.bridge_ip
    }

    pub fn prefix_len(self) -> u8 {
        self.prefix_len
    }

    /// The first address, which is not used.
    pub fn network(self) -> Ipv4Addr {
        Ipv4Addr::from(u32::from(self.bridge_ip) & self.mask())
    }

    /// The last address, which is not used.
    pub fn broadcast(self) -> Ipv4Addr {
        Ipv4Addr::from(u32::from(self.bridge_ip) | !self.mask())
    }

    /// All addresses of the subnet.
    pub fn block(self) -> Block {
        Block::around(self.bridge_ip, self.prefix_len).expect("a prefix length of at most 30")
    }

    /// The addresses for jobs: all between the first and the last one, except the bridge's.
    pub(crate) fn job_addresses(self) -> AddressRange {
        let (first, last) = (u32::from(self.network()) + 1, u32::from(self.broadcast()) - 1);
        AddressRange { first: first.into(), last: last.into(), bridge: self.bridge_ip }
    }

    pub fn contains(self, ip: Ipv4Addr) -> bool {
        self.network() <= ip && ip <= self.broadcast()
    }

    fn mask(self) -> u32 {
        u32::MAX << (32 - u32::from(self.prefix_len))
    }
}

impl FromStr for Subnet {
    type Err = SubnetError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = || SubnetError::Syntax(text.to_owned());
        let (ip, len) = text.split_once('/').ok_or_else(wrong)?;
        Self::new(ip.parse().map_err(|_| wrong())?, len.parse().map_err(|_| wrong())?)
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.bridge_ip, self.prefix_len)
    }
}

impl TryFrom<String> for Subnet {
    type Error = SubnetError;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Subnet> for String {
    fn from(subnet: Subnet) -> Self {
        subnet.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subnet_contains_the_bridges_address_and_the_network() {
        let subnet: Subnet = "100.100.12.1/24".parse().unwrap();
        assert_eq!(subnet.block().to_string(), "100.100.12.0/24");
        assert_eq!(subnet.to_string(), "100.100.12.1/24");
        assert_eq!(subnet.broadcast(), Ipv4Addr::new(100, 100, 12, 255));
        let [first, last] = [1, 254].map(|end| Ipv4Addr::new(100, 100, 12, end));
        assert_eq!(subnet.job_addresses(), AddressRange { first, last, bridge: first });
    }

    #[test]
    fn unusable_subnets_are_refused() {
        for bad in
            ["", "10.0.0.1", "10.0.0.0/24", "10.0.0.255/24", "10.0.0.1/31", "10.0.0.1/0", "x/24"]
        {
            assert!(bad.parse::<Subnet>().is_err(), "{bad}");
        }
    }
}
