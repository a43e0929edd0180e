//! The settings of a scaling policy, and their bounds.

use std::time::Duration;

/// How a process type is scaled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    pub sleep_after: Option<Duration>,
    pub autoscale: Option<Autoscale>,
}

/// The range of the count, and the targets per job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Autoscale {
    pub min: u32,
    pub max: u32,
    /// The number of concurrent requests.
    pub requests: Option<u32>,
    /// Percent of one CPU.
    pub cpu: Option<u32>,
}

/// Why a policy is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PolicyError {
    pub field: &'static str,
    pub problem: &'static str,
}

impl Policy {
    /// # Errors
    /// The first setting that is out of its bounds.
    pub fn check(&self) -> Result<(), PolicyError> {
        let require = |is_valid: bool, field, problem| {
            is_valid.then_some(()).ok_or(PolicyError { field, problem })
        };
        let idle_times = Duration::from_secs(2)..=Duration::from_secs(30 * 86_400);
        let is_valid = self.sleep_after.is_none_or(|time| idle_times.contains(&time));
        require(is_valid, "sleep_after", "must be between 2 seconds and 30 days")?;
        let Some(Autoscale { min, max, requests, cpu }) = self.autoscale else { return Ok(()) };
        require(min >= 1, "min", "must be at least 1: to stop idle jobs, let them sleep")?;
        require(max >= min, "max", "must not be less than the minimum")?;
        require(max <= 1000, "max", "must be at most 1000")?;
        let has_target = requests.is_some() || cpu.is_some();
        require(has_target, "autoscale", "needs a target of requests or CPU")?;
        let is_within =
            |target: Option<u32>, most: u32| target.is_none_or(|it| (1..=most).contains(&it));
        require(is_within(requests, 10_000), "requests", "must be between 1 and 10000")?;
        require(is_within(cpu, 6400), "cpu", "must be between 1 and 6400 percent")
    }
}
