//! Servers are lost, isolated, paused or come back: the others continue, no healthy instance is
//! marked down, and all have the same state in the end.

use std::sync::Arc;
use std::time::Duration;

use discoverd_api::{Client, EventKind, Instance, Servers, ServiceConfig, ServiceMeta};

use crate::support::{ManualClock, instance, until, with_timeout};
use crate::test_cluster::{N, TestCluster};

/// Waits until all running servers have the same instances of `web`.
async fn all_equal(cluster: &TestCluster, count: usize) {
    until(&format!("{count} instances everywhere"), async || {
        let mut seen = Vec::new();
        for n in cluster.alive() {
            seen.push(cluster.client(n).instances("web").await.unwrap());
        }
        seen.iter().all(|one| one.len() == count && *one == seen[0])
    })
    .await;
}

fn others(cluster: &TestCluster, but: N) -> Vec<N> {
    cluster.alive().into_iter().filter(|n| *n != but).collect()
}

/// PUTs an instance to one server only, and returns the status.
async fn put(cluster: &TestCluster, n: N, one: &Instance) -> u16 {
    let path = format!("/services/web/instances/{}", one.id);
    cluster.ask(n, "PUT", &path, &serde_json::to_string(one).unwrap()).await.status
}

#[tokio::test]
async fn a_lost_leader_is_replaced_and_catches_up_when_it_is_back() {
    let mut cluster = TestCluster::running(3).await;
    let lost = cluster.leader().await;
    cluster.client(lost).add_service("web", ServiceConfig::default()).await.unwrap();
    cluster.client(lost).put_instance("web", &instance(1)).await.unwrap();
    cluster.kill(lost);
    let rest = cluster.alive();
    cluster.leader_of(&rest).await;
    cluster.client(rest[0]).put_instance("web", &instance(2)).await.unwrap();
    cluster.start(lost).await;
    all_equal(&cluster, 2).await;
    cluster.leader().await;
    for n in cluster.alive() {
        cluster.client(n).put_instance("web", &instance(2 + u16::from(n))).await.unwrap();
    }
    all_equal(&cluster, 5).await;
}

#[tokio::test]
async fn an_isolated_leader_refuses_writes_and_answers_reads() {
    let cluster = TestCluster::running(5).await;
    let cut = cluster.leader().await;
    cluster.client(cut).add_service("web", ServiceConfig::default()).await.unwrap();
    cluster.client(cut).put_instance("web", &instance(1)).await.unwrap();
    all_equal(&cluster, 1).await;
    cluster.isolate(cut);
    // Heartbeats are refused as well: they have to go to the leader.
    until("the end of its leadership", async || put(&cluster, cut, &instance(1)).await == 503)
        .await;
    assert_eq!(put(&cluster, cut, &instance(2)).await, 503);
    assert_eq!(cluster.ask(cut, "GET", "/services/web/instances", "").await.status, 200);
    let rest = others(&cluster, cut);
    let next = cluster.leader_of(&rest).await;
    assert_eq!(put(&cluster, next, &instance(3)).await, 200);
    let age = cluster.ask(cut, "GET", "/ping", "").await;
    assert!(age.header("discoverd-age").unwrap().parse::<u64>().unwrap() >= 3, "{age:?}");
    cluster.heal();
    all_equal(&cluster, 2).await;
    cluster.leader().await;
}

#[tokio::test]
async fn a_flapping_follower_does_not_disturb_the_leader() {
    let cluster = TestCluster::of(3).without_expiry().start_voters().await;
    let leader = cluster.leader().await;
    let flapping = others(&cluster, leader)[0];
    cluster.client(leader).add_service("web", ServiceConfig::default()).await.unwrap();
    let mut port = 0;
    for _ in 0..3 {
        cluster.isolate(flapping);
        // Long enough for it to start elections.
        until("the loss of its leader", async || cluster.leader_seen_by(flapping).await.is_none())
            .await;
        port += 1;
        assert_eq!(put(&cluster, leader, &instance(port)).await, 200, "the leader stays");
        cluster.heal();
        until("its return as a follower", async || {
            cluster.leader_seen_by(flapping).await == Some(leader)
        })
        .await;
        port += 1;
        assert_eq!(put(&cluster, leader, &instance(port)).await, 200, "the leader stays");
    }
    all_equal(&cluster, 6).await;
}

