//! Which volumes a new job gets. A volume belongs to an app, a process type and a path, not to a release: a
//! job of the next release gets the volume of the previous release's job. A free volume pins a job to the
//! volume's host. A plan gives each volume to one job at most.
//!
//! System apps that run on every host are the exception: the new job runs beside the old one for a moment,
//! and their data can be rebuilt, so each release has volumes of its own.

use std::collections::{BTreeMap, BTreeSet};

use kit_ids::{AppId, HostId, JobId, VolumeId};

use crate::demand::ProcessDemand;
use crate::fleet::{Fleet, HostAvailability};
use crate::{
    Database, Job, JobState, ProcessName, Snapshot, Volume, VolumeRole, VolumeState, VolumeUse,
};

type TypeKey<'a> = (&'a AppId, &'a ProcessName);

/// A volume, and the job that uses it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredVolume<'a> {
    pub(crate) id: &'a VolumeId,
    pub(crate) volume: &'a Volume,
    pub(crate) holder: Option<&'a Job>,
    /// Its place in the chain of a replicated database.
    pub(crate) role: Option<VolumeRole>,
}

/// The volumes of a snapshot by process type, the most recently used first.
#[derive(Debug, Default)]
pub(crate) struct Volumes<'a> {
    by_type: BTreeMap<TypeKey<'a>, Vec<StoredVolume<'a>>>,
    databases: BTreeMap<TypeKey<'a>, &'a Database>,
    assigned: BTreeSet<&'a VolumeId>,
}

impl<'a> Volumes<'a> {
    pub(crate) fn new(snapshot: &'a Snapshot, fleet: &Fleet<'a>) -> Self {
        let holders = holders(snapshot);
        let databases = snapshot.databases.iter().map(|((app, name), found)| ((app, name), found));
        let mut volumes = Self { databases: databases.collect(), ..Self::default() };
        for (id, volume) in &snapshot.volumes {
            let holder = match &volume.state {
                VolumeState::Free => None,
                // Jobs on lost hosts are ignored; their data is still on the host's disk.
                VolumeState::InUse(_)
                    if fleet.availability(&volume.host) == HostAvailability::Lost =>
                {
                    None
                }
                VolumeState::InUse(job) => holders.get(job).copied(),
                VolumeState::Decommissioned => continue,
            };
            let key = (&volume.formation.app, &volume.process);
            let role = volumes.databases.get(&key).and_then(|found| found.roles.get(id)).copied();
            volumes.by_type.entry(key).or_default().push(StoredVolume { id, volume, holder, role });
        }
        for of_type in volumes.by_type.values_mut() {
            of_type.sort_by_key(|stored| std::cmp::Reverse(stored.volume.used));
        }
        volumes
    }

    /// All volumes of the type that are not decommissioned.
    pub(crate) fn all(&self, demand: ProcessDemand<'a>) -> &[StoredVolume<'a>] {
        self.by_type.get(&(&demand.key.app, demand.name)).map_or(&[][..], Vec::as_slice)
    }

    pub(crate) fn database(&self, demand: ProcessDemand<'a>) -> Option<&'a Database> {
        self.databases.get(&(&demand.key.app, demand.name)).copied()
    }

    pub(crate) fn role_of(&self, demand: ProcessDemand<'a>, job: &Job) -> Option<VolumeRole> {
        let held = |stored: &&StoredVolume<'a>| stored.holder.is_some_and(|it| it.id == job.id);
        self.all(demand).iter().filter(held).filter_map(|stored| stored.role).max()
    }

    /// The volumes that pin a job to their host: those of the type's first path that keeps data, on host `on`
    /// or on any host. Volumes in use by jobs of the same formation are left out.
    pub(crate) fn pinning(
        &self,
        demand: ProcessDemand<'a>,
        on: Option<&HostId>,
    ) -> Vec<StoredVolume<'a>> {
        let Some(first) = demand.process.volumes.iter().find(|need| !need.delete_on_stop) else {
            return Vec::new();
        };
        let mut found = self.of_type(demand, &first.path);
        found.retain(|stored| {
            let own = stored.holder.is_some_and(|job| job.formation.as_ref() == Some(demand.key));
            !own && on.is_none_or(|on| stored.volume.host == *on)
        });
        found
    }

    /// Assigns volumes to a job that goes to `host`: free ones there, else new ones.
    pub(crate) fn assign(&mut self, demand: ProcessDemand<'a>, host: &HostId) -> Vec<VolumeUse> {
        let mut uses = Vec::with_capacity(demand.process.volumes.len());
        for need in &demand.process.volumes {
            let found = self.of_type(demand, &need.path).into_iter();
            let found = found
                .filter(|_| !need.delete_on_stop)
                .find(|stored| stored.holder.is_none() && stored.volume.host == *host)
                .map(|stored| stored.id);
            self.assigned.extend(found);
            let (path, delete_on_stop) = (need.path.clone(), need.delete_on_stop);
            uses.push(VolumeUse { path, existing: found.cloned(), delete_on_stop });
        }
        uses
    }

    /// Reserves a volume for a job that has to wait for it.
    pub(crate) fn reserve(&mut self, id: &'a VolumeId) {
        self.assigned.insert(id);
    }

    /// Reserves free volumes for as many jobs as wait for their next try.
    pub(crate) fn reserve_for(
        &mut self,
        demand: ProcessDemand<'a>,
        jobs: usize,
        on: Option<&HostId>,
    ) {
        if jobs > 0 {
            let free =
                self.pinning(demand, on).into_iter().filter(|stored| stored.holder.is_none());
            self.assigned.extend(free.take(jobs).map(|stored| stored.id));
        }
    }

    /// The type's volumes for a path that this plan has not assigned yet, the best first: those that became free
    /// after the formation was scaled, then those in use, then older free ones; within each, the most recently
    /// used first. Those of running database servers come last: a deployment chooses which server stops, and frees its
    /// volume before it scales up. A free volume with every write of a database comes before all others.
    fn of_type(&self, demand: ProcessDemand<'a>, path: &str) -> Vec<StoredVolume<'a>> {
        let fits = |stored: &&StoredVolume<'a>| {
            stored.volume.path == path
                && !self.assigned.contains(stored.id)
                && (!demand.has_volumes_per_release() || stored.volume.formation == *demand.key)
        };
        let mut found: Vec<StoredVolume<'a>> =
            self.all(demand).iter().filter(fits).copied().collect();
        found.sort_by_key(|stored| match stored.holder {
            None if stored.volume.used >= demand.formation.scaled_at => 0,
            Some(job) if demand.process.replicated && job.state != JobState::Stopping => 3,
            Some(_) => 1,
            None => 2,
        });
        found.sort_by_key(|stored| {
            let is_complete =
                |role: &VolumeRole| *role >= VolumeRole::Sync && stored.holder.is_none();
            std::cmp::Reverse(stored.role.filter(is_complete))
        });
        found
    }
}

/// The jobs that use a volume.
fn holders(snapshot: &Snapshot) -> BTreeMap<&JobId, &Job> {
    let in_use = snapshot.volumes.values().filter_map(|volume| match &volume.state {
        VolumeState::InUse(job) => Some(job),
        VolumeState::Free | VolumeState::Decommissioned => None,
    });
    let in_use: BTreeSet<&JobId> = in_use.collect();
    if in_use.is_empty() {
        return BTreeMap::new();
    }
    let jobs = snapshot.jobs.iter().filter(|job| in_use.contains(&job.id));
    jobs.map(|job| (&job.id, job)).collect()
}
