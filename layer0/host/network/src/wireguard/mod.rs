//! WireGuard between hosts (docs/adr/0048-wireguard.md): its settings, and what is stored of it.

pub(crate) mod device;
pub(crate) mod probe;
pub(crate) mod routing;
pub(crate) mod rules;

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::{fmt, io};

use host_api::{EncryptionMode, MIN_WIREGUARD_MTU, Peer, PeerList, PublicKey};
use serde::{Deserialize, Serialize};

use crate::link::{self, LinkError};
use crate::names::DeviceName;
use crate::network::NetworkError;

/// The mark of WireGuard's own packets, which must not be routed into the device.
const MARK: u32 = 1115;
/// The IPv6, UDP and WireGuard headers. IPv4 needs 20 bytes less, which leaves space for PPPoE.
const OVERHEAD: u32 = 80;
/// The headers that VXLAN adds to a job's packet.
const VXLAN_OVERHEAD: u32 = 50;
/// Jumbo frames. Only loopback has a larger MTU.
const MAX_LINK_MTU: u32 = 9000;
/// Not a part of `network.json`, because it has the private key.
const FILE: &str = "wireguard.json";

/// The settings of this host's WireGuard device.
#[derive(Clone, Debug)]
pub struct WireGuardConfig {
    /// The name that the device gets when encryption is turned on.
    pub device: DeviceName,
    /// The UDP port that it listens on.
    pub port: u16,
    /// The public address behind one-to-one NAT.
    pub endpoint: Option<Ipv4Addr>,
    /// Derived from the link's MTU when absent.
    pub mtu: Option<u32>,
    /// The program wireguard-go, which then creates the device instead of the kernel.
    pub userspace: Option<PathBuf>,
}

impl Default for WireGuardConfig {
    fn default() -> Self {
        let device = "flynnwg0".parse().expect("the default is a valid name");
        Self { device, port: host_api::WIREGUARD_PORT, endpoint: None, mtu: None, userspace: None }
    }
}

/// Why encryption was not changed, or does not work.
#[derive(Debug, thiserror::Error)]
pub enum EncryptionError {
    /// The cause and the next step. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Network(#[from] NetworkError),
    #[error(transparent)]
    Link(#[from] LinkError),
    /// A program failed, or a file could not be written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl WireGuardConfig {
    /// A new private key, and the entry of a host with this address for it. Fails if the machine cannot use WireGuard.
    pub async fn new_identity(&self, address: Ipv4Addr) -> Result<(String, Peer), EncryptionError> {
        device::check_support(self).await?;
        let private_key = device::generate_key().await?;
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        let version = u64::try_from(now.as_millis()).unwrap_or_default();
        let own = self.describe(address, device::public_key(&private_key).await?, version).await?;
        Ok((private_key, own))
    }

    pub(crate) async fn describe(
        &self,
        address: Ipv4Addr,
        public_key: PublicKey,
        version: u64,
    ) -> Result<Peer, EncryptionError> {
        let (_, link_mtu) = uplink(address).await?;
        let mtu = self.mtu.unwrap_or(link_mtu.min(MAX_LINK_MTU).saturating_sub(OVERHEAD));
        let endpoint = SocketAddrV4::new(self.endpoint.unwrap_or(address), self.port);
        Ok(Peer { address, public_key, endpoint, mtu: mtu.max(MIN_WIREGUARD_MTU), version })
    }
}

/// The name and the MTU of the link that has the host's address.
pub(crate) async fn uplink(address: Ipv4Addr) -> Result<(String, u32), EncryptionError> {
    let found = link::with_netlink(async |handle| link::with_address(&handle, address).await);
    found.await?.ok_or_else(|| {
        EncryptionError::Refused(format!(
            "no interface has the host's address {address}: behind NAT, set --external-ip to the private address \
             and --wireguard-endpoint to the public one"
        ))
    })
}

/// The contents of `wireguard.json`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct State {
    pub(crate) mode: EncryptionMode,
    pub(crate) private_key: String,
    /// This host's entry. It stays here when its key is revoked.
    pub(crate) own: Option<Peer>,
    pub(crate) list: PeerList,
    /// The device's name, from before it is created until it and its routes are removed.
    pub(crate) device: Option<String>,
    /// The link whose `rp_filter` was changed, and its earlier value.
    pub(crate) rp_filter: Option<(String, String)>,
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("State").field("mode", &self.mode).finish_non_exhaustive()
    }
}

impl State {
    /// A damaged file is an error, because the default would send clear text.
    pub(crate) fn load(dir: &Path) -> io::Result<Self> {
        match std::fs::read(dir.join(FILE)) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn save(&self, dir: &Path) -> io::Result<()> {
        let (path, text) = (dir.join(FILE), serde_json::to_vec_pretty(self)?);
        tokio::task::spawn_blocking(move || kit_atomic_file::replace(&path, &text, 0o600)).await?
    }

    /// The same host without a key and peers. Revoked keys stay revoked.
    pub(crate) fn turned_off(&self) -> Self {
        let list = PeerList { peers: Vec::new(), revoked: self.list.revoked.clone() };
        let (device, rp_filter) = (self.device.clone(), self.rp_filter.clone());
        Self { list, device, rp_filter, ..Self::default() }
    }

    /// All hosts except this one.
    pub(crate) fn peers(&self) -> Vec<&Peer> {
        let own = self.own.as_ref().map(|own| own.address);
        self.list.peers.iter().filter(|peer| Some(peer.address) != own).collect()
    }

    /// The smallest MTU of all hosts, because a packet must fit the links at both ends.
    pub(crate) fn mtu(&self) -> Option<u32> {
        let smallest =
            self.peers().iter().map(|peer| peer.mtu).fold(self.own.as_ref()?.mtu, u32::min);
        Some(smallest.max(MIN_WIREGUARD_MTU))
    }

    /// None while the mode is `off`.
    pub(crate) fn tunnel(&self) -> Option<Tunnel> {
        let (own, device) = (self.own.as_ref()?, self.device.clone()?);
        let (mode, mtu) = (self.mode, self.mtu()?);
        Some(Tunnel { mode, device, address: own.address, port: own.endpoint.port(), mtu })
    }
}

/// What the firewall and the routes need to know of the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tunnel {
    pub(crate) mode: EncryptionMode,
    pub(crate) device: String,
    /// This host's address in the cluster.
    pub(crate) address: Ipv4Addr,
    pub(crate) port: u16,
    pub(crate) mtu: u32,
}

impl Tunnel {
    /// The largest packet of a job that passes the overlay and the tunnel unfragmented.
    pub(crate) fn job_mtu(&self) -> u32 {
        self.mtu - VXLAN_OVERHEAD
    }
}
