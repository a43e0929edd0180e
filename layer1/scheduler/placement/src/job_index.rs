//! The jobs of a snapshot, indexed by formation and process type in one pass.

use kit_ids::{AppId, JobId};

use crate::fleet::{Fleet, HostAvailability};
use crate::{Formation, FormationKey, Job, JobState, Process, ProcessName, Snapshot};

/// A job on a host that is known and not lost, with the number of that host.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlacedJob<'a> {
    pub(crate) job: &'a Job,
    pub(crate) host: usize,
}

#[derive(Debug)]
pub(crate) struct FormationJobs<'a> {
    pub(crate) key: &'a FormationKey,
    pub(crate) formation: &'a Formation,
    /// In the order of their names.
    pub(crate) types: Vec<ProcessTypeJobs<'a>>,
    /// Jobs of types that the formation does not name.
    pub(crate) unnamed: Vec<PlacedJob<'a>>,
    runs: bool,
}

#[derive(Debug)]
pub(crate) struct ProcessTypeJobs<'a> {
    pub(crate) name: &'a ProcessName,
    pub(crate) process: &'a Process,
    /// Jobs that count towards the desired number.
    pub(crate) jobs: Vec<PlacedJob<'a>>,
    /// The hosts of jobs that were told to stop and may still run, one entry for each job.
    pub(crate) stopping: Vec<usize>,
}

/// All formations of a snapshot with their jobs.
#[derive(Debug)]
pub(crate) struct JobIndex<'a> {
    pub(crate) formations: Vec<FormationJobs<'a>>,
    /// Jobs whose hosts are lost.
    pub(crate) lost: Vec<JobId>,
    /// Formations with running jobs that are not in the snapshot. They count as running formations of their apps.
    unlisted: Vec<&'a FormationKey>,
}

/// Most jobs of a process type for which memory is allocated in advance.
const MAX_EXPECTED: usize = 64;

#[expect(clippy::disallowed_types, reason = "looked up only, never iterated")]
type Numbers<'a> = std::collections::HashMap<&'a FormationKey, usize>;

impl<'a> JobIndex<'a> {
    /// Indexes all jobs, and adds their reservations to their hosts.
    pub(crate) fn new(snapshot: &'a Snapshot, fleet: &mut Fleet<'a>) -> Self {
        let formations: Vec<_> = snapshot.formations.iter().map(FormationJobs::of).collect();
        let numbers: Numbers<'a> = formations
            .iter()
            .enumerate()
            .map(|(number, formation_jobs)| (formation_jobs.key, number))
            .collect();
        let mut index = Self { formations, lost: Vec::new(), unlisted: Vec::new() };
        // Jobs are listed host by host, so the previous job's host is mostly the next one's too.
        let mut last = None;
        for job in &snapshot.jobs {
            let host = match last {
                Some((id, number)) if id == &job.host => number,
                _ => fleet.number(&job.host),
            };
            last = Some((&job.host, host));
            let availability =
                host.map_or(HostAvailability::Lost, |host| fleet.entry(host).availability);
            if let Some(host) = host {
                fleet.add_existing(host, job.reservation);
            }
            match (availability, host) {
                (HostAvailability::Lost, _) | (_, None) => index.lost.push(job.id.clone()),
                (_, Some(host)) => index.note(&numbers, PlacedJob { job, host }),
            }
        }
        index.unlisted.sort_unstable();
        index.unlisted.dedup();
        index
    }

    fn note(&mut self, numbers: &Numbers<'a>, placed: PlacedJob<'a>) {
        let job = placed.job;
        let Some(key) = &job.formation else { return };
        let runs = job.state == JobState::Running;
        let Some(formation_jobs) =
            numbers.get(key).and_then(|number| self.formations.get_mut(*number))
        else {
            if runs {
                self.unlisted.push(key);
            }
            return;
        };
        formation_jobs.runs |= runs;
        let at = formation_jobs.types.binary_search_by(|of_type| of_type.name.cmp(&job.process));
        match at.ok().and_then(|at| formation_jobs.types.get_mut(at)) {
            Some(of_type) if job.state.counts() => of_type.jobs.push(placed),
            Some(of_type) => of_type.stopping.push(placed.host),
            None if job.state.counts() => formation_jobs.unnamed.push(placed),
            None => {}
        }
    }

    /// How many formations of an app have running jobs.
    pub(crate) fn running_formations(&self, app: &AppId) -> usize {
        let known = self
            .formations
            .iter()
            .filter(|formation_jobs| formation_jobs.runs)
            .map(|formation_jobs| formation_jobs.key);
        known.chain(self.unlisted.iter().copied()).filter(|key| key.app == *app).count()
    }
}

impl<'a> FormationJobs<'a> {
    fn of((key, formation): (&'a FormationKey, &'a Formation)) -> Self {
        let of_type = |(name, process): (_, &'a Process)| ProcessTypeJobs {
            name,
            process,
            jobs: Vec::with_capacity((process.count as usize).min(MAX_EXPECTED)),
            stopping: Vec::new(),
        };
        let types = formation.processes.iter().map(of_type).collect();
        Self { key, formation, types, unnamed: Vec::new(), runs: false }
    }
}
