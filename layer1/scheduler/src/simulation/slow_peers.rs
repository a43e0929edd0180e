//! A controller or a host that hangs or is slow. Timeouts run in real time.

use std::time::Duration;

use kit_clock::Mono;

use super::handle::Simulated;
use crate::hosts::RETRY_TIMEOUT;
use crate::round::Scheduler;

const LOST_AFTER: Duration = Duration::from_secs(3);
/// Longer than the short timeout of a read, and much shorter than the full one.
const SLOW: Duration = Duration::from_millis(700);

/// The leader has a fencing token and a connection to a controller whose host is down. A round that takes half of
/// `lost_after` would restart the time until that host is lost.
#[tokio::test]
async fn a_hanging_controller_does_not_interrupt_the_checks_of_hosts() {
    let cluster = Simulated::new(&["a", "b", "c"], 3, 28);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    cluster.world().controller_hangs = true;
    cluster.world().cut_power("a");
    scheduler.policy.lost_after = Duration::from_millis(600);
    run_short_round(&cluster, &mut scheduler).await;
    assert!(scheduler.cache.hosts.values().any(|host| host.unresponsive_since.is_some()));
}

/// Runs a round that must take less than half of `lost_after`. The round starts its timer
/// first, so a slow machine cannot change their order.
async fn run_short_round(cluster: &Simulated, scheduler: &mut Scheduler<Simulated>) {
    let limit = scheduler.policy.lost_after / 2;
    let long_break = async { tokio::time::sleep(limit).await };
    let is_in_time = tokio::select! {
        biased;
        () = cluster.round(scheduler) => true,
        () = long_break => false,
    };
    assert!(is_in_time, "the round waited for the controller for too long");
}

#[tokio::test]
async fn a_hanging_job_list_neither_hides_a_lost_host_nor_blocks_later_reads() {
    let cluster = Simulated::new(&["a", "b", "c"], 3, 29);
    let mut scheduler = cluster.scheduler();
    scheduler.policy.lost_after = LOST_AFTER;
    cluster.run(&mut scheduler, 3).await;
    cluster.world().job_list_latency = Some(Duration::from_secs(3600));
    cluster.world().cut_power("a");
    cluster.round(&mut scheduler).await;
    for _ in 0..5 {
        run_short_round(&cluster, &mut scheduler).await;
    }
    assert_eq!(cluster.world().alive(), 3, "the lost host's job is replaced");

    cluster.world().job_list_latency = Some(SLOW);
    cluster.world().wanted = 4;
    cluster.run(&mut scheduler, 6).await;
    assert_eq!(cluster.world().alive(), 4);
}

/// Runs a round in which the job list fails after more than the short timeout.
async fn fail_slowly(cluster: &Simulated, scheduler: &mut Scheduler<Simulated>) {
    cluster.world().job_list_latency = Some(SLOW);
    cluster.world().job_list_fails = true;
    cluster.round(scheduler).await;
    cluster.world().job_list_fails = false;
}

#[tokio::test]
async fn reads_are_short_after_a_slow_failure_while_a_host_is_unresponsive() {
    let cluster = Simulated::new(&["a", "b", "c"], 3, 32);
    let mut scheduler = cluster.scheduler();
    scheduler.policy.lost_after = LOST_AFTER;
    cluster.run(&mut scheduler, 3).await;
    cluster.world().cut_power("a");
    fail_slowly(&cluster, &mut scheduler).await;
    cluster.world().job_list_latency = Some(Duration::from_secs(3600));
    run_short_round(&cluster, &mut scheduler).await;
}

#[tokio::test]
async fn reads_keep_their_timeout_while_all_hosts_respond() {
    let cluster = Simulated::new(&["a"], 3, 33);
    let mut scheduler = cluster.scheduler();
    scheduler.policy.lost_after = LOST_AFTER;
    cluster.world().job_list_latency = Some(Duration::from_secs(3600));
    cluster.round(&mut scheduler).await;
    cluster.world().job_list_latency = Some(SLOW);
    cluster.run(&mut scheduler, 2).await;
    assert_eq!(cluster.world().alive(), 3);
}

#[tokio::test]
async fn a_hanging_host_does_not_make_a_short_read_fail() {
    let cluster = Simulated::new(&["a", "b"], 2, 34);
    let mut scheduler = cluster.scheduler();
    scheduler.policy.lost_after = Duration::from_secs(60);
    cluster.run(&mut scheduler, 3).await;
    cluster.world().host("a").unresponsive = true;
    cluster.run(&mut scheduler, 12).await;
    scheduler.cache.short_reads_until = Some(Mono::from_origin(Duration::from_secs(3600)));
    cluster.world().host("a").latency = Some(Duration::from_secs(11));
    cluster.world().wanted = 3;
    cluster.round(&mut scheduler).await;
    assert_eq!(cluster.world().alive(), 3);
}

/// After a reboot, the scheduler starts before the controller.
#[tokio::test]
async fn jobs_start_when_the_controller_is_slow_after_an_outage() {
    let cluster = Simulated::new(&["a"], 3, 30);
    let mut scheduler = cluster.scheduler();
    scheduler.policy.lost_after = LOST_AFTER;
    cluster.world().controller_unavailable = true;
    cluster.stand_by(&mut scheduler, 1).await;
    cluster.world().controller_unavailable = false;
    cluster.world().job_list_latency = Some(SLOW);
    cluster.run(&mut scheduler, 3).await;
    assert_eq!(cluster.world().alive(), 3);
}

#[tokio::test]
async fn a_slow_host_gets_jobs_again_after_it_has_missed_a_query() {
    let cluster = Simulated::new(&["a"], 1, 31);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    cluster.world().host("a").unresponsive = true;
    cluster.run(&mut scheduler, 11).await;
    {
        let mut world = cluster.world();
        world.wanted = 2;
        let host = world.host("a");
        (host.unresponsive, host.latency) = (false, Some(RETRY_TIMEOUT.mul_f32(1.1)));
    }
    cluster.round(&mut scheduler).await;
    assert_eq!(cluster.world().alive(), 2);
}

#[tokio::test]
async fn a_slow_host_gets_the_normal_timeout_after_a_short_read_has_failed() {
    let cluster = Simulated::new(&["a"], 1, 35);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    cluster.world().host("a").unresponsive = true;
    cluster.run(&mut scheduler, 11).await;
    scheduler.cache.short_reads_until = Some(Mono::from_origin(Duration::from_secs(3600)));
    {
        let mut world = cluster.world();
        world.job_list_fails = true;
        let host = world.host("a");
        (host.unresponsive, host.latency) = (false, Some(RETRY_TIMEOUT.mul_f32(1.1)));
    }
    cluster.round(&mut scheduler).await;
    assert!(scheduler.cache.hosts.values().all(|host| host.unresponsive_since.is_none()));
}
