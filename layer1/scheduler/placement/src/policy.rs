//! The planner's settings, and the back-off for jobs that end again and again.

use std::time::Duration;

use kit_clock::Mono;

/// How often a job without volumes is restarted on one host before it moves to another.
const RESTARTS_PER_HOST: u32 = 5;

/// Settings that an operator may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// A host that has not answered for this long is lost: its jobs are started elsewhere.
    pub lost_after: Duration,
    /// How long a replica waits for its lost host before a stand-in copies the data on another one, and how long
    /// a replica's volume is unused before it may be deleted.
    pub stand_in_after: Duration,
    /// After this time a job is stable: its restarts are counted from zero again.
    pub stable_after: Duration,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            lost_after: Duration::from_secs(60),
            stand_in_after: Duration::from_secs(300),
            stable_after: host_job::STABLE_AFTER,
        }
    }
}

impl Policy {
    /// The restart count of the job that replaces one that exited, and when it may start. Hosts use the same back-off.
    pub fn retry(&self, restarts: u32, ran_for: Duration, now: Mono) -> (u32, Mono) {
        let next = host_job::backoff(restarts, ran_for, self.stable_after);
        (next.restarts, now + next.delay)
    }
}

/// Whether the job with this restart count should start on another host than its predecessor: its host may be the cause.
pub fn is_due_to_move(restarts: u32) -> bool {
    restarts > RESTARTS_PER_HOST && restarts % RESTARTS_PER_HOST == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarts_slow_down_and_recovery_resets_them() {
        let policy = Policy::default();
        let short = Duration::from_secs(1);
        for (restarts, seconds) in [(0, 0), (4, 0), (5, 10), (14, 10), (15, 30), (1000, 30)] {
            let (next, at) = policy.retry(restarts, short, Mono::ZERO);
            assert_eq!((next, at), (restarts + 1, Mono::ZERO + Duration::from_secs(seconds)));
        }
        assert_eq!(policy.retry(99, Duration::from_secs(301), Mono::ZERO), (1, Mono::ZERO));
    }
}
