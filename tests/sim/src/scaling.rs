//! Several workers run the real [`Scaler`] for one process type, while its load rises, falls and ends. Workers restart,
//! routers become unreachable, and the controller is unavailable, each for less time than a router holds a request.
//! Half of the decisions to sleep are followed at once by a request.
//!
//! At every moment:
//! - no request has waited as long as routers hold it;
//! - the count is within its range, and falls no sooner than five minutes after it rose;
//! - nothing is stopped while a router's report is missing, and nothing sleeps that had a request in the idle time.
//!
//! After the faults, a steady load gets the jobs that it needs, and without load the process type goes to sleep.

use std::time::Duration;

use autoscaler::{
    Autoscale, Decision, Load, Policy, Process, REPORT_LIFETIME, Report, SCALE_DOWN_DELAY, Scaler,
    Traffic,
};
use kit_clock::Mono;

use crate::{Random, Trace};

const STEP: Duration = Duration::from_millis(500);
const HOLD_TIMEOUT: Duration = Duration::from_secs(60);
const TARGET: u32 = 10;
const MAX: u32 = 12;

#[derive(Clone, Copy, Debug, Default)]
struct Router {
    last_request: Mono,
    waiting_since: Option<Mono>,
    unreachable_until: Mono,
    /// The last report that reached the workers.
    reported: Option<(Mono, Report)>,
}

#[derive(Clone, Copy, Debug)]
struct Job {
    up_at: Mono,
    /// Set once it was told to stop. It gets no new requests, and is replaced only when it has exited.
    exits_at: Option<Mono>,
}

struct World {
    random: Random,
    trace: Trace,
    now: Mono,
    policy: Policy,
    process: Process,
    workers: Vec<Scaler>,
    /// The worker that decided last.
    turn: usize,
    routers: Vec<Router>,
    jobs: Vec<Job>,
    controller_down_until: Mono,
    /// Faults do not follow each other so closely that their times add up.
    next_fault: Mono,
    racing_request: Option<Mono>,
    increased_at: Mono,
}

/// Runs the model with one seed.
pub fn run(seed: u64, trace: &Trace) {
    let mut random = Random::new(seed);
    let autoscale = Autoscale { min: 1, max: MAX, requests: Some(TARGET), cpu: None };
    let sleep_after = random.millis(10_000, 400_000);
    let mut world = World {
        policy: Policy { sleep_after: Some(sleep_after), autoscale: Some(autoscale) },
        process: Process { count: 1, ..Process::default() },
        workers: vec![Scaler::default(); 1 + random.below(2)],
        routers: vec![Router::default(); 1 + random.below(3)],
        random,
        turn: 0,
        trace: trace.clone(),
        now: Mono::ZERO,
        jobs: Vec::new(),
        controller_down_until: Mono::ZERO,
        next_fault: Mono::ZERO,
        racing_request: None,
        increased_at: Mono::ZERO,
    };
    for _ in 0..8 {
        let load = [0.0, 0.0, 2.0, 35.0, 200.0][world.random.below(5)];
        let length = world.random.millis(5_000, 500_000);
        world.run(length, load, true);
    }
    world.run(Duration::from_secs(480), 50.0, false);
    assert!((5..=6).contains(&world.process.count), "{} jobs for 50 requests", world.process.count);
    world.run(sleep_after + Duration::from_secs(20), 0.0, false);
    assert!(world.process.is_sleeping && world.jobs.is_empty(), "an idle process type has jobs");
}

impl World {
    fn run(&mut self, length: Duration, load: f64, has_faults: bool) {
        let end = self.now + length;
        while self.now < end {
            self.now = self.now + STEP;
            self.process.awake_for += STEP;
            if has_faults && self.now >= self.next_fault {
                self.cause_fault();
            }
            self.route(load);
            if self.now >= self.controller_down_until {
                // The scheduler lags behind the decisions.
                if self.random.chance(70) {
                    self.schedule();
                }
                self.turn = (self.turn + 1) % self.workers.len();
                self.decide(self.turn, has_faults);
            }
        }
    }

