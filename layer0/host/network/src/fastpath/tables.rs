//! The loaded BPF programs and their maps: which job is behind which link, and the tunnel.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU32, Ordering};

use kit_bpf::{AssembleError, BpfError, Kind, Map, Program};
use netplan::Block;

use crate::config::Config;
use crate::job::Partition;
use crate::ruleset::label;

use super::code;

/// Capacity of the map of jobs.
const MAX_JOBS: u32 = 1 << 16;

/// Both programs with their maps.
#[derive(Debug)]
pub(super) struct Tables {
    /// Maps a job's address to `{u32 link, u32 mark, u32 group}`.
    jobs: Map,
    /// Maps 0 to the [`Tunnel`], if there is one.
    tunnel: Map,
    /// Index of the tunnel device in the map, or 0.
    link: AtomicU32,
    /// Decides about packets that a job sends.
    pub(super) from_job: Program,
    /// Decides about packets that arrive through the tunnel.
    pub(super) from_tunnel: Program,
}

/// The tunnel to other hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tunnel {
    /// Index of the tunnel device.
    pub(super) link: u32,
    /// The network that contains all hosts' subnets.
    pub(super) network: Block,
    /// The subnet of this host.
    pub(super) own: Block,
}

/// Why there is no fast path on this host.
#[derive(Debug, thiserror::Error)]
pub(super) enum FastPathError {
    /// The kernel refused a map or a program.
    #[error(transparent)]
    Kernel(#[from] BpfError),
    /// A program could not be assembled.
    #[error(transparent)]
    Code(#[from] AssembleError),
}

impl Tables {
    /// Loads both programs with empty maps.
    pub(super) fn load(config: &Config) -> Result<Self, FastPathError> {
        let (jobs, tunnel) = (Map::new(4, 12, MAX_JOBS)?, Map::new(4, 20, 1)?);
        let (policy, ports) = (config.policy(), &config.database_ports);
        let from_job = code::from_job(&jobs, &tunnel, policy, ports)?;
        let from_tunnel = code::from_tunnel(&jobs, &tunnel, policy, ports)?;
        let from_job = Program::load(Kind::Packets, "flynn_job", &from_job)?;
        let from_tunnel = Program::load(Kind::Packets, "flynn_tunnel", &from_tunnel)?;
        Ok(Self { jobs, tunnel, link: AtomicU32::new(0), from_job, from_tunnel })
    }

    /// Adds the job with this address, whose link has the program.
    pub(super) fn put(
        &self,
        ip: Ipv4Addr,
        link: u32,
        of: Partition,
        group: u32,
    ) -> Result<(), BpfError> {
        let value = [link, class(of), group].map(u32::to_ne_bytes).concat();
        self.jobs.set(&ip.octets(), &value)
    }

    /// Removes the job with this address.
    pub(super) fn remove(&self, ip: Ipv4Addr) -> Result<(), BpfError> {
        self.jobs.remove(&ip.octets())
    }

    /// Sets the tunnel, whose device has the program, or removes it.
    pub(super) fn set_tunnel(&self, tunnel: Option<Tunnel>) -> Result<(), BpfError> {
        let Some(tunnel) = tunnel else {
            self.link.store(0, Ordering::Relaxed);
            return self.tunnel.remove(&[0; 4]);
        };
        let block = |block: Block| [block.first(), block.netmask()].map(|ip| ip.octets());
        let [network, own] = [tunnel.network, tunnel.own].map(block);
        let value = [network, own].concat().concat();
        self.tunnel.set(&[0; 4], &[&value[..], &tunnel.link.to_ne_bytes()].concat())?;
        self.link.store(tunnel.link, Ordering::Relaxed);
        Ok(())
    }

    /// Whether the map contains this tunnel device.
    pub(super) fn has_tunnel(&self, link: u32) -> bool {
        self.link.load(Ordering::Relaxed) == link
    }
}

/// The DSCP mark of a partition as it is in a packet, above the two bits of ECN.
pub(super) fn class(partition: Partition) -> u32 {
    u32::from(match partition {
        Partition::User => label::USER,
        Partition::Background => label::BACKGROUND,
        Partition::System => label::SYSTEM,
    }) << 2
}
