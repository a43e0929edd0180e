//! How long the jobs that a deployment or restart replaces may finish their requests.

use controller_api::{RestartStep, Strategy};
use host_job::Activity;

use super::handle::Simulated;
use super::world::{AppState, World};
use crate::records;
use crate::round::Scheduler;

/// A host with one job, whose request never finishes.
async fn start(prepare: fn(&mut World)) -> (Simulated, Scheduler<Simulated>) {
    let cluster = Simulated::new(&["a"], 1, 1);
    prepare(&mut cluster.world());
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 4).await;
    {
        let mut world = cluster.world();
        let id = world.host("a").jobs.keys().next().expect("a job").clone();
        world.traffic.jobs.insert(id, Activity { open: 1, response_age: None });
        world.waits_for_requests = true;
    }
    (cluster, scheduler)
}

async fn deploy(cluster: &Simulated, scheduler: &mut Scheduler<Simulated>) {
    cluster.world().scale(1, 1);
    cluster.world().scale(0, 0);
    cluster.run(scheduler, 4).await;
}

/// The seconds that the job has for its requests, and for its event streams.
fn timeouts(cluster: &Simulated) -> (u64, u64) {
    let world = cluster.world();
    let drain = world.drains[world.traffic.jobs.keys().next().expect("a job")];
    (drain.requests.as_secs(), drain.event_streams.as_secs())
}

#[tokio::test]
async fn a_replaced_job_has_five_minutes_also_under_a_new_leader() {
    let (cluster, mut scheduler) = start(|_| {}).await;
    deploy(&cluster, &mut scheduler).await;
    assert_eq!(timeouts(&cluster), (300, 30));

    cluster.world().drains.clear();
    cluster.run(&mut cluster.scheduler(), 2).await;
    assert_eq!(timeouts(&cluster), (300, 30));
}

#[tokio::test]
async fn a_restarted_job_has_five_minutes_and_delays_no_start() {
    let (cluster, mut scheduler) = start(|_| {}).await;
    let stop = cluster.world().recorded.values().filter_map(|job| job.uuid.clone()).collect();
    cluster.world().restart_step = Some(RestartStep { stop, ..RestartStep::default() });
    cluster.run(&mut scheduler, 4).await;
    assert_eq!(timeouts(&cluster), (300, 30));
    assert_eq!(cluster.world().running(0), 2);
}

#[tokio::test]
async fn a_rollback_starts_jobs_beside_the_draining_one() {
    let (cluster, mut scheduler) = start(|_| {}).await;
    deploy(&cluster, &mut scheduler).await;
    cluster.world().scale(0, 1);
    cluster.run(&mut cluster.scheduler(), 4).await;
    assert_eq!(cluster.world().running(0), 2);
    assert_eq!(timeouts(&cluster).0, 300);
}

#[tokio::test]
async fn a_job_whose_replacement_waits_for_it_has_a_short_time() {
    let (cluster, mut scheduler) = start(|world| world.keeps = true).await;
    deploy(&cluster, &mut scheduler).await;
    assert_eq!(timeouts(&cluster), (10, 10));

    let (cluster, mut scheduler) = start(|world| {
        world.edit_formation = |formation| {
            formation.deploying = true;
            formation.app.as_mut().expect("an app").strategy = Some(Strategy::OneDownOneUp);
        };
    })
    .await;
    deploy(&cluster, &mut scheduler).await;
    assert_eq!(timeouts(&cluster), (30, 30));
}

#[tokio::test]
async fn a_long_drain_is_cut_short_when_the_exit_is_awaited() {
    let lacks_memory = |world: &mut World| {
        let host = world.host("a");
        let reserved = host.jobs.values().map(|active| records::reservation(&active.job.resources));
        host.memory.0 = reserved.map(|reservation| reservation.memory.0).sum();
        world.scale(1, 2);
    };
    let changes: [(_, fn(&mut World)); 4] = [
        ("scaled to zero", |world| world.scale(1, 0)),
        ("deleted", |world| world.app = AppState::Deleted),
        ("host drained", |world| world.host("a").draining = true),
        ("no free memory", lacks_memory),
    ];
    for (name, change) in changes {
        let (cluster, mut scheduler) = start(|_| {}).await;
        deploy(&cluster, &mut scheduler).await;
        change(&mut cluster.world());
        cluster.run(&mut scheduler, 4).await;
        assert_eq!(timeouts(&cluster), (30, 30), "{name}");
    }
}
