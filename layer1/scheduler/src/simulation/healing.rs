//! Jobs that fail their health checks, on several hosts and through failures of the scheduler.

use std::collections::BTreeSet;
use std::time::Duration;

use controller_api::{ExpandedFormation, Job, META_SYSTEM_APP, RestartPolicy};
use host_api::{ActiveJob, JobStatus};
use host_job::Activity;
use kit_ids::JobId;

use super::SEEDS;
use super::handle::Simulated;
use super::world::World;
use crate::cluster::DrainTimeouts;
use crate::round::Scheduler;

fn enable(formation: &mut ExpandedFormation) {
    let release = formation.release.as_mut().expect("a release");
    release.set_restart_after("web", Duration::from_secs(5)).expect("a valid time");
}

async fn start(seed: u64) -> (Simulated, Scheduler<Simulated>) {
    let cluster = Simulated::new(&["a", "b", "c"], 3, seed);
    cluster.world().edit_formation = enable;
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 4).await;
    (cluster, scheduler)
}

fn running(world: &mut World) -> impl Iterator<Item = &mut ActiveJob> {
    let jobs = world.hosts.values_mut().flat_map(|host| host.jobs.values_mut());
    jobs.filter(|active| active.status == JobStatus::Running)
}

/// Makes all running jobs fail their checks, and returns them.
fn fail_all(world: &mut World) -> BTreeSet<JobId> {
    let fail = |active: &mut ActiveJob| {
        active.error = Some("timed out".to_owned());
        active.job.id.clone()
    };
    running(world).map(fail).collect()
}

fn reasons(world: &World) -> Vec<String> {
    world.recorded.values().filter_map(Job::unhealthy_reason).map(str::to_owned).collect()
}

#[tokio::test]
async fn hung_jobs_are_replaced_one_at_a_time_through_faults() {
    for seed in 0..SEEDS / 15 {
        let (cluster, mut scheduler) = start(seed).await;
        let hung = {
            let mut world = cluster.world();
            (world.faults, world.stops_slowly) = (seed % 5, seed % 2 == 1);
            fail_all(&mut world)
        };
        let replaced = |world: &mut World| {
            running(world).filter(|active| !hung.contains(&active.job.id)).count()
        };
        for second in 0..400 {
            if second < 60 && cluster.world().draw().is_multiple_of(20) {
                scheduler = cluster.scheduler();
            }
            cluster.round(&mut scheduler).await;
            let mut world = cluster.world();
            if second == 60 {
                world.faults = 0;
            }
            let stopping = running(&mut world).filter(|active| active.force_stop).count();
            assert!(stopping <= 1 && world.most_alive <= 3, "seed={seed}");
            if replaced(&mut world) == 3 {
                break;
            }
        }
        let mut world = cluster.world();
        let started: usize = world.hosts.values().map(|host| host.jobs.len()).sum();
        assert_eq!((replaced(&mut world), started), (3, 6), "seed={seed}");
    }
}

#[tokio::test]
async fn an_outage_of_five_minutes_causes_no_restart_loop() {
    let (cluster, mut scheduler) = start(1).await;
    for _ in 0..300 {
        fail_all(&mut cluster.world());
        cluster.round(&mut scheduler).await;
    }
    running(&mut cluster.world()).for_each(|active| active.error = None);
    cluster.run(&mut scheduler, 120).await;
    let world = cluster.world();
    assert_eq!(reasons(&world), ["it failed its health check for 5 s (timed out)"; 2]);
    assert_eq!(world.alive(), 3);
}

#[tokio::test]
async fn deployments_system_apps_and_old_checks_are_left_alone() {
    let edits: [fn(&mut ExpandedFormation); 4] = [
        |_| {},
        |formation| {
            enable(formation);
            formation.deploying = true;
        },
        |formation| {
            enable(formation);
            let app = formation.app.as_mut().expect("an app");
            app.meta.insert(META_SYSTEM_APP.to_owned(), "true".to_owned());
        },
        enable,
    ];
    let (cluster, mut scheduler) = start(1).await;
    fail_all(&mut cluster.world());
    for (edit, restarts) in edits.into_iter().zip([0, 0, 0, 1]) {
        cluster.world().edit_formation = edit;
        cluster.run(&mut scheduler, 10).await;
        assert_eq!(reasons(&cluster.world()).len(), restarts);
    }
}

