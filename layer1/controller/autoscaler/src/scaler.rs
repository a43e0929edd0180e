//! The rules for sleeping, waking and autoscaling.

use std::collections::VecDeque;
use std::time::Duration;

use kit_clock::Mono;

use crate::window::{STABLE_WINDOW, Window};
use crate::{Autoscale, Load, Policy, Traffic};

/// How long fewer jobs must have been enough before the count is lowered.
pub const SCALE_DOWN_DELAY: Duration = Duration::from_secs(300);
const BURST_WINDOW: Duration = Duration::from_secs(6);
/// A burst is a load of this many times the target.
const BURST_FACTOR: f64 = 2.0;
/// How far the load must be from the target before the count changes.
const TOLERANCE: f64 = 0.1;
/// The load between two observations that are further apart is unknown.
const MAX_GAP: Duration = Duration::from_secs(5);
/// The pause after an increase that had no effect, for example because of a quota.
const RETRY_DELAY: Duration = Duration::from_secs(15);

/// The stored state of a process type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Process {
    /// The count of its formation, which it keeps while it sleeps. Zero pauses the policy.
    pub count: u32,
    pub is_sleeping: bool,
    pub is_deploying: bool,
    /// Whether a user is waiting for a scale request.
    pub is_scaling: bool,
    /// The time since it woke, was deployed or scaled by a user, or got its policy.
    pub awake_for: Duration,
}

/// What to do with a process type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Decision {
    /// `count` is the number of jobs that it will wake with.
    Sleep {
        after: Duration,
        count: u32,
    },
    Wake(WakeReason),
    Scale {
        to: u32,
        reason: Reason,
    },
}

/// Why a process type wakes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WakeReason {
    /// None is waiting if a request has reached a job that was about to stop.
    Requests {
        waiting: u64,
    },
    Deployment,
    /// Its policy no longer lets it sleep.
    Policy,
}

/// Why a count changes. The loads are means over `window`, per job before the change.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Reason {
    BelowMinimum,
    AboveMaximum,
    Requests {
        per_job: f64,
        target: u32,
        window: Duration,
    },
    Cpu {
        percent: f64,
        target: u32,
        window: Duration,
    },
    /// Fewer jobs were enough for all of [`SCALE_DOWN_DELAY`].
    LowLoad,
}

/// The recent load of one process type.
///
/// The count rises when the mean of the last minute is above the target by more than the tolerance, or when the
/// requests of the last seconds are a burst. Each observation also records how many jobs would have been enough to stay
/// below both thresholds, with the tolerance to spare. The count falls to the highest of these needs in the last five
/// minutes, so a load that repeats itself causes no further change. The need is unlimited while the load is unknown,
/// during a deployment, and at an increase by anyone. Several scalers may therefore observe the same process type, and
/// a new one can replace a lost one at any time.
#[derive(Clone, Debug, Default)]
pub struct Scaler {
    settings: Option<Autoscale>,
    requests: Window,
    cpu: Window,
    /// Decreasing from the oldest to the newest, so that the first is the highest.
    needs: VecDeque<(Mono, u32)>,
    /// The time and count of the previous observation.
    observed: Option<(Mono, u32)>,
    /// The same for the last decision to add jobs.
    attempted: Option<(Mono, u32)>,
    /// When jobs last started. Their start uses CPU, and the average lags behind it.
    grown_at: Option<Mono>,
}

impl Scaler {
    /// Records an observation, and returns what is to be done.
    pub fn decide(
        &mut self,
        now: Mono,
        policy: &Policy,
        process: &Process,
        traffic: &Traffic,
        cpu: Load,
    ) -> Option<Decision> {
        let settings = policy.autoscale.filter(|_| process.count > 0 && !process.is_sleeping);
        if self.settings != settings {
            *self = Self { settings, ..Self::default() };
        }
        if process.is_sleeping {
            return wake_reason(policy, process, traffic).map(Decision::Wake);
        }
        if let Some(settings) = &settings {
            self.observe(now, settings, process, traffic.concurrency, cpu);
        }
        if process.is_deploying || process.count == 0 {
            return None;
        }
        let idle = traffic.idle.filter(|_| !process.is_scaling).map(|it| it.min(process.awake_for));
        if let Some(after) = policy.sleep_after.filter(|after| idle >= Some(*after)) {
            let count = settings.map_or(process.count, |settings| settings.min.min(process.count));
            return Some(Decision::Sleep { after, count });
        }
        let (to, reason) = self.scale(now, &settings?, process.count)?;
        if to > process.count {
            let is_repeated =
                |(at, count): (Mono, u32)| count == process.count && now.since(at) < RETRY_DELAY;
            if self.attempted.is_some_and(is_repeated) {
                return None;
            }
            self.attempted = Some((now, process.count));
        }
        Some(Decision::Scale { to, reason })
    }

