//! Jobs that their hosts restart: after a crash, a failed health check and a boot.

use std::time::Duration;

use controller_api::{Job, JobState, RestartPolicy, RestartStep, UNHEALTHY_PREFIX};
use host_api::{ActiveJob, JobStatus, META_PREDECESSOR};
use kit_ids::JobId;

use super::SEEDS;
use super::handle::Simulated;
use super::world::World;
use crate::round::Scheduler;

async fn start(hosts: &[&str], wanted: u32) -> (Simulated, Scheduler<Simulated>) {
    let cluster = Simulated::new(hosts, wanted, 1);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 4).await;
    (cluster, scheduler)
}

fn jobs(world: &World) -> impl Iterator<Item = &ActiveJob> {
    world.hosts.values().flat_map(|host| host.jobs.values())
}

fn running(world: &World) -> Vec<JobId> {
    jobs(world).filter(|it| it.status == JobStatus::Running).map(|it| it.job.id.clone()).collect()
}

fn in_state(world: &World, state: JobState) -> Vec<Job> {
    world.recorded.values().filter(|job| job.state == Some(state)).cloned().collect()
}

#[tokio::test]
async fn crashes_during_an_outage_are_restarted_and_recorded_later() {
    let (cluster, mut scheduler) = start(&["a", "b"], 1).await;
    cluster.world().controller_unavailable = true;
    for _ in 0..3 {
        cluster.world().crash_one();
        cluster.run(&mut scheduler, 2).await;
        assert_eq!(cluster.world().running(0), 1);
    }
    cluster.world().controller_unavailable = false;
    cluster.run(&mut cluster.scheduler(), 2).await;
    let world = cluster.world();
    let exits = Vec::from_iter(in_state(&world, JobState::Down).iter().map(|job| job.exit_status));
    assert_eq!(exits, [Some(137); 3]);
    let up = in_state(&world, JobState::Up);
    assert_eq!((up.len(), up[0].restarts, world.most_alive), (1, Some(3), 1));
    assert!(up[0].meta.contains_key(META_PREDECESSOR));
}

#[tokio::test]
async fn a_crash_loop_backs_off_and_is_reported_whoever_restarts_it() {
    for no_resurrect in [false, true] {
        let cluster = Simulated::new(&["a"], 1, 1);
        cluster.world().host("a").daemon.no_resurrect = no_resurrect;
        cluster.world().host("a").daemon.crashes_jobs = true;
        let mut scheduler = cluster.scheduler();
        cluster.run(&mut scheduler, 20).await;
        {
            let world = cluster.world();
            let pending = in_state(&world, JobState::Pending);
            let reasons = Vec::from_iter(pending.iter().map(|job| job.host_error.as_deref()));
            assert_eq!(reasons, [Some("it exited 6 times in a row and is waiting to restart")]);
            assert!(pending[0].run_at > world.now() && pending[0].id.is_none());
        }
        cluster.run(&mut scheduler, 200).await;
        let world = cluster.world();
        // A deployment fails because of these records. None may be of a job that never ran.
        let exits = in_state(&world, JobState::Down);
        assert!(exits.iter().all(|job| job.exit_status == Some(1)));
        assert_eq!((exits.len(), world.drains.len()), (18, 0), "no_resurrect: {no_resurrect}");
    }
}

#[tokio::test]
async fn a_job_that_keeps_failing_moves_unless_it_has_a_volume() {
    for keeps in [false, true] {
        let cluster = Simulated::new(&["a", "b"], 1, 1);
        cluster.world().keeps = keeps;
        let mut scheduler = cluster.scheduler();
        cluster.run(&mut scheduler, 3).await;
        let first = running(&cluster.world())[0].host_part().to_owned();
        cluster.world().host(&first).daemon.crashes_jobs = true;
        cluster.run(&mut scheduler, 22).await;
        assert_eq!(cluster.world().alive(), 0, "the back-off continues");
        cluster.run(&mut scheduler, 60).await;
        let world = cluster.world();
        let moved = jobs(&world).filter(|active| active.job.id.host_part() != first);
        let moved = Vec::from_iter(moved.map(|it| (it.status, it.job.restart.unwrap().restarts)));
        assert_eq!(moved, Vec::from_iter((!keeps).then_some((JobStatus::Running, 6))));
    }
}

