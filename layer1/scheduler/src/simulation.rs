//! The scheduler against a simulated cluster: requests and answers get lost, jobs crash, and the scheduler
//! dies between any two of its calls. All randomness comes from a seed, including the ids of new jobs. A
//! failure prints the seed, and `SEED=159 cargo test -p scheduler simulation` repeats the run.

mod contention;
mod daemon;
mod data;
mod draining;
mod feeds;
mod handle;
mod healing;
mod hosts;
mod invariants;
mod random_faults;
mod restarts;
mod slow_peers;
mod views;
mod world;

use controller_api::{JobState, RestartStep, ScaleRequest};

use crate::records;
use handle::Simulated;

/// The number of runs with random faults.
const SEEDS: u64 = 150;

fn number_from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|number| number.parse().expect("a number"))
}

#[tokio::test]
async fn three_are_started_and_the_request_is_fulfilled() {
    let cluster = Simulated::new(&["a", "b", "c"], 3, 1);
    cluster.world().request = Some(ScaleRequest::default());
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 4).await;
    let world = cluster.world();
    assert!(world.hosts.values().all(|host| host.jobs.len() == 1), "one on each host");
    assert!(
        world
            .recorded
            .values()
            .all(|job| job.state == Some(JobState::Up) && records::id_of(job).is_some())
    );
    assert_eq!(world.request, None);
}

#[tokio::test]
async fn after_any_failure_three_jobs_run_and_never_four() {
    for seed in number_from_env("SEED").map_or(0..SEEDS, |seed| seed..seed + 1) {
        never_more_than_wanted(seed).await;
    }
}

/// Seeds with which more than three jobs ran at a time before stopping jobs were counted. For 22 and 159 the
/// jobs' ids were random, for the others they came from the seed.
#[tokio::test]
async fn seeds_of_earlier_failures_pass() {
    for seed in [1, 22, 25, 159, 204] {
        never_more_than_wanted(seed).await;
    }
}

/// Jobs crash and stop slowly, calls get lost, the formation is scaled down and up again, and the scheduler
/// is killed in the middle of rounds and replaced.
///
/// At every moment, and not only in the end, at most as many jobs run as were ever wanted. A recorded job may
/// run, and one that was told to stop may still run; both count until their host reports their end. This does
/// not hold, and is not tested here, while two schedulers act at once, when a lost host still runs its jobs,
/// and while a host drains or has lost a tag, where the replacement runs before the job is stopped. A later
/// round stops the surplus once all hosts answer.
async fn never_more_than_wanted(seed: u64) {
    let cluster = Simulated::new(&["a", "b", "c"], 3, seed);
    {
        let mut world = cluster.world();
        (world.faults, world.stops_slowly, world.scale_changes) =
            (seed % 15, seed % 2 == 1, seed % 3 == 1);
        for host in world.hosts.values_mut().take(seed as usize % 4) {
            host.daemon.no_resurrect = true;
        }
    }
    for _ in 0..6 {
        let calls = {
            let mut world = cluster.world();
            world.crash_one();
            u32::try_from(world.draw() % 40).unwrap_or_default()
        };
        cluster.world().calls_left = Some(calls);
        let mut doomed = cluster.scheduler();
        cluster.run(&mut doomed, 5).await;
        cluster.world().calls_left = None;
        let mut next = cluster.scheduler();
        cluster.run(&mut next, 3).await;
    }
    {
        let mut world = cluster.world();
        (world.faults, world.scale_changes, world.wanted) = (0, false, 3);
        assert!(world.most_alive <= 3, "seed={seed}: {} at a time", world.most_alive);
    }
    let mut last = cluster.scheduler();
    // Longer than the longest back-off of a job that ended repeatedly.
    cluster.run(&mut last, 60).await;
    let world = cluster.world();
    assert_eq!(world.alive(), 3, "seed={seed}");
    assert!(world.most_alive <= 3, "seed={seed}");
    let up =
        world.recorded.values().filter(|job| job.state.is_some_and(JobState::is_active)).count();
    assert_eq!(up, 3, "seed={seed}: the controller knows what runs");
}

#[tokio::test]
async fn a_restart_starts_replacements_and_stops_jobs_only_when_told() {
    let cluster = Simulated::new(&["a", "b"], 2, 3);
    cluster.run(&mut cluster.scheduler(), 4).await;
    let up = || -> Vec<_> {
        let world = cluster.world();
        let up = world.recorded.values().filter(|job| job.state == Some(JobState::Up));
        up.filter_map(|job| job.uuid.clone()).collect()
    };
    let (old, none) = (up(), RestartStep::default());
    let replace = RestartStep { replace: old.clone(), ..none.clone() };
    let stop = RestartStep { stop: old.clone(), ..none };
    // The first restart fails. Each step has a new scheduler.
    for (step, alive, old_alive) in
        [(Some(replace.clone()), 4, 2), (None, 2, 2), (Some(replace), 4, 2), (Some(stop), 2, 0)]
    {
        cluster.world().restart_step = step;
        cluster.run(&mut cluster.scheduler(), 6).await;
        let kept = up().iter().filter(|uuid| old.contains(uuid)).count();
        assert_eq!((cluster.world().alive(), kept), (alive, old_alive));
    }
}

#[tokio::test]
async fn scaled_to_zero_everything_stops() {
    let cluster = Simulated::new(&["a", "b"], 3, 9);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    {
        let mut world = cluster.world();
        (world.wanted, world.request) = (0, Some(ScaleRequest::default()));
    }
    // A new scheduler that has never seen the formation active.
    let mut other = cluster.scheduler();
    cluster.run(&mut other, 4).await;
    let world = cluster.world();
    assert_eq!((world.alive(), &world.request), (0, &None));
    assert!(world.recorded.values().all(|job| job.state == Some(JobState::Down)));
}
