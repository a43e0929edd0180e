//! A controller or a host that hangs or is slow. Timeouts run in real time.

use std::time::Duration;

use super::handle::Simulated;
use crate::hosts::RETRY_TIMEOUT;

const LOST_AFTER: Duration = Duration::from_secs(3);
/// Longer than hosts may go unchecked, and much shorter than the timeout of a read.
const SLOW: Duration = Duration::from_millis(700);

/// The leader has a fencing token, and the controller's database is on the host that is down. Nothing but the round's
/// own checks can notice the loss.
#[tokio::test]
async fn a_lost_host_is_replaced_while_the_controller_hangs() {
    let cluster = Simulated::new(&["a", "b", "c"], 3, 28);
    let mut scheduler = cluster.scheduler();
    scheduler.policy.lost_after = LOST_AFTER;
    cluster.run(&mut scheduler, 3).await;
    cluster.world().controller_hangs = true;
    cluster.world().cut_power("a");
    let replaced = async {
        while cluster.world().alive() < 3 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let rounds = async {
        for _ in 0..5 {
            cluster.round(&mut scheduler).await;
            // The round has taken that long.
            cluster.world().at += LOST_AFTER.as_secs() - 1;
        }
    };
    tokio::select! {
        () = replaced => {}
        () = rounds => panic!("the lost host's job is not replaced"),
    }
}

#[tokio::test]
async fn a_request_that_hangs_is_overtaken_by_another_one() {
    let cluster = Simulated::new(&["a"], 3, 29);
    let mut scheduler = cluster.scheduler();
    scheduler.policy.lost_after = LOST_AFTER * 2;
    cluster.world().feeds.hanging_reads = 1;
    cluster.round(&mut scheduler).await;
    assert_eq!(cluster.world().alive(), 3);
}

#[tokio::test]
async fn a_slow_request_continues_after_another_one_has_failed() {
    let cluster = Simulated::new(&["a"], 3, 33);
    let mut scheduler = cluster.scheduler();
    scheduler.policy.lost_after = LOST_AFTER;
    cluster.world().read_latency = Some(SLOW);
    cluster.world().feeds.is_overloaded = true;
    cluster.round(&mut scheduler).await;
    assert_eq!(cluster.world().alive(), 3);
}

#[tokio::test]
async fn a_slow_controller_is_read_while_a_host_is_down() {
    let cluster = Simulated::new(&["a", "b"], 2, 32);
    let mut scheduler = cluster.scheduler();
    scheduler.policy.lost_after = LOST_AFTER;
    cluster.run(&mut scheduler, 3).await;
    cluster.world().cut_off("a");
    cluster.world().read_latency = Some(SLOW);
    cluster.world().wanted = 3;
    cluster.round(&mut scheduler).await;
    assert_eq!(cluster.world().alive(), 3);
}

#[tokio::test]
async fn no_job_starts_for_an_app_that_is_deleted_while_a_host_is_slow() {
    let cluster = Simulated::new(&["a"], 1, 34);
    let mut scheduler = cluster.scheduler();
    cluster.run(&mut scheduler, 3).await;
    cluster.world().wanted = 2;
    cluster.world().host("a").latency = Some(Duration::from_millis(1100));
    // The round runs until it waits for the host.
    let delete = async { cluster.world().app = super::world::AppState::Deleted };
    tokio::join!(biased; cluster.round(&mut scheduler), delete);
    assert_eq!(cluster.world().host("a").jobs.len(), 1);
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
    cluster.world().read_latency = Some(SLOW);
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
