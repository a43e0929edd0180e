//! One small world per rule.

use std::collections::BTreeMap;
use std::time::Duration;

use kit_clock::Wall;

use placement::{
    Candidate, HostState, JobState, Process, Refusal, Retry, StopReason, UnplacedReason, Volume,
    VolumeNeed, VolumeState, choose,
};

use crate::world::*;

#[test]
fn jobs_spread_evenly_over_the_hosts_with_the_tags() {
    let mut world = World::with_hosts(&["a", "b"]);
    for name in ["s1", "s2", "s3"] {
        world.snapshot.hosts.insert(host_id(name), host(10_000, &[("disk", "ssd")]));
    }
    let ssd = [("disk".to_owned(), "ssd".to_owned())].into();
    world.want(&key(1, 1), "web", Process { tags: ssd, ..process(6) });
    let plan = world.plan();
    world.apply(&plan, JobState::Running);
    let counts: Vec<usize> = world.counts("web").into_iter().map(|(_, count)| count).collect();
    assert_eq!(counts, [0, 0, 2, 2, 2]);
    assert!(world.plan().steps.is_empty());
}

#[test]
fn scaling_down_leaves_the_lowest_numbers_once_each() {
    let mut world = World::with_hosts(&["a"]);
    for number in [3, 2, 1, 1] {
        world.job(&key(1, 1), "web", "a", JobState::Running);
        world.snapshot.jobs.last_mut().unwrap().number = number;
    }
    let oldest_first = world.snapshot.jobs[2].id.clone();
    for (count, numbers) in [(3, &[3, 2, 1][..]), (2, &[2, 1]), (1, &[1])] {
        world.want(&key(1, 1), "web", process(count));
        world.apply(&world.plan(), JobState::Running);
        assert_eq!(world.snapshot.jobs.iter().map(|job| job.number).collect::<Vec<_>>(), numbers);
    }
    assert_eq!(world.snapshot.jobs[0].id, oldest_first);
}

#[test]
fn scaling_down_stops_unhealthy_jobs_and_then_the_least_busy() {
    let mut world = World::with_hosts(&["a"]);
    for (number, open) in [(1, Some(0)), (2, None), (3, Some(7)), (4, Some(0)), (5, Some(2))] {
        world.job(&key(1, 1), "web", "a", JobState::Running);
        let job = world.snapshot.jobs.last_mut().unwrap();
        job.number = number;
        world.snapshot.load.extend(open.map(|open| (job.id.clone(), open)));
    }
    for (count, numbers) in [(4, &[1, 3, 4, 5][..]), (3, &[1, 3, 5]), (1, &[3])] {
        world.want(&key(1, 1), "web", process(count));
        world.apply(&world.plan(), JobState::Running);
        assert_eq!(world.snapshot.jobs.iter().map(|job| job.number).collect::<Vec<_>>(), numbers);
    }
}

#[test]
fn unplaced_jobs_have_a_reason() {
    let mut world = World::default();
    world.want(&key(1, 1), "web", process(2));
    assert_eq!(summary(&world.plan()), ["2 web unplaced: no host is accepting jobs"]);
    world.snapshot.hosts.insert(host_id("a"), host(150, &[]));
    world.want(
        &key(1, 1),
        "web",
        Process { tags: [("disk".into(), "ssd".into())].into(), ..process(2) },
    );
    assert_eq!(summary(&world.plan()), ["2 web unplaced: no host has tag disk=ssd"]);
    world.want(&key(1, 1), "web", process(2));
    assert_eq!(
        summary(&world.plan()),
        [
            "start web on a: below the desired count",
            "1 web unplaced: no host has 100MB of unreserved memory: a has the most, 50MB; scale something down \
             (`flynn -a APP scale TYPE=0`) or add a host (`flynn-host admit`)",
        ]
    );
}

#[test]
fn jobs_of_another_architecture_stay_unplaced() {
    for omni in [false, true] {
        let mut world = World::with_hosts(&["a"]);
        let unrunnable = Some("built for arm64".to_owned());
        world.want(&key(1, 1), "web", Process { omni, unrunnable, ..process(2) });
        assert_eq!(summary(&world.plan()), ["2 web unplaced: built for arm64"]);
    }
}

#[test]
fn new_and_unready_jobs_are_stopped_first() {
    let mut world = World::with_hosts(&["a"]);
    world.want(&key(1, 1), "web", process(1));
    let oldest = world.job(&key(1, 1), "web", "a", JobState::Running);
    let newest = world.job(&key(1, 1), "web", "a", JobState::Running);
    let starting = world.job(&key(1, 1), "web", "a", JobState::Starting);
    let stops: Vec<_> = world.plan().stops().map(|stop| stop.job.clone()).collect();
    assert_eq!(stops, [starting.id, newest.id]);
    assert!(!stops.contains(&oldest.id));
}

