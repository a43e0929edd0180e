//! Tracks a scale request's progress from job events. The controller completes a request only when
//! all process types have converged, so an unrelated type in a crash loop would block it forever.

use std::collections::BTreeMap;

use controller_api::{Job, JobState, JobUuid, ProcessCounts, Release};
use kit_ids::ReleaseId;

/// The jobs of the requested process types.
#[derive(Debug)]
pub(super) struct Progress {
    release: Option<ReleaseId>,
    wanted: ProcessCounts,
    /// Whether the total is known. It is not for `omni` types, whose count is per host.
    is_countable: bool,
    jobs: BTreeMap<JobUuid, Job>,
}

impl Progress {
    /// `jobs` is the state before the request.
    pub(super) fn new(release: &Release, wanted: &ProcessCounts, jobs: Vec<Job>) -> Self {
        let is_on_each_host =
            |name: &String| release.processes.get(name).is_none_or(|process| process.omni);
        let mut progress = Self {
            release: release.id.clone(),
            wanted: wanted.clone(),
            is_countable: !wanted.is_empty() && !wanted.keys().any(is_on_each_host),
            jobs: BTreeMap::new(),
        };
        for job in jobs {
            progress.record(job);
        }
        progress
    }

    /// Records a job's state. Returns the job if it has a requested type.
    pub(super) fn record(&mut self, job: Job) -> Option<&Job> {
        if job.release != self.release || !self.wanted.contains_key(&job.process_type) {
            return None;
        }
        let uuid = job.uuid.clone()?;
        self.jobs.insert(uuid.clone(), job);
        self.jobs.get(&uuid)
    }

    /// Whether exactly the requested number of jobs is active, and all are up.
    pub(super) fn is_reached(&self) -> bool {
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
    pub(super) fn distance(&self) -> i64 {
        self.wanted.iter().map(|(name, count)| self.distance_of(name, i64::from(*count))).sum()
    }

    fn distance_of(&self, name: &str, count: i64) -> i64 {
        // The total of `omni` types is unknown.
        let target = if self.is_countable || count == 0 { count } else { u32::MAX.into() };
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
    pub(super) fn shortfall(&self) -> String {
        let types = self.wanted.iter().filter(|(name, count)| !self.is_reached_by(name, **count));
        let texts = types.map(|(name, count)| {
            let up = self.count(name, |state| state == JobState::Up);
            format!("{up} of {count} {name} up")
        });
        texts.collect::<Vec<_>>().join(", ")
    }

    /// Jobs that are not up, and why.
    pub(super) fn reasons(&self) -> impl Iterator<Item = (&Job, &str)> {
        let held_up = self.jobs.values().filter(|job| job.state != Some(JobState::Up));
        held_up
            .filter_map(|job| Some((job, job.host_error.as_deref().filter(|why| !why.is_empty())?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const R: &str = "0b000000-0000-4000-8000-000000000001";

    fn job(n: u32, kind: &str, state: &str) -> Job {
        let json = format!(
            r#"{{"uuid":"0f000000-0000-4000-8000-{n:012}","release":"{R}","type":"{kind}","state":"{state}"}}"#
        );
        serde_json::from_str(&json).unwrap()
    }

    fn release() -> Release {
        let json = format!(
            r#"{{"id":"{R}","processes":{{"web":{{}},"clock":{{}},"each":{{"omni":true}}}}}}"#
        );
        serde_json::from_str(&json).unwrap()
    }

    fn wanted(name: &str, count: u32) -> ProcessCounts {
        [(name.to_owned(), count)].into()
    }

    #[test]
    fn other_process_types_are_ignored() {
        let mut progress = Progress::new(&release(), &wanted("web", 2), vec![job(1, "web", "up")]);
        assert!(!progress.is_reached());
        assert!(progress.record(job(9, "clock", "down")).is_none());
        assert!(progress.record(job(2, "web", "starting")).is_some());
        assert!(!progress.is_reached());
        progress.record(job(2, "web", "up"));
        assert!(progress.is_reached());
    }

    #[test]
    fn scale_down_waits_for_stopping_jobs() {
        let jobs = vec![job(1, "web", "up"), job(2, "web", "up")];
        let mut progress = Progress::new(&release(), &wanted("web", 1), jobs);
        progress.record(job(2, "web", "stopping"));
        assert!(!progress.is_reached());
        progress.record(job(2, "web", "down"));
        assert!(progress.is_reached());
    }

    #[test]
    fn crash_loop_is_not_progress() {
        let mut progress = Progress::new(&release(), &wanted("web", 2), vec![]);
        let mut distances = vec![progress.distance()];
        for (n, state) in [(1, "pending"), (1, "starting"), (1, "up"), (2, "starting")] {
            progress.record(job(n, "web", state));
            distances.push(progress.distance());
        }
        assert_eq!(distances, [4, 4, 3, 2, 1]);
        assert_eq!(progress.shortfall(), "1 of 2 web up");
        for (n, state) in [(2, "down"), (3, "pending"), (3, "starting"), (3, "down")] {
            progress.record(job(n, "web", state));
            assert!(progress.distance() >= 1);
        }
        let jobs = vec![job(1, "web", "up"), job(2, "web", "up")];
        let mut progress = Progress::new(&release(), &wanted("web", 1), jobs);
        let mut distances = vec![progress.distance()];
        for state in ["stopping", "down"] {
            progress.record(job(2, "web", state));
            distances.push(progress.distance());
        }
        assert_eq!(distances, [2, 1, 0]);
    }

    #[test]
    fn omni_types_are_left_to_the_controller() {
        let progress = Progress::new(&release(), &wanted("each", 1), vec![job(1, "each", "up")]);
        assert!(!progress.is_reached());
    }
}
