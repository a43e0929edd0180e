//! The floating IP in the kernel: an address with a lifetime on one of the machine's interfaces.
//!
//! It is a /32 with scope `host`. The kernel responds to ARP requests and accepts connections for such an address, but never
//! selects it as the source of a connection to another machine. A label marks it as ours.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use futures_util::TryStreamExt as _;
use netplan::Block;
use rtnetlink::Handle;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage, AddressScope, CacheInfo};
use rtnetlink::packet_route::link::{LinkAttribute, LinkFlags};
use rustix::io::Errno;

use crate::arp::{self, Mac};
use crate::link::{self, LinkError, local_address, request, with_netlink};

const LABEL_SUFFIX: &str = ":fip";

/// Why an address cannot be used on this machine.
#[derive(Debug, thiserror::Error)]
pub enum FloatingIpError {
    #[error("{0} is already configured on this machine")]
    Configured(Ipv4Addr),
    #[error("{0} is the network or broadcast address of its subnet")]
    Reserved(Ipv4Addr),
    #[error("no network interface has a subnet that contains {0}")]
    NoSubnet(Ipv4Addr),
    #[error("there is no network interface {0:?}")]
    NoInterface(String),
    #[error("network interface {0} is down")]
    Down(String),
    #[error(transparent)]
    Link(#[from] LinkError),
}

/// A floating IP and the interface that it belongs on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FloatingAddress {
    ip: Ipv4Addr,
    index: u32,
    interface: String,
    mac: Option<Mac>,
}

impl FloatingAddress {
    /// Selects the named interface, or else the one whose subnet contains `ip`, or else the one with the address `fallback`.
    pub async fn find(
        ip: Ipv4Addr,
        interface: Option<&str>,
        fallback: Option<Ipv4Addr>,
    ) -> Result<Self, FloatingIpError> {
        let mut all = with_netlink(async |handle| addresses(&handle).await).await?;
        all.retain(|address| !is_floating(address));
        let with = |ip| all.iter().find(|it| local_address(it) == Some(IpAddr::V4(ip)));
        if with(ip).is_some() {
            return Err(FloatingIpError::Configured(ip));
        }
        let on_link = all.iter().find(|it| subnet(it).is_some_and(|block| block.contains(ip)));
        let block = on_link.and_then(subnet).filter(|block| block.size() > 2);
        if block.is_some_and(|block| [block.first(), block.last()].contains(&ip)) {
            return Err(FloatingIpError::Reserved(ip));
        }
        let index = match interface {
            Some(name) => with_netlink(async |handle| link::find_index(&handle, name).await)
                .await?
                .ok_or_else(|| FloatingIpError::NoInterface(name.to_owned()))?,
            None => {
                let found = on_link.or_else(|| fallback.and_then(with));
                found.ok_or(FloatingIpError::NoSubnet(ip))?.header.index
            }
        };
        let links: Vec<_> = with_netlink(async |handle| {
            let links = handle.link().get().match_index(index).execute();
            request("look up", "a link", links.try_collect()).await
        })
        .await?;
        let found = links.first().ok_or_else(|| LinkError::Gone(index.to_string()))?;
        let interface = link::name_of(found).unwrap_or_default().to_owned();
        if !found.header.flags.contains(LinkFlags::Up | LinkFlags::LowerUp) {
            return Err(FloatingIpError::Down(interface));
        }
        let mac = found.attributes.iter().find_map(|attribute| {
            let LinkAttribute::Address(bytes) = attribute else { return None };
            Mac::try_from(bytes.as_slice()).ok()
        });
        let mac =
            mac.filter(|_| !found.header.flags.intersects(LinkFlags::Noarp | LinkFlags::Loopback));
        Ok(Self { ip, index, interface, mac })
    }

    pub fn interface(&self) -> &str {
        &self.interface
    }

    pub fn has_arp(&self) -> bool {
        self.mac.is_some()
    }

    /// Adds or renews the address. The kernel removes it after `seconds`.
    pub async fn hold(&self, seconds: u32) -> Result<(), LinkError> {
        with_netlink(async |handle| {
            let mut add = handle.address().add(self.index, self.ip.into(), 32).replace();
            let mut lifetime = CacheInfo::default();
            (lifetime.ifa_valid, lifetime.ifa_preferred) = (seconds, seconds);
            let message = add.message_mut();
            message.header.scope = AddressScope::Host;
            // A label has at most 15 bytes.
            let name: String = self.interface.chars().filter(char::is_ascii).take(11).collect();
            let label = AddressAttribute::Label(name + LABEL_SUFFIX);
            message.attributes.extend([label, AddressAttribute::CacheInfo(lifetime)]);
            request("add the floating IP to", &self.interface, add.execute()).await
        })
        .await
    }

    /// Tells the network by gratuitous ARP that the address is here. Blocks for some milliseconds.
    pub fn announce(&self) -> io::Result<()> {
        self.mac.map_or(Ok(()), |mac| arp::announce(self.index, mac, self.ip))
    }

    /// Whether another machine responds to ARP requests for the address. Blocks for up to a second.
    pub fn is_in_use(&self) -> io::Result<bool> {
        self.mac.map_or(Ok(false), |mac| arp::probe(self.index, mac, self.ip))
    }

    /// A lower bound for the lifetime of `ip`, if this machine has it as a floating IP.
    pub async fn remaining(ip: Ipv4Addr) -> Result<Option<Duration>, LinkError> {
        let all = with_netlink(async |handle| addresses(&handle).await).await?;
        let found = all.iter().find(|it| is_floating(it) && local_address(it) == Some(ip.into()));
        Ok(found.into_iter().flat_map(|it| &it.attributes).find_map(|attribute| {
            let AddressAttribute::CacheInfo(lifetime) = attribute else { return None };
            // The kernel rounds up.
            Some(Duration::from_secs(lifetime.ifa_valid.saturating_sub(1).into()))
        }))
    }

    /// Removes any floating IP from this machine.
    pub async fn remove() -> Result<(), LinkError> {
        with_netlink(async |handle| {
            for address in addresses(&handle).await?.into_iter().filter(is_floating) {
                match handle.address().del(address).execute().await {
                    // It has expired meanwhile.
                    Err(error) if link::is_errno(&error, Errno::ADDRNOTAVAIL) => {}
                    other => link::refused("remove", "the floating IP", other)?,
                }
            }
            Ok(())
        })
        .await
    }
}

async fn addresses(handle: &Handle) -> Result<Vec<AddressMessage>, LinkError> {
    let mut listing = handle.address().get();
    listing.message_mut().header.family = AddressFamily::Inet;
    request("list", "addresses", listing.execute().try_collect()).await
}

fn is_floating(address: &AddressMessage) -> bool {
    let is_label = |it: &_| matches!(it, AddressAttribute::Label(it) if it.ends_with(LABEL_SUFFIX));
    address.header.scope == AddressScope::Host && address.attributes.iter().any(is_label)
}

fn subnet(address: &AddressMessage) -> Option<Block> {
    let IpAddr::V4(ip) = local_address(address)? else { return None };
    Block::around(ip, address.header.prefix_len).ok()
}
