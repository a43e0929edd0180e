//! How long observed states have lasted, by this process's monotonic clock: the database's clock may be set. A
//! worker that takes a deployment over starts at zero, so a timeout may come late but never early.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The states seen in the last iteration and in this one, each with the time it was first seen.
#[derive(Debug)]
pub struct Ages {
    now: Instant,
    before: BTreeMap<String, Instant>,
    seen: BTreeMap<String, Instant>,
}

impl Ages {
    pub fn new(now: Instant) -> Self {
        Self { now, before: BTreeMap::new(), seen: BTreeMap::new() }
    }

    /// Begins an iteration. States that were not seen in the last one start at zero.
    pub fn begin(&mut self, now: Instant) {
        self.now = now;
        self.before = std::mem::take(&mut self.seen);
    }

    /// For how long this state has been seen in every iteration.
    pub fn of(&mut self, what: String) -> Duration {
        let since = self.before.get(&what).copied().unwrap_or(self.now);
        self.now.saturating_duration_since(*self.seen.entry(what).or_insert(since))
    }
}
