//! Clusters of several hosts: hosts refuse, drain, are cut off or lose power, and one scheduler follows
//! another. What users are told is tested too.

use std::collections::BTreeMap;
use std::pin::pin;
use std::task::Poll;

use controller_api::JobState;

use super::SEEDS;
use super::handle::Simulated;
use super::world::{World, stopped_controller};
use crate::round::Scheduler;

/// A host that does not answer for this time is lost. Each round takes one second.
const LOST_AFTER: u32 = 30;
/// Most seconds between a host's loss and the restart of its jobs elsewhere.
const ELSEWHERE_WITHIN: u32 = 15;

fn alive(world: &World) -> Vec<usize> {
    world.hosts.values().map(super::world::SimulatedHost::alive).collect()
}

fn ssd() -> BTreeMap<String, String> {
    [("disk".to_owned(), "ssd".to_owned())].into()
}

fn active(world: &World) -> usize {
    world.recorded.values().filter(|job| job.state.is_some_and(JobState::is_active)).count()
}

#[tokio::test]
async fn a_refused_job_is_sent_to_another_host() {
    let cluster = Simulated::new(&["a", "b"], 4, 7);
    cluster.world().host("a").refuses = Some("the disk is full".to_owned());
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 8).await;
    let world = cluster.world();
    assert_eq!(alive(&world), [0, 4]);
    assert_eq!(world.recorded.len(), 4, "a job that was refused found its host under its own name");
}

#[tokio::test]
async fn a_host_that_lost_its_disk_gets_new_volumes() {
    let cluster = Simulated::new(&["a", "b"], 2, 13);
    cluster.world().keeps = true;
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 8).await;
    assert_eq!(alive(&cluster.world()), [1, 1]);
    let volumes: Vec<_> = cluster.world().volumes.keys().cloned().collect();
    cluster.world().replace("a");
    cluster.run(&mut scheduler, 30).await;
    let world = cluster.world();
    assert_eq!(alive(&world), [1, 1]);
    assert_eq!(world.volumes.keys().cloned().collect::<Vec<_>>(), volumes, "none is left behind");
}

#[tokio::test]
async fn waiting_jobs_show_their_reason_until_they_are_placed() {
    let cluster = Simulated::new(&["a", "b"], 2, 11);
    cluster.world().tags = ssd();
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    assert_eq!(cluster.world().reasons(), ["no host has tag disk=ssd"; 2]);
    cluster.world().host("b").tags = ssd();
    cluster.world().host("b").refuses = Some("the disk is full".to_owned());
    cluster.run(&mut scheduler, 3).await;
    assert_eq!(cluster.world().reasons(), ["b refused: the disk is full"; 2]);
    cluster.world().host("b").refuses = None;
    cluster.run(&mut scheduler, 20).await;
    assert_eq!(cluster.world().reasons(), [] as [&str; 0]);
    assert_eq!(alive(&cluster.world()), [0, 2]);
    assert_eq!(cluster.world().recorded.len(), 2, "each kept its record");
    // One job more than fits, and then scaled down again.
    cluster.world().host("b").memory = kit_units::Bytes::mib(200);
    cluster.world().wanted = 3;
    cluster.run(&mut scheduler, 3).await;
    let reasons = cluster.world().reasons();
    assert!(reasons[0].starts_with("no host has 96MB of unreserved memory"), "{reasons:?}");
    cluster.world().wanted = 2;
    cluster.run(&mut scheduler, 3).await;
    let world = cluster.world();
    assert_eq!((world.reasons().len(), active(&world)), (0, 2));
}

/// A host is registered and does not answer orders. A round sends it a few orders at most, the other hosts
/// get their jobs, and once the host does not answer at all, its jobs are started elsewhere.
#[tokio::test]
async fn a_hanging_host_does_not_delay_others() {
    let cluster = Simulated::new(&["a", "b"], 60, 14);
    cluster.world().host("a").hangs = true;
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 2).await;
    assert!(cluster.world().unanswered <= 32, "{}", cluster.world().unanswered);
    assert_eq!(alive(&cluster.world()), [0, 30]);
    cluster.world().cut_off("a");
    let before = cluster.world().unanswered;
    cluster.run(&mut scheduler, LOST_AFTER + ELSEWHERE_WITHIN).await;
    let world = cluster.world();
    assert_eq!((alive(&world), world.unanswered), (vec![0, 60], before));
}

