//! Restarts of unhealthy jobs, in a model of one process type with a step of one second.

use std::time::Duration;

use host_job::{Activity, Healer, HealingRule, Health};
use kit_clock::Mono;
use proptest::prelude::*;

const RULE: HealingRule = HealingRule {
    restart_after: Duration::from_secs(60),
    start_timeout: Duration::from_secs(120),
    recovery_time: Duration::from_secs(10),
};
const START_TIME: u64 = 3;
const STOP_TIME: u64 = 5;

#[derive(Clone, Copy, Debug, Default)]
struct Job {
    number: usize,
    created: u64,
    hangs: bool,
    was_up: bool,
    /// When it last passed its check, or else when it was created.
    passed: u64,
    stopped: Option<u64>,
}

#[derive(Debug, Default)]
struct Model {
    healer: Healer,
    jobs: Vec<Job>,
    now: u64,
    is_outage: bool,
    /// A job hangs this many seconds after its creation.
    lifetime: Option<u64>,
    restarts: Vec<u64>,
}

impl Job {
    fn id(&self) -> kit_ids::JobId {
        format!("host-{}", self.number).parse().expect("a job ID")
    }
}

impl Model {
    fn new(count: usize) -> Self {
        let job = |number| Job { number, was_up: true, ..Job::default() };
        Self { jobs: (0..count).map(job).collect(), ..Self::default() }
    }

    fn check(&mut self, index: usize) -> Health {
        let (now, count) = (self.now, self.jobs.len());
        let job = &mut self.jobs[index];
        if job.stopped.is_some_and(|at| now >= at + STOP_TIME) {
            *job = Job { number: job.number + count, created: now, passed: now, ..Job::default() };
        }
        job.hangs |= self.lifetime.is_some_and(|lifetime| now >= job.created + lifetime);
        if job.stopped.is_some() {
            Health::Restarting
        } else if !job.was_up && now < job.created + START_TIME {
            Health::Starting
        } else if !job.hangs && !self.is_outage {
            (job.was_up, job.passed) = (true, now);
            Health::Passing
        } else if job.was_up {
            Health::Failing
        } else {
            Health::NeverPassed
        }
    }

    /// Also asserts the rules that hold for every restart.
    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now += 1;
            let now = Mono::from_origin(Duration::from_secs(self.now));
            let health: Vec<Health> = (0..self.jobs.len()).map(|index| self.check(index)).collect();
            self.healer.observe(self.jobs.iter().map(Job::id).zip(health), now);
            let Some((id, _)) = self.healer.next_restart(&RULE).filter(|(_, at)| *at <= now) else {
                continue;
            };
            let is_settled = |job: &Job| job.was_up || self.now >= job.created + 180;
            assert!(self.jobs.iter().all(|job| job.stopped.is_none() && is_settled(job)));
            let job = self.jobs.iter_mut().find(|job| job.id() == id).expect("a current job");
            assert!(self.now >= job.passed + 60, "{job:?} at {}", self.now);
            job.stopped = Some(self.now);
            self.healer.restarted(&id, now);
            self.restarts.push(self.now);
        }
    }

    fn pauses(&self) -> Vec<u64> {
        self.restarts.windows(2).map(|pair| pair[1] - pair[0]).collect()
    }

    fn healthy(&self) -> usize {
        self.jobs.iter().filter(|job| job.was_up && job.passed == self.now).count()
    }
}

#[test]
fn hung_jobs_are_replaced_one_after_the_other() {
    for (count, restarts) in [(1, &[61][..]), (3, &[61, 79, 97])] {
        let mut model = Model::new(count);
        model.jobs.iter_mut().for_each(|job| job.hangs = true);
        model.run(200);
        assert_eq!((&model.restarts[..], model.healthy()), (restarts, count));
    }
}

#[test]
fn an_outage_of_five_minutes_costs_two_restarts() {
    for count in [1, 2, 20] {
        let mut model = Model { is_outage: true, ..Model::new(count) };
        model.run(300);
        model.is_outage = false;
        model.run(600);
        assert_eq!((&model.restarts[..], model.healthy()), (&[61, 246][..], count));
    }
}

#[test]
fn the_backoff_grows_until_the_jobs_stay_healthy() {
    let mut model = Model { lifetime: Some(20), ..Model::new(1) };
    model.run(2800);
    assert_eq!(model.pauses(), [120, 240, 480, 900, 900]);
    model.lifetime = None;
    model.run(1300);
    (model.lifetime, model.restarts) = (Some(20), Vec::new());
    model.run(200);
    assert_eq!(model.pauses(), [120]);
}

#[test]
fn many_jobs_that_each_hang_rarely_are_not_delayed() {
    let mut model = Model::new(20);
    for index in 0..60 {
        model.jobs[index % 20].hangs = true;
        model.run(90);
        assert_eq!(model.healthy(), 20, "hang {index}");
    }
}

#[test]
fn a_gap_in_the_observations_restarts_the_timer() {
    let mut model = Model { is_outage: true, ..Model::new(1) };
    model.run(50);
    model.now += 100;
    model.run(100);
    assert_eq!(model.restarts, [211]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn jobs_recover_from_any_sequence_of_faults(
        count in 1..5_usize,
        faults in prop::collection::vec((0..4_u8, 0..4_usize, 1..400_u64), 1..10),
    ) {
        let mut model = Model::new(count);
        for (fault, index, seconds) in faults {
            match fault {
                0 => model.jobs[index % count].hangs = true,
                1 => model.is_outage = !model.is_outage,
                2 => model.healer = Healer::default(),
                _ => model.jobs.iter_mut().for_each(|job| job.hangs = true),
            }
            let before = model.restarts.len();
            model.run(seconds);
            // The first restart of an outage, and then one in three minutes at most.
            let allowed = if model.is_outage { 1 + seconds / 180 } else { u64::MAX };
            prop_assert!((model.restarts.len() - before) as u64 <= allowed);
        }
        model.is_outage = false;
        model.run(1000 * count as u64);
        prop_assert_eq!(model.healthy(), count);
    }
}

#[test]
fn requests_postpone_a_restart() {
    // When a job that fails its check is restarted, if its requests end and its responses stop at these seconds.
    let restart = |open_until: u64, responds_until: Option<u64>| {
        let (mut healer, id) = (Healer::default(), Job::default().id());
        (0..1000).find(|second: &u64| {
            let now = Mono::ZERO + Duration::from_secs(*second);
            healer.observe([(id.clone(), Health::Failing)], now);
            let age = responds_until.map(|last| Duration::from_secs(second.saturating_sub(last)));
            let activity = Activity { open: u64::from(*second < open_until), response_age: age };
            healer.next_restart(&RULE).is_some_and(|(_, at)| at <= now)
                && healer.postpone_if_busy(&id, activity, RULE.restart_after, now).is_none()
        })
    };
    assert_eq!(restart(0, None), Some(60), "a deadlock without visitors");
    assert_eq!(restart(100, None), Some(120), "the visitors give up");
    assert_eq!(restart(1000, None), Some(180), "a deadlock with visitors, or one long request");
    assert_eq!(restart(1000, Some(1000)), None, "it completes requests");
    assert_eq!(restart(1000, Some(300)), Some(480), "it hangs later");
}
