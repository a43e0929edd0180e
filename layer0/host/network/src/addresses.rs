//! The addresses of a host's jobs as they are stored, with what the firewall must know about each
//! job. [`host_job::AddressPool`] decides which job gets which address.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use host_api::{DatabaseServer, JobOwner};
use host_job::{AddressPool, AssignedAddress};
use kit_clock::Mono;
use kit_ids::{AppId, GroupId, JobId};
use serde::{Deserialize, Serialize};

use crate::groups::{Groups, NO_GROUP};
use crate::job::{Confinement, Endpoint, JobRequest, Partition};
use crate::policy::Policy;
use crate::subnet::Subnet;

/// A job's address and what the firewall must know of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub(crate) ip: Ipv4Addr,
    pub(crate) partition: Partition,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub(crate) app: Option<AppId>,
    /// `None` for the default team and for system jobs.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub(crate) team: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub(crate) app_group: Option<GroupId>,
    /// The number of its group, set by [`Addresses::number_groups`].
    #[serde(skip)]
    pub(crate) group: u32,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub(crate) allow: Vec<Endpoint>,
    /// Ports that jobs of partition `background` may reach.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub(crate) for_builds: Vec<u16>,
    /// Whether the job is a database server.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub(crate) database: bool,
    /// Set if the job is a team's database server.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub(crate) server: Option<DatabaseServer>,
    #[serde(skip_serializing_if = "Confinement::is_empty", default)]
    pub(crate) confinement: Confinement,
}

/// Every address of the subnet is in use or in quarantine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "no free address in {block}: {in_use} in use, {quarantined} in quarantine after a job of another app"
)]
pub struct NoAddress {
    pub block: String,
    /// Addresses that jobs have.
    pub in_use: usize,
    /// Addresses that become free after their quarantine.
    pub quarantined: usize,
}

/// The addresses of a host's jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredAddresses", into = "StoredAddresses")]
pub(crate) struct Addresses {
    pool: AddressPool,
    /// One lease for every job with an address.
    leases: BTreeMap<JobId, Lease>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct StoredAddresses {
    leases: BTreeMap<JobId, Lease>,
    resting: BTreeMap<Ipv4Addr, QuarantinedAddress>,
    last: Option<Ipv4Addr>,
}

#[derive(Serialize, Deserialize)]
struct QuarantinedAddress {
    app: Option<AppId>,
}

impl From<StoredAddresses> for Addresses {
    fn from(StoredAddresses { leases, resting, last }: StoredAddresses) -> Self {
        let held = |lease: &Lease| AssignedAddress { ip: lease.ip, app: lease.app.clone() };
        let held = leases.iter().map(|(job, lease)| (job.clone(), held(lease)));
        let resting = resting.into_iter().map(|(ip, rest)| (ip, rest.app));
        let pool = AddressPool::read(held, resting, last);
        Self { pool, leases }
    }
}

impl From<Addresses> for StoredAddresses {
    fn from(Addresses { pool, leases }: Addresses) -> Self {
        let resting = pool
            .quarantined()
            .map(|(ip, app)| (ip, QuarantinedAddress { app: app.cloned() }))
            .collect();
        Self { leases, resting, last: pool.last() }
    }
}

impl Addresses {
    pub(crate) fn leases(&self) -> &BTreeMap<JobId, Lease> {
        &self.leases
    }

    /// Returns the job's lease, or assigns it the next free address after the last one.
    pub(crate) fn lease(
        &mut self,
        request: &JobRequest,
        subnet: Subnet,
        quarantine: Duration,
        now: Mono,
    ) -> Result<Lease, NoAddress> {
        if let Some(lease) = self.leases.get(&request.job) {
            return Ok(lease.clone());
        }
        let (job, app) = (&request.job, request.app.clone());
        let ip = self.pool.assign(job, app.as_ref(), subnet.job_addresses(), quarantine, now);
        let ip = ip.map_err(|full| NoAddress {
            block: subnet.block().to_string(),
            in_use: full.in_use,
            quarantined: full.quarantined,
        })?;
        let allow = request.allow.iter().copied().collect();
        let for_builds = request.for_builds.iter().copied().collect();
        let JobRequest { partition, database, .. } = *request;
        let lease = Lease {
            ip,
            partition,
            app,
            team: request.team.clone(),
            app_group: request.app_group.clone(),
            group: NO_GROUP,
            allow,
            for_builds,
            database,
            server: request.server.clone(),
            confinement: request.confinement.clone(),
        };
        self.leases.insert(job.clone(), lease.clone());
        Ok(lease)
    }

