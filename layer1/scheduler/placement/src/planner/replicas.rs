//! The servers of a replicated database. They are not interchangeable: an empty one gets the data only from a running
//! primary, or from a sync that has every write. The volume of that server is the *source*. Its job is never stopped
//! as surplus, it gets a job before any other volume does, and no stand-in starts while there is no source.

use super::reasons::refused;
use super::{PendingStart, Planner};
use crate::demand::ProcessDemand;
use crate::fleet::HostAvailability;
use crate::job_index::PlacedJob;
use crate::volumes::StoredVolume;
use crate::{UnplacedReason, VolumeRole};

impl<'a> Planner<'a> {
    /// The most valuable volume with every acknowledged write whose host is not lost.
    pub(super) fn source(&self, demand: ProcessDemand<'a>) -> Option<StoredVolume<'a>> {
        let complete = self.volumes.all(demand).iter().filter(|stored| {
            stored.role >= Some(VolumeRole::Sync)
                && self.fleet.availability(&stored.volume.host) != HostAvailability::Lost
        });
        complete.max_by_key(|stored| stored.role).copied()
    }

    /// Reorders `jobs`, of which the first `surplus` are to be stopped, so that the data stays available. Returns
    /// how many may be stopped.
    pub(super) fn spare_data(
        &self,
        demand: ProcessDemand<'a>,
        jobs: &mut [PlacedJob<'a>],
        surplus: usize,
    ) -> usize {
        if surplus == 0 || surplus == jobs.len() {
            return surplus;
        }
        if self.volumes.database(demand).is_none() {
            return 0;
        }
        let source = self.source(demand).and_then(|source| source.holder);
        for chosen in 0..surplus {
            let rest = &mut jobs[chosen..];
            let value = |at: &usize| {
                let job = rest[*at].job;
                let is_source = source.is_some_and(|source| source.id == job.id);
                let role = self.volumes.role_of(demand, job).filter(|_| source.is_none());
                (is_source, role, !has_stand_in(demand, rest, rest[*at].host))
            };
            if let Some(at) = (0..rest.len()).min_by_key(value) {
                rest[..=at].rotate_right(1);
            }
        }
        surplus
    }

    /// The hosts that have a server's volume, whether or not the server runs.
    pub(super) fn server_hosts(&self, demand: ProcessDemand<'a>) -> Vec<usize> {
        let volumes = self.volumes.all(demand).iter();
        volumes.filter_map(|stored| self.fleet.number(&stored.volume.host)).collect()
    }

    /// Holds back new servers that would share a host, while hosts without a server are down or refuse one, and may
    /// recover. Servers never move, so the database would stay on too few hosts to fail over.
    pub(super) fn await_own_hosts(
        &mut self,
        demand: ProcessDemand<'a>,
        pending_starts: &mut Vec<PendingStart>,
    ) {
        let used = self.server_hosts(demand);
        let (mut available, mut unavailable) = (0, Vec::new());
        for (number, entry) in self.fleet.entries() {
            if used.contains(&number) || !entry.has_tags(demand.process) {
                continue;
            }
            available += usize::from(self.fits(demand, number));
            if let Some(since) = self.fleet.down_since(entry.id) {
                let (host, until) = (entry.id.clone(), since + self.policy.stand_in_after);
                unavailable.push((until, UnplacedReason::AwaitingHost { host, until }));
            } else if let Some(refusal) = self.refusal(demand, entry.id) {
                unavailable.push((refusal.since + self.policy.stand_in_after, refused(refusal)));
            }
        }
        for (until, reason) in unavailable {
            if until > self.now && pending_starts.len() > available {
                pending_starts.pop();
                self.leave_unplaced(demand, 1, reason);
            }
        }
    }

    /// Starts a server on the source if other servers have taken all places. One of them is then surplus. A
    /// deployment that has just freed the volume gets time to scale up.
    pub(super) fn start_displaced_server(&mut self, demand: ProcessDemand<'a>) {
        let (Some(database), Some(source)) = (self.volumes.database(demand), self.source(demand))
        else {
            return;
        };
        let unused_for =
            database.read_at.since_epoch().saturating_sub(source.volume.used.since_epoch());
        let is_free = |stored: &StoredVolume<'a>| stored.id == source.id && stored.holder.is_none();
        if unused_for >= self.policy.lost_after
            && self.volumes.pinning(demand, None).iter().any(is_free)
        {
            self.start_with_volume(demand, source, PendingStart::of(None));
        }
    }
}

/// Whether several servers share the host, and one of them started after the last scale request. Servers on a single
/// host accept no writes, so such a host gives one up first.
fn has_stand_in(demand: ProcessDemand<'_>, jobs: &[PlacedJob<'_>], host: usize) -> bool {
    let mut here = jobs.iter().filter(|placed| placed.host == host);
    here.clone().count() > 1 && here.any(|placed| placed.job.created > demand.formation.scaled_at)
}