#[tokio::test]
async fn the_reason_for_a_slow_start_is_recorded() {
    let cluster = Simulated::new(&["a"], 1, 15);
    cluster.world().serves = true;
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    for reason in ["nothing listens on port 8080", "listens on 127.0.0.1:3000"] {
        for active in cluster.world().host("a").jobs.values_mut() {
            active.error = Some(reason.to_owned());
        }
        cluster.run(&mut scheduler, 1).await;
        let world = cluster.world();
        let recorded = world.recorded.values().map(|job| (job.state, job.host_error.as_deref()));
        assert_eq!(recorded.collect::<Vec<_>>(), [(Some(JobState::Starting), Some(reason))]);
    }
}

#[tokio::test]
async fn thousands_of_waiting_jobs_make_few_records() {
    let cluster = Simulated::new(&["a"], 5000, 12);
    cluster.world().tags = ssd();
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    assert_eq!(cluster.world().reasons().len(), 20);
}

#[tokio::test]
async fn jobs_of_a_lost_host_are_replaced_and_stopped_when_it_returns() {
    let cluster = Simulated::new(&["a", "b", "c"], 3, 3);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    cluster.world().cut_off("a");
    cluster.run(&mut scheduler, LOST_AFTER).await;
    assert_eq!(cluster.world().alive(), 3, "a host that is silent for a moment keeps its jobs");
    cluster.run(&mut scheduler, ELSEWHERE_WITHIN).await;
    assert_eq!(cluster.world().alive(), 4, "what it had runs elsewhere");
    cluster.world().reconnect("a");
    cluster.run(&mut scheduler, 5).await;
    let world = cluster.world();
    assert_eq!((world.alive(), active(&world)), (3, 3), "the copy is not kept");
    assert_eq!(alive(&world), [1, 1, 1], "and it is the newer one that goes");
}

#[tokio::test]
async fn replacements_keep_running_after_a_break_between_rounds() {
    let cluster = Simulated::new(&["a", "b", "c"], 3, 3);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    cluster.world().host("a").unresponsive = true;
    cluster.run(&mut scheduler, LOST_AFTER + ELSEWHERE_WITHIN).await;
    cluster.world().at += u64::from(LOST_AFTER);
    for _ in 0..LOST_AFTER + ELSEWHERE_WITHIN {
        cluster.round(&mut scheduler).await;
        assert_eq!(cluster.world().alive(), 4);
    }
    cluster.world().host("a").unresponsive = false;
    cluster.run(&mut scheduler, 5).await;
    let world = cluster.world();
    assert_eq!((world.alive(), active(&world)), (3, 3));
}

#[tokio::test]
async fn a_new_scheduler_waits_the_full_time_for_an_unresponsive_host() {
    let cluster = Simulated::new(&["a", "b"], 2, 5);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    cluster.world().cut_off("a");
    cluster.run(&mut scheduler, LOST_AFTER - 5).await;
    let mut next = cluster.scheduler();
    cluster.run(&mut next, LOST_AFTER).await;
    assert_eq!(alive(&cluster.world()), [1, 1], "the time of the one before counts for nothing");
    cluster.run(&mut next, ELSEWHERE_WITHIN).await;
    assert_eq!(alive(&cluster.world()), [1, 2]);
}

#[tokio::test]
async fn a_resumed_scheduler_waits_the_full_time_for_an_unresponsive_host() {
    let cluster = Simulated::new(&["a", "b"], 2, 5);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    cluster.world().cut_off("a");
    cluster.run(&mut scheduler, 2).await;
    cluster.world().at += 1000;
    cluster.run(&mut scheduler, LOST_AFTER).await;
    assert_eq!(alive(&cluster.world()), [1, 1]);
    cluster.run(&mut scheduler, ELSEWHERE_WITHIN).await;
    assert_eq!(alive(&cluster.world()), [1, 2]);
}

#[tokio::test]
async fn hosts_missing_in_discoverd_are_asked_at_their_last_address() {
    let cluster = Simulated::new(&["a", "b"], 2, 6);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    for name in ["a", "b"] {
        cluster.world().host(name).listed = false;
    }
    // A new scheduler finds no registered host and knows only the saved ones.
    let mut next = cluster.scheduler();
    cluster.run(&mut next, 200).await;
    let world = cluster.world();
    assert_eq!(
        (alive(&world), world.recorded.len()),
        (vec![1, 1], 2),
        "nothing was started or stopped"
    );
}

