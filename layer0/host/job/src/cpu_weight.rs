//! Gives quiet jobs precedence over busy ones, so that a request to a mostly idle app does not wait behind them.

use std::time::Duration;

/// The factor by which a quiet job's weight is raised.
const BOOST: u64 = 32;
/// A quiet job uses at most one part in this many of its share.
const QUIET_PART: u128 = 4;
/// For how many checks the excess CPU time of a job counts against it, at most.
const MAX_DEBT_CHECKS: u32 = 15;
/// For how many checks a job keeps its configured weight at first: runtimes read it when they start.
const FIRST_CHECKS: u32 = 5;
/// The most that the kernel accepts.
const MAX_SHARES: u64 = 262_144;

/// The CPU time that a job may use and still be quiet: a quarter of its share of `available` when all jobs are
/// busy. Apps get more than a quarter of the CPUs by default, so quiet jobs cannot starve a busy one.
pub fn quiet_allowance(available: Duration, shares: u64, all_shares: u64) -> Duration {
    let micros = available.as_micros() * u128::from(shares) / u128::from(all_shares.max(1));
    Duration::from_micros(u64::try_from(micros / QUIET_PART).unwrap_or(u64::MAX))
}

/// The recent CPU use of one job.
///
/// Use above the allowance is a debt, which later checks repay. A job is quiet only without debt, so alternating
/// between bursts and pauses gains it little.
#[derive(Clone, Copy, Debug)]
pub struct CpuUse {
    total: Duration,
    debt: Duration,
}

impl CpuUse {
    /// Starts with the job's CPU time so far.
    pub fn new(total: Duration, allowance: Duration) -> Self {
        Self { total, debt: allowance.saturating_mul(FIRST_CHECKS) }
    }

    /// Records the job's CPU time so far, and its allowance for the time since the last check.
    pub fn check(&mut self, total: Duration, allowance: Duration) {
        let debt = self.debt.saturating_add(total.saturating_sub(self.total));
        self.debt = debt.saturating_sub(allowance).min(allowance.saturating_mul(MAX_DEBT_CHECKS));
        self.total = total;
    }

    /// The shares that the job gets, given those of its limit.
    pub fn shares(&self, configured: u64) -> u64 {
        let factor = if self.debt.is_zero() { BOOST } else { 1 };
        configured.saturating_mul(factor).min(MAX_SHARES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALLOWANCE: Duration = Duration::from_millis(100);

    /// Whether the job is boosted after each check, given the milliseconds that it used before it.
    fn boosted(used: impl IntoIterator<Item = u64>) -> Vec<bool> {
        let mut total = Duration::from_secs(7);
        let mut job = CpuUse::new(total, ALLOWANCE);
        let check = |millis| {
            total += Duration::from_millis(millis);
            job.check(total, ALLOWANCE);
            job.shares(1024) > 1024
        };
        used.into_iter().map(check).collect()
    }

    #[test]
    fn a_job_is_boosted_once_it_has_been_quiet_and_until_it_is_busy() {
        let expected = [false, false, false, false, true, true, false, true];
        assert_eq!(boosted([0, 0, 0, 0, 0, 100, 200, 0]), expected);
    }

    #[test]
    fn bursts_between_pauses_get_no_boost() {
        assert!(!boosted([0, 0, 0, 4000].repeat(20)).contains(&true));
    }

    #[test]
    fn a_long_busy_period_is_forgotten() {
        let after = boosted([[4000; 100].as_slice(), &[0; 15]].concat());
        assert_eq!(after.iter().position(|is_boosted| *is_boosted), Some(114));
    }

    #[test]
    fn all_allowances_add_up_to_a_quarter() {
        let of = |shares| quiet_allowance(Duration::from_secs(4), shares, 4096);
        assert_eq!([of(1024), of(3072)], [250, 750].map(Duration::from_millis));
    }
}
