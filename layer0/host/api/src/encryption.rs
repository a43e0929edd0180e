//! WireGuard between hosts (docs/adr/0048-wireguard.md): modes, status, and the client's methods.

use std::fmt;
use std::net::Ipv4Addr;

use kit_http::{ClientError, Request};
use serde::{Deserialize, Serialize};

use crate::{HostClient, Peer, PeerList};

/// The default UDP port of WireGuard on a host.
pub const WIREGUARD_PORT: u16 = 1115;
/// The smallest MTU of the WireGuard device.
pub const MIN_WIREGUARD_MTU: u32 = 1280;

/// How a host uses WireGuard. Hosts in neighboring modes can reach each other, so a cluster switches without
/// losing packets if all hosts finish one step before any takes the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EncryptionMode {
    /// The host has no device, no key and no peers.
    #[default]
    Off,
    /// It accepts encrypted and unencrypted traffic, and sends unencrypted.
    Prepared,
    /// It accepts both, and encrypts what it sends to its peers.
    Sending,
    /// It neither sends nor accepts unencrypted traffic on internal ports.
    Required,
}

impl fmt::Display for EncryptionMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Off => "off",
            Self::Prepared => "prepared",
            Self::Sending => "sending",
            Self::Required => "required",
        })
    }
}

/// The body of `PUT /host/encryption`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EncryptionChange {
    pub mode: EncryptionMode,
}

/// The response to `GET /host/encryption`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EncryptionStatus {
    pub mode: EncryptionMode,
    /// Why this host cannot use WireGuard, with the next step.
    pub unsupported: Option<String>,
    /// Why the device or its routes do not work, although the mode is not `off`.
    pub problem: Option<String>,
    /// Whether the device is wireguard-go's and not the kernel's.
    pub userspace: bool,
    /// This host's entry for the others. None while the mode is `off`.
    pub own: Option<Peer>,
    /// The device's MTU, which is the smallest of all hosts. None while the mode is `off`.
    pub mtu: Option<u32>,
    /// All hosts except this one.
    pub peers: Vec<PeerStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    pub peer: Peer,
    /// Seconds since the last handshake, if there was one. A working tunnel has one about every two minutes.
    pub handshake_age: Option<u64>,
}

/// What packets of several sizes through the tunnel to one peer showed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerProbe {
    pub address: Ipv4Addr,
    /// The device's MTU, and the size of the largest packet that was sent.
    pub mtu: u32,
    /// The largest packet that got a reply. None if the peer is unreachable; less than `mtu` if the MTU is too large.
    pub largest_packet: Option<u32>,
}

/// The identity that `flynn-host join` leaves in the data directory. The daemon imports and deletes it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptionSeed {
    pub mode: EncryptionMode,
    pub private_key: String,
    /// Includes the new host.
    pub peers: PeerList,
}

impl EncryptionSeed {
    /// The file's path in the data directory.
    pub const FILE: &str = "wireguard-join.json";
}

impl fmt::Debug for EncryptionSeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EncryptionSeed").field("mode", &self.mode).finish_non_exhaustive()
    }
}

impl HostClient {
    pub async fn encryption(&self) -> Result<EncryptionStatus, ClientError> {
        self.http().get_json("/host/encryption").await
    }

    /// Sets this host's mode. Leaving `off` creates a new key. A `conflict` says why the host cannot use WireGuard.
    pub async fn set_encryption(
        &self,
        mode: EncryptionMode,
    ) -> Result<EncryptionStatus, ClientError> {
        self.http().put_json("/host/encryption", &EncryptionChange { mode }).await
    }

    /// Merges a list into the host's, and returns the result. A `conflict` says that the mode is `off`.
    pub async fn merge_peers(&self, peers: &PeerList) -> Result<PeerList, ClientError> {
        self.http().post_json("/host/encryption/peers", peers).await
    }

    /// Probes the tunnel to every peer, in at most 3 s. Empty while the mode is `off`.
    pub async fn probe_peers(&self) -> Result<Vec<PeerProbe>, ClientError> {
        self.http().call(Request::new(http::Method::POST, "/host/encryption/probe")).await
    }
}
