//! The interface to the jobs' network: `host_network` on a real host, a fake in tests.

use std::collections::BTreeSet;
use std::fmt;
use std::net::Ipv4Addr;

use async_trait::async_trait;
use host_api::{
    AttachedApps, EncryptionMode, EncryptionSeed, EncryptionStatus, JobOwner, NetworkConflict,
    PeerList, PeerProbe,
};
use host_network::{
    Block, Confinement, EncryptionError, FloatingPorts, JobNetwork, JobRequest, Network,
    NetworkError, Overlay, Restored, ShortNames, Subnet,
};
use kit_ids::JobId;

const NO_WIREGUARD: &str = "this network has no WireGuard";

/// What the daemon needs of a host's network; see [`Network`].
#[async_trait]
pub trait NetworkDriver: Send + Sync + fmt::Debug {
    /// Sets up the bridge with its address.
    async fn configure(&self, subnet: Subnet, mtu: u32) -> Result<(), NetworkError>;
    /// Gives a job an address and a namespace.
    async fn attach_job(&self, request: JobRequest) -> Result<JobNetwork, NetworkError>;
    /// Removes both; a job that has none is fine.
    async fn detach_job(&self, job: &JobId) -> Result<(), NetworkError>;
    /// Restores the confinement of a job that is already attached.
    async fn restore_confinement(&self, _: &JobId, _: &Confinement) -> Result<(), NetworkError> {
        Ok(())
    }
    /// Extends the quarantine of ended jobs' addresses.
    async fn extend_quarantine(&self) {}
    /// Keeps the networks of running jobs and removes all others.
    async fn restore(&self, running: &BTreeSet<JobId>) -> Result<Restored, NetworkError>;
    /// Prepares spare resources for the next job.
    async fn make_ready(&self) -> Result<(), NetworkError> {
        Ok(())
    }
    /// Sets which hosts may reach guarded ports.
    async fn set_known_hosts(&self, hosts: Vec<Ipv4Addr>) -> Result<(), NetworkError>;
    /// Sets the floating IP that this host may hold, and its open ports.
    async fn guard_floating_ip(&self, _: Option<FloatingPorts>) -> Result<(), NetworkError> {
        Ok(())
    }
    /// Makes the job network unreachable until the overlay is set.
    async fn guard_joined_network(&self, network: Block) -> Result<(), NetworkError>;
    /// Sets how other hosts' jobs are reached.
    async fn set_overlay(&self, overlay: Overlay) -> Result<(), NetworkError>;
    /// Whether the firewall needs the owners of jobs on other hosts.
    async fn needs_remote_owners(&self) -> bool {
        false
    }
    /// Sets the owners of jobs on other hosts, by address.
    async fn set_remote_owners(&self, _: Vec<(Ipv4Addr, JobOwner)>) -> Result<(), NetworkError> {
        Ok(())
    }
    /// Sets which apps may connect to the database servers of other teams.
    async fn set_attached_apps(&self, _: AttachedApps) -> Result<(), NetworkError> {
        Ok(())
    }
    /// Sets the jobs of all groups' short names.
    async fn set_short_names(&self, _: ShortNames) -> Result<(), NetworkError> {
        Ok(())
    }
    /// Looks for the tunnel device, which the overlay creates.
    async fn follow_tunnel(&self) {}
    /// Restores the firewall's rules if another program changed them; true if so.
    async fn keep_firewall(&self) -> Result<bool, NetworkError> {
        Ok(false)
    }
    /// Repairs the kernel settings that jobs depend on.
    async fn keep_settings(&self) -> Result<(), NetworkError> {
        Ok(())
    }
    /// Lets the traffic of jobs pass iptables.
    async fn keep_exceptions(&self) {}
    /// What in the machine's firewalls and routes conflicts with a job network and public ports.
    async fn conflicts(&self, _network: Option<Block>, _ports: &[u16]) -> Vec<NetworkConflict> {
        Vec::new()
    }
    /// The state of WireGuard.
    async fn encryption(&self) -> EncryptionStatus {
        EncryptionStatus {
            unsupported: Some(NO_WIREGUARD.to_owned()),
            ..EncryptionStatus::default()
        }
    }
    /// Sets how the host uses WireGuard.
    async fn set_encryption(&self, _: EncryptionMode) -> Result<(), EncryptionError> {
        Err(EncryptionError::Refused(NO_WIREGUARD.to_owned()))
    }
    /// The mode, and all hosts including this one.
    async fn peer_list(&self) -> (EncryptionMode, PeerList) {
        Default::default()
    }
    /// Merges a list into the host's, and returns the result.
    async fn merge_peers(&self, _: PeerList) -> Result<PeerList, EncryptionError> {
        Err(EncryptionError::Refused(NO_WIREGUARD.to_owned()))
    }
    /// Stores the identity that the host got when it joined.
    async fn import_seed(&self, _: EncryptionSeed) -> Result<(), EncryptionError> {
        Err(EncryptionError::Refused(NO_WIREGUARD.to_owned()))
    }
    /// Applies the stored state of WireGuard, and repairs it.
    async fn keep_encryption(&self) {}
    /// Probes the tunnel to all peers.
    async fn probe_peers(&self) -> Vec<PeerProbe> {
        Vec::new()
    }
}