    fn observe(
        &mut self,
        now: Mono,
        settings: &Autoscale,
        process: &Process,
        requests: Load,
        cpu: Load,
    ) {
        let previous = self.observed.replace((now, process.count));
        let length = previous.map(|(at, _)| now.since(at)).filter(|length| *length <= MAX_GAP);
        self.requests.add(now, length.unwrap_or_default(), requests.total);
        self.cpu.add(now, length.unwrap_or_default(), cpu.total * 100.0);
        let has_grown =
            process.is_deploying || previous.is_some_and(|(_, count)| count < process.count);
        if has_grown {
            self.grown_at = Some(now);
        }
        let need = |target: Option<u32>, load: Load, mean: f64| match target {
            Some(target) if load.is_complete => jobs_for(mean / (1.0 - TOLERANCE), target),
            Some(_) => u32::MAX,
            None => 0,
        };
        let burst = self.requests.mean(now, BURST_WINDOW) / BURST_FACTOR;
        let for_requests =
            need(settings.requests, requests, self.requests.mean(now, STABLE_WINDOW).max(burst));
        let for_cpu = need(settings.cpu, cpu, self.cpu.mean(now, STABLE_WINDOW));
        let need = if has_grown || length.is_none() { u32::MAX } else { for_requests.max(for_cpu) };
        self.needs.retain(|(at, earlier)| *earlier > need && now.since(*at) < SCALE_DOWN_DELAY);
        self.needs.push_back((now, need));
    }

    fn scale(&self, now: Mono, settings: &Autoscale, count: u32) -> Option<(u32, Reason)> {
        if count < settings.min {
            return Some((settings.min, Reason::BelowMinimum));
        }
        if count > settings.max {
            return Some((settings.max, Reason::AboveMaximum));
        }
        if let Some((to, reason)) = self.increase(now, settings, count) {
            return (count < settings.max).then_some((to.min(settings.max), reason));
        }
        let to = self.needs.front()?.1.max(settings.min);
        (to < count).then_some((to, Reason::LowLoad))
    }

    /// The highest count that a load above its threshold asks for.
    fn increase(&self, now: Mono, settings: &Autoscale, count: u32) -> Option<(u32, Reason)> {
        let exceeds = |load: &Window, window: Duration, target: u32, factor: f64| {
            let mean = load.mean(now, window);
            let per_job = mean / f64::from(count);
            (per_job > f64::from(target) * factor).then(|| (jobs_for(mean, target), per_job))
        };
        let by_requests = |window: Duration, factor: f64| {
            let target = settings.requests?;
            let (to, per_job) = exceeds(&self.requests, window, target, factor)?;
            Some((to, Reason::Requests { per_job, target, window }))
        };
        let is_settled = self.grown_at.is_none_or(|at| now.since(at) >= STABLE_WINDOW);
        let by_cpu = settings.cpu.filter(|_| is_settled).and_then(|target| {
            let (to, percent) = exceeds(&self.cpu, STABLE_WINDOW, target, 1.0 + TOLERANCE)?;
            Some((to, Reason::Cpu { percent, target, window: STABLE_WINDOW }))
        });
        [
            by_cpu,
            by_requests(BURST_WINDOW, BURST_FACTOR),
            by_requests(STABLE_WINDOW, 1.0 + TOLERANCE),
        ]
        .into_iter()
        .flatten()
        .max_by_key(|(to, _)| *to)
    }
}

/// It depends on the current state only, so a request that races with the decision to sleep is seen by the next call.
fn wake_reason(policy: &Policy, process: &Process, traffic: &Traffic) -> Option<WakeReason> {
    if policy.sleep_after.is_none() || process.count == 0 {
        Some(WakeReason::Policy)
    } else if process.is_deploying {
        Some(WakeReason::Deployment)
    } else {
        let has_requests = traffic.waiting > 0 || traffic.concurrency.total > 0.0;
        has_requests.then_some(WakeReason::Requests { waiting: traffic.waiting })
    }
}

/// A rounding error in the mean must not add a job.
fn jobs_for(load: f64, target: u32) -> u32 {
    (load / f64::from(target) - 1e-6).ceil() as u32
}
