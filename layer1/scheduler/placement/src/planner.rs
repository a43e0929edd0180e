//! The planner: compares the jobs of each process type with the desired number, chooses which jobs to stop
//! and where to start new ones.

use std::collections::{BTreeMap, BTreeSet};

use kit_clock::{Mono, Wall};
use kit_ids::{AppId, HostId, JobId};

mod data;
mod failing;
mod reasons;
mod replicas;
mod shared;

pub(crate) use self::reasons::no_host_reason;
use self::reasons::{no_room, refused};
use crate::demand::ProcessDemand;
use crate::fleet::{Fleet, HostAvailability, HostEntry};
use crate::job_index::{FormationJobs, JobIndex, PlacedJob, ProcessTypeJobs};
use crate::plan::{
    Plan, ProtectedJobs, Start, StartReason, Step, Stop, StopReason, Unplaced, UnplacedReason,
};
use crate::ranking::Ranking;
use crate::volumes::Volumes;
use crate::{
    FormationKey, Job, JobState, Policy, Process, ProcessName, Refusal, Retry, Snapshot, VolumeUse,
};

/// Plans the steps from a snapshot's jobs to its formations.
pub fn plan(snapshot: &Snapshot, policy: &Policy, now: Mono) -> Plan {
    let mut fleet = Fleet::new(snapshot, policy, now);
    let mut index = JobIndex::new(snapshot, &mut fleet);
    let next_loss = fleet.next_loss(policy);
    let mut planner = Planner::new(snapshot, fleet, *policy, now);
    for at in planning_order(&index) {
        planner.reconcile(&mut index, at);
    }
    Plan { lost: index.lost, next_loss, ..planner.finish() }
}

/// The order in which formations are planned: system apps first; of one app, the formation that was scaled
/// last.
fn planning_order(index: &JobIndex<'_>) -> Vec<usize> {
    let mut order: Vec<usize> = (0..index.formations.len()).collect();
    order.sort_by_key(|at| {
        let FormationJobs { key, formation, .. } = &index.formations[*at];
        (!formation.system, &key.app, std::cmp::Reverse((formation.scaled_at, &key.release)))
    });
    order
}

type TypeKey<'a> = (&'a FormationKey, &'a ProcessName);

struct Planner<'a> {
    policy: Policy,
    now: Mono,
    snapshot: &'a Snapshot,
    fleet: Fleet<'a>,
    volumes: Volumes<'a>,
    /// Process types with data that an already planned formation wants, and when that formation was scaled.
    data_requests: BTreeMap<(&'a AppId, &'a ProcessName), Wall>,
    /// Jobs that this plan stops.
    ending: BTreeSet<&'a JobId>,
    retries: BTreeMap<TypeKey<'a>, Vec<&'a Retry>>,
    refusals: BTreeMap<TypeKey<'a>, Vec<&'a Refusal>>,
    stops: Vec<Step>,
    starts: Vec<Step>,
    unplaced: Vec<Unplaced>,
    protected: Vec<ProtectedJobs>,
}

/// A job to start, with the number of restarts that it inherits.
#[derive(Clone, Copy)]
struct PendingStart {
    restarts: u32,
    reason: StartReason,
}

impl PendingStart {
    fn of(retry: Option<&Retry>) -> Self {
        match retry {
            Some(retry) => Self { restarts: retry.restarts, reason: StartReason::Ended },
            None => Self { restarts: 0, reason: StartReason::Missing },
        }
    }
}

impl<'a> Planner<'a> {
    fn new(snapshot: &'a Snapshot, fleet: Fleet<'a>, policy: Policy, now: Mono) -> Self {
        let mut retries = BTreeMap::<TypeKey<'a>, Vec<&'a Retry>>::new();
        for retry in &snapshot.retries {
            retries.entry((&retry.formation, &retry.process)).or_default().push(retry);
        }
        for line in retries.values_mut() {
            line.sort_by_key(|retry| (retry.not_before, retry.restarts));
        }
        let mut refusals = BTreeMap::<TypeKey<'a>, Vec<&'a Refusal>>::new();
        for refusal in snapshot.refusals.iter().filter(|refusal| refusal.until > now) {
            refusals.entry((&refusal.formation, &refusal.process)).or_default().push(refusal);
        }
        Self {
            policy,
            now,
            snapshot,
            volumes: Volumes::new(snapshot, &fleet),
            data_requests: BTreeMap::new(),
            ending: BTreeSet::new(),
            fleet,
            retries,
            refusals,
            stops: Vec::new(),
            starts: Vec::new(),
            unplaced: Vec::new(),
            protected: Vec::new(),
        }
    }

