//! Tracks a scale request's progress from job events. The controller completes a request only when
//! all process types have converged, so an unrelated type in a crash loop would block it forever.

use std::collections::BTreeMap;

use controller_api::{Job, JobState, JobUuid, ProcessCounts, Release};
use kit_ids::ReleaseId;

use crate::job::{how_it_exited, shown_id};

/// The number of restarts from which a job is in a crash loop.
const CRASH_LOOP: i32 = 2;

/// The jobs of the requested process types.
#[derive(Debug)]
pub struct Progress {
    release: Option<ReleaseId>,
    wanted: ProcessCounts,
    /// Whether the total is known. It is not for `omni` types, whose count is per host.
    is_countable: bool,
    jobs: BTreeMap<JobUuid, Job>,
    /// The latest job of each type that has exited without being stopped, since the request.
    exited: BTreeMap<String, Job>,
}

impl Progress {
    /// `jobs` is the state before the request.
    pub fn new(release: &Release, wanted: &ProcessCounts, jobs: Vec<Job>) -> Self {
        let is_on_each_host =
            |name: &String| release.processes.get(name).is_none_or(|process| process.omni);
        let mut progress = Self {
            release: release.id.clone(),
            wanted: wanted.clone(),
            is_countable: !wanted.is_empty() && !wanted.keys().any(is_on_each_host),
            jobs: BTreeMap::new(),
            exited: BTreeMap::new(),
        };
        for job in jobs {
            progress.record(job);
        }
        progress.exited.clear();
        progress.jobs.retain(|_, job| job.state.is_some_and(JobState::is_active));
        progress
    }

    /// Records a job's state. Returns the job if it has a requested type.
    pub fn record(&mut self, job: Job) -> Option<&Job> {
        if job.release != self.release || !self.wanted.contains_key(&job.process_type) {
            return None;
        }
        let uuid = job.uuid.clone()?;
        let before = self.jobs.insert(uuid.clone(), job.clone()).and_then(|job| job.state);
        let is_running = |state: JobState| state.is_active() && state != JobState::Stopping;
        let is_needed = self.count(&job.process_type, is_running) < self.target(&job.process_type);
        if job.exit_status.is_some() && before.is_none_or(is_running) && is_needed {
            self.exited.insert(job.process_type.clone(), job);
        }
        self.jobs.get(&uuid)
    }

    /// How a job exited, unless it was stopped.
    pub fn unexpected_exit(&self, job: &Job) -> Option<String> {
        self.exited.get(&job.process_type).filter(|it| it.uuid == job.uuid).and_then(how_it_exited)
    }

    /// The process types with jobs that have exited without being stopped.
    pub(super) fn exited_types(&self) -> impl Iterator<Item = &String> {
        self.exited.keys()
    }

    /// Whether a job is starting or stopping, which can take long. A crash loop does not count.
    pub fn is_busy(&self) -> bool {
        self.jobs.values().any(|job| match job.state {
            Some(JobState::Starting) => job.restarts.unwrap_or(0) < CRASH_LOOP,
            state => state == Some(JobState::Stopping),
        })
    }

    /// Whether exactly the requested number of jobs is active, and all are up.
    pub fn is_reached(&self) -> bool {
        self.is_countable
            && self.wanted.iter().all(|(name, count)| self.is_reached_by(name, *count))
    }

    fn is_reached_by(&self, name: &str, count: u32) -> bool {
        let of_type = self.jobs.values().filter(|job| job.process_type == name);
        let states: Vec<JobState> =
            of_type.filter_map(|job| job.state).filter(|state| state.is_active()).collect();
        states.len() == count as usize && states.iter().all(|state| *state == JobState::Up)
    }

    /// The remaining steps. Decreases when a new job starts or comes up, or a surplus job stops.
    pub fn distance(&self) -> i64 {
        self.wanted.keys().map(|name| self.distance_of(name)).sum()
    }

    /// The requested number of jobs. The total of `omni` types is unknown.
    fn target(&self, name: &str) -> i64 {
        let count = self.wanted.get(name).copied().unwrap_or(0);
        if self.is_countable || count == 0 { count.into() } else { u32::MAX.into() }
    }

    fn distance_of(&self, name: &str) -> i64 {
        let target = self.target(name);
        let started = self.count(name, |state| matches!(state, JobState::Starting | JobState::Up));
        let up = self.count(name, |state| state == JobState::Up);
        let left = self.count(name, JobState::is_active);
        let kept = self.count(name, |state| state.is_active() && state != JobState::Stopping);
        let missing = (target - started).max(0) + (target - up).max(0);
        let surplus = (kept - target).max(0) + (left - target).max(0);
        missing + surplus
    }

    fn count(&self, name: &str, is_counted: impl Fn(JobState) -> bool) -> i64 {
        let of_type = self.jobs.values().filter(|job| job.process_type == name);
        let counted = of_type.filter(|job| job.state.is_some_and(&is_counted)).count();
        i64::try_from(counted).unwrap_or(i64::MAX)
    }

    /// Describes the types that have not converged: `27 of 30 web up`.
    pub fn shortfall(&self) -> String {
        let types = self.wanted.iter().filter(|(name, count)| !self.is_reached_by(name, **count));
        let texts = types.map(|(name, count)| {
            let up = self.count(name, |state| state == JobState::Up);
            format!("{up} of {count} {name} up")
        });
        texts.collect::<Vec<_>>().join(", ")
    }

    /// Lines about the latest exit of each type, and about jobs that wait or could not start.
    pub fn reasons(&self) -> impl Iterator<Item = String> {
        let exits = self.exited.values().filter_map(|job| Some((job, how_it_exited(job)?)));
        let is_held_up = |job: &&Job| job.state != Some(JobState::Up) && job.exit_status.is_none();
        let errors = self.jobs.values().filter(is_held_up).filter_map(|job| {
            Some((job, job.host_error.clone().filter(|error| !error.is_empty())?))
        });
        exits
            .chain(errors)
            .map(|(job, why)| format!("{} {}: {why}", job.process_type, shown_id(job)))
    }
}