#[test]
fn jobs_of_unknown_formations_are_left_alone_and_unlisted_types_are_stopped() {
    let mut world = World::with_hosts(&["a"]);
    world.job(&key(9, 9), "web", "a", JobState::Running);
    assert_eq!(summary(&world.plan()), [] as [&str; 0]);
    world.want(&key(9, 9), "other", process(0));
    assert_eq!(summary(&world.plan()), ["stop a: above the desired count"]);
}

#[test]
fn an_ordered_job_counts_before_its_host_confirms_it() {
    let mut world = World::with_hosts(&["a", "b"]);
    world.want(&key(1, 1), "web", process(3));
    for state in [JobState::Intended, JobState::Resurrecting, JobState::Starting] {
        world.job(&key(1, 1), "web", "a", state);
    }
    assert!(world.plan().steps.is_empty());
    world.job(&key(1, 1), "web", "a", JobState::Stopping);
    assert!(world.plan().steps.is_empty(), "a stopping job neither counts nor is stopped again");
}

#[test]
fn a_stopping_job_is_replaced_after_its_end() {
    let mut world = World::with_hosts(&["a", "b"]);
    world.want(&key(1, 1), "web", process(2));
    world.job(&key(1, 1), "web", "b", JobState::Running);
    world.job(&key(1, 1), "web", "a", JobState::Stopping);
    let waits = ["1 web unplaced: the job that it replaces is still stopping"];
    assert_eq!(summary(&world.plan()), waits);
    world.snapshot.hosts.get_mut(&host_id("a")).unwrap().state =
        HostState::Unresponsive { since: at(1) };
    world.now = at(60);
    assert_eq!(summary(&world.plan()), waits, "nobody knows whether it ended");
    world.now = at(61);
    assert_eq!(
        summary(&world.plan()),
        ["start web on b: below the desired count"],
        "its host is lost"
    );
    world.snapshot.hosts.get_mut(&host_id("a")).unwrap().state = HostState::Serving;
    world.snapshot.jobs.pop();
    assert_eq!(summary(&world.plan()), ["start web on a: below the desired count"], "it ended");
}

#[test]
fn a_stopping_omni_job_blocks_its_own_host_only() {
    let mut world = World::with_hosts(&["a", "b"]);
    world.want(&key(1, 1), "agent", Process { omni: true, ..process(1) });
    world.job(&key(1, 1), "agent", "a", JobState::Stopping);
    assert_eq!(
        summary(&world.plan()),
        [
            "start agent on b: below the desired count",
            "1 agent unplaced: the job that it replaces is still stopping"
        ]
    );
}

#[test]
fn an_unresponsive_host_is_given_its_time_before_its_jobs_are_replaced() {
    let mut world = World::with_hosts(&["a", "b"]);
    world.want(&key(1, 1), "web", process(1));
    let job = world.job(&key(1, 1), "web", "a", JobState::Running);
    world.snapshot.hosts.get_mut(&host_id("a")).unwrap().state =
        HostState::Unresponsive { since: at(100) };
    world.now = at(159);
    assert!(world.plan().steps.is_empty());
    world.now = at(160);
    let plan = world.plan();
    assert_eq!(summary(&plan), ["start web on b: below the desired count"]);
    assert_eq!(plan.lost, std::slice::from_ref(&job.id));
    world.apply(&plan, JobState::Running);
    world.snapshot.hosts.get_mut(&host_id("a")).unwrap().state = HostState::Serving;
    assert_eq!(
        summary(&world.plan()),
        ["stop b: above the desired count"],
        "it came back: the newer one goes"
    );
}

#[test]
fn draining_starts_elsewhere_before_it_stops() {
    let mut world = World::with_hosts(&["a", "b"]);
    world.want(&key(1, 1), "web", process(2));
    world.job(&key(1, 1), "web", "a", JobState::Running);
    world.job(&key(1, 1), "web", "b", JobState::Running);
    world.snapshot.hosts.get_mut(&host_id("a")).unwrap().state = HostState::Draining;
    let plan = world.plan();
    assert_eq!(summary(&plan), ["start web on b: below the desired count"]);
    world.apply(&plan, JobState::Starting);
    assert!(world.plan().steps.is_empty(), "the replacement does not run yet");
    world.snapshot.jobs.last_mut().unwrap().state = JobState::Running;
    let plan = world.plan();
    assert_eq!(plan.stops().map(|stop| stop.reason).collect::<Vec<_>>(), [StopReason::Draining]);
    world.apply(&plan, JobState::Running);
    assert!(world.plan().steps.is_empty());
}