    fn finish(self) -> Plan {
        let mut steps = self.stops;
        steps.extend(self.starts);
        Plan {
            generation: self.snapshot.generation,
            steps,
            unplaced: self.unplaced,
            protected: self.protected,
            ..Plan::default()
        }
    }

    fn reconcile(&mut self, index: &mut JobIndex<'a>, at: usize) {
        let types = std::mem::take(&mut index.formations[at].types);
        let formation_jobs = &index.formations[at];
        for mut of_type in types {
            let FormationJobs { key, formation, .. } = formation_jobs;
            let demand =
                ProcessDemand { key, formation, name: of_type.name, process: of_type.process };
            self.leave_out_ending(&mut of_type);
            if demand.process.count == 0 && must_keep(index, formation_jobs, &of_type.jobs) {
                self.protected.push(ProtectedJobs {
                    formation: demand.key.clone(),
                    process: demand.name.clone(),
                });
            } else if let Some(why) = &demand.process.unrunnable
                && demand.process.count > 0
                && of_type.jobs.is_empty()
            {
                let reason = UnplacedReason::Unrunnable(why.clone());
                self.leave_unplaced(demand, demand.process.count as usize, reason);
            } else if demand.process.omni {
                self.reconcile_omni(demand, &of_type);
            } else {
                self.reconcile_spread(demand, of_type);
            }
            self.request_data(demand);
        }
        // Jobs of process types that the formation does not name are stopped.
        for placed in &formation_jobs.unnamed {
            self.stop(placed.job, StopReason::Surplus);
        }
    }

    /// Jobs that this plan stops for their data count as stopping.
    fn leave_out_ending(&self, of_type: &mut ProcessTypeJobs<'a>) {
        if self.ending.is_empty() {
            return;
        }
        let ProcessTypeJobs { jobs, stopping, .. } = of_type;
        let ends = |placed: &PlacedJob<'a>| self.ending.contains(&placed.job.id);
        stopping.extend(jobs.iter().filter(|placed| ends(placed)).map(|placed| placed.host));
        jobs.retain(|placed| !ends(placed));
    }

    fn reconcile_spread(&mut self, demand: ProcessDemand<'a>, of_type: ProcessTypeJobs<'a>) {
        let wanted = demand.process.count as usize;
        let ProcessTypeJobs { jobs, stopping, .. } = of_type;
        let leaves =
            |placed: &PlacedJob<'a>| self.reason_to_move(demand.process, *placed).is_some();
        if jobs.len() == wanted && !jobs.iter().any(leaves) {
            if demand.process.replicated && wanted > 0 && stopping.is_empty() {
                self.start_displaced_server(demand);
            }
            self.move_failing(demand, &jobs);
            return;
        }
        let (mut leaving, mut staying): (Vec<_>, Vec<_>) = jobs.into_iter().partition(leaves);
        // A job is moved only once enough others run elsewhere, so that draining interrupts nothing.
        let running = staying.iter().filter(|placed| placed.job.state == JobState::Running).count();
        sort_for_stopping(&mut leaving, self.load(demand));
        let dispensable = leaving.len().saturating_sub(wanted.saturating_sub(running));
        for placed in &leaving[..dispensable] {
            let reason =
                self.reason_to_move(demand.process, *placed).unwrap_or(StopReason::Surplus);
            self.stop(placed.job, reason);
        }
        sort_for_stopping(&mut staying, self.load(demand));
        let mut surplus = staying.len().saturating_sub(wanted);
        if surplus > 0 && demand.process.resurrect {
            sort_stand_ins_first(demand, &mut staying);
        }
        if demand.process.replicated {
            surplus = self.spare_data(demand, &mut staying, surplus);
        }
        for placed in staying.drain(..surplus) {
            self.stop(placed.job, StopReason::Surplus);
        }
        let missing = wanted.saturating_sub(staying.len());
        let missing = missing - self.wait_for_stopping(demand, missing, stopping.len());
        if missing > 0 {
            self.fill(demand, &staying, missing);
        }
    }