#[tokio::test]
async fn only_the_failing_job_without_responses_is_restarted() {
    let (cluster, mut scheduler) = start(1).await;
    let mut busy = fail_all(&mut cluster.world());
    let hung = busy.pop_last().expect("a job");
    let activity = Activity { open: 8, response_age: Some(Duration::from_secs(1)) };
    cluster.world().traffic.jobs = busy.into_iter().map(|id| (id, activity)).collect();
    cluster.run(&mut scheduler, 200).await;
    cluster.world().traffic = crate::cluster::Traffic { jobs: [].into(), is_incomplete: true };
    cluster.run(&mut scheduler, 6).await;
    assert_eq!(Vec::from_iter(cluster.world().drains.keys().cloned()), [hung]);
}

#[tokio::test]
async fn scaling_down_removes_the_least_busy_job_and_waits_for_its_requests() {
    for least_busy in 0..3 {
        let (cluster, mut scheduler) = start(1).await;
        let ids = Vec::from_iter(running(&mut cluster.world()).map(|it| it.job.id.clone()));
        for (index, id) in ids.iter().enumerate() {
            let open = if index == least_busy { 1 } else { 2 };
            cluster.world().traffic.jobs.insert(id.clone(), Activity { open, response_age: None });
        }
        cluster.world().wanted = 2;
        cluster.round(&mut scheduler).await;
        let drains = Vec::from_iter(cluster.world().drains.clone());
        assert_eq!(
            drains,
            [(ids[least_busy].clone(), DrainTimeouts::all(Duration::from_secs(300)))]
        );
    }
}

#[tokio::test]
async fn scaling_up_does_not_wait_for_a_job_that_finishes_its_requests() {
    let (cluster, mut scheduler) = start(1).await;
    let ids = Vec::from_iter(running(&mut cluster.world()).map(|it| it.job.id.clone()));
    let activity = Activity { open: 1, response_age: None };
    cluster.world().traffic.jobs = ids.into_iter().map(|id| (id, activity)).collect();
    cluster.world().wanted = 2;
    cluster.round(&mut scheduler).await;
    // The simulation stops a job at once, but this one is still draining.
    for active in cluster.world().hosts.values_mut().flat_map(|host| host.jobs.values_mut()) {
        (active.status, active.force_stop) = (JobStatus::Running, false);
    }
    cluster.world().wanted = 3;
    cluster.round(&mut scheduler).await;
    let world = cluster.world();
    assert_eq!(world.hosts.values().map(|host| host.jobs.len()).sum::<usize>(), 4);
    assert_eq!(
        Vec::from_iter(world.drains.values().copied()),
        [DrainTimeouts::all(Duration::from_secs(300))]
    );
}

#[tokio::test]
async fn only_a_job_that_exits_by_itself_completes() {
    let on_failure: fn(&mut ExpandedFormation) = |formation| {
        let release = formation.release.as_mut().expect("a release");
        release.set_restart_policy("web", RestartPolicy::OnFailure);
    };
    let never: fn(&mut ExpandedFormation) = |formation| {
        let release = formation.release.as_mut().expect("a release");
        release.set_restart_policy("web", RestartPolicy::Never);
    };
    for (policy, status, force_stop, completes) in [
        (on_failure, 0, false, true),
        (on_failure, 1, false, false),
        (never, 1, false, true),
        (never, 0, true, false),
    ] {
        let cluster = Simulated::new(&["a"], 1, 0);
        cluster.world().edit_formation = policy;
        let mut scheduler = cluster.scheduler();
        cluster.run(&mut scheduler, 4).await;
        for active in running(&mut cluster.world()) {
            (active.status, active.exit_status) = (JobStatus::Done, Some(status));
            active.force_stop = force_stop;
        }
        cluster.run(&mut scheduler, 1).await;
        let world = cluster.world();
        assert_eq!(world.wanted == 0, completes);
        assert!(!completes || world.recorded.len() == 1, "it is not replaced");
    }
}
