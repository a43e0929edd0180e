//! Data passes from release to release, and nobody ever shares it.

use std::collections::BTreeMap;

use kit_clock::Wall;
use kit_ids::{JobId, VolumeId};
use placement::*;
use proptest::prelude::*;

use crate::world::*;

fn with_data(count: u32) -> Process {
    let volumes = vec![VolumeNeed { path: "/data".into(), delete_on_stop: false }];
    Process { volumes, ..process(count) }
}

/// Somebody asks for so many jobs of a release.
fn scale(world: &mut World, release: u64, count: u32) {
    world.made += 1;
    let asked = Wall::from_epoch(std::time::Duration::from_secs(world.made));
    world.want(&key(1, release), "db", with_data(count));
    world.snapshot.formations.get_mut(&key(1, release)).expect("it is wanted").scaled_at = asked;
}

/// A round in which everybody does at once what is told.
fn round(world: &mut World) -> Vec<String> {
    let plan = world.plan();
    world.apply(&plan, JobState::Running);
    summary(&plan)
}

fn holders(world: &World) -> Vec<(VolumeId, JobId)> {
    let in_use = world.snapshot.volumes.iter().filter_map(|(id, volume)| match &volume.state {
        VolumeState::InUse(job) => Some((id.clone(), job.clone())),
        VolumeState::Free | VolumeState::Decommissioned => None,
    });
    in_use.collect()
}

#[test]
fn volumes_follow_a_new_release_and_its_rollback() {
    let mut world = World::with_hosts(&["a", "b"]);
    scale(&mut world, 1, 1);
    round(&mut world);
    let data = holders(&world)[0].0.clone();
    // As every deployment that goes up first: both releases want a job for a while.
    scale(&mut world, 2, 1);
    assert_eq!(
        round(&mut world)[..2],
        [
            format!(
                "stop {}: a job of the next release needs its volume",
                world.snapshot.volumes[&data].host
            ),
            "1 db unplaced: the job that it replaces is still stopping".to_owned()
        ]
    );
    let started = round(&mut world);
    assert!(started[0].starts_with("start db on"), "{started:?}");
    assert_eq!(started[1], "1 db unplaced: its volume is in use by a more recently scaled release");
    assert_eq!(holders(&world)[0].0, data);
    assert_eq!(round(&mut world).len(), 1, "nothing moves until somebody asks");
    // The deployment fails: the new formation goes, the old one was never changed.
    scale(&mut world, 2, 0);
    round(&mut world);
    round(&mut world);
    let holders = holders(&world);
    assert_eq!((holders.len(), &holders[0].0), (1, &data));
    assert_eq!(world.snapshot.jobs[0].formation, Some(key(1, 1)));
}

#[test]
fn no_job_is_stopped_for_one_that_cannot_run_on_the_host() {
    let mut world = World::with_hosts(&["a", "b"]);
    scale(&mut world, 1, 1);
    round(&mut world);
    let host = world.snapshot.jobs[0].host.clone();
    scale(&mut world, 2, 1);
    world.snapshot.hosts.get_mut(&host).unwrap().state = HostState::Draining;
    let told = round(&mut world);
    assert!(told[0].ends_with("which is draining"), "{told:?}");
    world.snapshot.hosts.get_mut(&host).unwrap().state = HostState::Serving;
    let new = world.snapshot.formations.get_mut(&key(1, 2)).unwrap();
    new.processes.get_mut(&"db".into()).unwrap().reservation = mib(20_000);
    let told = round(&mut world);
    assert!(told[0].ends_with("which does not have enough free memory"), "{told:?}");
    assert_eq!(world.snapshot.jobs.len(), 1);
}

#[test]
fn volumes_of_older_releases_are_not_used() {
    let mut world = World::with_hosts(&["a"]);
    scale(&mut world, 3, 1);
    round(&mut world);
    let latest = holders(&world)[0].0.clone();
    for (number, release) in [(90, 1), (91, 2)] {
        let volume = Volume {
            host: host_id("a"),
            formation: key(1, release),
            process: "db".into(),
            path: "/data".into(),
            used: Wall::EPOCH,
            state: VolumeState::Free,
        };
        world.snapshot.volumes.insert(uuid(number).parse().unwrap(), volume);
    }
    // A release that is new, and one that has a volume of its own from long ago.
    for release in [4, 1] {
        scale(&mut world, release, 1);
        round(&mut world);
        round(&mut world);
        assert_eq!(holders(&world)[0].0, latest);
        scale(&mut world, if release == 4 { 3 } else { 4 }, 0);
        round(&mut world);
    }
    let job = world.snapshot.jobs[0].id.clone();
    world.end(&job);
    round(&mut world);
    assert_eq!(holders(&world)[0].0, latest, "one that ended is replaced with its data");
}