    /// `None` for jobs with volumes of their own: which data stays in use must not depend on the traffic.
    fn load(&self, demand: ProcessDemand<'a>) -> Option<&'a BTreeMap<JobId, u64>> {
        let has_data = demand.process.volumes.iter().any(|need| !need.delete_on_stop);
        (!has_data && !demand.formation.system).then_some(&self.snapshot.load)
    }

    /// How many of the `missing` jobs wait for jobs that were told to stop: such a job may run until its host
    /// reports its end.
    fn wait_for_stopping(
        &mut self,
        demand: ProcessDemand<'a>,
        missing: usize,
        stopping: usize,
    ) -> usize {
        let waiting = missing.min(stopping);
        if waiting > 0 {
            self.leave_unplaced(demand, waiting, UnplacedReason::StillStopping);
        }
        waiting
    }

    /// Why a job should run on another host. Jobs that keep data stay, because their data is there.
    fn reason_to_move(&self, process: &Process, placed: PlacedJob<'a>) -> Option<StopReason> {
        let entry = self.fleet.entry(placed.host);
        match entry.availability {
            HostAvailability::Draining if !process.keeps_data() => Some(StopReason::Draining),
            HostAvailability::Serving | HostAvailability::Unresponsive
                if !entry.has_tags(process) && !process.keeps_data() =>
            {
                Some(StopReason::TagsChanged)
            }
            HostAvailability::Draining
            | HostAvailability::Serving
            | HostAvailability::Unresponsive
            | HostAvailability::Lost => None,
        }
    }

    /// Places `missing` jobs of a type that runs anywhere.
    fn fill(&mut self, demand: ProcessDemand<'a>, present: &[PlacedJob<'a>], missing: usize) {
        let retries = self.retries.get(&(demand.key, demand.name)).cloned().unwrap_or_default();
        let mut pending_starts = Vec::with_capacity(missing);
        for at in 0..missing {
            match retries.get(at).copied() {
                Some(retry) if retry.not_before > self.now => self.back_off(demand, retry),
                retry => pending_starts.push(PendingStart::of(retry)),
            }
        }
        let later = missing - pending_starts.len();
        let Some(pending_starts) = self.fill_shared(demand, pending_starts, later) else { return };
        let mut pending_starts = self.fill_pinned(demand, pending_starts, later, None);
        if demand.process.replicated {
            self.await_own_hosts(demand, &mut pending_starts);
        }
        if pending_starts.is_empty() {
            return;
        }
        let mut same_type = BTreeMap::new();
        for placed in present {
            *same_type.entry(placed.host).or_insert(0) += 1;
        }
        if demand.process.replicated {
            for host in self.server_hosts(demand) {
                same_type.entry(host).or_insert(1);
            }
        }
        self.avoid_failing_hosts(retries.iter().copied().take(missing), &mut same_type);
        let mut ranking = self.ranking(demand, &same_type, pending_starts.len());
        for (at, pending_start) in pending_starts.iter().enumerate() {
            let Some(number) = ranking.take(&mut self.fleet) else {
                let reason = self.unplaced_reason(demand);
                self.leave_unplaced(demand, pending_starts.len() - at, reason);
                return;
            };
            let host = self.fleet.entry(number).id;
            let volumes = self.volumes.assign(demand, host);
            self.start(demand, number, *pending_start, volumes);
        }
    }

    fn ranking(
        &mut self,
        demand: ProcessDemand<'a>,
        same_type: &BTreeMap<usize, u32>,
        jobs: usize,
    ) -> Ranking {
        let refusals = self.refusals.get(&(demand.key, demand.name)).map_or(&[][..], Vec::as_slice);
        let refused = |host: &HostId| refusals.iter().any(|refusal| refusal.host == *host);
        let accepts = |entry: &HostEntry<'_>| entry.has_tags(demand.process) && !refused(entry.id);
        Ranking::new(&mut self.fleet, accepts, same_type, demand.process.reservation, jobs)
    }

    fn fits(&self, demand: ProcessDemand<'a>, number: usize) -> bool {
        let entry = self.fleet.entry(number);
        entry.takes(demand.process)
            && entry.has_room(demand.process.reservation)
            && self.refusal(demand, entry.id).is_none()
    }

    fn reconcile_omni(&mut self, demand: ProcessDemand<'a>, of_type: &ProcessTypeJobs<'a>) {
        let mut by_host = BTreeMap::<usize, Vec<PlacedJob<'a>>>::new();
        for placed in &of_type.jobs {
            by_host.entry(placed.host).or_default().push(*placed);
        }
        for number in 0..self.fleet.len() {
            let mut here = by_host.remove(&number).unwrap_or_default();
            sort_for_stopping(&mut here, self.load(demand));
            let stopping = of_type.stopping.iter().filter(|host| **host == number).count();
            self.reconcile_on_host(demand, number, &here, stopping);
        }
    }

