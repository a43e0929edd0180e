//! The view that changes update, the apps that a round covers, and the order of records.

use std::collections::BTreeSet;

use controller_api::{ExpandedFormation, Job, JobState, ScaleRequest, VolumeReq};
use kit_ids::{AppId, JobId};
use kit_units::Bytes;

use super::handle::Simulated;
use crate::mirror::FULL_READ_INTERVAL;
use crate::records;
use crate::round::Scheduler;

/// Another app with one job.
fn other_formation(cluster: &Simulated, number: u32) -> ExpandedFormation {
    let id = format!("0e000000-0000-4000-8000-{number:012}");
    let mut formation = cluster.world().formation(0);
    formation.app.as_mut().unwrap().id = id.parse().ok();
    formation.release.as_mut().unwrap().id = id.parse().ok();
    formation.release.as_mut().unwrap().app_id = id.parse().ok();
    formation.processes.insert("web".to_owned(), 1);
    formation
}

/// A cluster of hosts that restart nothing, whose jobs are up and numbered.
async fn running(hosts: &[&str], wanted: u32) -> (Simulated, Scheduler<Simulated>, Vec<JobId>) {
    let cluster = Simulated::new(hosts, wanted, 1);
    cluster.world().hosts.values_mut().for_each(|host| host.daemon.no_resurrect = true);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 4).await;
    let mut jobs = Vec::new();
    for (job, number) in cluster.world().recorded.values_mut().zip(1..) {
        job.name = format!("web.{number}");
        jobs.extend(records::id_of(job));
    }
    cluster.world().feeds.transactions.clear();
    (cluster, scheduler, jobs)
}

fn crash(cluster: &Simulated, job: &JobId) {
    let mut world = cluster.world();
    let at = world.at;
    world.host(job.host_part()).exit(job, Some(1), at);
}

fn state(cluster: &Simulated, job: &JobId) -> JobState {
    cluster.world().recorded[job.unique_part()].state.unwrap()
}

fn covered_apps(scheduler: &Scheduler<Simulated>) -> BTreeSet<AppId> {
    let view = scheduler.cache.last_view.as_ref().unwrap();
    view.formations.keys().map(|key| key.app.clone()).collect()
}

#[tokio::test]
async fn a_round_covers_only_the_app_that_has_changed_and_all_apps_once_a_minute() {
    let cluster = Simulated::new(&["a", "b"], 1, 1);
    let others = (0..5).map(|number| other_formation(&cluster, number)).collect();
    cluster.world().feeds.other_formations = others;
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 5).await;
    assert_eq!(covered_apps(&scheduler).len(), 0);

    cluster.world().wanted = 2;
    cluster.round(&mut scheduler).await;
    assert_eq!(covered_apps(&scheduler).len(), 1);
    assert_eq!(cluster.world().alive(), 7);
    cluster.run(&mut scheduler, 4).await;

    cluster.world().at += FULL_READ_INTERVAL.as_secs();
    cluster.round(&mut scheduler).await;
    assert_eq!(covered_apps(&scheduler).len(), 7, "with the platform");
    cluster.assert_view_is_current(&mut scheduler).await;

    cluster.world().cut_power("a");
    cluster.world().controller_unavailable = true;
    cluster.run(&mut scheduler, 45).await;
    assert_eq!(cluster.world().host("b").alive(), 7, "from the releases of the first read");
}

#[tokio::test]
async fn the_jobs_of_settled_apps_keep_their_reservations() {
    let cluster = Simulated::new(&["a"], 0, 1);
    let other = other_formation(&cluster, 0);
    let memory = records::planned_formation(&other).processes[&"web".into()].reservation.memory;
    cluster.world().feeds.other_formations.push(other);
    cluster.world().host("a").memory = Bytes(memory.0 * 2);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 5).await;
    cluster.world().wanted = 2;
    cluster.run(&mut scheduler, 2).await;
    assert_eq!(covered_apps(&scheduler).len(), 1);
    assert_eq!(cluster.world().alive(), 2);
    assert_eq!(cluster.world().reasons().len(), 1);
    assert!(scheduler.cache.refusals.is_empty(), "the planner knew that the host is full");
}

#[tokio::test]
async fn an_app_is_covered_together_with_the_owner_of_its_volume() {
    let cluster = Simulated::new(&["a"], 0, 1);
    let owner = other_formation(&cluster, 0);
    let id = records::formation_key(&owner).unwrap().app;
    cluster.world().feeds.other_formations.push(owner);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 5).await;
    let mut user = other_formation(&cluster, 1);
    let request = VolumeReq {
        path: "/data".to_owned(),
        name: "data".to_owned(),
        app: id.to_string(),
        ..VolumeReq::default()
    };
    user.release.as_mut().unwrap().processes.get_mut("web").unwrap().volumes.push(request);
    cluster.world().feeds.other_formations.push(user);
    for _ in 0..6 {
        cluster.round(&mut scheduler).await;
        assert_eq!(covered_apps(&scheduler).len(), 2);
    }
}

