//! The changes of a host's job list since an earlier read.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kit_ids::JobId;
use serde::{Deserialize, Serialize};

use crate::ActiveJob;

/// A reader that has missed more removals gets the complete list.
const MAX_REMOVALS: usize = 1024;

/// What turns an earlier job list into the current one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedJobs {
    /// For the next request.
    pub cursor: String,
    /// Whether `jobs` is the whole list, because the request had no valid cursor.
    pub is_complete: bool,
    /// The jobs that left the list. One that has returned is also in `jobs`.
    pub removed: Vec<JobId>,
    pub jobs: Vec<ActiveJob>,
}

/// Finds changes by comparing each list with the one before, so that no writer has to report them.
#[derive(Debug)]
pub struct JobJournal<T> {
    epoch: u64,
    version: u64,
    /// Each job, with the version in which it last changed.
    jobs: BTreeMap<JobId, (Arc<T>, u64)>,
    removals: VecDeque<(JobId, u64)>,
    /// Cursors before this version have missed a removal that is forgotten.
    oldest: u64,
}

impl<T: Eq> JobJournal<T> {
    /// `epoch` must be random: it invalidates the cursors of other journals.
    pub fn new(epoch: u64) -> Self {
        Self { epoch, version: 0, jobs: BTreeMap::new(), removals: VecDeque::new(), oldest: 0 }
    }

    /// The changes from the list with the cursor `since` to `listed`. Unchanged pointers are compared cheaply.
    pub fn changes(
        &mut self,
        listed: Vec<Arc<T>>,
        active: fn(&T) -> &ActiveJob,
        since: &str,
    ) -> ChangedJobs {
        let since = self.version_of(since);
        if !listed.iter().eq(self.jobs.values().map(|(job, _)| job)) {
            self.replace(listed, active);
        }
        let since = since.filter(|since| *since >= self.oldest);
        let jobs = self.jobs.values().filter(|(_, version)| Some(*version) > since);
        let removed = self.removals.iter().filter(|(_, at)| since.is_some_and(|it| *at > it));
        ChangedJobs {
            cursor: format!("{}-{}", self.epoch, self.version),
            is_complete: since.is_none(),
            removed: removed.map(|(id, _)| id.clone()).collect(),
            jobs: jobs.map(|(job, _)| active(job).clone()).collect(),
        }
    }

    fn version_of(&self, cursor: &str) -> Option<u64> {
        let (epoch, version) = cursor.split_once('-')?;
        let version = version.parse().ok()?;
        (epoch.parse() == Ok(self.epoch) && version <= self.version).then_some(version)
    }

    fn replace(&mut self, listed: Vec<Arc<T>>, active: fn(&T) -> &ActiveJob) {
        self.version += 1;
        let mut before = std::mem::take(&mut self.jobs);
        for job in listed {
            let id = active(&job).job.id.clone();
            let unchanged = before.remove(&id).filter(|(known, _)| *known == job);
            let version = unchanged.map_or(self.version, |(_, version)| version);
            self.jobs.insert(id, (job, version));
        }
        self.removals.extend(before.into_keys().map(|id| (id, self.version)));
        let excess = self.removals.len().saturating_sub(MAX_REMOVALS);
        if let Some((_, version)) = self.removals.drain(..excess).next_back() {
            self.oldest = version;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(number: usize, force_stop: bool) -> Arc<ActiveJob> {
        let json =
            serde_json::json!({"job": {"id": format!("a-{number}")}, "force_stop": force_stop});
        Arc::new(serde_json::from_value(json).unwrap())
    }

    #[test]
    fn each_reader_gets_what_it_has_missed() {
        let mut journal = JobJournal::new(7);
        let mut read = |listed: &[Arc<ActiveJob>], since: &str| {
            journal.changes(listed.to_vec(), |job| job, since)
        };
        let first = read(&[job(1, false), job(2, false), job(3, false)], "");
        assert!(first.is_complete);
        assert_eq!(first.jobs.len(), 3);

        let listed = [job(1, false), job(2, true)];
        let second = read(&listed, &first.cursor);
        assert!(!second.is_complete);
        assert_eq!(second.jobs, [ActiveJob::clone(&job(2, true))]);
        assert_eq!(second.removed, [job(3, false).job.id.clone()]);
        assert_eq!(read(&listed, &first.cursor), second, "the response may have been lost");
        let unchanged = ChangedJobs { cursor: second.cursor.clone(), ..ChangedJobs::default() };
        assert_eq!(read(&listed, &second.cursor), unchanged);
        for foreign in ["8-1", "7-99", "7-x"] {
            assert!(read(&listed, foreign).is_complete, "{foreign}");
        }

        let many = Vec::from_iter((0..=MAX_REMOVALS).map(|number| job(number, false)));
        let before = read(&many, "");
        assert!(read(&[], &before.cursor).is_complete, "a removal is forgotten");
    }
}
