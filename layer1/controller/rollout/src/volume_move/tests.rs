//! A model of two hosts, a job that writes, a scheduler with an outdated view, and a worker whose old calls arrive late.

use std::collections::BTreeSet;

use super::*;

const TICK: Duration = Duration::from_secs(5);
const SOURCE: usize = 0;
const TARGET: usize = 1;
const STEPS: [MoveStep; 6] = [
    MoveStep::Copy,
    MoveStep::Stop,
    MoveStep::Sync,
    MoveStep::Switch,
    MoveStep::Start,
    MoveStep::Undo,
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    PowerCut(usize),
    /// The worker dies after its call, before it stores anything. The call arrives a second time, later.
    WorkerCrash,
    Cancel,
}

#[derive(Debug, Default)]
struct Host {
    down_for: u64,
    /// The number of writes on its disk.
    writes: u64,
    /// Whether it accepts jobs with its volume: the source is not sealed, or the copy is published.
    is_mountable: bool,
    /// Whether it refuses further calls of the move.
    has_ended: bool,
    has_job: bool,
}

#[derive(Debug, Default)]
struct World {
    seed: u64,
    hosts: [Host; 2],
    acknowledged: u64,
    is_verified: bool,
    /// The host of the volume in the controller's records, and in the scheduler's view of them.
    recorded: usize,
    seen: usize,
    is_stopping: bool,
    late_calls: Vec<MoveStep>,
}

impl World {
    fn random(&mut self, below: u64) -> u64 {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.seed >> 33) % below
    }

    /// What the hosts do for a step. A final copy trusts the caller that no job writes any more.
    fn call(&mut self, step: MoveStep) -> MoveAttempt {
        let needed: &[usize] = match step {
            MoveStep::Copy | MoveStep::Sync => &[SOURCE, TARGET],
            MoveStep::Stop | MoveStep::Undo => &[SOURCE],
            MoveStep::Switch | MoveStep::Start => &[TARGET],
        };
        if needed.iter().any(|at| self.hosts[*at].down_for > 0) {
            return MoveAttempt::Unavailable(Duration::ZERO);
        }
        let is_slow = self.random(2) == 0;
        let [source, target] = &mut self.hosts;
        match step {
            MoveStep::Copy | MoveStep::Sync if target.has_ended => return MoveAttempt::Refused,
            MoveStep::Copy | MoveStep::Sync if is_slow => return MoveAttempt::InProgress,
            MoveStep::Copy | MoveStep::Sync => {
                target.writes = source.writes;
                self.is_verified |= step == MoveStep::Sync;
            }
            MoveStep::Stop if source.has_ended => return MoveAttempt::Refused,
            MoveStep::Stop => {
                (source.is_mountable, self.is_stopping) = (false, source.has_job);
                if source.has_job {
                    return MoveAttempt::InProgress;
                }
            }
            MoveStep::Switch if !self.is_verified => return MoveAttempt::Refused,
            MoveStep::Switch => (target.is_mountable, target.has_ended) = (true, true),
            MoveStep::Start if !target.has_job => return MoveAttempt::InProgress,
            MoveStep::Start => {}
            MoveStep::Undo => (source.is_mountable, source.has_ended) = (true, true),
        }
        MoveAttempt::Done
    }

    fn tick(&mut self) {
        for host in &mut self.hosts {
            host.down_for = host.down_for.saturating_sub(1);
        }
        if self.random(8) == 0
            && let Some(step) = self.late_calls.pop()
        {
            self.call(step);
        }
        if self.is_stopping && self.random(3) == 0 {
            (self.hosts[SOURCE].has_job, self.is_stopping) = (false, false);
        }
        if self.random(4) == 0 {
            self.seen = self.recorded;
        }
        let host = &mut self.hosts[self.seen];
        host.has_job |= host.down_for == 0 && host.is_mountable;
        assert!(!self.hosts.iter().all(|host| host.has_job), "both copies are in use: {self:?}");
        for host in self.hosts.iter_mut().filter(|host| host.has_job) {
            assert_eq!(host.writes, self.acknowledged, "a job lacks acknowledged writes");
            host.writes += 1;
            self.acknowledged += 1;
        }
    }
}

