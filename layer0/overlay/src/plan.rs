//! The configuration of the kernel and of the host daemon, computed from the leases.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use host_api::OverlayConfig;
use netplan::{BackendKind, Block, KernelTables, Route, device_address};

use crate::entries::KernelConfig;
use crate::registry::{Registry, RegistryError};
use crate::tunnel::{OVERHEAD, Tunnel};

/// The configuration that connects this host to others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OverlayPlan {
    pub(crate) kernel: KernelConfig,
    /// The host daemon's part, from which it makes firewall rules.
    pub(crate) overlay: OverlayConfig,
}

impl OverlayPlan {
    /// Computes the configuration for the host `own_ip` with the subnet `subnet` and the jobs' MTU
    /// `mtu`.
    pub(crate) fn of(
        registry: &Registry,
        own_ip: Ipv4Addr,
        subnet: Block,
        mtu: u32,
    ) -> Result<Self, RegistryError> {
        let (kind, network) = (registry.backend()?, registry.config()?.network());
        let (tunnel, leases) = (registry.tunnel()?, registry.leases());
        let device = Tunnel {
            vni: tunnel.vni,
            port: tunnel.port,
            local: own_ip,
            mtu,
            address: device_address(network, subnet),
        };
        let has_tunnel = kind == BackendKind::Vxlan;
        let kernel = KernelConfig {
            vni: tunnel.vni,
            tunnel: has_tunnel.then_some(device),
            tables: KernelTables::of(&leases, own_ip, kind),
        };
        let hosts: BTreeSet<_> = leases.values().map(|lease| lease.public_ip).collect();
        let overlay = OverlayConfig {
            network: network.to_string(),
            backend: kind.as_str().to_owned(),
            vni: if has_tunnel { tunnel.vni } else { 0 },
            port: if has_tunnel { tunnel.port } else { 0 },
            hosts: hosts.into_iter().filter(|ip| !ip.is_unspecified()).collect(),
        };
        Ok(Self { kernel, overlay })
    }

    /// Address of the tunnel device, if there is one.
    pub(crate) fn tunnel_ip(&self) -> Option<Ipv4Addr> {
        self.kernel.tunnel.as_ref().map(|tunnel| tunnel.address.0)
    }
}

/// The backend for a cluster with this number of hosts. The stored backend stays, with one
/// exception: `alloc` as the default changes to `vxlan` with the second host, because it does not
/// connect hosts.
pub(crate) fn backend(
    stored: BackendKind,
    configured: Option<BackendKind>,
    hosts: usize,
) -> BackendKind {
    match (stored, configured) {
        (BackendKind::Alloc, None) if hosts > 1 => BackendKind::Vxlan,
        (BackendKind::Alloc | BackendKind::HostGw | BackendKind::Vxlan, _) => stored,
    }
}

/// The jobs' MTU, where `uplink` is the MTU of the link to other hosts. It has space for the
/// tunnel's headers even before there is a tunnel, so that running jobs keep their MTU.
pub(crate) fn mtu(uplink: u32, stored: BackendKind, configured: Option<BackendKind>) -> u32 {
    match (stored, configured) {
        (BackendKind::Vxlan, _) | (BackendKind::Alloc, None) => uplink.saturating_sub(OVERHEAD),
        (BackendKind::HostGw, _) | (BackendKind::Alloc, Some(_)) => uplink,
    }
}

/// The error message for routes that the kernel refuses because it cannot reach their next hop.
pub(crate) fn unreachable_hosts(routes: &[Route]) -> Option<String> {
    let hosts: Vec<_> = routes.iter().map(|route| route.via.to_string()).collect();
    let list = hosts.join(", ");
    (!hosts.is_empty()).then(|| {
        format!(
            "host-gw: these hosts share no link with this host, so their jobs cannot be reached: {list}; a cluster across \
             links needs the backend vxlan"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use netplan::{Backend, ConfigInput, Lease};

    fn host(number: u8) -> Ipv4Addr {
        Ipv4Addr::new(192, 0, 2, number)
    }

    #[test]
    fn with_two_hosts_each_has_a_tunnel_and_knows_both() {
        let network = ConfigInput::of("100.100.0.0/16".parse().unwrap());
        let mut registry = Registry::new(network, BackendKind::Vxlan);
        for number in [10, 11] {
            let backend = Backend::of(BackendKind::Vxlan, host(number));
            let lease = Lease { public_ip: host(number), http_port: 5002, backend, seen: None };
            let subnet = format!("100.100.{number}.0/24").parse().unwrap();
            registry.put(subnet, &lease).unwrap();
        }
        let subnet = "100.100.10.0/24".parse().unwrap();
        let plan = OverlayPlan::of(&registry, host(10), subnet, 1450).unwrap();
        assert_eq!(plan.overlay.hosts, [host(10), host(11)]);
        assert_eq!((plan.overlay.vni, plan.overlay.port), (1, 8472));
        assert_eq!(plan.kernel.tables.routes.len(), 1);
        assert_eq!(plan.tunnel_ip(), Some("100.100.10.0".parse().unwrap()));
        registry.set_backend(BackendKind::Alloc);
        let plan = OverlayPlan::of(&registry, host(10), subnet, 1450).unwrap();
        assert_eq!(plan.kernel, KernelConfig { vni: 1, ..KernelConfig::default() });
        assert_eq!(plan.tunnel_ip(), None);
    }

    #[test]
    fn a_cluster_without_a_configured_backend_gets_a_tunnel_with_its_second_host() {
        use BackendKind::{Alloc, HostGw, Vxlan};
        for (stored, configured, hosts, backend_then, mtu_then) in [
            (Alloc, None, 1, Alloc, 1450),
            (Alloc, None, 2, Vxlan, 1450),
            (Alloc, Some(Alloc), 2, Alloc, 1500),
            (Vxlan, Some(Alloc), 1, Vxlan, 1450),
            (HostGw, None, 3, HostGw, 1500),
        ] {
            assert_eq!(backend(stored, configured, hosts), backend_then);
            assert_eq!(mtu(1500, stored, configured), mtu_then, "{stored:?} {configured:?}");
        }
    }
}
