//! The floating IP: an address that one of several hosts holds at a time. An extension.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use kit_http::{ClientError, Ignored};
use serde::{Deserialize, Serialize};

use crate::HostClient;

/// The path at which a router reports whether its host should get requests.
pub const HEALTH_CHECK_PATH: &str = "/.well-known/flynn/health";

const MAX_HOSTS: usize = 9;
const MAX_PORTS: usize = 32;
const MAX_INTERFACE_NAME: usize = 15;
const MAX_HOOK_PATH: usize = 1024;

/// The configuration of a floating IP.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FloatingIp {
    pub address: Ipv4Addr,
    /// The external IPs of the hosts that may hold the address. They elect the holder.
    pub hosts: BTreeSet<Ipv4Addr>,
    /// The TCP ports that are open besides the router's default ones. The health check uses the first.
    pub ports: Vec<u16>,
    /// The network interface. By default, the one whose subnet contains the address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interface: Option<String>,
    /// An executable on each of the hosts that routes the address to that host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hook: Option<String>,
}

impl FloatingIp {
    /// Checks what does not depend on a host. The error is a field's name and what is wrong with it.
    pub fn validate(&self) -> Result<(), (&'static str, String)> {
        let Self { address, hosts, ports, interface, hook } = self;
        if matches!(address.octets()[0], 0 | 127 | 224..) || address.is_link_local() {
            return Err(("address", format!("must be a routable unicast address, not {address}")));
        }
        if hosts.contains(address) {
            return Err(("address", format!("must not be a host's own address, as {address} is")));
        }
        if !(1..=MAX_HOSTS).contains(&hosts.len()) {
            return Err(("hosts", format!("must be 1 to {MAX_HOSTS} addresses")));
        }
        if !(1..=MAX_PORTS).contains(&ports.len()) || ports.contains(&0) {
            return Err(("ports", format!("must be 1 to {MAX_PORTS} port numbers above 0")));
        }
        if interface.as_ref().is_some_and(|name| {
            !(1..=MAX_INTERFACE_NAME).contains(&name.len())
                || !name.bytes().all(|byte| byte.is_ascii_graphic())
        }) {
            return Err(("interface", "must be the name of a network interface".to_owned()));
        }
        if hook.as_ref().is_some_and(|path| !path.starts_with('/') || path.len() > MAX_HOOK_PATH) {
            return Err(("hook", "must be an absolute path".to_owned()));
        }
        Ok(())
    }
}

/// The body of `PUT /host/floating-ip`. A host keeps the greater of two settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FloatingIpSetting {
    /// Increases with every change, including a removal.
    pub generation: u64,
    pub floating_ip: Option<FloatingIp>,
}

/// The response of `GET /host/floating-ip`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FloatingIpStatus {
    pub setting: FloatingIpSetting,
    /// Whether this host holds the address.
    pub holding: bool,
    /// Why this host cannot serve the address: its router, its network interface or its hook.
    pub problem: Option<String>,
}

impl HostClient {
    /// The host's view of the floating IP.
    pub async fn floating_ip(&self) -> Result<FloatingIpStatus, ClientError> {
        self.http().get_json("/host/floating-ip").await
    }

    /// Stores a setting. A `conflict` says that the host has a newer one.
    pub async fn set_floating_ip(&self, setting: &FloatingIpSetting) -> Result<(), ClientError> {
        self.http().put_json::<_, Ignored>("/host/floating-ip", setting).await.map(drop)
    }

    /// Checks that the host could hold a floating IP, and with `probe`, that no other machine uses the address. A
    /// `conflict` gives the reason.
    pub async fn check_floating_ip(&self, ip: &FloatingIp, probe: bool) -> Result<(), ClientError> {
        let path = format!("/host/floating-ip/check?probe={probe}");
        self.http().post_json::<_, Ignored>(&path, ip).await.map(drop)
    }
}