/// Runs a move with a fault at a step, and with random others if `is_rough`. Returns its last step.
fn run(seed: u64, planned: (MoveStep, Fault), is_rough: bool) -> MoveStep {
    let mut world = World { seed, ..World::default() };
    world.hosts[SOURCE].is_mountable = true;
    let mut planned = Some(planned);
    let (mut step, mut elapsed, mut unavailable) = (MoveStep::Copy, Duration::ZERO, Duration::ZERO);
    let mut is_cancelled = false;
    for _ in 0..5000 {
        world.tick();
        // Only a move that is undone reaches that step.
        is_cancelled |= planned.is_some_and(|it| it.0 == MoveStep::Undo) && step == MoveStep::Sync;
        let random = FAULTS.get(world.random(60) as usize).copied().filter(|_| is_rough);
        let fault = planned.take_if(|it| it.0 == step).map(|it| it.1).or(random);
        if let Some(Fault::PowerCut(at)) = fault {
            let down_for = 1 + world.random(if is_rough { 200 } else { 10 });
            (world.hosts[at].down_for, world.hosts[at].has_job) = (down_for, false);
        }
        is_cancelled |= fault == Some(Fault::Cancel);
        let mut attempt = world.call(step);
        elapsed += TICK;
        if let MoveAttempt::Unavailable(time) = &mut attempt {
            unavailable += TICK;
            *time = unavailable;
        } else {
            unavailable = Duration::ZERO;
        }
        if fault == Some(Fault::WorkerCrash) {
            world.late_calls.push(step);
            continue;
        }
        let have_volumes_changed = is_rough && world.random(50) == 0;
        let is_deploying = world.random(3) == 0;
        let facts =
            MoveFacts { step, elapsed, attempt, is_cancelled, have_volumes_changed, is_deploying };
        let next = match next_move_step(&facts) {
            MoveDecision::Repeat => continue,
            MoveDecision::Begin(next) => next,
            MoveDecision::Undo(_) => MoveStep::Undo,
            MoveDecision::Finish => {
                (0..300).for_each(|_| world.tick());
                let expected = [step == MoveStep::Undo, step == MoveStep::Start];
                assert_eq!(world.hosts.each_ref().map(|it| it.has_job), expected, "seed {seed}");
                return step;
            }
        };
        assert!(!(next == MoveStep::Stop && is_deploying), "seed {seed}");
        if next == MoveStep::Start {
            world.recorded = TARGET;
        }
        (step, elapsed, unavailable) = (next, Duration::ZERO, Duration::ZERO);
    }
    panic!("the move does not finish with seed {seed}: {world:?}");
}

const FAULTS: [Fault; 4] =
    [Fault::PowerCut(SOURCE), Fault::PowerCut(TARGET), Fault::WorkerCrash, Fault::Cancel];

#[test]
fn a_crash_at_any_step_loses_no_write_and_leaves_one_copy_in_use() {
    let mut results = BTreeSet::new();
    for seed in 0..100 {
        for planned in STEPS.into_iter().flat_map(|step| FAULTS.map(|fault| (step, fault))) {
            let is_undone = planned.0 == MoveStep::Undo
                || (planned.1 == Fault::Cancel && planned.0 != MoveStep::Start);
            // A reboot or a new worker only delays a move.
            let last = run(seed, planned, false);
            assert_eq!(last == MoveStep::Undo, is_undone, "seed {seed}, {planned:?}");
            results.insert(run(seed, planned, true));
        }
    }
    assert_eq!(results, BTreeSet::from([MoveStep::Start, MoveStep::Undo]));
}

#[test]
fn stopped_jobs_do_not_wait_for_ever() {
    let decide = |step, attempt, seconds| {
        next_move_step(&MoveFacts {
            step,
            elapsed: Duration::from_secs(seconds),
            attempt,
            is_cancelled: false,
            have_volumes_changed: false,
            is_deploying: false,
        })
    };
    let down = MoveAttempt::Unavailable(UNAVAILABLE_WHILE_STOPPED);
    assert_eq!(decide(MoveStep::Copy, down, 0), MoveDecision::Repeat);
    assert_eq!(decide(MoveStep::Sync, down, 0), MoveDecision::Undo(UndoReason::Host));
    assert_eq!(decide(MoveStep::Undo, down, 9000), MoveDecision::Repeat);
    assert_eq!(decide(MoveStep::Sync, MoveAttempt::InProgress, 9000), MoveDecision::Repeat);
    let stuck = decide(MoveStep::Stop, MoveAttempt::InProgress, 9000);
    assert_eq!(stuck, MoveDecision::Undo(UndoReason::JobsKeepRunning));
}
