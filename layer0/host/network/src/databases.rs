//! Which jobs may connect to the teams' database servers on this host (ADR 62). Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use host_api::{AttachedApps, JobOwner};
use kit_ids::JobId;

use crate::addresses::Lease;
use crate::job::Partition;

/// The address of a client, and the address and port of a server.
pub(crate) type DatabaseClients = BTreeSet<(Ipv4Addr, Ipv4Addr, u16)>;

/// What the daemon has learned from the controller and the other hosts, and the result that is in the kernel.
#[derive(Debug, Default)]
pub(crate) struct DatabaseAccess {
    pub(crate) attached: AttachedApps,
    pub(crate) remote_owners: Vec<(Ipv4Addr, JobOwner)>,
    pub(crate) loaded: DatabaseClients,
}

impl DatabaseAccess {
    /// A server's clients are the jobs of its team and those of the apps that its databases are attached to.
    pub(crate) fn clients(&self, leases: &BTreeMap<JobId, Lease>) -> DatabaseClients {
        let local = leases.values().filter(|lease| lease.partition != Partition::System);
        let local = local.filter(|lease| !lease.confinement.is_confined);
        let local = local.map(|lease| (lease.ip, &lease.team, &lease.app));
        let remote = self.remote_owners.iter().map(|(ip, owner)| (*ip, &owner.team, &owner.app));
        let jobs: Vec<_> = local.chain(remote).collect();
        let mut clients = DatabaseClients::new();
        for lease in leases.values() {
            let Some(server) = &lease.server else { continue };
            let attached = self.attached.get(&server.service);
            for (ip, team, app) in &jobs {
                let is_attached =
                    attached.zip(app.as_ref()).is_some_and(|(all, app)| all.contains(app));
                if **team == server.team || is_attached {
                    clients.insert((*ip, lease.ip, server.port));
                }
            }
        }
        clients
    }
}