#[tokio::test]
async fn replacements_keep_their_names_and_start_before_one_batch_of_exits() {
    let (cluster, mut scheduler, jobs) = running(&["a", "b"], 3).await;
    crash(&cluster, &jobs[0]);
    crash(&cluster, &jobs[2]);
    cluster.round(&mut scheduler).await;
    let describe = |jobs: &Vec<Job>| {
        let records = jobs.iter().map(|job| format!("{} {}", job.name, job.state.unwrap()));
        Vec::from_iter(BTreeSet::from_iter(records)).join(", ")
    };
    let transactions = Vec::from_iter(cluster.world().feeds.transactions.iter().map(describe));
    assert_eq!(transactions, ["web.1 pending", "web.3 pending", "web.1 down, web.3 down"]);
}

#[tokio::test]
async fn a_refused_record_delays_no_other_one_and_is_repeated() {
    let (cluster, mut scheduler, jobs) = running(&["a"], 2).await;
    cluster.world().feeds.refused_job = jobs[0].unique_part().parse().ok();
    cluster.world().request = Some(ScaleRequest::default());
    crash(&cluster, &jobs[0]);
    crash(&cluster, &jobs[1]);
    cluster.run(&mut scheduler, 5).await;
    assert_eq!(cluster.world().alive(), 2);
    assert_eq!(state(&cluster, &jobs[0]), JobState::Up);
    assert_eq!(state(&cluster, &jobs[1]), JobState::Down);
    assert!(scheduler.cache.retries.is_empty(), "the exit counts once");
    assert!(cluster.world().request.is_some(), "the records show three jobs");

    cluster.world().feeds.refused_job = None;
    cluster.round(&mut scheduler).await;
    assert_eq!(state(&cluster, &jobs[0]), JobState::Down);
    assert!(cluster.world().request.is_none());
    cluster.assert_view_is_current(&mut scheduler).await;
}

#[tokio::test]
async fn the_records_that_a_restored_database_lacks_are_written_again() {
    let (cluster, mut scheduler, jobs) = running(&["a", "b"], 2).await;
    let backup = cluster.world().recorded.clone();
    crash(&cluster, &jobs[0]);
    cluster.run(&mut scheduler, 5).await;
    let active = || {
        let world = cluster.world();
        let active = world.recorded.values().filter(|job| job.state != Some(JobState::Down));
        Vec::from_iter(active.map(|job| (job.uuid.clone(), job.state)))
    };
    let before = active();
    cluster.world().recorded = backup;
    cluster.world().database_epoch += 1;
    cluster.run(&mut scheduler, 2).await;
    assert_eq!(active(), before);
    assert_eq!(cluster.world().alive(), 2);
    cluster.assert_view_is_current(&mut scheduler).await;
}

#[tokio::test]
async fn the_jobs_of_an_app_that_a_restored_database_lacks_are_stopped() {
    let (cluster, mut scheduler, _) = running(&["a"], 2).await;
    cluster.world().run_once("a");
    cluster.run(&mut scheduler, 2).await;
    {
        let mut world = cluster.world();
        assert_eq!(world.alive(), 3);
        world.app = super::world::AppState::Deleted;
        world.recorded.clear();
        world.feeds.refuses_records = true;
        world.database_epoch += 1;
    }
    cluster.run(&mut scheduler, 35).await;
    assert_eq!(cluster.world().alive(), 0);
}

/// A restore commits after the scheduler has read the old volume, and before it looks the formation up.
#[tokio::test]
async fn a_formation_that_is_newer_than_the_volumes_starts_nothing() {
    let cluster = Simulated::new(&["a"], 1, 1);
    cluster.world().keeps = true;
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 4).await;
    cluster.world().wanted = 0;
    cluster.run(&mut scheduler, 3).await;
    let restored = "0f000000-0000-4000-8000-000000000001";
    scheduler.watch(records::formation_key(&cluster.world().formation(0)).unwrap());
    let handle = scheduler.cluster.clone();
    handle.pause_after(Some(1));
    let restore = async {
        assert!(handle.is_paused());
        let mut world = cluster.world();
        let (_, mut volume) = world.volumes.pop_first().unwrap();
        volume.id = restored.parse().ok();
        world.volumes.insert(restored.to_owned(), volume);
        world.host("a").volumes.insert(restored.to_owned());
        world.wanted = 1;
        handle.pause_after(None);
    };
    tokio::join!(biased; cluster.round(&mut scheduler), restore);
    cluster.run(&mut scheduler, 3).await;
    let mut world = cluster.world();
    let running = world.host("a").jobs.values().filter(|active| !active.status.has_ended());
    let mounted =
        Vec::from_iter(running.map(|active| active.job.config.volumes[0].volume.as_str()));
    assert_eq!(mounted, [restored]);
}
