//! Runs with all kinds of faults and changes, on hosts of both versions.

use std::time::{Duration, Instant};

use controller_api::{JobState, RestartStep};

use super::handle::Simulated;
use super::invariants::{BrokenRule, Invariant};
use super::world::{AppState, World};
use super::{SEEDS, number_from_env};

const HOSTS: [&str; 3] = ["a", "b", "c"];
const EVENTS: u32 = 25;
/// Seconds in which the cluster converges: a host becomes lost, back-offs end, and the view is read in full.
const CONVERGES_WITHIN: u32 = 130;

/// `SEED` repeats one run. `SIM_MINUTES` runs new seeds for that long.
#[tokio::test]
async fn invariants_hold_under_random_faults() {
    let minutes = number_from_env("SIM_MINUTES");
    let seeds = match (number_from_env("SEED"), minutes) {
        (Some(seed), _) => seed..seed + 1,
        (None, Some(_)) => u64::from(rand::random::<u32>()) << 16..u64::MAX,
        (None, None) => 0..SEEDS / 9,
    };
    let started = Instant::now();
    let is_in_time =
        |_: &u64| minutes.is_none_or(|it| started.elapsed() < Duration::from_secs(it * 60));
    let mut runs = 0;
    for seed in seeds.clone().take_while(is_in_time) {
        let cluster = run(seed, None).await;
        assert_eq!(cluster.world().history.violations, [].into(), "SEED={seed}");
        runs += 1;
    }
    println!("{runs} seeds from {} passed", seeds.start);
}

#[tokio::test]
async fn each_invariant_fails_without_its_rule() {
    'rules: for (rule, invariant) in [
        (BrokenRule::PendingRestartIsHidden, Invariant::OneWriterPerVolume),
        (BrokenRule::StopIgnoresLineage, Invariant::StoppedJobsNeverReturn),
        (BrokenRule::TokenIsIgnored, Invariant::StoppedJobsNeverReturn),
        (BrokenRule::NoRestart, Invariant::CrashedJobsReturn),
        (BrokenRule::ExitIsNotListed, Invariant::EveryExitIsRecorded),
        (BrokenRule::ExitIsNoChange, Invariant::ClusterConverges),
    ] {
        for seed in 0..SEEDS {
            if run(seed, Some(rule)).await.world().history.violations.contains_key(&invariant) {
                continue 'rules;
            }
        }
        panic!("{invariant:?} holds although {rule:?}");
    }
}

async fn run(seed: u64, broken_rule: Option<BrokenRule>) -> Simulated {
    let _seed = PrintOnPanic(seed);
    let hosts = if seed % 7 == 6 { &HOSTS[..1] } else { &HOSTS[..] };
    let cluster = Simulated::new(hosts, 2, seed);
    set_up(&mut cluster.world(), broken_rule);
    let mut schedulers = [cluster.scheduler(), cluster.scheduler()];
    cluster.run(&mut schedulers[0], 3).await;
    for _ in 0..EVENTS {
        let event = cluster.world().draw() % 10;
        match event {
            0 => {
                let calls = cluster.world().below(30);
                cluster.world().calls_left = Some(calls);
                cluster.run(&mut schedulers[0], 3).await;
                cluster.world().calls_left = None;
                schedulers[0] = cluster.scheduler();
                schedulers.reverse();
            }
            1 => {
                let at = cluster.world().at;
                cluster.world().history.disturbed_at = at;
                schedulers[0].end_leadership();
                cluster.stand_by(&mut schedulers[0], 1).await;
                schedulers.reverse();
            }
            2..=4 => change_host(&mut cluster.world(), hosts),
            5..=7 => change_app(&mut cluster.world()),
            _ => change_platform(&mut cluster.world()),
        }
        let at = cluster.world().at;
        cluster.world().history.disturbed_at = at;
        let limit = if cluster.world().draw().is_multiple_of(4) { 50 } else { 6 };
        let seconds = cluster.world().below(limit);
        cluster.run(&mut schedulers[0], seconds).await;
    }
    end_faults(&mut cluster.world(), hosts);
    cluster.run(&mut schedulers[0], CONVERGES_WITHIN).await;
    cluster.world().check_final_state();
    if broken_rule.is_none() {
        cluster.assert_view_is_current(&mut schedulers[0]).await;
    }
    cluster
}

/// Names the seed when an assertion of the simulated cluster fails.
struct PrintOnPanic(u64);

impl Drop for PrintOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("SEED={}", self.0);
        }
    }
}

fn set_up(world: &mut World, broken_rule: Option<BrokenRule>) {
    world.keeps = world.below(2) == 0;
    world.stops_slowly = world.below(2) == 0;
    world.crash_rate = world.below(8);
    for host in world.hosts.values_mut() {
        host.daemon.broken_rule = broken_rule;
    }
}

fn change_host(world: &mut World, hosts: &[&str]) {
    let name = hosts[usize::try_from(world.draw()).unwrap_or_default() % hosts.len()];
    let at = world.at;
    match world.below(11) {
        0 => world.cut_off(name),
        1 | 2 => world.cut_power(name),
        3 => {
            world.cut_power(name);
            world.tick();
            world.reconnect(name);
        }
        // It boots, and stays partitioned.
        4 => world.host(name).power_on(at),
        5 => world.host(name).draining ^= true,
        6 | 7 => world.host(name).daemon.crashes_jobs ^= true,
        _ => hosts.iter().for_each(|name| world.reconnect(name)),
    }
}

fn change_app(world: &mut World) {
    let current = usize::from(world.successors > world.wanted);
    let count = world.below(4);
    match world.below(20) {
        0..8 => world.scale(current, count),
        // The first step of a deployment, and its last one or its rollback.
        8..11 => world.scale(1 - current, count.max(1)),
        11..14 => world.scale(count as usize % 2, 0),
        14..19 => world.restart_step = next_restart_step(world),
        _ => world.app = AppState::Deleted,
    }
}

fn next_restart_step(world: &World) -> Option<RestartStep> {
    let up = world.recorded.values().filter(|job| job.state == Some(JobState::Up));
    let up = up.filter_map(|job| job.uuid.clone()).collect();
    match world.restart_step.clone() {
        None if world.keeps => Some(RestartStep { stop: up, replace: Vec::new() }),
        None => Some(RestartStep { replace: up, stop: Vec::new() }),
        Some(step) if step.replace.is_empty() => None,
        Some(step) => Some(RestartStep { stop: step.replace, replace: Vec::new() }),
    }
}

fn change_platform(world: &mut World) {
    match world.below(9) {
        0..3 => world.controller_unavailable ^= true,
        3 => world.controller_is_slow ^= true,
        4 => world.no_quorum ^= true,
        5 => world.faults = world.draw() % 8,
        // The cursors of changes are lost, as in a failover of the database.
        6 => world.database_epoch += 1,
        _ => repair_platform(world),
    }
}

fn repair_platform(world: &mut World) {
    world.controller_unavailable = false;
    world.controller_is_slow = false;
    world.no_quorum = false;
    world.faults = 0;
}

fn end_faults(world: &mut World, hosts: &[&str]) {
    repair_platform(world);
    world.crash_rate = 0;
    world.restart_step = None;
    let old = usize::from(world.successors <= world.wanted);
    world.scale(old, 0);
    for name in hosts {
        world.reconnect(name);
        world.host(name).draining = false;
        world.host(name).daemon.crashes_jobs = false;
    }
}
