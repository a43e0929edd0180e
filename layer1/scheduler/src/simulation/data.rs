//! The data of an app passes from release to release, whatever faults occur, and is deleted with the app.

use std::sync::Arc;

use controller_api::{JobState, ScaleRequest, Volume, VolumeState};
use placement::Policy;

use super::SEEDS;
use super::handle::Simulated;
use super::world::AppState;
use crate::round::Scheduler;

/// A deployment that starts new jobs first: the new release's job must run before the old formation is scaled
/// to zero. Returns whether it ran in time; if not, the new formation is scaled to zero.
async fn deploy(cluster: &Simulated, scheduler: &mut Scheduler<Simulated>, to: usize) -> bool {
    cluster.world().scale(to, 1);
    for _ in 0..40 {
        cluster.run(scheduler, 1).await;
        if cluster.world().running(to) == 1 {
            cluster.world().scale(1 - to, 0);
            return true;
        }
    }
    cluster.world().scale(to, 0);
    false
}

#[tokio::test]
async fn the_next_release_goes_on_with_the_data() {
    let cluster = Simulated::new(&["a", "b", "c"], 1, 21);
    cluster.world().keeps = true;
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    for to in [1, 0, 1] {
        assert!(deploy(&cluster, &mut scheduler, to).await);
        cluster.run(&mut scheduler, 5).await;
    }
    // Scale to zero and up again.
    cluster.world().scale(1, 0);
    cluster.run(&mut scheduler, 5).await;
    cluster.world().scale(1, 1);
    cluster.run(&mut scheduler, 5).await;
    let world = cluster.world();
    assert_eq!((world.alive(), world.volumes.len()), (1, 1));
    assert_eq!((world.forgotten, world.shared), (0, 0));
}

