//! Decides about jobs with a restart policy: whether the host restarts one that has exited, after which delay, and
//! whether it may do so after a boot.

use std::time::Duration;

/// After this time a job is stable: its restarts are counted from zero again.
pub const STABLE_AFTER: Duration = Duration::from_secs(300);
/// No restart by a policy is delayed for longer.
pub const MAX_RESTART_DELAY: Duration = Duration::from_secs(30);
/// A host restarts unhealthy jobs itself when it has had no heartbeat from a scheduler for this long.
pub const SCHEDULER_TIMEOUT: Duration = Duration::from_secs(30);

/// A restart that is to happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restart {
    /// The restart count of the new job.
    pub restarts: u32,
    pub delay: Duration,
}

/// The back-off for the job that replaces one with this restart count: none for the first five restarts, 10 s for the
/// next ten, 30 s from then on.
pub fn backoff(restarts: u32, ran_for: Duration, stable_after: Duration) -> Restart {
    let so_far = if ran_for >= stable_after { 0 } else { restarts };
    let delay = match so_far {
        0..5 => Duration::ZERO,
        5..15 => Duration::from_secs(10),
        _ => MAX_RESTART_DELAY,
    };
    Restart { restarts: so_far.saturating_add(1), delay }
}

/// Why a job no longer runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitCause {
    /// Its process exited, was killed or failed to start.
    Process {
        /// Whether the policy asks for a restart after this exit.
        is_covered: bool,
    },
    /// The host stopped it because it failed its health check.
    Unhealthy,
    /// The host shut down or lost power. The restart also needs [`decide_boot`].
    Boot,
}

/// The exit of a job with a restart policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exit {
    pub cause: ExitCause,
    pub stop_requested: bool,
    pub host_is_draining: bool,
    /// The job's restart count.
    pub restarts: u32,
    pub ran_for: Duration,
}

/// Whether and when the host restarts a job. If it does not, the scheduler decides.
pub fn decide_restart(exit: Exit) -> Option<Restart> {
    if exit.stop_requested || exit.host_is_draining {
        return None;
    }
    match exit.cause {
        ExitCause::Process { is_covered: false } => None,
        ExitCause::Process { is_covered: true } | ExitCause::Unhealthy => {
            Some(backoff(exit.restarts, exit.ran_for, STABLE_AFTER))
        }
        // A boot is not the job's fault.
        ExitCause::Boot => {
            let restarts = if exit.ran_for >= STABLE_AFTER { 0 } else { exit.restarts };
            Some(Restart { restarts, delay: Duration::ZERO })
        }
    }
}

/// What a host knows about its restart token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenCheck {
    /// The host has none.
    Missing,
    /// No quorum of discoverd has responded yet.
    Unknown,
    Valid,
    /// discoverd has another token or none: the jobs may have been replaced or stopped.
    Revoked,
}

/// The state of a host that has booted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Boot {
    pub is_only_member: bool,
    pub is_draining: bool,
    pub token: TokenCheck,
}

/// What a host does about the restarts that are pending after a boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BootDecision {
    Restart,
    /// Check the token again later.
    Wait,
    /// The scheduler starts the jobs that are still wanted.
    Cancel,
}

/// Decides about all restarts that are pending after a boot, including those that were pending before it.
pub fn decide_boot(boot: Boot) -> BootDecision {
    match boot.token {
        _ if boot.is_draining => BootDecision::Cancel,
        _ if boot.is_only_member => BootDecision::Restart,
        TokenCheck::Valid => BootDecision::Restart,
        TokenCheck::Unknown => BootDecision::Wait,
        TokenCheck::Missing | TokenCheck::Revoked => BootDecision::Cancel,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CRASH: Exit = Exit {
        cause: ExitCause::Process { is_covered: true },
        stop_requested: false,
        host_is_draining: false,
        restarts: 0,
        ran_for: Duration::from_secs(1),
    };

    fn restart(restarts: u32, seconds: u64) -> Option<Restart> {
        Some(Restart { restarts, delay: Duration::from_secs(seconds) })
    }

    #[test]
    fn restarts_slow_down_and_a_stable_run_resets_them() {
        for (restarts, seconds) in [(0, 0), (4, 0), (5, 10), (14, 10), (15, 30), (1000, 30)] {
            assert_eq!(decide_restart(Exit { restarts, ..CRASH }), restart(restarts + 1, seconds));
        }
        let stable = Exit { restarts: 99, ran_for: STABLE_AFTER, ..CRASH };
        assert_eq!(decide_restart(stable), restart(1, 0));
    }

    #[test]
    fn stopped_completed_and_drained_jobs_are_not_restarted() {
        let completed = ExitCause::Process { is_covered: false };
        assert_eq!(decide_restart(Exit { cause: completed, ..CRASH }), None);
        for cause in [CRASH.cause, ExitCause::Unhealthy, ExitCause::Boot] {
            assert!(decide_restart(Exit { cause, ..CRASH }).is_some());
            assert_eq!(decide_restart(Exit { cause, stop_requested: true, ..CRASH }), None);
            assert_eq!(decide_restart(Exit { cause, host_is_draining: true, ..CRASH }), None);
        }
    }

    #[test]
    fn a_boot_does_not_count_as_a_crash() {
        let exit = Exit { cause: ExitCause::Boot, restarts: 20, ..CRASH };
        assert_eq!(decide_restart(exit), restart(20, 0));
    }

    #[test]
    fn a_boot_needs_a_valid_token_unless_the_host_is_the_only_member() {
        for (token, expected) in [
            (TokenCheck::Missing, BootDecision::Cancel),
            (TokenCheck::Unknown, BootDecision::Wait),
            (TokenCheck::Valid, BootDecision::Restart),
            (TokenCheck::Revoked, BootDecision::Cancel),
        ] {
            let boot = Boot { is_only_member: false, is_draining: false, token };
            assert_eq!(decide_boot(boot), expected);
            let alone = Boot { is_only_member: true, ..boot };
            assert_eq!(decide_boot(alone), BootDecision::Restart);
            assert_eq!(decide_boot(Boot { is_draining: true, ..alone }), BootDecision::Cancel);
        }
    }
}
