//! Leases: which host has which subnet, and how other hosts reach it.

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;
use std::time::Duration;

use kit_clock::Wall;

use crate::block::Block;

/// How often a host renews its lease.
pub const RENEW_EVERY: Duration = Duration::from_secs(24 * 3600);
/// After this time without a renewal, another host may take a subnet. [`RENEW_EVERY`] is added,
/// because the host may have been lost right before its next renewal.
pub const RECLAIM_AFTER: Duration = Duration::from_secs(7 * 24 * 3600);

/// All leases of a cluster.
pub type Leases = BTreeMap<Block, Lease>;

/// The lease of a subnet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The host's external address. There is one lease per address.
    pub public_ip: Ipv4Addr,
    /// Port at which the host's overlay answers `/ping`.
    pub http_port: u16,
    /// How other hosts reach the subnet.
    pub backend: Backend,
    /// When the host last renewed the lease. Unknown in leases of the original.
    pub seen: Option<Wall>,
}

impl Lease {
    /// Whether the host should renew the lease.
    pub fn is_due(&self, now: Wall) -> bool {
        self.age(now).is_none_or(|age| age >= RENEW_EVERY)
    }

    /// Whether another host may take the subnet, because the lease was not renewed for a long time.
    /// Leases with an unknown or future time are kept.
    pub fn can_be_reclaimed(&self, now: Wall) -> bool {
        self.age(now).is_some_and(|age| age > RECLAIM_AFTER + RENEW_EVERY)
    }

    fn age(&self, now: Wall) -> Option<Duration> {
        now.since_epoch().checked_sub(self.seen?.since_epoch())
    }
}

/// How other hosts reach a host's subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    /// Another program connects the hosts.
    Alloc,
    /// By a route to the host. All hosts must be on one link.
    HostGw,
    /// Through a VXLAN tunnel to the device with this MAC address.
    Vxlan(Mac),
}

/// A [`Backend`] without the data of one host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackendKind {
    /// See [`Backend::Alloc`].
    Alloc,
    /// See [`Backend::HostGw`].
    HostGw,
    /// See [`Backend::Vxlan`].
    Vxlan,
}

impl Backend {
    /// The backend for a host's lease. The MAC address of its tunnel device is computed from its
    /// address, so it stays the same when the device is created again.
    pub fn of(kind: BackendKind, public_ip: Ipv4Addr) -> Self {
        match kind {
            BackendKind::Alloc => Self::Alloc,
            BackendKind::HostGw => Self::HostGw,
            BackendKind::Vxlan => Self::Vxlan(Mac::of_tunnel(public_ip)),
        }
    }

    pub fn kind(self) -> BackendKind {
        match self {
            Self::Alloc => BackendKind::Alloc,
            Self::HostGw => BackendKind::HostGw,
            Self::Vxlan(_) => BackendKind::Vxlan,
        }
    }
}

impl BackendKind {
    pub const ALL: [Self; 3] = [Self::Alloc, Self::HostGw, Self::Vxlan];

    /// The name in the configuration and in leases.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Alloc => "alloc",
            Self::HostGw => "host-gw",
            Self::Vxlan => "vxlan",
        }
    }
}

/// A backend that this version does not have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown backend {0:?}: expected alloc, host-gw or vxlan")]
pub struct BackendError(String);

impl FromStr for BackendKind {
    type Err = BackendError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|kind| kind.as_str() == text);
        found.ok_or_else(|| BackendError(text.to_owned()))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mac(pub [u8; 6]);

impl Mac {
    /// The MAC address of a host's tunnel device: locally administered (the second lowest bit, IEEE
    /// 802), and it contains the host's IP address.
    pub fn of_tunnel(host: Ipv4Addr) -> Self {
        let [a, b, c, d] = host.octets();
        Self([0xfe, 0x02, a, b, c, d])
    }
}

/// A text that is no MAC address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid MAC address {0:?}: expected six hex bytes, such as b6:bf:4c:3d:de:01")]
pub struct MacError(String);

impl FromStr for Mac {
    type Err = MacError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let byte = |part: &str| (part.len() == 2).then(|| u8::from_str_radix(part, 16).ok())?;
        let bytes: Option<Vec<u8>> = text.split(':').map(byte).collect();
        let bytes = bytes.and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or_else(|| MacError(text.to_owned()))
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(host: u8) -> Lease {
        let public_ip = Ipv4Addr::new(192, 0, 2, host);
        Lease { public_ip, http_port: 5002, backend: Backend::Alloc, seen: None }
    }

    #[test]
    fn a_lease_is_renewed_daily_and_can_be_reused_after_a_week() {
        let at =
            |days: u64| Wall::from_epoch(Duration::from_secs(1_000_000_000 + days * 24 * 3600));
        let seen = Lease { seen: Some(at(0)), ..lease(1) };
        assert!(!seen.is_due(at(0)) && seen.is_due(at(1)));
        assert!(
            !seen.can_be_reclaimed(at(7))
                && !seen.can_be_reclaimed(at(8))
                && seen.can_be_reclaimed(at(9))
        );
        let ahead = Lease { seen: Some(at(30)), ..lease(1) };
        assert!(ahead.is_due(at(0)), "a time in the future is replaced");
        assert!(!ahead.can_be_reclaimed(at(0)));
        assert!(lease(1).is_due(at(0)) && !lease(1).can_be_reclaimed(at(900)));
    }

    #[test]
    fn mac_addresses_are_parsed_and_printed() {
        let text = "b6:bf:4c:3d:de:01";
        assert_eq!(text.parse::<Mac>().unwrap().to_string(), text);
        for bad in
            ["", "b6:bf:4c:3d:de", "b6:bf:4c:3d:de:01:02", "b6:bf:4c:3d:de:1", "b6:bf:4c:3d:de:xx"]
        {
            assert!(bad.parse::<Mac>().is_err(), "{bad}");
        }
    }
}