    /// Reconciles the jobs of an omni type on one host.
    fn reconcile_on_host(
        &mut self,
        demand: ProcessDemand<'a>,
        number: usize,
        here: &[PlacedJob<'a>],
        stopping: usize,
    ) {
        let entry = self.fleet.entry(number);
        let (id, tagged) = (entry.id, entry.has_tags(demand.process));
        let wanted = match entry.availability {
            HostAvailability::Serving if tagged => demand.process.count as usize,
            HostAvailability::Serving => 0,
            // Jobs on a draining or unresponsive host stay, unless the formation wants none of the type.
            HostAvailability::Draining | HostAvailability::Unresponsive => {
                here.len().min(demand.process.count as usize)
            }
            HostAvailability::Lost => return,
        };
        let reason = if tagged { StopReason::Surplus } else { StopReason::TagsChanged };
        for placed in &here[..here.len().saturating_sub(wanted)] {
            self.stop(placed.job, reason);
        }
        let missing = wanted.saturating_sub(here.len());
        if missing == 0 {
            return;
        }
        let missing = missing - self.wait_for_stopping(demand, missing, stopping);
        let retries = self.retries.get(&(demand.key, demand.name)).cloned().unwrap_or_default();
        let mut retries = retries.into_iter().filter(|retry| retry.host == *id);
        let mut pending_starts = Vec::with_capacity(missing);
        for _ in 0..missing {
            match retries.next() {
                Some(retry) if retry.not_before > self.now => self.back_off(demand, retry),
                retry => pending_starts.push(PendingStart::of(retry)),
            }
        }
        let later = missing - pending_starts.len();
        for pending_start in self.fill_pinned(demand, pending_starts, later, Some(id)) {
            if self.fits(demand, number) {
                self.fleet.reserve(number, demand.process.reservation);
                let volumes = self.volumes.assign(demand, id);
                self.start(demand, number, pending_start, volumes);
            } else {
                let refusal = self.refusal(demand, id).map(refused);
                let reason =
                    refusal.unwrap_or_else(|| no_room(&self.fleet, demand.process, number));
                self.leave_unplaced(demand, 1, reason);
            }
        }
    }

    fn start(
        &mut self,
        demand: ProcessDemand<'a>,
        number: usize,
        pending_start: PendingStart,
        volumes: Vec<VolumeUse>,
    ) {
        self.starts.push(Step::Start(Start {
            formation: demand.key.clone(),
            process: demand.name.clone(),
            host: self.fleet.entry(number).id.clone(),
            restarts: pending_start.restarts,
            volumes,
            reason: pending_start.reason,
        }));
    }

    fn stop(&mut self, job: &'a Job, reason: StopReason) {
        self.ending.insert(&job.id);
        self.stops.push(Step::Stop(Stop { job: job.id.clone(), host: job.host.clone(), reason }));
    }
}

/// Whether these are the last running jobs of a critical app, which are not stopped.
fn must_keep(
    index: &JobIndex<'_>,
    formation_jobs: &FormationJobs<'_>,
    jobs: &[PlacedJob<'_>],
) -> bool {
    formation_jobs.formation.critical
        && jobs.iter().any(|placed| placed.job.state == JobState::Running)
        && index.running_formations(&formation_jobs.key.app) < 2
}

/// When a lost host returns with its job, the job that stood in for it beside another one ends. Otherwise two
/// database servers would stay on one host.
fn sort_stand_ins_first(demand: ProcessDemand<'_>, jobs: &mut [PlacedJob<'_>]) {
    let mut oldest = BTreeMap::new();
    for placed in jobs.iter() {
        let created = oldest.entry(placed.host).or_insert(placed.job.created);
        *created = placed.job.created.min(*created);
    }
    // A job from before the last scale request stands in for nobody.
    jobs.sort_by_key(|placed| {
        placed.job.created <= oldest[&placed.host].max(demand.formation.scaled_at)
    });
}

/// Sorts the jobs to stop first to the front: the least advanced ones, then those whose number another job has too,
/// then the least busy, then the highest numbers, then the newest.
fn sort_for_stopping(jobs: &mut [PlacedJob<'_>], load: Option<&BTreeMap<JobId, u64>>) {
    jobs.sort_by(|a, b| {
        let (a, b) = (a.job, b.job);
        a.state
            .cmp(&b.state)
            .then_with(|| (b.number, b.created, &b.id).cmp(&(a.number, a.created, &a.id)))
    });
    let holders: BTreeMap<u32, &JobId> =
        jobs.iter().map(|placed| (placed.job.number, &placed.job.id)).collect();
    jobs.sort_by_key(|placed| {
        let job = placed.job;
        let holds_number = job.number == 0 || holders.get(&job.number) == Some(&&job.id);
        (job.state, holds_number, load.and_then(|load| load.get(&job.id).copied()))
    });
}