    /// Replaces what a job may reach beyond its partition; returns the lease before and after.
    pub(crate) fn allow(&mut self, job: &JobId, allow: Vec<Endpoint>) -> Option<(Lease, Lease)> {
        let lease = self.leases.get_mut(job)?;
        let before = lease.clone();
        lease.allow = allow;
        Some((before, lease.clone()))
    }

    /// Sets a job's confinement; true if it had another one.
    pub(crate) fn set_confinement(&mut self, job: &JobId, wanted: &Confinement) -> bool {
        let lease = self.leases.get_mut(job).filter(|lease| lease.confinement != *wanted);
        lease.map(|lease| lease.confinement.clone_from(wanted)).is_some()
    }

    /// Gives every lease the number of its group.
    pub(crate) fn number_groups(&mut self, groups: &mut Groups, policy: Policy) {
        for lease in self.leases.values_mut().filter(|it| it.partition != Partition::System) {
            let (team, app_group) = (lease.team.clone(), lease.app_group.clone());
            let owner = JobOwner { team, app: lease.app.clone(), app_group };
            lease.group = groups.number(policy, owner);
        }
    }

    /// Releases a job's address, whose quarantine starts now.
    pub(crate) fn release(&mut self, job: &JobId, now: Mono) -> Option<Lease> {
        self.pool.release(job, now);
        self.leases.remove(job)
    }

    /// Starts every quarantine that is not over again.
    pub(crate) fn restart_quarantine(&mut self, quarantine: Duration, now: Mono) {
        self.pool.restart_quarantine(quarantine, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUARANTINE: Duration = Duration::from_secs(60);

    fn at(seconds: u64) -> Mono {
        Mono::from_origin(Duration::from_secs(seconds))
    }

    fn request(number: usize, owner: u8) -> JobRequest {
        let app = format!("00000000-0000-4000-8000-0000000000{owner:02x}").parse().unwrap();
        let job = format!("host1-{number}").parse().unwrap();
        JobRequest::new(job, Partition::User).of_app(app)
    }

    #[test]
    fn a_full_subnet_is_an_error_and_its_first_and_last_address_are_not_used() {
        let (mut addresses, subnet) = (Addresses::default(), "10.0.0.1/29".parse().unwrap());
        let given: Vec<_> = (0..5)
            .map(|n| {
                addresses.lease(&request(n, 1), subnet, QUARANTINE, at(0)).unwrap().ip.octets()[3]
            })
            .collect();
        assert_eq!(given, [2, 3, 4, 5, 6]);
        let full = addresses.lease(&request(9, 1), subnet, QUARANTINE, at(0)).unwrap_err();
        assert_eq!(
            full.to_string(),
            "no free address in 10.0.0.0/29: 5 in use, 0 in quarantine after a job of another app"
        );
    }

    #[test]
    fn records_of_an_earlier_version_are_read() {
        let subnet = "10.0.0.1/30".parse().unwrap();
        let written = r#"{
            "leases": {},
            "resting": {"10.0.0.2": {"app": "00000000-0000-4000-8000-000000000001"}},
            "last": "10.0.0.2"
        }"#;
        let mut addresses: Addresses = serde_json::from_str(written).unwrap();
        let again = serde_json::to_value(&addresses).unwrap();
        assert_eq!(again, serde_json::from_str::<serde_json::Value>(written).unwrap());
        assert!(addresses.lease(&request(2, 2), subnet, QUARANTINE, at(1)).is_err());
        assert!(
            addresses.lease(&request(2, 2), subnet, QUARANTINE, at(60)).is_err(),
            "its quarantine began at 1"
        );
        let lease = addresses.lease(&request(2, 2), subnet, QUARANTINE, at(61)).unwrap();
        let written = serde_json::to_string(&addresses).unwrap();
        let mut addresses: Addresses = serde_json::from_str(&written).unwrap();
        assert_eq!(addresses.lease(&request(2, 2), subnet, QUARANTINE, at(0)).unwrap(), lease);
        assert!(addresses.lease(&request(3, 3), subnet, QUARANTINE, at(0)).is_err());
    }
}
