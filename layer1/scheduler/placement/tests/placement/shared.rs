//! Jobs with shared volumes run on the volumes' host, and in one release at a time.

use std::time::Duration;

use kit_clock::Wall;
use placement::*;

use crate::world::*;

fn sharing(count: u32, host: &str) -> Process {
    let volume = uuid(900).parse().expect("a volume id");
    Process { shared: SharedVolumes::On { volume, host: host_id(host) }, ..process(count) }
}

/// Release 1 runs two jobs on `b`, and release 2 was scaled afterwards.
fn deployment() -> World {
    let mut world = World::with_hosts(&["a", "b"]);
    world.want(&key(1, 1), "web", sharing(2, "b"));
    world.apply(&world.plan(), JobState::Running);
    world.want(&key(1, 2), "web", sharing(1, "b"));
    let formation = world.snapshot.formations.get_mut(&key(1, 2)).expect("it is wanted");
    formation.scaled_at = Wall::from_epoch(Duration::from_secs(100));
    world
}

#[test]
fn all_types_and_apps_start_on_the_host_of_the_volume() {
    let mut world = World::with_hosts(&["a", "b", "c"]);
    world.want(&key(1, 1), "web", sharing(3, "b"));
    world.want(&key(2, 2), "worker", sharing(2, "b"));
    let plan = world.plan();
    assert_eq!(plan.starts().filter(|start| start.host == host_id("b")).count(), 5);
    world.apply(&plan, JobState::Running);
    world.snapshot.hosts.get_mut(&host_id("b")).expect("a host").state = HostState::Draining;
    assert_eq!(summary(&world.plan()), Vec::<String>::new(), "a drain moves none of them");
}

#[test]
fn jobs_wait_for_a_lost_host() {
    let mut world = World::with_hosts(&["a"]);
    world.want(&key(1, 1), "web", sharing(1, "gone"));
    let reason = format!("its data is in volume {} on gone, which is lost", uuid(900));
    assert_eq!(summary(&world.plan()), [format!("1 web unplaced: {reason}")]);
}

#[test]
fn all_jobs_of_the_old_release_exit_first() {
    let mut world = deployment();
    let plan = world.plan();
    assert_eq!((plan.stops().count(), plan.starts().count()), (2, 0));
    let first = world.snapshot.jobs[0].id.clone();
    world.end(&first);
    world.snapshot.jobs[0].state = JobState::Stopping;
    assert_eq!(world.plan().steps, []);
    world.snapshot.jobs.clear();
    let started: Vec<_> = world.plan().starts().map(|start| start.formation.clone()).collect();
    assert_eq!(started, [key(1, 2)]);
}

#[test]
fn no_job_is_stopped_for_one_that_cannot_start() {
    let mut world = deployment();
    world.snapshot.hosts.get_mut(&host_id("b")).expect("a host").state = HostState::Draining;
    assert_eq!(world.plan().steps, []);
}

#[test]
fn an_own_volume_on_another_host_is_not_replaced_by_an_empty_one() {
    let mut world = World::with_hosts(&["a"]);
    let volumes = vec![VolumeNeed { path: "/own".into(), delete_on_stop: false }];
    world.want(&key(1, 1), "web", Process { volumes: volumes.clone(), ..process(1) });
    world.apply(&world.plan(), JobState::Running);
    world.snapshot.hosts.insert(host_id("b"), host(10_000, &[]));
    let job = world.snapshot.jobs[0].id.clone();
    world.end(&job);
    world.want(&key(1, 1), "web", Process { volumes, ..sharing(1, "b") });
    let [line] = &summary(&world.plan())[..] else { panic!("{:?}", world.plan()) };
    assert!(line.ends_with("on a, which does not have the job's shared volumes"), "{line}");
}
