//! A quorum that is lost for good: a remaining server creates a new cluster, and servers of the old
//! one get no vote in it.

use std::collections::BTreeSet;

use discoverd_api::ServiceConfig;

use crate::support::{instance, until};
use crate::test_cluster::{N, TestCluster};

async fn count(cluster: &TestCluster, n: N) -> usize {
    cluster.client(n).instances("web").await.unwrap().len()
}

/// Asks a server to rebuild the cluster without `lost`. Returns status and text.
async fn ask(cluster: &TestCluster, n: N, lost: &[N]) -> (u16, String) {
    let body = serde_json::json!({ "lost": cluster.addrs(lost) }).to_string();
    let answer = cluster.ask(n, "POST", "/raft/rebuild", &body).await;
    (answer.status, answer.body)
}

#[tokio::test]
async fn one_server_rebuilds_the_cluster_and_the_old_ones_join_it() {
    let mut cluster = TestCluster::running(3).await;
    let leader = cluster.leader().await;
    let others: Vec<N> = cluster.alive().into_iter().filter(|n| *n != leader).collect();
    let (survivor, second) = (others[0], others[1]);
    cluster.client(leader).add_service("web", ServiceConfig::default()).await.unwrap();
    cluster.client(leader).put_instance("web", &instance(1)).await.unwrap();
    until("the copy", async || count(&cluster, survivor).await == 1).await;
    let (status, why) = ask(&cluster, survivor, &[leader, second]).await;
    assert!(status == 409 && why.contains("there is a leader"), "{status} {why}");

    // What the others wrote without this server is lost with them.
    cluster.isolate(survivor);
    cluster.client(leader).put_instance("web", &instance(2)).await.unwrap();
    cluster.kill(leader);
    cluster.kill(second);
    cluster.heal();
    until("no leader", async || cluster.leader_seen_by(survivor).await.is_none()).await;
    let (status, why) = ask(&cluster, survivor, &[leader]).await;
    assert!(status == 409 && why.contains("was not listed as lost"), "{status} {why}");
    assert_eq!(ask(&cluster, survivor, &[leader, second]).await, (200, String::new()));
    cluster.kill(survivor);
    cluster.start(survivor).await;
    cluster.voters_are(&[survivor], &[survivor]).await;
    assert_eq!(cluster.leader().await, survivor);
    assert_eq!(count(&cluster, survivor).await, 1, "its data is there");
    cluster.client(survivor).put_instance("web", &instance(3)).await.unwrap();

    // The old servers start on their old disks, with an entry that the new cluster does not have.
    for old in [leader, second] {
        cluster.start(old).await;
        until("the copy", async || {
            let found = cluster.client(old).instances("web").await.unwrap();
            let found: BTreeSet<_> = found.into_iter().map(|instance| instance.addr).collect();
            found == BTreeSet::from([instance(1).addr, instance(3).addr])
        })
        .await;
        cluster.voters_are(&[survivor, old], &[survivor]).await;
    }
    let indices = cluster.client(survivor).instances("web").await.unwrap();
    assert!(indices[1].index > 1 << 32, "no index of the old cluster is used again: {indices:?}");
    cluster.client(second).promote().await.unwrap();
    cluster.voters_are(&[1, 2, 3], &[survivor, second]).await;

    // A restart does not rebuild again.
    cluster.kill(survivor);
    cluster.start(survivor).await;
    cluster.voters_are(&[1, 2, 3], &[survivor, second]).await;
}

#[tokio::test]
async fn a_server_with_a_shorter_log_does_not_rebuild() {
    let mut cluster = TestCluster::running(5).await;
    let leader = cluster.leader().await;
    let others: Vec<N> = cluster.alive().into_iter().filter(|n| *n != leader).collect();
    let (behind, ahead) = (others[0], others[1]);
    cluster.client(leader).add_service("web", ServiceConfig::default()).await.unwrap();
    until("the copy", async || {
        cluster.client(behind).put_instance("web", &instance(9)).await.is_ok()
    })
    .await;
    cluster.isolate(behind);
    cluster.client(leader).put_instance("web", &instance(1)).await.unwrap();
    until("the copy", async || count(&cluster, ahead).await == 2).await;
    let lost = [leader, others[2], others[3]];
    lost.iter().for_each(|n| cluster.kill(*n));
    cluster.heal();
    for n in [behind, ahead] {
        until("no leader", async || cluster.leader_seen_by(n).await.is_none()).await;
    }
    let (status, why) = ask(&cluster, behind, &lost).await;
    assert!(status == 409 && why.contains("has a longer log: rebuild from that server"), "{why}");
    let (status, why) = ask(&cluster, ahead, &[lost[0], lost[1], lost[2], behind]).await;
    assert!(status == 409 && why.contains("is responding and is not lost"), "{why}");
    assert_eq!(ask(&cluster, ahead, &lost).await.0, 200);
    cluster.kill(ahead);
    cluster.start(ahead).await;
    // The other remaining server joins, and gets the missing entries.
    until("the copy", async || count(&cluster, behind).await == 2).await;
    cluster.voters_are(&[behind, ahead], &[ahead]).await;
}