#[test]
fn a_job_keeps_its_volume_when_others_are_scaled_down() {
    let mut world = World::with_hosts(&["a"]);
    scale(&mut world, 1, 2);
    round(&mut world);
    scale(&mut world, 1, 1);
    round(&mut world);
    let (data, job) = holders(&world)[0].clone();
    world.end(&job);
    round(&mut world);
    assert_eq!(holders(&world)[0].0, data);
    scale(&mut world, 2, 1);
    round(&mut world);
    round(&mut world);
    assert_eq!(holders(&world)[0].0, data);
    scale(&mut world, 2, 2);
    round(&mut world);
    assert_eq!(world.snapshot.volumes.len(), 2, "scaled up, the other one is found again");
}

#[test]
fn jobs_wait_for_volumes_of_a_lost_host() {
    let mut world = World::with_hosts(&["a", "b"]);
    scale(&mut world, 1, 1);
    round(&mut world);
    let host = world.snapshot.jobs[0].host.clone();
    world.snapshot.hosts.get_mut(&host).unwrap().state = HostState::Unresponsive { since: at(0) };
    world.now = at(100);
    let told = summary(&world.plan());
    assert!(told[0].ends_with("which is lost"), "{told:?}");
    assert_eq!(told.len(), 1);
}

#[test]
fn platform_jobs_of_each_host_are_replaced_one_by_one() {
    let mut world = World::with_hosts(&["a"]);
    for release in [1, 2] {
        world.want(&key(1, release), "router", Process { omni: true, ..with_data(1) });
        let formation = world.snapshot.formations.get_mut(&key(1, release)).unwrap();
        (formation.system, formation.scaled_at) =
            (true, Wall::from_epoch(std::time::Duration::from_secs(release)));
        assert_eq!(round(&mut world), ["start router on a: below the desired count"]);
    }
    assert_eq!(holders(&world).len(), 2);
}

/// What happens to an app whose jobs keep data.
#[derive(Clone, Copy, Debug)]
enum Event {
    Scale(u64, u32),
    Crash(usize),
    Round,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        (1..4_u64, 0..4_u32).prop_map(|(release, count)| Event::Scale(release, count)),
        (0..4_usize).prop_map(Event::Crash),
        Just(Event::Round),
        Just(Event::Round),
    ];
    proptest::collection::vec(event, 1..40)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Releases are scaled in any order and jobs crash. No two jobs have one volume (the world refuses it),
    /// and there is never more data than jobs were wanted at a time: nobody begins without while there is some.
    #[test]
    fn volumes_are_never_shared_and_never_replaced_by_empty_ones(events in events(), omni in any::<bool>()) {
        let mut world = World::with_hosts(&["a", "b", "c"]);
        let hosts = if omni { 3 } else { 1 };
        let (mut most, mut wanted) = (0, BTreeMap::new());
        for event in events {
            match event {
                Event::Scale(release, count) => {
                    scale(&mut world, release, count);
                    let formation = world.snapshot.formations.get_mut(&key(1, release)).expect("wanted");
                    formation.processes.get_mut(&"db".into()).expect("wanted").omni = omni;
                    wanted.insert(release, count);
                    most = most.max(wanted.values().copied().max().unwrap_or(0));
                }
                Event::Crash(at) if at < world.snapshot.jobs.len() => {
                    let job = world.snapshot.jobs[at].id.clone();
                    world.end(&job);
                }
                Event::Crash(_) => {}
                Event::Round => drop(round(&mut world)),
            }
            prop_assert!(world.snapshot.volumes.len() <= most as usize * hosts);
        }
        for _ in 0..10 {
            round(&mut world);
        }
        prop_assert_eq!(world.plan().steps, vec![], "it comes to rest");
        let last = world.snapshot.formations.iter().max_by_key(|(_, formation)| formation.scaled_at);
        if let Some((key, formation)) = last {
            let of_last = |job: &&Job| job.formation.as_ref() == Some(key);
            let running = world.snapshot.jobs.iter().filter(of_last).count();
            let count = formation.processes[&"db".into()].count as usize;
            prop_assert_eq!(running, count * hosts, "who was asked last has it all");
        }
    }
}