#[tokio::test]
async fn without_a_majority_no_host_counts_as_lost() {
    let cluster = Simulated::new(&["a", "b", "c"], 3, 8);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    cluster.world().no_quorum = true;
    for name in ["b", "c"] {
        cluster.world().cut_off(name);
    }
    cluster.run(&mut scheduler, 200).await;
    assert_eq!(alive(&cluster.world()), [1, 1, 1], "perhaps it is us who are cut off");
    cluster.world().no_quorum = false;
    cluster.run(&mut scheduler, LOST_AFTER - 1).await;
    assert_eq!(alive(&cluster.world()), [1, 1, 1], "their time begins with the quorum");
    cluster.run(&mut scheduler, ELSEWHERE_WITHIN).await;
    assert_eq!(alive(&cluster.world()), [3, 1, 1]);
}

#[tokio::test]
async fn without_discovery_nothing_is_done() {
    let cluster = Simulated::new(&["a", "b"], 2, 9);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    for controller in [false, true] {
        {
            let mut world = cluster.world();
            (world.controller_unavailable, world.discovery_unavailable) = (controller, true);
            world.host("b").unresponsive = true;
        }
        cluster.run(&mut scheduler, 100).await;
        let mut new = cluster.scheduler();
        cluster.run(&mut new, 100).await;
        {
            let mut world = cluster.world();
            assert_eq!((alive(&world), world.recorded.len()), (vec![1, 1], 2));
            (world.controller_unavailable, world.discovery_unavailable) = (false, false);
        }
        // After an outage the services and hosts return in any order.
        cluster.run(&mut scheduler, LOST_AFTER - 5).await;
        cluster.world().host("b").unresponsive = false;
        cluster.run(&mut scheduler, 3).await;
        let world = cluster.world();
        assert_eq!((alive(&world), world.recorded.len()), (vec![1, 1], 2), "nothing was restarted");
    }
}

#[tokio::test]
async fn jobs_of_a_draining_host_are_replaced_before_they_stop() {
    let cluster = Simulated::new(&["a", "b", "c"], 3, 10);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    cluster.world().host("a").draining = true;
    for _ in 0..10 {
        cluster.run(&mut scheduler, 1).await;
        let world = cluster.world();
        let running = world.hosts.values().flat_map(|host| host.jobs.values());
        let running = running.filter(|job| job.status == host_api::JobStatus::Running).count();
        assert!(running >= 3, "{:?}", alive(&world));
    }
    assert_eq!(alive(&cluster.world())[0], 0);
    cluster.world().cut_off("a");
    cluster.run(&mut scheduler, 3).await;
    let world = cluster.world();
    let durable: Vec<&str> = world.durable.hosts.keys().map(kit_ids::HostId::as_str).collect();
    assert_eq!((world.alive(), durable), (3, vec!["b", "c"]));
}

/// A leader is paused before any of its calls; another one leads in the meantime and finishes the work. When
/// the first one wakes and continues with its plan, none of it may have an effect.
#[tokio::test]
async fn a_resumed_leader_starts_no_duplicates() {
    for calls in 0..60 {
        let cluster = Simulated::new(&["a", "b", "c"], 3, u64::from(calls));
        let mut old = cluster.scheduler();
        cluster.run(&mut old, 3).await;
        cluster.world().crash_one();
        let handle = old.cluster.clone();
        handle.pause_after(Some(calls));
        let woken = pause(&cluster, &mut old, || handle.is_paused(), async {
            let mut new = cluster.scheduler();
            cluster.run(&mut new, 4).await;
            assert_eq!(cluster.world().alive(), 3, "calls={calls}");
            handle.pause_after(None);
        });
        woken.await;
        let mut last = cluster.scheduler();
        cluster.run(&mut last, 3).await;
        let world = cluster.world();
        assert_eq!((world.alive(), active(&world)), (3, 3), "calls={calls}");
        assert!(world.most_alive <= 3, "calls={calls}: {} at a time", world.most_alive);
    }
}

/// The host of the controller's database is down, and with it a job of the app.
#[tokio::test]
async fn a_lost_hosts_jobs_are_replaced_without_the_controller() {
    let cluster = Simulated::new(&["a", "b", "c"], 3, 16);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    cluster.world().controller_unavailable = true;
    cluster.world().cut_power("a");
    // A scheduler that has never reached the controller starts nothing.
    let mut new = cluster.scheduler();
    cluster.run(&mut new, 2 * LOST_AFTER).await;
    assert_eq!(cluster.world().alive(), 2);
    cluster.run(&mut scheduler, LOST_AFTER + ELSEWHERE_WITHIN).await;
    assert_eq!(cluster.world().alive(), 3);
    // Its host restarts a crashed job, and the scheduler starts no second one.
    cluster.world().crash_one();
    cluster.run(&mut scheduler, 20).await;
    assert_eq!(cluster.world().alive(), 3);
    cluster.world().controller_unavailable = false;
    cluster.run(&mut scheduler, 5).await;
    let world = cluster.world();
    assert_eq!((world.alive(), active(&world), world.most_alive), (3, 3, 3));
    assert_eq!(world.durable.orders.len(), 0, "the controller has them on record");
}

