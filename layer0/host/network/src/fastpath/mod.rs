//! The fast path between jobs: a BPF program at each job's link sends packets directly to the link
//! of the destination, past bridge, routing table, connection tracking and firewall. ADR 10
//! explains why.
//!
//! Connection tracking does not see such a flow, so either all its packets in both directions take
//! the fast path, or none. The decision depends only on the packet's addresses, ports and DSCP
//! mark. The programs are generated from the firewall's own table ([`crate::policy`]): the fast path
//! is for flows of which the firewall would let through every packet, whichever side opened the
//! connection.
//!
//! All other packets take the slow path, and so do all packets if the kernel does not support the
//! programs.

mod code;
mod tables;

use std::error::Error;
use std::net::Ipv4Addr;
use std::sync::Once;

use kit_bpf::Program;
use rtnetlink::Handle;

use crate::addresses::Lease;
use crate::config::Config;
use crate::link::{self, LinkError};
use crate::names::VethPrefix;
use crate::overlay::Overlay;
use crate::subnet::Subnet;

use tables::{Tables, Tunnel};

/// The fast path of a host. Its functions do not fail: they log a warning, and packets take the
/// slow path.
#[derive(Debug)]
pub(crate) struct FastPath {
    /// `None` if the kernel does not support it, or if it is switched off.
    tables: Option<Tables>,
    veth_prefix: VethPrefix,
    warned: Once,
}

impl FastPath {
    /// Loads the programs. Their maps are empty, and they are not attached yet.
    pub(crate) fn open(config: &Config) -> Self {
        let (veth_prefix, warned) = (config.veth_prefix.clone(), Once::new());
        let mut all = Self { tables: None, veth_prefix, warned };
        if config.fast_path {
            match Tables::load(config) {
                Ok(tables) => all.tables = Some(tables),
                Err(error) => all.warn_once(&error),
            }
        }
        all
    }

    /// Replaces the programs of an earlier daemon, whose maps cannot be changed any more, or
    /// removes them.
    pub(crate) async fn take_over(
        &self,
        leases: &[Lease],
        overlay: Option<&Overlay>,
        subnet: Option<Subnet>,
    ) {
        if self.add(leases).await {
            self.update_tunnel(overlay, subnet).await;
            return;
        }
        let jobs = leases.iter().map(|lease| link::veth_name(&self.veth_prefix, lease.ip));
        let tunnel = overlay.and_then(Overlay::device);
        let removed = link::with_netlink(async |handle| {
            for name in jobs.chain(tunnel) {
                if let Some(index) = link::find_index(&handle, &name).await? {
                    link::detach_program(&handle, index).await?;
                }
            }
            Ok(())
        });
        if let Err(error) = removed.await {
            tracing::warn!(%error, "cannot remove the fast path of an earlier daemon");
        }
    }

    /// Adds jobs whose links exist. True if the fast path works: then no program of an earlier
    /// daemon is left at their links.
    pub(crate) async fn add(&self, leases: &[Lease]) -> bool {
        let Some(tables) = &self.tables else { return false };
        let added = self.attach(tables, leases).await;
        if let Err(error) = &added {
            self.warn_once(error);
            // Some links may have no program: no job uses the fast path then.
            for lease in leases {
                self.remove(lease.ip);
            }
        }
        added.is_ok()
    }

    /// All jobs are in the map before the first program is attached, so that packets between two
    /// jobs take the same path in both directions.
    async fn attach(&self, tables: &Tables, leases: &[Lease]) -> Result<(), LinkError> {
        link::with_netlink(async |handle| {
            let mut links = Vec::new();
            for lease in leases {
                let name = link::veth_name(&self.veth_prefix, lease.ip);
                links.extend(link::find_index(&handle, &name).await?.map(|index| (lease, index)));
            }
            for (lease, index) in &links {
                // The programs know only partitions, and would let a confined job reach databases.
                self.warn_if_failed(match lease.confinement.is_confined {
                    true => tables.remove(lease.ip),
                    false => tables.put(lease.ip, *index, lease.partition, lease.group),
                });
            }
            for (lease, index) in links {
                // A job whose link has no program must not be in the map.
                if let Err(error) = replace(&handle, index, &tables.from_job).await {
                    self.warn_once(&error);
                    self.remove(lease.ip);
                }
            }
            Ok(())
        })
        .await
    }

    /// Removes a job. To be called before its link is deleted.
    pub(crate) fn remove(&self, ip: Ipv4Addr) {
        self.warn_if_failed(self.tables.as_ref().map_or(Ok(()), |tables| tables.remove(ip)));
    }

    /// Looks for the tunnel device, which the overlay creates and may create again.
    pub(crate) async fn update_tunnel(&self, overlay: Option<&Overlay>, subnet: Option<Subnet>) {
        let Some(tables) = &self.tables else { return };
        match self.tunnel(tables, overlay, subnet).await {
            Ok(tunnel) => self.warn_if_failed(tables.set_tunnel(tunnel)),
            // An error does not mean that the device is gone: the map stays as it is until the next
            // call.
            Err(error) => self.warn_once(&error),
        }
    }

    async fn tunnel(
        &self,
        tables: &Tables,
        overlay: Option<&Overlay>,
        subnet: Option<Subnet>,
    ) -> Result<Option<Tunnel>, LinkError> {
        let Some((overlay, subnet)) = overlay.zip(subnet) else { return Ok(None) };
        let Some(device) = overlay.device() else { return Ok(None) };
        let (network, own) = (overlay.network, subnet.block());
        link::with_netlink(async |handle| {
            let Some(link) = link::find_index(&handle, &device).await? else { return Ok(None) };
            if !tables.has_tunnel(link) {
                replace(&handle, link, &tables.from_tunnel).await?;
            }
            Ok(Some(Tunnel { link, network, own }))
        })
        .await
    }

    fn warn_if_failed<E: Error + 'static>(&self, done: Result<(), E>) {
        if let Err(error) = done {
            self.warn_once(&error);
        }
    }

    /// Logs an error once, because it is the same for every job.
    fn warn_once(&self, error: &(dyn Error + 'static)) {
        self.warned.call_once(|| {
            tracing::warn!(
                error,
                "packets between jobs take the slow path through bridge and firewall"
            );
        });
    }
}

/// Attaches the program to a link. If that fails, the program of an earlier daemon is removed.
async fn replace(handle: &Handle, index: u32, by: &Program) -> Result<(), LinkError> {
    let decided = link::attach_program(handle, index, by).await;
    if decided.is_err() {
        link::detach_program(handle, index).await?;
    }
    decided
}

#[cfg(test)]
mod tests;