#[tokio::test]
async fn scaling_down_cancels_a_pending_restart() {
    let (cluster, mut scheduler) = start(&["a"], 1).await;
    cluster.world().host("a").daemon.crashes_jobs = true;
    cluster.run(&mut scheduler, 20).await;
    assert!(jobs(&cluster.world()).any(ActiveJob::awaits_restart));
    let before = jobs(&cluster.world()).count();
    cluster.world().scale(0, 0);
    cluster.run(&mut scheduler, 40).await;
    let mut world = cluster.world();
    world.check_final_state();
    assert_eq!((jobs(&world).count(), &world.history.violations), (before, &[].into()));
}

#[tokio::test]
async fn a_successor_inherits_a_stop_that_has_not_arrived() {
    let (cluster, mut scheduler) = start(&["a"], 1).await;
    cluster.world().recorded.values_mut().for_each(|job| job.state = Some(JobState::Stopping));
    cluster.world().crash_one();
    cluster.world().tick();
    cluster.run(&mut scheduler, 5).await;
    let world = cluster.world();
    let is_stopped = |it: &ActiveJob| it.job.meta(META_PREDECESSOR).map(|_| it.force_stop);
    assert_eq!(Vec::from_iter(jobs(&world).filter_map(is_stopped)), [true]);
    assert_eq!(world.running(0), 1);
}

#[tokio::test]
async fn a_successor_takes_its_predecessors_place_in_a_restart() {
    let (cluster, mut scheduler) = start(&["a"], 1).await;
    let old = cluster.world().recorded.values().filter_map(|job| job.uuid.clone()).collect();
    cluster.world().restart_step = Some(RestartStep { replace: old, stop: Vec::new() });
    cluster.world().crash_one();
    cluster.run(&mut scheduler, 5).await;
    assert_eq!(cluster.world().running(0), 2);
}

#[tokio::test]
async fn a_restart_stops_the_successor_of_a_job_that_crashed() {
    let (cluster, mut scheduler) = start(&["a"], 1).await;
    let old = cluster.world().recorded.values().filter_map(|job| job.uuid.clone()).collect();
    cluster.world().crash_one();
    cluster.run(&mut scheduler, 3).await;
    cluster.world().restart_step = Some(RestartStep { stop: old, replace: Vec::new() });
    cluster.run(&mut scheduler, 5).await;
    let world = cluster.world();
    let alive = jobs(&world).filter(|active| !active.status.has_ended());
    assert_eq!(Vec::from_iter(alive.map(|it| it.job.meta(META_PREDECESSOR))), [None]);
}

#[tokio::test]
async fn jobs_without_a_policy_get_one() {
    let (cluster, mut scheduler) = start(&["a"], 2).await;
    cluster.world().host("a").jobs.values_mut().for_each(|active| active.job.restart = None);
    cluster.run(&mut scheduler, 70).await;
    cluster.world().controller_unavailable = true;
    cluster.world().crash_one();
    cluster.run(&mut scheduler, 2).await;
    assert_eq!(cluster.world().running(0), 2);
}

#[tokio::test]
async fn a_job_of_an_apps_former_team_is_not_copied() {
    let (cluster, mut scheduler) = start(&["a"], 1).await;
    cluster.world().edit_formation = |formation| {
        formation.app.as_mut().expect("an app").team = "blue".to_owned();
    };
    cluster.run(&mut scheduler, 2).await;
    cluster.world().crash_one();
    cluster.run(&mut scheduler, 3).await;
    let world = cluster.world();
    let alive = jobs(&world).filter(|active| !active.status.has_ended());
    assert_eq!(Vec::from_iter(alive.map(|it| it.job.meta(host_api::META_TEAM))), [Some("blue")]);
}

#[tokio::test]
async fn a_host_restarts_its_jobs_after_a_boot_unless_they_were_replaced() {
    for (seconds_off, on_host) in [(5, 1), (45, 0)] {
        let (cluster, mut scheduler) = start(&["a", "b", "c"], 3).await;
        cluster.world().controller_unavailable = true;
        cluster.world().cut_power("a");
        cluster.run(&mut scheduler, seconds_off).await;
        cluster.world().reconnect("a");
        cluster.run(&mut scheduler, 40).await;
        let mut world = cluster.world();
        assert_eq!((world.host("a").alive(), world.running(0), world.most_alive), (on_host, 3, 3));
    }
}