#[tokio::test]
async fn a_member_that_missed_compacted_entries_gets_a_snapshot() {
    let mut cluster = TestCluster::of(3).without_expiry();
    cluster.timing.snapshot_after = 20;
    for n in [1, 2, 3] {
        cluster.start(n).await;
    }
    let away = others(&cluster, cluster.leader().await)[0];
    cluster.client(away).add_service("web", ServiceConfig::default()).await.unwrap();
    cluster.client(away).put_instance("web", &instance(1000)).await.unwrap();
    all_equal(&cluster, 1).await;
    cluster.kill(away);
    let rest = cluster.alive();
    for n in 0..100 {
        cluster.client(rest[0]).put_instance("web", &instance(n)).await.unwrap();
    }
    cluster.client(rest[0]).remove_instance("web", &instance(1000).id).await.unwrap();
    // Its watchers get the changes of the snapshot, which must not arrive before the watch has started.
    cluster.isolate(away);
    cluster.start(away).await;
    let mut watch = cluster.client(away).watch("web");
    with_timeout("the old instance", async { while watch.next().await.kind != EventKind::Up {} })
        .await;
    cluster.heal();
    with_timeout("the news", async { while watch.next().await.kind != EventKind::Down {} }).await;
    all_equal(&cluster, 100).await;
    // The snapshot is on its disk.
    cluster.kill(rest[0]);
    cluster.kill(rest[1]);
    cluster.kill(away);
    cluster.start(away).await;
    until("the snapshot", async || {
        cluster.client(away).instances("web").await.unwrap_or_default().len() == 100
    })
    .await;
}

#[tokio::test]
async fn a_new_leader_marks_no_instance_down_that_sends_heartbeats() {
    let mut cluster = TestCluster::of(3);
    let clock = Arc::new(ManualClock::default());
    cluster.clock = Arc::clone(&clock) as _;
    for n in [1, 2, 3] {
        cluster.start(n).await;
    }
    let lost = cluster.leader().await;
    cluster.client(lost).add_service("web", ServiceConfig::default()).await.unwrap();
    let (alive, silent) = (instance(1), instance(2));
    cluster.client(lost).put_instance("web", &alive).await.unwrap();
    cluster.client(lost).put_instance("web", &silent).await.unwrap();
    // The old leader is lost just before it expires the instance without heartbeats.
    for _ in 0..9 {
        clock.advance(Duration::from_secs(1));
        cluster.client(lost).put_instance("web", &alive).await.unwrap();
    }
    let mut watch = cluster.client(others(&cluster, lost)[0]).watch("web");
    with_timeout("the present", async { while watch.next().await.kind != EventKind::Current {} })
        .await;
    cluster.kill(lost);
    let next = cluster.leader_of(&cluster.alive()).await;
    // The grace period starts when it becomes the leader. For 19 of its 20 seconds no instance is
    // marked down, not even the one without heartbeats.
    let pass = async |seconds: u32| {
        for _ in 0..seconds {
            clock.advance(Duration::from_secs(1));
            cluster.client(next).put_instance("web", &alive).await.unwrap();
        }
    };
    pass(19).await;
    assert_eq!(cluster.client(next).instances("web").await.unwrap().len(), 2);
    let down = with_timeout("the expiry", async {
        loop {
            tokio::select! {
                event = watch.next() => if event.kind == EventKind::Down { return event },
                () = pass(1) => {}
            }
        }
    });
    assert_eq!(down.await.instance.map(|one| one.id), Some(silent.id));
    // The server that answered may be ahead of the others.
    all_equal(&cluster, 1).await;
}