    fn cause_fault(&mut self) {
        let until = self.now + self.random.millis(1_000, 20_000);
        let (router, worker) =
            (self.random.below(self.routers.len()), self.random.below(self.workers.len()));
        match self.random.below(3) {
            0 => self.controller_down_until = until,
            1 => self.routers[router].unreachable_until = until,
            _ => self.workers[worker] = Scaler::default(),
        }
        self.next_fault = until + self.random.millis(60_000, 600_000);
    }

    fn route(&mut self, load: f64) {
        let now = self.now;
        let has_backend = self.jobs.iter().any(|job| job.up_at <= now && job.exits_at.is_none());
        let share = load / self.routers.len() as f64;
        let racing = self
            .racing_request
            .take_if(|at| *at <= now)
            .map(|_| self.random.below(self.routers.len()));
        for (number, router) in self.routers.iter_mut().enumerate() {
            let is_busy = share > 0.0 || racing == Some(number) || router.waiting_since.is_some();
            if is_busy {
                router.last_request = now;
                router.waiting_since = (!has_backend).then(|| router.waiting_since.unwrap_or(now));
            }
            let waited = router.waiting_since.map(|since| now.since(since));
            assert!(waited < Some(HOLD_TIMEOUT), "a request has timed out");
            if now >= router.unreachable_until {
                let (waiting, idle) = (u64::from(waited.is_some()), now.since(router.last_request));
                router.reported =
                    Some((now, Report { holds: true, concurrency: share, waiting, idle }));
            }
        }
    }

    fn schedule(&mut self) {
        let now = self.now;
        let wanted = if self.process.is_sleeping { 0 } else { self.process.count as usize };
        self.jobs.retain(|job| job.exits_at.is_none_or(|at| at > now));
        for job in self.jobs.iter_mut().filter(|job| job.exits_at.is_none()).skip(wanted) {
            job.exits_at = Some(now + self.random.millis(0, 10_000));
        }
        while self.jobs.len() < wanted {
            self.jobs.push(Job { up_at: now + self.random.millis(0, 10_000), exits_at: None });
        }
    }

    fn decide(&mut self, worker: usize, may_race: bool) {
        let now = self.now;
        let fresh = |router: &Router| {
            router
                .reported
                .filter(|(at, _)| now.since(*at) < REPORT_LIFETIME)
                .map(|(_, report)| report)
        };
        let traffic = Traffic::sum(self.routers.iter().map(fresh));
        let is_informed = self.routers.iter().all(|router| fresh(router).is_some());
        let decision = self.workers[worker].decide(
            now,
            &self.policy,
            &self.process,
            &traffic,
            Load::default(),
        );
        let Some(decision) = decision else { return };
        self.trace.note(now.since(Mono::ZERO), format_args!("worker {worker}: {decision:?}"));
        match decision {
            Decision::Sleep { after, count } => {
                assert!(is_informed, "it went to sleep without a router's report");
                // A request may have arrived since its router's last report.
                let is_quiet = |router: &Router| {
                    let idle = now.since(router.last_request);
                    idle >= after || idle < REPORT_LIFETIME && now < router.unreachable_until
                };
                assert!(self.routers.iter().all(is_quiet), "it went to sleep too early");
                (self.process.is_sleeping, self.process.count) = (true, count);
                if may_race && self.random.chance(50) {
                    self.racing_request = Some(now + self.random.millis(0, 3_000));
                }
            }
            Decision::Wake(_) => {
                (self.process.is_sleeping, self.process.awake_for) = (false, Duration::ZERO);
            }
            Decision::Scale { to, .. } => {
                assert!((1..=MAX).contains(&to), "{to} jobs are out of range");
                if to > self.process.count {
                    self.increased_at = now;
                } else {
                    assert!(is_informed, "jobs were stopped without a router's report");
                    assert!(now.since(self.increased_at) >= SCALE_DOWN_DELAY, "the count flaps");
                }
                self.process.count = to;
            }
        }
    }
}
