//! Keeps the volumes of a snapshot until their client reads them, one after the other.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Taken;
use crate::disk_reserve;
use crate::host::Host;

/// How long a snapshot is kept while none of its volumes is being read.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
const INTERVAL: Duration = Duration::from_secs(1);
/// How many snapshots of one volume can exist.
const MAX_PER_VOLUME: usize = 2;

/// The snapshots of a host. Dropping one deletes files, so the methods block.
#[derive(Default)]
pub(crate) struct Waiting {
    sets: Mutex<Vec<Set>>,
    /// One for each snapshot of a volume, also while it is taken or read.
    permits: Mutex<Vec<Weak<str>>>,
}

/// The ID of a volume, which counts towards its limit of snapshots until it is dropped.
pub(in crate::volumes) type Permit = Arc<str>;

impl std::fmt::Debug for Waiting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waiting").finish_non_exhaustive()
    }
}

struct Set {
    name: String,
    volumes: BTreeMap<String, Taken>,
    lease: Lease,
    used_at: Instant,
}

/// A snapshot does not expire while a clone of its lease exists.
type Lease = Arc<()>;

impl Waiting {
    /// At the limit, it deletes the volume from its oldest snapshot that nobody reads. `None` if there is none.
    pub(in crate::volumes) fn permit(&self, volume: &str) -> Option<Permit> {
        let acquire = || {
            let mut permits = self.permits.lock();
            permits.retain(|permit| permit.strong_count() > 0);
            let used =
                permits.iter().filter_map(Weak::upgrade).filter(|id| **id == *volume).count();
            let permit = (used < MAX_PER_VOLUME).then(|| Permit::from(volume))?;
            permits.push(Arc::downgrade(&permit));
            Some(permit)
        };
        acquire().or_else(|| {
            let mut sets = self.sets.lock();
            let is_abandoned = |set: &&mut Set| {
                Arc::strong_count(&set.lease) == 1
                    && set.volumes.get(volume).is_some_and(Taken::is_ok)
            };
            let removed = sets.iter_mut().find(is_abandoned)?.volumes.remove(volume);
            drop(sets);
            drop(removed);
            acquire()
        })
    }

    /// Keeps the volumes other than `first`, and claims that one.
    pub(in crate::volumes) fn add(
        &self,
        name: &str,
        mut volumes: BTreeMap<String, Taken>,
        first: &str,
    ) -> (Option<Taken>, Lease) {
        let (taken, lease) = (volumes.remove(first), Lease::default());
        let (name, used_at) = (name.to_owned(), Instant::now());
        self.sets.lock().push(Set { name, volumes, lease: lease.clone(), used_at });
        (taken, lease)
    }

    /// Removes a volume from its snapshot, for reading.
    pub(in crate::volumes) fn claim(&self, name: &str, volume: &str) -> (Option<Taken>, Lease) {
        let mut sets = self.sets.lock();
        let Some(set) = sets.iter_mut().rfind(|set| set.name == name) else {
            return Default::default();
        };
        set.used_at = Instant::now();
        (set.volumes.remove(volume), set.lease.clone())
    }

    pub(in crate::volumes) fn discard(&self, name: &str) {
        self.remove(|set| set.name == name);
    }

    /// Deletes the snapshots that nobody reads, and all if the disk is short of space.
    pub(in crate::volumes) fn expire(&self, now: Instant, is_short: bool) {
        self.remove(|set| {
            if Arc::strong_count(&set.lease) > 1 {
                set.used_at = now;
            }
            let is_idle = now.saturating_duration_since(set.used_at) > IDLE_TIMEOUT;
            is_idle
                || set.volumes.is_empty()
                || (is_short && set.volumes.values().any(Taken::is_ok))
        });
    }

    /// The files are deleted after the lock is released.
    fn remove(&self, is_removed: impl FnMut(&mut Set) -> bool) {
        let removed: Vec<Set> = self.sets.lock().extract_if(.., is_removed).collect();
        drop(removed);
    }
}

/// Deletes abandoned snapshots for as long as the daemon runs.
pub(crate) async fn keep_expiring(host: Arc<Host>) {
    loop {
        kit_tasks::tick(INTERVAL).await;
        let waiting = host.volumes.snapshots.clone();
        if waiting.sets.lock().is_empty() {
            continue;
        }
        let is_short = disk_reserve::space(&host.volumes.dir)
            .is_some_and(|(free, total)| free < 2 * disk_reserve::reserve(total));
        drop(tokio::task::spawn_blocking(move || waiting.expire(Instant::now(), is_short)).await);
    }
}