#[tokio::test]
async fn a_paused_leader_is_replaced_and_follows_once_it_resumes() {
    let mut cluster = TestCluster::of(3);
    if let Some(etcd) = &mut cluster.etcd {
        // The second leader must keep its lease on a busy machine.
        etcd.lease = Duration::from_secs(15);
    }
    for n in 1..=3 {
        cluster.start(n).await;
    }
    let paused = cluster.leader().await;
    cluster.client(paused).add_service("web", ServiceConfig::default()).await.unwrap();
    cluster.client(paused).put_instance("web", &instance(1)).await.unwrap();
    cluster.pause(paused);
    let rest = others(&cluster, paused);
    let next = cluster.leader_of(&rest).await;
    assert_eq!(put(&cluster, next, &instance(2)).await, 200);
    cluster.resume(paused);
    until("its return as a follower", async || cluster.leader_seen_by(paused).await == Some(next))
        .await;
    assert_eq!(put(&cluster, next, &instance(3)).await, 200);
    all_equal(&cluster, 3).await;
}

/// A watch that stayed on another host would miss that host's failure until its stream times out.
#[tokio::test]
async fn a_watch_returns_to_its_first_server_once_that_has_caught_up() {
    let mut cluster = TestCluster::of(3);
    // The instances get no heartbeats, and would otherwise expire.
    cluster.clock = Arc::new(ManualClock::default());
    for n in 1..=3 {
        cluster.start(n).await;
    }
    let leader = cluster.leader().await;
    let [first, second] = others(&cluster, leader)[..] else { panic!("not three servers") };
    cluster.client(leader).add_service("web", ServiceConfig::default()).await.unwrap();
    cluster.kill(first);
    cluster.client(leader).put_instance("web", &instance(1)).await.unwrap();
    all_equal(&cluster, 1).await;
    let servers = Servers::parse(&format!("{},{}", cluster.addr(first), cluster.addr(second)));
    let mut watch = Client::new(&servers).unwrap().watch("web");
    while with_timeout("the first list", watch.next()).await.kind != EventKind::Current {}

    cluster.isolate(first);
    cluster.start(first).await;
    // The future is dropped repeatedly, as by a caller that also waits for other events.
    let mut next = async || loop {
        if let Ok(event) = tokio::time::timeout(Duration::from_millis(50), watch.next()).await {
            break event.kind;
        }
    };
    let outdated = tokio::time::timeout(Duration::from_secs(4), next()).await;
    assert!(outdated.is_err(), "{outdated:?}");

    cluster.heal();
    assert_eq!(with_timeout("the return", next()).await, EventKind::Current);
    cluster.isolate(second);
    let leader = cluster.leader_of(&[first, leader]).await;
    cluster.client(leader).put_instance("web", &instance(2)).await.unwrap();
    assert_eq!(with_timeout("the next event", next()).await, EventKind::Up);
}

#[tokio::test]
async fn a_lagging_follower_does_not_serve_reads_from_the_leader() {
    let cluster = TestCluster::running(3).await;
    let leader = cluster.leader().await;
    cluster.client(leader).add_service("web", ServiceConfig::default()).await.unwrap();
    let follower = others(&cluster, leader)[0];
    cluster.isolate(follower);
    let meta = ServiceMeta::create(&"new").unwrap();
    let written = cluster.client(leader).set_meta("web", &meta).await.unwrap();
    assert_eq!(cluster.client(follower).meta("web").await.unwrap(), None);

    // It redirects until it notices the partition, and then knows no leader.
    let read = cluster.ask(follower, "GET", "/services/web/meta?from_leader=true", "").await;
    assert!([307, 503].contains(&read.status), "{read:?}");
    cluster.heal();
    cluster.leader().await;
    assert_eq!(cluster.client(follower).meta_from_leader("web").await.unwrap(), Some(written));
}