#[tokio::test]
async fn a_job_that_was_scaled_down_while_its_host_was_off_does_not_return() {
    let (cluster, mut scheduler) = start(&["a", "b"], 2).await;
    cluster.world().cut_power("a");
    cluster.world().scale(0, 0);
    cluster.run(&mut scheduler, 1).await;
    cluster.world().controller_unavailable = true;
    cluster.world().reconnect("a");
    cluster.run(&mut scheduler, 10).await;
    assert_eq!(cluster.world().alive(), 0);
}

#[tokio::test]
async fn jobs_of_a_host_that_shut_down_are_replaced_only_after_its_token_is_revoked() {
    let (cluster, mut scheduler) = start(&["a", "b"], 2).await;
    cluster.world().host("a").draining = true;
    cluster.world().no_quorum = true;
    cluster.world().host("b").memory = kit_units::Bytes::mib(100);
    cluster.run(&mut scheduler, 1).await;
    cluster.world().cut_power("a");
    cluster.world().host("b").memory = kit_units::Bytes::gib(1);
    cluster.run(&mut scheduler, 5).await;
    assert_eq!(in_state(&cluster.world(), JobState::Up).len(), 2);
    cluster.world().no_quorum = false;
    cluster.run(&mut scheduler, 3).await;
    let world = cluster.world();
    assert_eq!((world.running(0), world.durable.restart_tokens.len()), (2, 1));
}

#[tokio::test]
async fn a_host_restarts_an_unhealthy_job_only_without_a_scheduler() {
    for is_outage in [false, true] {
        let cluster = Simulated::new(&["a"], 1, 1);
        cluster.world().edit_formation = |formation| {
            let release = formation.release.as_mut().expect("a release");
            release.set_restart_after("web", Duration::from_secs(40)).expect("a valid time");
        };
        let mut scheduler = cluster.scheduler();
        cluster.run(&mut scheduler, 4).await;
        let id = running(&cluster.world()).remove(0);
        let busy = host_job::Activity { open: 1, response_age: Some(Duration::ZERO) };
        cluster.world().traffic.jobs.insert(id.clone(), busy);
        cluster.world().host("a").jobs.get_mut(&id).unwrap().error = Some("timed out".to_owned());
        cluster.world().controller_unavailable = is_outage;
        cluster.run(&mut scheduler, 160).await;
        assert_eq!(running(&cluster.world()) != [id], is_outage);
        cluster.world().controller_unavailable = false;
        cluster.run(&mut scheduler, 2).await;
        let world = cluster.world();
        let reasons = Vec::from_iter(world.recorded.values().filter_map(Job::unhealthy_reason));
        let reason = format!("{UNHEALTHY_PREFIX}40 s (timed out)");
        assert_eq!(reasons, Vec::from_iter(is_outage.then_some(reason.as_str())));
    }
}

/// Jobs fail a few times before they succeed, while calls get lost, leaders change and the controller is down.
#[tokio::test]
async fn each_completed_lineage_reduces_the_count_once() {
    for seed in 0..SEEDS / 3 {
        let cluster = Simulated::new(&["a"], 4, seed);
        cluster.world().edit_formation = |formation| {
            let release = formation.release.as_mut().expect("a release");
            release.set_restart_policy("web", RestartPolicy::OnFailure);
        };
        let mut scheduler = cluster.scheduler();
        cluster.run(&mut scheduler, 3).await;
        cluster.world().faults = seed % 10;
        let mut completed = 0;
        while completed < 3 {
            let event = cluster.world().below(8);
            let id = running(&cluster.world()).pop();
            let at = cluster.world().at;
            match (event, id) {
                (0, _) => scheduler = cluster.scheduler(),
                (1 | 2, _) => cluster.world().controller_unavailable ^= true,
                (3, Some(id)) => {
                    cluster.world().host(id.host_part()).exit(&id, Some(0), at);
                    completed += 1;
                }
                (4 | 5, _) => cluster.world().crash_one(),
                _ => {}
            }
            cluster.round(&mut scheduler).await;
        }
        cluster.world().faults = 0;
        cluster.world().controller_unavailable = false;
        cluster.run(&mut scheduler, 40).await;
        let world = cluster.world();
        let ordered = jobs(&world).filter(|it| it.job.meta(META_PREDECESSOR).is_none()).count();
        assert_eq!(world.drains.len(), 0, "seed={seed}");
        assert_eq!((world.wanted, world.alive(), ordered), (1, 1, 4), "seed={seed}");
    }
}