/// The leading scheduler was on the host of the controller's database. Another one, which never led, takes over
/// as soon as discoverd has ended the registrations of both.
#[tokio::test]
async fn a_new_leader_replaces_lost_jobs_without_the_controller() {
    let cluster = Simulated::new(&["a", "b", "c"], 3, 24);
    let (mut leader, mut standby) = (cluster.scheduler(), cluster.scheduler());
    cluster.run(&mut leader, 3).await;
    cluster.stand_by(&mut standby, 1).await;
    cluster.world().controller_unavailable = true;
    cluster.world().cut_power("a");
    cluster.stand_by(&mut standby, 12).await;
    cluster.run(&mut standby, LOST_AFTER - 15).await;
    assert_eq!(cluster.world().alive(), 2, "the host may come back");
    cluster.run(&mut standby, 10).await;
    assert_eq!(cluster.world().alive(), 3);
    cluster.world().controller_unavailable = false;
    cluster.world().reconnect("a");
    cluster.run(&mut standby, 5).await;
    let world = cluster.world();
    assert_eq!((world.alive(), active(&world), world.most_alive), (3, 3, 3));
}

/// An app was deployed after a standby scheduler had read the controller for the last time.
#[tokio::test]
async fn a_new_leader_does_not_start_an_earlier_release() {
    let cluster = Simulated::new(&["a", "b", "c"], 3, 25);
    let (mut leader, mut standby) = (cluster.scheduler(), cluster.scheduler());
    cluster.run(&mut leader, 3).await;
    cluster.stand_by(&mut standby, 1).await;
    cluster.world().scale(1, 3);
    cluster.run(&mut leader, 3).await;
    cluster.world().scale(0, 0);
    cluster.run(&mut leader, 5).await;
    cluster.world().controller_unavailable = true;
    cluster.world().cut_power("a");
    cluster.run(&mut standby, LOST_AFTER + ELSEWHERE_WITHIN).await;
    let world = cluster.world();
    assert_eq!((world.running(0), world.running(1)), (0, 2));
}

/// An operator stops the only job of the controller. Whichever scheduler notices, one job takes its place.
#[tokio::test]
async fn the_controllers_last_job_is_started_again() {
    let cluster = Simulated::new(&["a", "b"], 0, 26);
    let stopped = stopped_controller("a");
    cluster.world().host("a").jobs.insert(stopped.job.id.clone(), stopped);
    cluster.run(&mut cluster.scheduler(), 3).await;
    assert_eq!(cluster.world().alive(), 0, "the controller says what should run");
    cluster.world().controller_unavailable = true;
    let mut both = [cluster.scheduler(), cluster.scheduler()];
    for scheduler in &mut both {
        cluster.run(scheduler, 3).await;
    }
    assert_eq!(alive(&cluster.world()), [1, 0]);
    assert_eq!(cluster.world().host("a").jobs.len(), 2);
}

/// The controller has crashed, and its host is about to restart it. The job of the release before must not come back.
#[tokio::test]
async fn a_job_that_a_deployment_stopped_is_not_started_again() {
    let cluster = Simulated::new(&["a"], 0, 27);
    let (stopped, mut crashed) = (stopped_controller("a"), stopped_controller("a"));
    crashed.job.id = "a-0d000000-0000-4000-8000-000000000001".parse().unwrap();
    (crashed.force_stop, crashed.ended_at) = (false, cluster.world().now().unwrap());
    for job in [stopped, crashed] {
        cluster.world().host("a").jobs.insert(job.job.id.clone(), job);
    }
    cluster.world().controller_unavailable = true;
    cluster.run(&mut cluster.scheduler(), 15).await;
    assert_eq!(cluster.world().alive(), 0);
}