#[test]
fn the_server_of_a_host_that_returns_replaces_the_one_that_shares_a_host() {
    let mut world = World::with_hosts(&["a", "b", "c"]);
    world.want(&key(1, 1), "db", Process { resurrect: true, ..with_data(3) });
    let running =
        ["a", "b", "b"].map(|host| world.job(&key(1, 1), "db", host, JobState::Running).id);
    let starting = world.job(&key(1, 1), "db", "c", JobState::Starting).id;
    let stopped =
        |world: &World| world.plan().stops().map(|stop| stop.job.clone()).collect::<Vec<_>>();
    assert_eq!(stopped(&world), running[2..]);
    // A deployment stops a server and then scales down: its job has to end.
    let later = Wall::from_epoch(std::time::Duration::from_secs(1000));
    world.snapshot.formations.get_mut(&key(1, 1)).expect("it is wanted").scaled_at = later;
    assert_eq!(stopped(&world), [starting]);
}

/// Three replicas, one on each host.
fn replicated() -> World {
    let mut world = World::with_hosts(&["a", "b", "c"]);
    world.want(&key(1, 1), "db", Process { resurrect: true, replicated: true, ..with_data(3) });
    round(&mut world);
    let roles = [VolumeRole::Primary, VolumeRole::Sync, VolumeRole::Replica];
    let roles = ["a", "b", "c"].map(|host| volume_on(&world, host)).into_iter().zip(roles);
    let database = Database { read_at: Wall::EPOCH, roles: roles.collect() };
    world.snapshot.databases.insert((key(1, 1).app, "db".into()), database);
    world
}

fn volume_on(world: &World, host: &str) -> VolumeId {
    let mut volumes = world.snapshot.volumes.iter();
    volumes.find(|(_, volume)| volume.host == host_id(host)).expect("a volume").0.clone()
}

fn set_count(world: &mut World, count: u32) {
    world.want(&key(1, 1), "db", Process { resurrect: true, replicated: true, ..with_data(count) });
}

#[test]
fn no_stand_in_starts_without_a_server_to_copy_from() {
    let mut world = replicated();
    set_count(&mut world, 1);
    round(&mut world);
    assert_eq!(holders(&world)[0].0, volume_on(&world, "a"), "the primary stays");
    let database = world.snapshot.databases.values_mut().next().unwrap();
    database.roles.retain(|_, role| *role == VolumeRole::Primary);
    set_state(&mut world, "a", HostState::Unresponsive { since: at(0) });
    world.now = at(1000);
    let reason = format!("its data is in volume {} on a, which is lost", volume_on(&world, "a"));
    assert_eq!(summary(&world.plan()), [format!("1 db unplaced: {reason}")]);
}

#[test]
fn surplus_servers_are_not_stopped_so_that_all_others_share_a_host() {
    let mut world = replicated();
    set_count(&mut world, 2);
    for returned in world.snapshot.jobs.iter_mut().filter(|job| job.host != host_id("a")) {
        returned.state = JobState::Starting;
    }
    // After a reboot, the stand-in is as old as the primary beside it.
    world.job(&key(1, 1), "db", "a", JobState::Running);
    let rebooted = Wall::from_epoch(std::time::Duration::from_secs(100));
    world.snapshot.jobs.iter_mut().for_each(|job| job.created = rebooted);
    round(&mut world);
    assert!(world.counts("db").iter().all(|(_, count)| *count < 2), "{:?}", world.counts("db"));
}

#[test]
fn a_database_that_cannot_be_read_is_left_as_it_is() {
    let mut world = replicated();
    world.snapshot.databases.clear();
    set_state(&mut world, "c", HostState::Unresponsive { since: at(0) });
    world.now = at(1000);
    for count in [3, 1] {
        set_count(&mut world, count);
        assert_eq!(world.plan().steps, []);
    }
    set_count(&mut world, 0);
    assert_eq!(world.plan().stops().count(), 2);
}

#[test]
fn a_new_database_server_takes_the_freed_volume_and_stops_no_other_server() {
    let mut world = replicated();
    // The primary hands over before it is replaced.
    world.snapshot.databases.values_mut().for_each(|database| database.roles.clear());
    let mut step = |release, count| {
        scale(&mut world, release, count);
        let formation = world.snapshot.formations.get_mut(&key(1, release)).unwrap();
        let process = formation.processes.get_mut(&"db".into()).unwrap();
        (process.resurrect, process.replicated) = (true, true);
        round(&mut world)
    };
    for replaced in 1..=3 {
        assert_eq!(step(1, 3 - replaced).len(), 1);
        let started = step(2, replaced);
        assert!(started.len() == 1 && started[0].starts_with("start db on"), "{started:?}");
    }
    assert_eq!((holders(&world).len(), world.snapshot.volumes.len()), (3, 3));
}

