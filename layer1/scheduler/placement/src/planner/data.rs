//! Jobs that keep data. The data of a process type passes from one release of an app to the next: the job
//! that uses the volume ends first, then its successor gets the volume. Of an app's formations the one that
//! was scaled last has priority, so a rollback gets the data back in the same way.
//!
//! This holds for every deployment strategy: a new job only waits a little longer. A job is stopped for its
//! data only if its successor can run on the volume's host.

use kit_clock::Wall;
use kit_ids::{HostId, VolumeId};

use super::reasons::refused;
use super::{PendingStart, Planner};
use crate::demand::ProcessDemand;
use crate::fleet::HostAvailability;
use crate::plan::{StopReason, UnplacedReason};
use crate::volumes::StoredVolume;
use crate::{Job, JobState, VolumeRole};

impl<'a> Planner<'a> {
    /// Records that this formation wants jobs with data, for the app's other formations, which are planned
    /// after it.
    pub(super) fn request_data(&mut self, demand: ProcessDemand<'a>) {
        if demand.passes_data_on() && demand.process.count > 0 {
            let asked = demand.formation.scaled_at;
            self.data_requests.entry((&demand.key.app, demand.name)).or_insert(asked);
        }
    }

    /// Assigns existing data to `pending_starts`, on host `on` or on any host: each of these jobs starts next
    /// to its data or waits for it. Returns the jobs that start without data. Data is also reserved for
    /// `later` jobs, which wait for their next restart.
    pub(super) fn fill_pinned(
        &mut self,
        demand: ProcessDemand<'a>,
        pending_starts: Vec<PendingStart>,
        later: usize,
        on: Option<&HostId>,
    ) -> Vec<PendingStart> {
        let requested = self.data_requests.get(&(&demand.key.app, demand.name)).copied();
        let mut pending_starts = pending_starts.into_iter();
        let mut on_lost_hosts = Vec::new();
        let lacks_source = demand.process.replicated && self.source(demand).is_none();
        for found in self.volumes.pinning(demand, on) {
            let availability = self.fleet.availability(&found.volume.host);
            // Jobs with `resurrect` replicate their data: when the host is lost, they start with an empty
            // volume. A primary that no other server can replace keeps its place.
            let is_needed = lacks_source && found.role == Some(VolumeRole::Primary);
            if availability == HostAvailability::Lost && demand.process.resurrect && !is_needed {
                on_lost_hosts.push(found);
                continue;
            }
            if !self.may_use(demand, found, requested) {
                continue;
            }
            let Some(pending_start) = pending_starts.next() else { break };
            match found.holder {
                Some(job) => self.replace_holder(demand, found, job),
                None => self.start_with_volume(demand, found, pending_start),
            }
        }
        // A stand-in for a replica copies all data, so the host first gets time to reboot.
        for found in on_lost_hosts.into_iter().filter(|_| demand.process.replicated) {
            let host = found.volume.host.clone();
            if lacks_source {
                if pending_starts.next().is_some() {
                    self.wait_for_host(demand, found.id, &host);
                }
                continue;
            }
            let until =
                self.fleet.down_since(&host).map(|since| since + self.policy.stand_in_after);
            if let Some(until) = until.filter(|until| *until > self.now)
                && pending_starts.next().is_some()
            {
                self.volumes.reserve(found.id);
                self.leave_unplaced(demand, 1, UnplacedReason::AwaitingHost { host, until });
            }
        }
        self.volumes.reserve_for(demand, later, on);
        if requested.is_some() && pending_starts.len() > 0 {
            self.leave_unplaced(demand, pending_starts.len(), UnplacedReason::DataInUse);
            return Vec::new();
        }
        pending_starts.collect()
    }

    /// The formation that was scaled last gets every volume it needs, also from running jobs. Older
    /// formations get only volumes that became free since it was scaled: older volumes do not have the latest
    /// data.
    fn may_use(
        &self,
        demand: ProcessDemand<'a>,
        found: StoredVolume<'a>,
        requested: Option<Wall>,
    ) -> bool {
        match (found.holder, requested) {
            (None, Some(asked)) => found.volume.used >= asked,
            (None, None) => true,
            (Some(_), Some(_)) => false,
            (Some(job), None) => demand.passes_data_on() || self.ends(job),
        }
    }

    pub(super) fn ends(&self, job: &Job) -> bool {
        job.state == JobState::Stopping || self.ending.contains(&job.id)
    }

    pub(super) fn start_with_volume(
        &mut self,
        demand: ProcessDemand<'a>,
        found: StoredVolume<'a>,
        pending_start: PendingStart,
    ) {
        let host = &found.volume.host;
        match self.fleet.number(host).filter(|number| self.fits(demand, *number)) {
            Some(number) => {
                self.fleet.reserve(number, demand.process.reservation);
                let volumes = self.volumes.assign(demand, host);
                self.start(demand, number, pending_start, volumes);
            }
            None => self.wait_for_host(demand, found.id, host),
        }
    }

    fn replace_holder(&mut self, demand: ProcessDemand<'a>, found: StoredVolume<'a>, job: &'a Job) {
        let successor_fits = || {
            let entry = self.fleet.entry(self.fleet.number(&job.host)?);
            let fits = entry.takes(demand.process)
                && entry.has_room_without(job.reservation, demand.process.reservation)
                && self.refusal(demand, entry.id).is_none();
            fits.then_some(())
        };
        if !self.ends(job) {
            if successor_fits().is_none() {
                return self.wait_for_host(demand, found.id, &job.host);
            }
            self.stop(job, StopReason::DataWanted);
        }
        self.volumes.reserve(found.id);
        self.leave_unplaced(demand, 1, UnplacedReason::StillStopping);
    }

    pub(super) fn wait_for_host(
        &mut self,
        demand: ProcessDemand<'a>,
        volume: &'a VolumeId,
        host: &HostId,
    ) {
        self.volumes.reserve(volume);
        let reason = match self.refusal(demand, host) {
            Some(refusal) => refused(refusal),
            None => UnplacedReason::DataOnHost {
                volume: volume.clone(),
                host: host.clone(),
                problem: self.problem_of(demand, host),
            },
        };
        self.leave_unplaced(demand, 1, reason);
    }

    fn problem_of(&self, demand: ProcessDemand<'a>, host: &HostId) -> &'static str {
        match self.fleet.availability(host) {
            HostAvailability::Serving => {
                let number = self.fleet.number(host);
                let has_tags =
                    number.is_some_and(|number| self.fleet.entry(number).has_tags(demand.process));
                if has_tags {
                    "does not have enough free memory"
                } else {
                    "does not have the required tags"
                }
            }
            HostAvailability::Draining => "is draining",
            HostAvailability::Unresponsive => "is not responding",
            HostAvailability::Lost => "is lost",
        }
    }
}