#[test]
fn omni_types_run_once_on_every_host_with_the_tags() {
    let mut world = World::with_hosts(&["a", "b", "c"]);
    world.want(&key(1, 1), "agent", Process { omni: true, ..process(1) });
    world.job(&key(1, 1), "agent", "a", JobState::Running);
    world.job(&key(1, 1), "agent", "a", JobState::Running);
    assert_eq!(
        summary(&world.plan()),
        [
            "stop a: above the desired count",
            "start agent on b: below the desired count",
            "start agent on c: below the desired count"
        ]
    );
    let plan = world.plan();
    world.apply(&plan, JobState::Running);
    world.snapshot.hosts.get_mut(&host_id("c")).unwrap().state = HostState::Draining;
    assert!(world.plan().steps.is_empty(), "what runs on a draining host goes with it");
}

#[test]
fn data_pins_a_job_to_its_volume() {
    let mut world = World::with_hosts(&["a", "b"]);
    let data = VolumeNeed { path: "/data".into(), delete_on_stop: false };
    world.want(&key(1, 1), "db", Process { volumes: vec![data], ..process(2) });
    let volume = Volume {
        host: host_id("b"),
        formation: key(1, 1),
        process: "db".into(),
        path: "/data".into(),
        used: Wall::EPOCH,
        state: VolumeState::Free,
    };
    let id = uuid(7).parse::<kit_ids::VolumeId>().unwrap();
    world.snapshot.volumes.insert(id.clone(), volume);
    let plan = world.plan();
    let uses: Vec<_> = plan
        .starts()
        .map(|start| (start.host.as_str(), start.volumes[0].existing.clone()))
        .collect();
    assert_eq!(uses[0], ("b", Some(id.clone())));
    assert_eq!(uses[1].1, None, "the second job gets a volume of its own");

    world.snapshot.hosts.get_mut(&host_id("b")).unwrap().state =
        HostState::Unresponsive { since: at(0) };
    let reason = format!("1 db unplaced: its data is in volume {id} on b, which is not responding");
    assert_eq!(
        summary(&world.plan()),
        ["start db on a: below the desired count".to_owned(), reason]
    );
    world.now = at(1000);
    assert!(summary(&world.plan())[1].ends_with("which is lost"));
    world.snapshot.volumes.get_mut(&id).unwrap().state = VolumeState::Decommissioned;
    assert_eq!(world.plan().starts().count(), 2, "an operator gave the data up");
}

#[test]
fn cluster_databases_get_new_volumes_after_the_loss_of_a_host() {
    let mut world = World::with_hosts(&["a", "b"]);
    let data = VolumeNeed { path: "/data".into(), delete_on_stop: false };
    world.want(&key(1, 1), "db", Process { volumes: vec![data], resurrect: true, ..process(1) });
    let volume = Volume {
        host: host_id("b"),
        formation: key(1, 1),
        process: "db".into(),
        path: "/data".into(),
        used: Wall::EPOCH,
        state: VolumeState::Free,
    };
    world.snapshot.volumes.insert(uuid(7).parse().unwrap(), volume);
    world.snapshot.hosts.get_mut(&host_id("b")).unwrap().state =
        HostState::Unresponsive { since: at(0) };
    assert_eq!(world.plan().starts().count(), 0);
    world.now = at(60);
    let plan = world.plan();
    assert_eq!(plan.starts().map(|start| start.host.as_str()).collect::<Vec<_>>(), ["a"]);
}

#[test]
fn crashing_jobs_wait_longer_before_each_restart() {
    let mut world = World::with_hosts(&["a"]);
    world.want(&key(1, 1), "web", process(2));
    world.snapshot.retries.push(Retry {
        formation: key(1, 1),
        process: "web".into(),
        host: host_id("a"),
        restarts: 6,
        not_before: at(10),
    });
    let plan = world.plan();
    assert_eq!(
        summary(&plan),
        [
            "start web on a: below the desired count",
            "1 web unplaced: it exited 6 times in a row and is waiting to restart",
        ]
    );
    assert_eq!(plan.next_due(), Some(at(10)));
    world.now = at(10);
    assert_eq!(world.plan().starts().map(|start| start.restarts).collect::<Vec<_>>(), [6, 0]);
}

#[test]
fn after_a_refusal_other_hosts_are_preferred_for_a_while() {
    let mut world = World::with_hosts(&["a", "b"]);
    world.want(&key(1, 1), "web", process(1));
    let refuse = |host: &str| Refusal {
        host: host_id(host),
        formation: key(1, 1),
        process: "web".into(),
        why: "memory: 100MB requested, 3MB available".into(),
        since: at(0),
        until: at(5),
    };
    world.snapshot.refusals.push(refuse("a"));
    assert_eq!(summary(&world.plan()), ["start web on b: below the desired count"]);
    world.snapshot.refusals.push(refuse("b"));
    assert_eq!(
        summary(&world.plan()),
        ["1 web unplaced: a refused: memory: 100MB requested, 3MB available"]
    );
    assert_eq!(world.plan().next_due(), Some(at(5)));
    world.now = at(5);
    assert_eq!(world.plan().starts().count(), 1);
}

