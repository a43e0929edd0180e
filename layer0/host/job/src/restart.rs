//! Decides whether a host restarts an ended job, and after which delay. A host restarts its jobs
//! with `resurrect` unless a stop was requested; jobs with a restart policy have their own rule.

use std::time::Duration;

use kit_backoff::Backoff;

/// How a job ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The job has `resurrect`.
    pub resurrect: bool,
    pub stop_requested: bool,
    /// How long its program ran.
    pub ran_for: Duration,
    /// How many of its predecessors in a row ended soon after their start.
    pub quick_ends: u32,
}

/// What the host does about a job that ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The host starts no successor.
    Leave(NoRestart),
    /// The host starts a successor.
    Restart {
        /// How long to wait first.
        delay: Duration,
        /// The successor's `quick_ends`.
        quick_ends: u32,
    },
}

/// Why the host does not restart a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoRestart {
    /// Its scheduler decides, because it has no `resurrect`.
    OtherOwner,
    /// A stop was requested.
    Stopped,
}

/// When jobs are restarted, and after which delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestartRule {
    /// The first delay; it doubles with each quick end.
    pub base: Duration,
    /// Upper bound of the delay.
    pub max: Duration,
    /// After a run of this length the next delay is the first one again.
    pub healthy_after: Duration,
}

impl Default for RestartRule {
    fn default() -> Self {
        Self {
            base: Duration::from_millis(500),
            max: Duration::from_secs(60),
            healthy_after: Duration::from_secs(60),
        }
    }
}

impl RestartRule {
    /// Decides about a job that ended. `seed` adds jitter to the delay.
    pub fn decide(&self, outcome: Outcome, seed: u64) -> Decision {
        if outcome.stop_requested {
            return Decision::Leave(NoRestart::Stopped);
        }
        if !outcome.resurrect {
            return Decision::Leave(NoRestart::OtherOwner);
        }
        let was_healthy = outcome.ran_for >= self.healthy_after;
        let quick_ends = if was_healthy { 0 } else { outcome.quick_ends.saturating_add(1) };
        Decision::Restart { delay: self.delay(quick_ends, seed), quick_ends }
    }

    /// The delay after so many quick ends; after 32 it has reached its maximum.
    fn delay(&self, quick_ends: u32, seed: u64) -> Duration {
        let mut backoff = Backoff::new(self.base, self.max, seed);
        for _ in 1..quick_ends.clamp(1, 32) {
            backoff.next_delay();
        }
        backoff.next_delay()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const CRASH: Outcome = Outcome {
        resurrect: true,
        stop_requested: false,
        ran_for: Duration::from_secs(1),
        quick_ends: 0,
    };

    #[test]
    fn only_jobs_of_the_host_that_nobody_stopped_come_back() {
        let rule = RestartRule::default();
        let stopped = Outcome { stop_requested: true, ..CRASH };
        assert_eq!(rule.decide(stopped, 1), Decision::Leave(NoRestart::Stopped));
        let user = Outcome { resurrect: false, ..CRASH };
        assert_eq!(rule.decide(user, 1), Decision::Leave(NoRestart::OtherOwner));
        assert!(matches!(rule.decide(CRASH, 1), Decision::Restart { quick_ends: 1, .. }));
    }

    #[test]
    fn a_job_that_was_well_starts_from_the_first_delay() {
        let rule = RestartRule::default();
        let well = Outcome { ran_for: Duration::from_secs(61), quick_ends: 9, ..CRASH };
        let Decision::Restart { delay, quick_ends } = rule.decide(well, 5) else { panic!() };
        assert!(quick_ends == 0 && delay <= rule.base);
    }

    proptest! {
        #[test]
        fn delays_grow_and_are_bounded(quick_ends in 0_u32..1000, seed in any::<u64>()) {
            let rule = RestartRule::default();
            let delay = |quick_ends| match rule.decide(Outcome { quick_ends, ..CRASH }, seed) {
                Decision::Restart { delay, .. } => delay,
                Decision::Leave(_) => Duration::MAX,
            };
            prop_assert!(delay(quick_ends) <= rule.max);
            prop_assert!(delay(quick_ends) >= rule.base / 2);
            // With jitter, only delays that are two steps apart are certain to grow.
            if quick_ends < 4 {
                prop_assert!(delay(quick_ends + 2) > delay(quick_ends));
            }
        }
    }
}
