//! How servers form one cluster: its first voters create it once, all others join, and a server
//! that lost its disk does not create a second one.

use discoverd_api::{EventKind, ServiceConfig, ServiceMeta};

use crate::support::{instance, until, with_timeout};
use crate::test_cluster::TestCluster;

async fn has_instances(cluster: &TestCluster, n: u8, count: usize) {
    until(&format!("{count} instances at {n}"), async || {
        cluster.client(n).instances("web").await.unwrap_or_default().len() == count
    })
    .await;
}

#[tokio::test]
async fn first_voters_create_one_cluster_in_any_start_order() {
    let mut cluster = TestCluster::of(3);
    // First the learner, then two voters, and last the voter that creates the cluster.
    for n in [4, 3, 2] {
        cluster.start(n).await;
        let refused = cluster.ask(n, "PUT", "/services/web", "{}").await;
        assert_eq!((refused.status, refused.header("discoverd-age")), (503, Some("unknown")));
        assert_eq!(cluster.ask(n, "GET", "/raft/peers", "").await.body, "[]");
    }
    cluster.start(1).await;
    cluster.leader_of(&[1, 2, 3]).await;
    cluster.voters_are(&[1, 2, 3, 4], &[1, 2, 3]).await;
    cluster.client(2).add_service("web", ServiceConfig::default()).await.unwrap();
    cluster.client(3).put_instance("web", &instance(1)).await.unwrap();
    for n in cluster.alive() {
        has_instances(&cluster, n, 1).await;
    }
}

#[tokio::test]
async fn a_learner_answers_reads_and_streams_and_redirects_writes() {
    let mut cluster = TestCluster::running(1).await;
    cluster.start(2).await;
    cluster.client(2).add_service("web", ServiceConfig::default()).await.unwrap();
    until("the copy", async || cluster.ask(2, "GET", "/services/web/leader", "").await.index() > 1)
        .await;
    let mut watch = cluster.client(2).watch("web");
    while with_timeout("the present", watch.next()).await.kind != EventKind::Current {}
    let meta = ServiceMeta::create(&"data").unwrap();
    let stored = cluster.client(2).set_meta("web", &meta).await.unwrap();
    let received = with_timeout("the event", watch.next()).await;
    assert_eq!(
        (received.kind, received.service_meta.map(|m| m.index)),
        (EventKind::ServiceMeta, Some(stored.index))
    );
    let sent_on = cluster.ask(2, "DELETE", "/services/web?x=1", "").await;
    let leader = cluster.addr(1);
    assert_eq!(sent_on.status, 307);
    assert_eq!(
        sent_on.header("location"),
        Some(format!("http://{leader}/services/web?x=1").as_str())
    );
    assert_eq!(sent_on.header("discoverd-age"), Some("0"));
    cluster.voters_are(&[1, 2], &[1]).await;

    // Alone, it answers reads with the age of its data, and refuses writes with the reason.
    cluster.kill(1);
    until("some age", async || {
        let answer = cluster.ask(2, "GET", "/services/web/meta", "").await;
        assert_eq!(answer.status, 200, "{answer:?}");
        let age: u64 = answer.header("discoverd-age").unwrap().parse().unwrap();
        age > 3
    })
    .await;
    let refused = cluster.ask(2, "DELETE", "/services/web", "").await;
    assert_eq!(refused.status, 503);
    assert!(refused.body.contains("discoverd: no known leader"), "{refused:?}");
    // The same after a restart.
    cluster.kill(2);
    cluster.start(2).await;
    until("what it knew", async || {
        cluster.ask(2, "GET", "/services/web/meta", "").await.status == 200
    })
    .await;
    cluster.start(1).await;
    cluster.client(2).remove_service("web").await.unwrap();
}

#[tokio::test]
async fn a_voter_that_lost_its_disk_gets_a_new_id_and_then_its_vote_back() {
    let mut cluster = TestCluster::running(3).await;
    cluster.client(1).add_service("web", ServiceConfig::default()).await.unwrap();
    for n in 1..=10 {
        cluster.client(1).put_instance("web", &instance(n)).await.unwrap();
    }
    // Only the followers have this data when the first server comes back with an empty disk: it
    // must neither create a second cluster nor vote with its old id.
    for n in [1, 2, 3] {
        cluster.kill(n);
    }
    cluster.lose_disk(1).await;
    cluster.start(1).await;
    cluster.start(2).await;
    let seen = async || (cluster.leader_seen_by(1).await, cluster.leader_seen_by(2).await);
    let waited = tokio::time::timeout(cluster.timing.election * 5, async {
        while seen().await == (None, None) {
            tokio::time::sleep(cluster.timing.heartbeat).await;
        }
    });
    assert!(waited.await.is_err(), "an empty disk and one of three voters elect no leader");
    cluster.start(3).await;
    has_instances(&cluster, 1, 10).await;
    cluster.leader().await;
    // The entry is readable once the server with the new disk votes.
    cluster.client(3).add_peer(&cluster.addr(1).to_string()).await.unwrap();
    cluster.voters_are(&[1, 2, 3], &[1, 2, 3]).await;
    // Its vote counts again, and it has all it needs to lead.
    cluster.kill(2);
    cluster.leader_of(&[1, 3]).await;
    cluster.client(1).put_instance("web", &instance(11)).await.unwrap();
    has_instances(&cluster, 1, 11).await;
    has_instances(&cluster, 3, 11).await;
}
