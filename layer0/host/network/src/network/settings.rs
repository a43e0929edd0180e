//! Applies and repairs the kernel settings of the machine and of its links.

use std::io;

use super::{Network, NetworkError};
use crate::link::{self, LinkError};
use crate::overlay::Overlay;
use crate::state_file::NetworkState;
use crate::sysctl::{self, Scope};

impl Network {
    /// Repairs the kernel settings and the bridge's address if another program has changed them. To be called every
    /// few seconds.
    pub async fn keep_settings(&self) -> Result<(), NetworkError> {
        self.repairs.keep(Scope::Limit, "");
        let state = self.state.lock().await;
        let Some(subnet) = state.subnet else { return Ok(()) };
        // The settings that need no netlink request are repaired even if that fails.
        let uplinks = self.uplinks().await;
        for (scope, link) in self.scopes(&state, uplinks.as_deref().unwrap_or_default()) {
            self.repairs.keep(scope, &link);
        }
        uplinks?;
        // A network manager removes the address if one of its patterns matches the bridge.
        link::with_netlink(async |handle| {
            if link::with_address(&handle, subnet.bridge_ip()).await?.is_none()
                && link::exists(&handle, self.config.bridge.as_str()).await?
            {
                link::ensure_bridge(&handle, &self.config, subnet, state.mtu).await?;
                tracing::warn!("restored the bridge's address, which another program had removed");
            }
            Ok(())
        })
        .await?;
        Ok(())
    }

    pub(super) async fn apply_settings(&self, state: &NetworkState) -> Result<(), NetworkError> {
        let scopes = self.scopes(state, &self.uplinks().await?);
        let applied: io::Result<()> =
            scopes.iter().try_for_each(|(scope, link)| sysctl::set(*scope, link));
        applied.map_err(super::io_error("change a kernel setting"))
    }

    /// The machine comes first, because a change of `ip_forward` also changes every link.
    fn scopes(&self, state: &NetworkState, uplinks: &[String]) -> Vec<(Scope, String)> {
        let bridge = self.config.bridge.to_string();
        let wireguard = self.tunnel.lock().as_ref().map(|tunnel| tunnel.device.clone());
        let vxlan = state.overlay.as_ref().and_then(Overlay::device);
        let mut all = vec![(Scope::Machine, String::new()), (Scope::Bridge, bridge.clone())];
        let routed = uplinks.iter().cloned().chain([bridge]).chain(vxlan).chain(wireguard.clone());
        all.extend(routed.map(|link| (Scope::Routed, link)));
        let leases = state.addresses.leases().values();
        let ports = leases.map(|lease| link::veth_name(&self.config.veth_prefix, lease.ip));
        all.extend(ports.chain(wireguard).map(|link| (Scope::Unaddressed, link)));
        all
    }

    /// The links to other hosts and to the internet.
    async fn uplinks(&self) -> Result<Vec<String>, LinkError> {
        let mut addresses = vec![self.config.external_ip];
        addresses.extend(crate::outward_address().ok().filter(|it| *it != self.config.external_ip));
        addresses.retain(|address| !address.is_loopback());
        link::with_netlink(async |handle| {
            let mut names = Vec::new();
            for address in addresses {
                names.extend(link::with_address(&handle, address).await?.map(|(name, _)| name));
            }
            Ok(names)
        })
        .await
    }
}
