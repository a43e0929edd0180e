//! Jobs with shared volumes. They run on the volumes' host, any number at once. A process type never runs in two releases
//! at once, because a program such as a database expects to be alone with its files: the formation that was scaled last
//! stops the other's jobs, and starts its own when all of them have exited.

use kit_ids::{HostId, VolumeId};
use kit_units::Bytes;

use super::{PendingStart, Planner};
use crate::demand::ProcessDemand;
use crate::fleet::HostAvailability;
use crate::plan::{StopReason, UnplacedReason};
use crate::{Job, Reservation, SharedVolumes};

impl<'a> Planner<'a> {
    /// Starts jobs next to their shared volumes, or lets them wait. Returns the jobs if they may run on any host.
    pub(super) fn fill_shared(
        &mut self,
        demand: ProcessDemand<'a>,
        pending_starts: Vec<PendingStart>,
        later: usize,
    ) -> Option<Vec<PendingStart>> {
        let existing = match &demand.process.shared {
            SharedVolumes::None => return Some(pending_starts),
            SharedVolumes::New => None,
            SharedVolumes::On { volume, host } => Some((volume, host)),
        };
        let count = pending_starts.len();
        if count == 0 {
            return Some(pending_starts);
        }
        if self.data_requests.contains_key(&(&demand.key.app, demand.name)) {
            self.leave_unplaced(demand, count, UnplacedReason::DataInUse);
            return None;
        }
        let rivals = self.rivals(demand);
        // No job is stopped for one that could not start afterwards.
        if let Some((volume, host)) = existing
            && !self.can_start_after(demand, &rivals, (volume, host), count)
        {
            return None;
        }
        if !rivals.is_empty() {
            for job in rivals {
                if !self.ends(job) {
                    self.stop(job, StopReason::DataWanted);
                }
            }
            self.leave_unplaced(demand, count, UnplacedReason::StillStopping);
            return None;
        }
        let Some((volume, host)) = existing else { return Some(pending_starts) };
        for pending_start in self.fill_pinned(demand, pending_starts, later, Some(host)) {
            match self.fleet.number(host).filter(|number| self.fits(demand, *number)) {
                Some(number) => {
                    self.fleet.reserve(number, demand.process.reservation);
                    let volumes = self.volumes.assign(demand, host);
                    self.start(demand, number, pending_start, volumes);
                }
                None => self.wait_for_host(demand, volume, host),
            }
        }
        None
    }

    /// The jobs of the same app and type in other releases that may have a shared volume. A deleted formation no longer
    /// says which volumes its jobs have.
    fn rivals(&self, demand: ProcessDemand<'a>) -> Vec<&'a Job> {
        let is_rival = |job: &&Job| {
            let other = job.formation.as_ref().filter(|key| {
                key.app == demand.key.app && *key != demand.key && job.process == *demand.name
            });
            other.and_then(|key| self.snapshot.formations.get(key)).is_some_and(|formation| {
                let process = formation.processes.get(demand.name);
                process.is_none_or(|process| process.shared != SharedVolumes::None)
                    && self.fleet.availability(&job.host) != HostAvailability::Lost
            })
        };
        self.snapshot.jobs.iter().filter(is_rival).collect()
    }

    /// Whether a job can start on the volume's host once the rivals have exited. If not, `count` jobs are left unplaced.
    fn can_start_after(
        &mut self,
        demand: ProcessDemand<'a>,
        rivals: &[&'a Job],
        (volume, host): (&'a VolumeId, &HostId),
        count: usize,
    ) -> bool {
        // An empty volume on this host must not take the place of a job's own volume on another.
        let own = demand.process.volumes.iter().filter(|need| !need.delete_on_stop);
        let elsewhere = self.volumes.all(demand).iter().find(|stored| {
            stored.volume.host != *host && own.clone().any(|need| need.path == stored.volume.path)
        });
        if let Some(stored) = elsewhere {
            let (volume, host) = (stored.id.clone(), stored.volume.host.clone());
            let problem = "does not have the job's shared volumes";
            self.leave_unplaced(
                demand,
                count,
                UnplacedReason::DataOnHost { volume, host, problem },
            );
            return false;
        }
        let freed =
            rivals.iter().filter(|job| job.host == *host).map(|job| job.reservation.memory.0);
        let freed = Reservation { memory: Bytes(freed.sum()), ..Reservation::default() };
        let fits =
            self.fleet.number(host).map(|number| self.fleet.entry(number)).is_some_and(|it| {
                it.takes(demand.process) && it.has_room_without(freed, demand.process.reservation)
            });
        if fits && self.refusal(demand, host).is_none() {
            return true;
        }
        // The memory of jobs that have only their own volumes is checked when those are handed over.
        if rivals.is_empty() && !self.volumes.pinning(demand, Some(host)).is_empty() {
            return true;
        }
        (0..count).for_each(|_| self.wait_for_host(demand, volume, host));
        false
    }
}
