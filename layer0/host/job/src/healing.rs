//! Decides when a job that fails its health check is restarted.

use std::collections::BTreeMap;
use std::time::Duration;

use kit_clock::Mono;
use kit_ids::JobId;

/// The back-off after the first restart. Each further one doubles it.
const FIRST_BACKOFF: Duration = Duration::from_secs(2 * 60);
const MAX_BACKOFF: Duration = Duration::from_secs(15 * 60);
/// A job or a process type that was healthy for this long has recovered from earlier failures.
const STABLE: Duration = Duration::from_secs(5 * 60);
/// After a longer gap between observations, a job may have recovered and failed again.
const MAX_GAP: Duration = Duration::from_secs(30);
/// A job with open requests must hang this many times as long before it is restarted: from outside, one long request
/// to a single-threaded server looks like a deadlock.
const OPEN_REQUESTS_FACTOR: u32 = 3;

/// The requests of a job, over all routers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    pub open: u64,
    /// The time since its last successful response.
    pub response_age: Option<Duration>,
}

/// The state of a job and its health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// It is not up yet, and must not be restarted.
    Starting,
    /// Its process runs, and has failed every check so far.
    NeverPassed,
    Passing,
    /// It was up, and fails its check now.
    Failing,
    /// It is stopping because it failed its check.
    Restarting,
    /// It is stopping for another reason.
    Stopping,
    /// Its host does not respond.
    Unknown,
}

/// The settings of a process type that decide about restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HealingRule {
    /// How long a job must fail its check without interruption.
    pub restart_after: Duration,
    /// The additional time for a new job.
    pub start_timeout: Duration,
    /// The time within which a job passes its check again once the cause of a failure is gone.
    pub recovery_time: Duration,
}

/// Chooses the restarts of one process type, on all hosts.
///
/// A failed check does not tell whether the job hangs or a dependency is down, so a restart is also an experiment. One
/// job is restarted at a time, and none while another one stops or starts. If the replacement passes its check while
/// other jobs keep failing, restarts help, and the next job follows at once. Otherwise the next restart waits for a
/// back-off that doubles each time. A replacement that fails again soon always waits for the back-off, so that a check
/// which passes only briefly causes no loop. The back-off is reset when all jobs have been healthy for five minutes.
#[derive(Clone, Debug, Default)]
pub struct Healer {
    jobs: BTreeMap<JobId, Observed>,
    observed_at: Mono,
    backoff: Option<Backoff>,
}

#[derive(Clone, Copy, Debug)]
struct Observed {
    health: Health,
    /// Since when it has had this health.
    since: Mono,
    first_seen: Mono,
    /// It is not restarted before this time, because it had requests.
    spared_until: Mono,
    /// Its last known response, which a router that stops responding no longer reports.
    responded: Mono,
}

#[derive(Clone, Copy, Debug)]
struct Backoff {
    first_restart: Mono,
    last_restart: Mono,
    delay: Duration,
    /// When a job was last seen that did not pass its check.
    last_unhealthy: Mono,
}

impl Healer {
    /// Takes the current state of all jobs of the process type.
    pub fn observe(&mut self, jobs: impl IntoIterator<Item = (JobId, Health)>, now: Mono) {
        let is_continuous = now.since(self.observed_at) <= MAX_GAP;
        let mut observed = BTreeMap::new();
        for (id, health) in jobs {
            // Another scheduler has restarted it, or the controller's confirmation was lost.
            if health == Health::Restarting {
                self.restarted(&id, now);
            }
            let known = self.jobs.get(&id);
            let unchanged = known.filter(|known| is_continuous && known.health == health);
            let since = unchanged.map_or(now, |known| known.since);
            let first_seen = known.map_or(now, |known| known.first_seen);
            let spared_until = unchanged.map_or(Mono::ZERO, |known| known.spared_until);
            let responded = known.map_or(Mono::ZERO, |known| known.responded);
            observed.insert(id, Observed { health, since, first_seen, spared_until, responded });
        }
        (self.jobs, self.observed_at) = (observed, now);
        let is_healthy =
            !self.jobs.is_empty() && self.jobs.values().all(|job| job.health == Health::Passing);
        if let Some(backoff) = self.backoff.as_mut().filter(|_| !is_healthy) {
            backoff.last_unhealthy = now;
        }
        self.backoff = self.backoff.filter(|backoff| now.since(backoff.last_unhealthy) < STABLE);
    }

