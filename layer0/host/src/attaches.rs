//! Clients that attach to jobs. A job's program waits for attaches that are pending, so that their
//! clients miss no output. A job without a log has one attached client at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kit_ids::JobId;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Maximum number of pending attaches of all jobs; each is a connection.
const MAX_PENDING: usize = 1024;

/// The attaches of all jobs. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attaches {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Debug, Default)]
struct Inner {
    waiting: BTreeMap<JobId, watch::Sender<usize>>,
    exclusive: BTreeSet<JobId>,
}

/// An attach that is not complete yet. Dropping it lets the job's program start.
#[derive(Debug)]
pub(crate) struct PendingAttach {
    attaches: Attaches,
    job: JobId,
}

/// The only attach of a job without a log. Dropping it lets another client attach.
#[derive(Debug)]
pub(crate) struct ExclusiveAttach {
    attaches: Attaches,
    job: JobId,
}

impl Attaches {
    /// Begins an attach; `None` when too many are pending.
    pub(crate) fn begin(&self, job: &JobId) -> Option<PendingAttach> {
        let mut inner = self.lock();
        let total: usize = inner.waiting.values().map(|count| *count.borrow()).sum();
        if total >= MAX_PENDING {
            return None;
        }
        let gate = inner.waiting.entry(job.clone()).or_insert_with(|| watch::Sender::new(0));
        gate.send_modify(|count| *count += 1);
        Some(PendingAttach { attaches: self.clone(), job: job.clone() })
    }

    /// Waits until no attach to the job is pending.
    pub(crate) async fn wait_for_attaches(&self, job: &JobId) {
        let gate = self.lock().waiting.get(job).map(watch::Sender::subscribe);
        if let Some(mut gate) = gate {
            // Without an entry no attach is pending.
            drop(gate.wait_for(|count| *count == 0).await);
        }
    }

    /// Claims the job's only attach; `None` when another client has it.
    pub(crate) fn exclusive(&self, job: &JobId) -> Option<ExclusiveAttach> {
        let free = self.lock().exclusive.insert(job.clone());
        free.then(|| ExclusiveAttach { attaches: self.clone(), job: job.clone() })
    }

    pub(crate) fn has_exclusive(&self, job: &JobId) -> bool {
        self.lock().exclusive.contains(job)
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl Drop for PendingAttach {
    fn drop(&mut self) {
        let mut inner = self.attaches.lock();
        let left = inner.waiting.get(&self.job).map(|gate| {
            gate.send_modify(|count| *count -= 1);
            *gate.borrow()
        });
        if left == Some(0) {
            inner.waiting.remove(&self.job);
        }
    }
}

impl Drop for ExclusiveAttach {
    fn drop(&mut self) {
        self.attaches.lock().exclusive.remove(&self.job);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_job_waits_for_all_earlier_attaches() {
        let attaches = Attaches::default();
        let job: JobId = "host1-a".parse().unwrap();
        attaches.wait_for_attaches(&job).await;
        let (first, second) = (attaches.begin(&job).unwrap(), attaches.begin(&job).unwrap());
        let through = attaches.wait_for_attaches(&job);
        tokio::pin!(through);
        drop(first);
        assert!(futures_util::poll!(&mut through).is_pending());
        drop(second);
        through.await;
        assert!(attaches.lock().waiting.is_empty());
    }

    #[test]
    fn a_job_without_a_log_has_one_attacher() {
        let attaches = Attaches::default();
        let job: JobId = "host1-a".parse().unwrap();
        let one = attaches.exclusive(&job).unwrap();
        assert!(attaches.exclusive(&job).is_none());
        drop(one);
        assert!(attaches.exclusive(&job).is_some());
    }
}