fn set_state(world: &mut World, host: &str, state: HostState) {
    world.snapshot.hosts.get_mut(&host_id(host)).expect("a known host").state = state;
}

#[test]
fn a_stand_in_starts_only_after_the_host_had_time_to_reboot() {
    for state in [HostState::Unresponsive { since: at(0) }, HostState::Left { since: at(0) }] {
        let mut world = replicated();
        set_state(&mut world, "c", state);
        world.now = at(299);
        let plan = world.plan();
        let reason = "waiting for c to return before the data is copied to another host";
        assert_eq!(summary(&plan), [format!("1 db unplaced: {reason}")]);
        assert_eq!(plan.next_due(), Some(at(300)));
        world.now = at(300);
        assert_eq!(world.plan().starts().count(), 1);
    }
}

#[test]
fn the_volume_of_a_stand_in_is_surplus_once_all_servers_run() {
    let mut world = replicated();
    let original = holders(&world);
    let surplus = |world: &World, seconds| {
        let wall = Wall::from_epoch(std::time::Duration::from_secs(seconds));
        let found = surplus_volumes(&world.snapshot, &Policy::default(), wall);
        found.into_iter().flat_map(|surplus| surplus.volumes).collect::<Vec<_>>()
    };
    set_state(&mut world, "c", HostState::Unresponsive { since: at(0) });
    world.now = at(300);
    round(&mut world);
    let stand_in = holders(&world).into_iter().find(|held| !original.contains(held)).unwrap();
    assert_eq!(surplus(&world, 1000), []);
    set_state(&mut world, "c", HostState::Serving);
    round(&mut world);
    assert_eq!(surplus(&world, 100), [], "it was used a moment ago");
    assert_eq!(surplus(&world, 1000), [stand_in.0]);
    world.end(&original[0].1);
    assert_eq!(surplus(&world, 1000), [], "a server is missing");
}

fn new_database(hosts: &[&str]) -> World {
    let mut world = World::with_hosts(hosts);
    world.want(&key(1, 1), "db", Process { resurrect: true, replicated: true, ..with_data(3) });
    world
}

fn servers_per_host(world: &World) -> Vec<usize> {
    world.counts("db").into_iter().map(|it| it.1).collect()
}

/// Replicas never move, and a database on two hosts does not fail over.
#[test]
fn a_new_replica_waits_for_an_unavailable_host_before_it_shares_another() {
    let since = at(0);
    let refusal = Refusal {
        host: host_id("a"),
        formation: key(1, 1),
        process: "db".into(),
        why: "the disk is full".into(),
        since,
        until: at(320),
    };
    for (state, refusals) in [
        (HostState::Unresponsive { since }, vec![]),
        (HostState::Serving, vec![refusal]),
        (HostState::Left { since }, vec![]),
    ] {
        let start = |hosts: &[&str]| {
            let mut world = new_database(hosts);
            world.snapshot.hosts.get_mut(&host_id("a")).unwrap().state = state;
            world.snapshot.refusals.clone_from(&refusals);
            for seconds in [10, 299] {
                world.now = at(seconds);
                round(&mut world);
            }
            world
        };
        assert_eq!(servers_per_host(&start(&["a", "b", "c", "d"])), [0, 1, 1, 1], "{state:?}");
        let mut returned = start(&["a", "b", "c"]);
        assert_eq!(servers_per_host(&returned), [0, 1, 1], "{state:?}");

        let mut lost = World { now: at(300), ..returned.clone() };
        assert_eq!(round(&mut lost).len(), 1, "{state:?}");
        returned.snapshot.hosts.get_mut(&host_id("a")).unwrap().state = HostState::Serving;
        returned.now = at(320);
        round(&mut returned);
        assert_eq!(servers_per_host(&returned), [1, 1, 1], "{state:?}");
    }
}

/// A fault interrupted the round that had created the first volume.
#[test]
fn a_new_replica_avoids_the_host_where_another_starts_in_the_same_round() {
    let mut world = new_database(&["a", "b", "c"]);
    world.snapshot.hosts.get_mut(&host_id("a")).unwrap().capacity = mib(1 << 20);
    round(&mut world);
    let servers = world.snapshot.jobs.clone();
    world.want(&key(2, 2), "web", process(3));
    round(&mut world);
    for job in servers {
        world.end(&job.id);
    }
    world.snapshot.volumes.retain(|_, volume| volume.host == host_id("a"));
    round(&mut world);
    assert_eq!(servers_per_host(&world), [1, 1, 1]);
}