/// A restore replaces a stopped app's volume and starts the app in one transaction, which may follow any call of a round.
#[tokio::test]
async fn a_restored_app_starts_with_the_restored_volume() {
    const RESTORED: &str = "0a000000-0000-4000-8000-000000000001";
    for calls in 0.. {
        let cluster = Simulated::new(&["a"], 1, 21);
        cluster.world().keeps = true;
        let mut scheduler = Scheduler::new(Arc::new(cluster.clone()), Policy::default());
        cluster.run(&mut scheduler, 3).await;
        cluster.world().scale(0, 0);
        while cluster.world().recorded.values().any(|job| job.state != Some(JobState::Down)) {
            cluster.round(&mut scheduler).await;
        }
        cluster.pause_after(Some(calls));
        let mut round = Box::pin(cluster.round(&mut scheduler));
        let paused = async {
            while !cluster.is_paused() {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            biased;
            () = &mut round => break,
            () = paused => {}
        }
        {
            let mut world = cluster.world();
            let now = world.now();
            let old = world.volumes.values_mut().next().unwrap();
            let new = Volume { id: RESTORED.parse().ok(), job: None, ..old.clone() };
            old.decommissioned_at = now;
            world.volumes.insert(RESTORED.to_owned(), new);
            world.scale(0, 1);
            world.request = Some(ScaleRequest::default());
        }
        cluster.pause_after(None);
        round.await;
        cluster.run(&mut scheduler, 5).await;
        let world = cluster.world();
        let jobs = world.hosts.values().flat_map(|host| host.jobs.values());
        let alive = jobs.filter(|active| !active.status.has_ended());
        let mounted = Vec::from_iter(alive.map(|active| &active.job.config.volumes[0].volume));
        assert_eq!(mounted, [RESTORED], "after {calls} calls");
    }
}

/// Jobs crash and stop slowly, calls get lost, and schedulers die in the middle of deployments and rollbacks.
#[tokio::test]
async fn no_deployment_loses_or_shares_a_volume() {
    for seed in 0..SEEDS / 3 {
        let cluster = Simulated::new(&["a", "b", "c"], 1, seed);
        {
            let mut world = cluster.world();
            (world.keeps, world.faults, world.stops_slowly) = (true, seed % 8, seed % 2 == 1);
        }
        let mut scheduler = cluster.scheduler();
        cluster.run(&mut scheduler, 5).await;
        for deployment in 1..6 {
            let what = cluster.world().draw() % 4;
            match what {
                0 => cluster.world().crash_one(),
                1 => scheduler = cluster.scheduler(),
                _ => {}
            }
            deploy(&cluster, &mut scheduler, deployment % 2).await;
        }
        cluster.world().faults = 0;
        cluster.run(&mut scheduler, 60).await;
        let world = cluster.world();
        assert_eq!(world.alive(), 1, "seed={seed}");
        assert_eq!((world.forgotten, world.shared), (0, 0), "seed={seed}");
    }
}

#[tokio::test]
async fn jobs_and_volumes_of_a_deleted_app_are_removed() {
    for is_new in [false, true] {
        let cluster = Simulated::new(&["a", "b"], 2, 22);
        cluster.world().keeps = true;
        let mut scheduler = cluster.scheduler();
        cluster.run(&mut scheduler, 3).await;
        cluster.world().run_once("a");
        cluster.run(&mut scheduler, 3).await;
        assert_eq!(cluster.world().alive(), 3, "a one-off job of a living app is left alone");
        cluster.world().app = AppState::Deleted;
        if is_new {
            scheduler = cluster.scheduler();
        }
        cluster.run(&mut scheduler, 15).await;
        let world = cluster.world();
        assert_eq!(world.alive(), 0);
        assert!(world.recorded.values().all(|job| job.state == Some(JobState::Down)));
        assert!(world.hosts.values().all(|host| host.volumes.is_empty()));
        let destroyed =
            |volume: &controller_api::Volume| volume.state == Some(VolumeState::Destroyed);
        assert!(world.volumes.values().all(destroyed));
    }
}

#[tokio::test]
async fn jobs_survive_a_controller_without_records() {
    let cluster = Simulated::new(&["a", "b"], 2, 23);
    cluster.world().keeps = true;
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    cluster.world().run_once("a");
    {
        let mut world = cluster.world();
        (world.app, world.recorded) = (AppState::Forgotten, Default::default());
        world.volumes.clear();
    }
    cluster.run(&mut scheduler, 100).await;
    let mut other = cluster.scheduler();
    cluster.run(&mut other, 100).await;
    let world = cluster.world();
    assert_eq!(world.alive(), 3);
    assert!(world.hosts.values().all(|host| host.volumes.len() == 1));
}

#[tokio::test]
async fn volumes_on_a_lost_host_do_not_keep_others_from_being_destroyed() {
    let cluster = Simulated::new(&["a"], 1, 24);
    cluster.world().keeps = true;
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    {
        let mut world = cluster.world();
        let own = world.volumes.values().next().unwrap().clone();
        for number in 0..100 {
            let id = format!("00000000-0000-4000-8000-{number:012}");
            let (host_id, job) = ("lost".parse().ok(), None);
            let lost = controller_api::Volume { id: id.parse().ok(), host_id, job, ..own.clone() };
            world.volumes.insert(id, lost);
        }
        world.app = AppState::Deleted;
    }
    cluster.run(&mut scheduler, 15).await;
    assert!(cluster.world().host("a").volumes.is_empty());
}

/// Both releases want jobs at times, calls get lost, and schedulers die.
#[tokio::test]
async fn replicas_share_one_volume_and_releases_never_overlap() {
    for seed in 0..SEEDS / 3 {
        let cluster = Simulated::new(&["a", "b", "c"], 3, seed);
        {
            let mut world = cluster.world();
            (world.names_volume, world.faults, world.stops_slowly) =
                ([true; 2], seed % 8, seed % 2 == 1);
        }
        let mut scheduler = cluster.scheduler();
        for deployment in 1..5 {
            cluster.run(&mut scheduler, 10).await;
            let what = cluster.world().draw() % 4;
            match what {
                0 => cluster.world().crash_one(),
                1 => scheduler = cluster.scheduler(),
                _ => {}
            }
            cluster.world().scale(deployment % 2, 3);
            cluster.run(&mut scheduler, 10).await;
            cluster.world().scale(1 - deployment % 2, 0);
        }
        cluster.world().faults = 0;
        cluster.run(&mut scheduler, 60).await;
        let world = cluster.world();
        assert_eq!((world.running(0), world.alive()), (3, 3), "seed={seed}");
        assert_eq!(
            (world.volumes.len(), world.overlaps, world.forgotten),
            (1, 0, 0),
            "seed={seed}"
        );
        assert!(world.hosts.values().any(|host| host.alive() == 3), "seed={seed}");
    }
}

#[tokio::test]
async fn a_volume_that_became_shared_keeps_its_data_in_a_rollback() {
    let cluster = Simulated::new(&["a", "b", "c"], 1, 25);
    {
        let mut world = cluster.world();
        (world.keeps, world.names_volume) = (true, [false, true]);
    }
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    // The controller names the volume when it stores the release.
    cluster.world().volumes.values_mut().for_each(|volume| volume.name = "data".to_owned());
    for to in [1, 0, 1] {
        assert!(deploy(&cluster, &mut scheduler, to).await);
        cluster.run(&mut scheduler, 5).await;
    }
    let world = cluster.world();
    assert_eq!((world.alive(), world.volumes.len()), (1, 1));
    assert_eq!((world.forgotten, world.shared, world.overlaps), (0, 0, 0));
}

/// The spare volume's job exited after the remaining job had started.
#[tokio::test]
async fn a_failed_job_is_replaced_on_its_own_volume_after_scaling_down() {
    for outage in [None, Some(3), Some(60)] {
        let cluster = Simulated::new(&["a", "b"], 2, 25);
        cluster.world().keeps = true;
        let mut scheduler = cluster.scheduler();
        cluster.run(&mut scheduler, 10).await;
        cluster.world().scale(0, 1);
        cluster.run(&mut scheduler, 10).await;
        let mounted = || {
            let world = cluster.world();
            let jobs = world.hosts.values().flat_map(|host| host.jobs.values());
            let alive = jobs.filter(|active| !active.status.has_ended()).map(|active| &active.job);
            Vec::from_iter(
                alive.map(|job| {
                    (job.id.host_part().to_owned(), job.config.volumes[0].volume.clone())
                }),
            )
        };
        let before = mounted();
        if let Some(rounds) = outage {
            cluster.world().cut_power(&before[0].0);
            cluster.run(&mut scheduler, rounds).await;
            scheduler = cluster.scheduler();
            cluster.run(&mut scheduler, rounds).await;
            cluster.world().reconnect(&before[0].0);
        } else {
            cluster.world().crash_one();
        }
        cluster.run(&mut scheduler, 30).await;
        assert_eq!(mounted(), before, "outage: {outage:?}");
    }
}
