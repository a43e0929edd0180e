//! The hosts' WireGuard keys, as a list that hosts merge in any order with the same result.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const MAX_PEERS: usize = 1000;
const MAX_REVOKED: usize = 10_000;

/// A WireGuard public key in Base64.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct PublicKey(String);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid WireGuard key: expected 32 bytes in Base64")]
pub struct InvalidKey;

impl TryFrom<String> for PublicKey {
    type Error = InvalidKey;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/".contains(byte);
        // The last digit has two unused bits. `wg` rejects the whole configuration unless they are zero.
        let is_valid = matches!(text.as_bytes(), [digits @ .., last, b'=']
            if digits.len() == 42 && digits.iter().all(is_digit) && b"AEIMQUYcgkosw048".contains(last));
        if is_valid { Ok(Self(text)) } else { Err(InvalidKey) }
    }
}

impl FromStr for PublicKey {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.to_owned().try_into()
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// One host, as it describes itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The host's address in the cluster.
    pub address: Ipv4Addr,
    pub public_key: PublicKey,
    /// Where its WireGuard packets are sent. Behind NAT, this is not its address.
    pub endpoint: SocketAddrV4,
    /// The largest MTU that its device may have.
    pub mtu: u32,
    /// Increases when the host changes its entry. It starts as the time in milliseconds.
    pub version: u64,
}

/// All hosts with one key each, and the keys that never work again.
///
/// A key leaves `peers` only by entering `revoked`, which only grows. So a host that was down cannot bring back
/// the key of a forgotten or reinstalled host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerList {
    pub peers: Vec<Peer>,
    pub revoked: BTreeSet<PublicKey>,
}

impl PeerList {
    pub fn get(&self, address: Ipv4Addr) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.address == address)
    }

    /// Adds what the other list knows. The newest entry of a key wins, and the newest key of an address.
    pub fn merge(&mut self, other: Self) {
        self.revoked.extend(other.revoked);
        let mut all = std::mem::take(&mut self.peers);
        all.extend(other.peers);
        all.sort_by_cached_key(|it| (it.version, it.public_key.clone(), it.endpoint, it.mtu));
        let mut seen = BTreeSet::new();
        for peer in all.into_iter().rev() {
            if self.revoked.contains(&peer.public_key) || !seen.insert(peer.public_key.clone()) {
                continue;
            }
            if self.get(peer.address).is_some() {
                self.revoked.insert(peer.public_key);
            } else {
                self.peers.push(peer);
            }
        }
        self.peers.sort_by_key(|peer| peer.address);
    }

    /// Revokes the key of the host with this address, if it has one.
    pub fn revoke(&mut self, address: Ipv4Addr) {
        let removed = self.peers.extract_if(.., |peer| peer.address == address);
        self.revoked.extend(removed.map(|peer| peer.public_key));
    }

    /// Adds a host, and revokes any other key of its address, whatever its version.
    pub fn admit(&mut self, peer: Peer) {
        if self.get(peer.address).is_some_and(|known| known.public_key != peer.public_key) {
            self.revoke(peer.address);
        }
        self.merge(Self { peers: vec![peer], revoked: BTreeSet::new() });
    }

    /// Why a host cannot use this list.
    pub fn check(&self) -> Result<(), String> {
        if self.peers.len() > MAX_PEERS || self.revoked.len() > MAX_REVOKED {
            return Err(format!(
                "a cluster can have at most {MAX_PEERS} WireGuard peers and {MAX_REVOKED} revoked keys"
            ));
        }
        let is_unusable =
            |ip: Ipv4Addr| ip.is_unspecified() || ip.is_multicast() || ip.is_broadcast();
        let invalid = self.peers.iter().find(|it| {
            is_unusable(it.address) || is_unusable(*it.endpoint.ip()) || it.endpoint.port() == 0
        });
        invalid.map_or(Ok(()), |Peer { address, endpoint, .. }| {
            Err(format!(
                "invalid peer {address} at {endpoint}: expected unicast addresses and a port"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(host: u8, key: char, version: u64) -> Peer {
        let address = Ipv4Addr::new(192, 0, 2, host);
        let public_key = format!("{}A=", key.to_string().repeat(42)).parse().unwrap();
        Peer { address, public_key, endpoint: SocketAddrV4::new(address, 1115), mtu: 1420, version }
    }

    fn list(peers: &[Peer]) -> PeerList {
        PeerList { peers: peers.to_vec(), ..PeerList::default() }
    }

    #[test]
    fn only_keys_that_wg_accepts_are_parsed() {
        let digits = "a".repeat(42);
        assert!(format!("{digits}w=").parse::<PublicKey>().is_ok());
        for text in [String::new(), format!("{digits}b="), format!("\n{}A=", &digits[1..])] {
            assert_eq!(text.parse::<PublicKey>(), Err(InvalidKey), "{text}");
            assert!(serde_json::from_value::<PublicKey>(text.into()).is_err());
        }
    }

    #[test]
    fn the_newest_entry_wins_in_any_order() {
        let moved = Peer { mtu: 1300, ..peer(1, 'a', 2) };
        let old = list(&[peer(1, 'a', 1), peer(2, 'b', 1)]);
        let new = list(&[peer(2, 'c', 5), moved.clone()]);
        let (mut one, mut other) = (old.clone(), new.clone());
        one.merge(new);
        other.merge(old);
        assert_eq!(one, other);
        assert_eq!(one.peers, [moved, peer(2, 'c', 5)]);
        assert_eq!(one.revoked, [peer(2, 'b', 1).public_key].into());
    }

    #[test]
    fn a_stale_list_does_not_bring_back_a_key() {
        let stale = list(&[peer(1, 'a', 9), peer(2, 'b', 9)]);
        let mut current = stale.clone();
        current.revoke(peer(1, 'a', 9).address);
        // The reinstalled host's clock is behind.
        current.admit(peer(2, 'c', 1));
        current.merge(stale);
        assert_eq!(current.peers, [peer(2, 'c', 1)]);
    }

    #[test]
    fn unusable_addresses_are_rejected() {
        assert_eq!(list(&[peer(1, 'a', 1)]).check(), Ok(()));
        let anywhere = Peer { address: Ipv4Addr::UNSPECIFIED, ..peer(1, 'a', 1) };
        assert!(list(&[anywhere]).check().unwrap_err().starts_with("invalid peer 0.0.0.0"));
    }
}