#[test]
fn the_last_running_formation_of_a_critical_app_stays() {
    let mut world = World::with_hosts(&["a"]);
    world.want(&key(1, 1), "web", process(0));
    world.snapshot.formations.get_mut(&key(1, 1)).unwrap().critical = true;
    world.job(&key(1, 1), "web", "a", JobState::Running);
    assert_eq!(
        summary(&world.plan()),
        ["web: refusing to scale down critical app: no other formation of it has running jobs"]
    );
    world.want(&key(1, 2), "web", process(1));
    world.job(&key(1, 2), "web", "a", JobState::Running);
    assert_eq!(summary(&world.plan()), ["stop a: above the desired count"]);
}

#[test]
fn platform_jobs_are_placed_first() {
    let mut world = World::default();
    world.snapshot.hosts.insert(host_id("a"), host(100, &[]));
    world.want(&key(1, 1), "web", process(1));
    world.want(&key(2, 2), "controller", process(1));
    world.snapshot.formations.get_mut(&key(2, 2)).unwrap().system = true;
    assert_eq!(
        world.plan().starts().map(|start| start.process.to_string()).collect::<Vec<_>>(),
        ["controller"]
    );
    world.now = world.now + Duration::from_secs(1);
}

#[test]
fn the_loss_of_an_unresponsive_host_is_due_to_the_second() {
    let mut world = World::with_hosts(&["a", "b"]);
    assert_eq!(world.plan().next_due(), None);
    world.snapshot.hosts.get_mut(&host_id("a")).unwrap().state =
        HostState::Unresponsive { since: at(7) };
    world.now = at(20);
    assert_eq!(world.plan().next_due(), Some(at(67)));
    world.now = at(67);
    assert_eq!(world.plan().next_due(), None, "it is lost: nothing is due any more");
}

#[test]
fn a_refusal_applies_to_one_process_type() {
    let mut world = World::with_hosts(&["a"]);
    world.want(&key(1, 1), "web", process(1));
    world.want(&key(1, 1), "worker", process(1));
    world.snapshot.refusals.push(Refusal {
        host: host_id("a"),
        formation: key(1, 1),
        process: "web".into(),
        why: "volumes in use: v".into(),
        since: at(0),
        until: at(5),
    });
    assert_eq!(
        summary(&world.plan()),
        [
            "start worker on a: below the desired count",
            "1 web unplaced: a refused: volumes in use: v"
        ]
    );
}

#[test]
fn a_single_job_is_placed_on_the_least_loaded_host() {
    let offer = |memory, used, tags: &[(&str, &str)]| Candidate {
        host: host(memory, tags),
        used: mib(used),
    };
    let mut offers: BTreeMap<_, _> = [
        (host_id("busy"), offer(1000, 800, &[])),
        (host_id("idle"), offer(1000, 100, &[])),
        (host_id("small"), offer(50, 0, &[("disk", "ssd")])),
    ]
    .into();
    let wanted = |n: u64| Process { reservation: mib(n), ..Process::default() };
    assert_eq!(choose(&offers, &wanted(100)), Ok(host_id("idle")));
    offers.remove(&host_id("idle"));
    assert_eq!(
        choose(&offers, &wanted(100)),
        Ok(host_id("busy")),
        "the one that refused is left out"
    );
    let why = choose(&offers, &wanted(300)).unwrap_err().to_string();
    assert_eq!(
        why,
        "no host has 300MB of unreserved memory: busy has the most, 200MB; scale something down \
         (`flynn -a APP scale TYPE=0`) or add a host (`flynn-host admit`)"
    );
    let ssd = [("disk".to_owned(), "ssd".to_owned())].into();
    assert_eq!(choose(&offers, &Process { tags: ssd, ..wanted(10) }), Ok(host_id("small")));
    for offer in offers.values_mut() {
        offer.host.state = HostState::Draining;
    }
    assert_eq!(choose(&offers, &wanted(1)), Err(UnplacedReason::NoHosts));
}

#[test]
fn jobs_that_reserve_nothing_spread_too() {
    let mut world = World::with_hosts(&["a", "b", "c"]);
    for app in 0..9 {
        world.want(&key(app, app), "web", Process { reservation: mib(0), ..process(1) });
    }
    let plan = world.plan();
    world.apply(&plan, JobState::Running);
    let counts: Vec<usize> = world.counts("web").into_iter().map(|(_, count)| count).collect();
    assert_eq!(counts, [3, 3, 3]);
}