/// Calls get lost, leaders change, and the controller comes and goes after a host has lost power. Orders sent
/// without the controller are never sent a second time.
#[tokio::test]
async fn the_next_leader_completes_orders_of_a_controller_outage() {
    for seed in 0..SEEDS / 3 {
        let cluster = Simulated::new(&["a", "b", "c", "d"], 4, seed);
        let mut both = [cluster.scheduler(), cluster.scheduler()];
        for scheduler in &mut both {
            cluster.run(scheduler, 4).await;
        }
        cluster.world().cut_power("a");
        cluster.world().faults = 5 + seed % 10;
        for _ in 0..12 {
            let (rounds, away) = {
                let mut world = cluster.world();
                (
                    u32::try_from(world.draw() % 25).unwrap_or_default(),
                    !world.draw().is_multiple_of(3),
                )
            };
            cluster.world().controller_unavailable = away;
            cluster.run(&mut both[0], rounds).await;
            if cluster.world().draw().is_multiple_of(2) {
                both[1].end_leadership();
                cluster.stand_by(&mut both[1], 1).await;
            }
            both.reverse();
        }
        (cluster.world().faults, cluster.world().controller_unavailable) = (0, false);
        cluster.run(&mut both[0], 2 * LOST_AFTER + ELSEWHERE_WITHIN).await;
        let world = cluster.world();
        assert!(world.most_alive <= 4, "seed={seed}: {} at a time", world.most_alive);
        assert_eq!((world.alive(), active(&world)), (4, 4), "seed={seed}");
    }
}

/// Runs one round of `scheduler`, and `meanwhile` as soon as it is paused.
async fn pause(
    cluster: &Simulated,
    scheduler: &mut Scheduler<Simulated>,
    is_paused: impl Fn() -> bool,
    meanwhile: impl Future<Output = ()>,
) {
    let mut round = pin!(cluster.round(scheduler));
    let until_paused = std::future::poll_fn(|_| match is_paused() {
        true => Poll::Ready(()),
        false => Poll::Pending,
    });
    tokio::select! {
        biased;
        () = &mut round => meanwhile.await,
        () = until_paused => {
            meanwhile.await;
            round.await;
        }
    }
}

#[tokio::test]
async fn two_simultaneous_leaders_start_no_duplicates() {
    for seed in 0..SEEDS / 10 {
        let cluster = Simulated::new(&["a", "b", "c"], 3, seed);
        cluster.world().faults = seed % 10;
        let mut both = [cluster.scheduler(), cluster.scheduler()];
        for _ in 0..20 {
            if cluster.world().draw().is_multiple_of(3) {
                cluster.world().crash_one();
            }
            let [one, other] = &mut both;
            let handle = one.cluster.clone();
            handle.pause_after(u32::try_from(cluster.world().draw() % 40).ok());
            let paused = pause(&cluster, one, || handle.is_paused(), async {
                cluster.run(other, 1).await;
                handle.pause_after(None);
            });
            paused.await;
            both.reverse();
        }
        cluster.world().faults = 0;
        cluster.run(&mut both[0], 60).await;
        let world = cluster.world();
        assert!(world.most_alive <= 3, "seed={seed}: {} at a time", world.most_alive);
        assert_eq!((world.alive(), active(&world)), (3, 3), "seed={seed}");
    }
}

/// Hosts are cut off, lose power and return, calls get lost, and schedulers die. After the last fault exactly
/// the wanted jobs run, and the controller has recorded them.
#[tokio::test]
async fn after_any_loss_of_hosts_the_wanted_jobs_run() {
    for seed in 0..SEEDS / 3 {
        let names = ["a", "b", "c", "d"];
        let cluster = Simulated::new(&names, 3, seed);
        cluster.world().faults = seed % 5;
        let mut scheduler = cluster.scheduler();
        for _ in 0..12 {
            let (host, what, rounds) = {
                let mut world = cluster.world();
                (world.draw() % 4, world.draw() % 6, world.draw() % 40)
            };
            let name = names[usize::try_from(host).unwrap_or_default()];
            {
                let mut world = cluster.world();
                match what {
                    0 => world.cut_off(name),
                    1 => world.cut_power(name),
                    2 => world.host(name).draining = true,
                    3 => world.host(name).draining = false,
                    4 => world.no_quorum = !world.no_quorum,
                    _ => world.reconnect(name),
                }
            }
            cluster.run(&mut scheduler, u32::try_from(rounds).unwrap_or_default()).await;
            if what == 5 {
                scheduler = cluster.scheduler();
            }
        }
        {
            let mut world = cluster.world();
            (world.faults, world.no_quorum) = (0, false);
            for name in names {
                world.reconnect(name);
                world.host(name).draining = false;
            }
        }
        cluster.run(&mut scheduler, 2 * LOST_AFTER + ELSEWHERE_WITHIN).await;
        let world = cluster.world();
        assert_eq!((world.alive(), active(&world)), (3, 3), "seed={seed}: {:?}", alive(&world));
    }
}