#[async_trait]
impl NetworkDriver for Network {
    async fn configure(&self, subnet: Subnet, mtu: u32) -> Result<(), NetworkError> {
        Self::configure(self, subnet, mtu).await
    }
    async fn attach_job(&self, request: JobRequest) -> Result<JobNetwork, NetworkError> {
        Self::attach_job(self, request).await
    }
    async fn detach_job(&self, job: &JobId) -> Result<(), NetworkError> {
        Self::detach_job(self, job).await
    }
    async fn restore_confinement(&self, job: &JobId, to: &Confinement) -> Result<(), NetworkError> {
        Self::restore_confinement(self, job, to).await
    }
    async fn extend_quarantine(&self) {
        Self::extend_quarantine(self).await;
    }
    async fn restore(&self, running: &BTreeSet<JobId>) -> Result<Restored, NetworkError> {
        Self::restore(self, running).await
    }
    async fn make_ready(&self) -> Result<(), NetworkError> {
        Self::make_ready(self).await
    }
    async fn set_known_hosts(&self, hosts: Vec<Ipv4Addr>) -> Result<(), NetworkError> {
        Self::set_known_hosts(self, hosts).await
    }
    async fn guard_joined_network(&self, network: Block) -> Result<(), NetworkError> {
        Self::guard_joined_network(self, network).await
    }
    async fn set_overlay(&self, overlay: Overlay) -> Result<(), NetworkError> {
        Self::set_overlay(self, overlay).await
    }
    async fn guard_floating_ip(&self, ports: Option<FloatingPorts>) -> Result<(), NetworkError> {
        Self::guard_floating_ip(self, ports).await
    }
    async fn needs_remote_owners(&self) -> bool {
        Self::needs_remote_owners(self).await
    }
    async fn set_remote_owners(&self, all: Vec<(Ipv4Addr, JobOwner)>) -> Result<(), NetworkError> {
        Self::set_remote_owners(self, all).await
    }
    async fn set_attached_apps(&self, attached: AttachedApps) -> Result<(), NetworkError> {
        Self::set_attached_apps(self, attached).await
    }
    async fn set_short_names(&self, names: ShortNames) -> Result<(), NetworkError> {
        Self::set_short_names(self, names).await
    }
    async fn follow_tunnel(&self) {
        Self::follow_tunnel(self).await;
    }
    async fn keep_firewall(&self) -> Result<bool, NetworkError> {
        Self::keep_firewall(self).await
    }
    async fn keep_settings(&self) -> Result<(), NetworkError> {
        Self::keep_settings(self).await
    }
    async fn keep_exceptions(&self) {
        Self::keep_exceptions(self).await;
    }
    async fn conflicts(&self, network: Option<Block>, ports: &[u16]) -> Vec<NetworkConflict> {
        Self::conflicts(self, network, ports).await
    }
    async fn encryption(&self) -> EncryptionStatus {
        Self::encryption(self).await
    }
    async fn set_encryption(&self, mode: EncryptionMode) -> Result<(), EncryptionError> {
        Self::set_encryption(self, mode).await
    }
    async fn peer_list(&self) -> (EncryptionMode, PeerList) {
        Self::peer_list(self).await
    }
    async fn merge_peers(&self, list: PeerList) -> Result<PeerList, EncryptionError> {
        Self::merge_peers(self, list).await
    }
    async fn import_seed(&self, seed: EncryptionSeed) -> Result<(), EncryptionError> {
        Self::import_seed(self, seed).await
    }
    async fn keep_encryption(&self) {
        Self::keep_encryption(self).await;
    }
    async fn probe_peers(&self) -> Vec<PeerProbe> {
        Self::probe_peers(self).await
    }
}
