//! IP networks: of trusted proxies, and of clients that may use a route.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A network such as `10.0.0.0/8`, or one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(inline, description = "")]
pub struct Network {
    /// The address as 128 bits; IPv4 in its mapped form.
    bits: u128,
    length: u32,
}

/// The prefix of IPv4 addresses in their mapped form (RFC 4291, 2.5.5.2).
const MAPPED: u32 = 96;

/// A text that is neither an address nor a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid IP address or network")]
pub struct ParseNetworkError;

impl Network {
    /// Whether the address is in this network.
    pub fn contains(&self, ip: IpAddr) -> bool {
        let differing = bits(ip) ^ self.bits;
        differing.leading_zeros() >= self.length
    }
}

impl FromStr for Network {
    type Err = ParseNetworkError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        // ipnet reads `010.0.0.0` as decimal, and `inet_aton` as octal. The standard library refuses it.
        let address = text.split_once('/').map_or(text, |(address, _)| address);
        let address: IpAddr = address.parse().map_err(|_| ParseNetworkError)?;
        let network = match text.contains('/') {
            true => text.parse::<IpNet>().map_err(|_| ParseNetworkError)?,
            false => IpNet::from(address),
        };
        let before = if network.addr().is_ipv4() { MAPPED } else { 0 };
        Ok(Self { bits: bits(network.addr()), length: before + u32::from(network.prefix_len()) })
    }
}

impl TryFrom<String> for Network {
    type Error = ParseNetworkError;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Network> for String {
    fn from(network: Network) -> Self {
        network.to_string()
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ip = Ipv6Addr::from_bits(self.bits);
        match ip.to_ipv4_mapped().filter(|_| self.length >= MAPPED) {
            Some(ip) if self.length == 128 => write!(f, "{ip}"),
            Some(ip) => write!(f, "{ip}/{}", self.length - MAPPED),
            None if self.length == 128 => write!(f, "{ip}"),
            None => write!(f, "{ip}/{}", self.length),
        }
    }
}

fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().to_bits(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_has_the_addresses_that_begin_like_it() {
        for (network, inside, outside) in [
            ("10.0.0.0/8", "10.200.1.2", "11.0.0.1"),
            ("192.0.2.7", "192.0.2.7", "192.0.2.8"),
            (" 192.0.2.6/31 ", "::ffff:192.0.2.7", "192.0.2.8"),
            ("0.0.0.0/0", "203.0.113.1", "2001:db8::1"),
            ("2001:db8::/32", "2001:db8:9::1", "2001:db9::1"),
            ("::1", "::1", "127.0.0.1"),
        ] {
            let parsed: Network = network.parse().unwrap();
            assert!(parsed.contains(inside.parse().unwrap()), "{network} has {inside}");
            assert!(!parsed.contains(outside.parse().unwrap()), "{network} has not {outside}");
            assert_eq!(parsed.to_string(), network.trim(), "it is written as it was read");
        }
        for wrong in ["", "10.0.0", "10.0.0.0/33", "::/129", "10.0.0.0/x", "proxy.example"] {
            assert_eq!(wrong.parse::<Network>(), Err(ParseNetworkError), "{wrong}");
        }
    }

    #[test]
    fn leading_zeros_are_refused() {
        for ambiguous in ["010.0.0.0/8", "192.0.2.010", "::ffff:010.0.0.0/104"] {
            assert_eq!(ambiguous.parse::<Network>(), Err(ParseNetworkError), "{ambiguous}");
        }
    }
}