    /// The job to restart next and the time for it, unless a later observation differs.
    pub fn next_restart(&self, rule: &HealingRule) -> Option<(JobId, Mono)> {
        let mut not_before = Mono::ZERO;
        for job in self.jobs.values() {
            match job.health {
                Health::Restarting | Health::Stopping => return None,
                Health::Starting | Health::NeverPassed => {
                    not_before =
                        not_before.max(job.first_seen + rule.start_timeout + rule.restart_after);
                }
                Health::Passing | Health::Failing | Health::Unknown => {}
            }
        }
        let helped_at = self.helped_since().map(|since| since + rule.recovery_time);
        let failing = self.jobs.iter();
        let failing =
            failing.filter(|(_, job)| matches!(job.health, Health::Failing | Health::NeverPassed));
        let due = failing.map(|(id, job)| {
            let allowed = self.backoff.map_or(Mono::ZERO, |backoff| {
                let end = backoff.last_restart + backoff.delay;
                helped_at.filter(|_| backoff.exempts(job)).map_or(end, |at| at.min(end))
            });
            let earliest = (job.since + rule.restart_after).max(job.spared_until);
            (not_before.max(allowed).max(earliest), job.since, id)
        });
        due.min().map(|(at, _, id)| (id.clone(), at))
    }

    /// Postpones a restart that is due if the job may only be busy, and returns when it is due again. The time for
    /// which a job hangs counts from its last response.
    pub fn postpone_if_busy(
        &mut self,
        id: &JobId,
        activity: Activity,
        restart_after: Duration,
        now: Mono,
    ) -> Option<Mono> {
        let job = self.jobs.get_mut(id)?;
        let known = job.since.max(job.responded);
        let hung_for = now.since(known).min(activity.response_age.unwrap_or(Duration::MAX));
        job.responded = known + (now.since(known) - hung_for);
        let factor = if activity.open > 0 { OPEN_REQUESTS_FACTOR } else { 1 };
        let left = (restart_after * factor).saturating_sub(hung_for);
        // The open requests may be cancelled before then.
        job.spared_until = now + left.min(restart_after);
        (!left.is_zero()).then_some(job.spared_until)
    }

    /// Notes that a job is being restarted. Repeated calls for one job count once.
    pub fn restarted(&mut self, id: &JobId, now: Mono) {
        let job = self.jobs.get(id).copied();
        if job.is_some_and(|job| job.health == Health::Restarting) {
            return;
        }
        let has_helped = self.helped_since().is_some();
        let (first_restart, delay) = match self.backoff {
            None => (now, FIRST_BACKOFF),
            Some(backoff) if has_helped && job.is_some_and(|job| backoff.exempts(&job)) => {
                (backoff.first_restart, backoff.delay)
            }
            Some(backoff) => (backoff.first_restart, MAX_BACKOFF.min(backoff.delay * 2)),
        };
        self.backoff =
            Some(Backoff { first_restart, last_restart: now, delay, last_unhealthy: now });
        if let Some(job) = self.jobs.get_mut(id) {
            (job.health, job.since) = (Health::Restarting, now);
        }
    }

    /// Since when a job that started after the last restart has passed its check.
    fn helped_since(&self) -> Option<Mono> {
        let last_restart = self.backoff?.last_restart;
        let newer = self.jobs.values().filter(|job| job.first_seen > last_restart);
        newer.filter(|job| job.health == Health::Passing).map(|job| job.since).min()
    }
}

impl Backoff {
    /// Whether the job need not wait if the last restart has helped: it is not a replacement that soon failed again.
    fn exempts(&self, job: &Observed) -> bool {
        job.first_seen <= self.first_restart
            || (job.health == Health::Failing && job.since.since(job.first_seen) >= STABLE)
    }
}
