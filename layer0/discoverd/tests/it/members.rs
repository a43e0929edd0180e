//! Voters are added and removed while clients write.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use discoverd_api::{Instance, ServiceConfig};
use kit_tasks::Tasks;

use crate::support::{TIMEOUT, instance, until};
use crate::test_cluster::TestCluster;

#[tokio::test]
async fn a_cluster_grows_to_five_voters_and_shrinks_to_one_under_writes() {
    let mut cluster = TestCluster::of(1).without_expiry().start_voters().await;
    for n in 2..=5 {
        cluster.start(n).await;
    }
    cluster.client(5).add_service("web", ServiceConfig::default()).await.unwrap();
    let (done, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU16::new(0)));
    let tasks = Tasks::root("writer");
    {
        let (client, done) = (cluster.client(5).clone(), Arc::clone(&done));
        let written = Arc::clone(&written);
        tasks.spawn("writer", async move {
            while !done.load(Ordering::SeqCst) {
                let n = written.load(Ordering::SeqCst);
                client.put_instance("web", &instance(n)).await.unwrap();
                written.store(n + 1, Ordering::SeqCst);
            }
        });
    }
    let writes_go_on = async || {
        let before = written.load(Ordering::SeqCst);
        until("more writes", async || written.load(Ordering::SeqCst) > before + 2).await;
    };
    for n in 2..=5 {
        let promoted = cluster.ask(n, "POST", "/raft/promote", "").await;
        assert_eq!((promoted.status, promoted.body.as_str()), (200, ""), "{promoted:?}");
        cluster.voters_are(&[1, 2, 3, 4, 5], &(1..=n).collect::<Vec<_>>()).await;
        writes_go_on().await;
    }
    cluster.client(5).promote().await.unwrap(); // A second call succeeds, too.
    // The leader itself is removed, too.
    for n in 1..=4 {
        until(&format!("{n} to follow"), async || {
            cluster.ask(n, "POST", "/raft/demote", "").await.status == 200
        })
        .await;
        cluster.voters_are(&[1, 2, 3, 4, 5], &(n + 1..=5).collect::<Vec<_>>()).await;
        writes_go_on().await;
    }
    cluster.client(1).demote().await.unwrap(); // It is a learner already.
    let last = cluster.ask(5, "POST", "/raft/demote", "").await;
    assert_eq!(last.status, 409, "{last:?}");
    assert!(last.body.contains("is the last voter"), "{last:?}");
    done.store(true, Ordering::SeqCst);
    tasks.shutdown(TIMEOUT).await;
    let count = usize::from(written.load(Ordering::SeqCst));
    for n in cluster.alive() {
        until(&format!("all at {n}"), async || {
            cluster.client(n).instances("web").await.unwrap().len() == count
        })
        .await;
    }
}

#[tokio::test]
async fn a_dead_voter_can_be_removed_and_a_needed_one_cannot() {
    let mut cluster = TestCluster::running(3).await;
    let leader = cluster.leader().await;
    let dead = cluster.alive().into_iter().find(|n| *n != leader).unwrap();
    cluster.kill(dead);
    let rest = cluster.alive();
    let follower = rest.iter().copied().find(|n| *n != leader).unwrap();
    // Both remaining voters are needed until the dead one is removed.
    let why = cluster.addr(follower);
    let refused = cluster.ask(follower, "POST", "/raft/demote", "").await;
    let reason = format!("without {why} only 1 of 2 voters would be reachable");
    assert!(refused.status == 409 && refused.body.contains(&reason), "{refused:?}");
    cluster.client(follower).remove_peer(&cluster.addr(dead).to_string()).await.unwrap();
    cluster.voters_are(&rest, &rest).await;
    assert_eq!(cluster.ask(follower, "POST", "/raft/demote", "").await.status, 200);
    cluster.voters_are(&rest, &[leader]).await;
    // On its old disk it joins again as a learner.
    cluster.client(leader).add_service("web", ServiceConfig::default()).await.unwrap();
    cluster.start(dead).await;
    let late = Instance::new("tcp", "10.0.0.1:80");
    cluster.client(leader).put_instance("web", &late).await.unwrap();
    until("the copy", async || cluster.client(dead).instances("web").await.unwrap().len() == 1)
        .await;
    cluster.voters_are(&[1, 2, 3], &[leader]).await;
    cluster.client(dead).add_peer(&cluster.addr(dead).to_string()).await.unwrap();
    cluster.voters_are(&[1, 2, 3], &[leader, dead]).await;
    let roster = cluster.client(follower).raft_members().await.unwrap();
    let votes: Vec<_> = roster.into_iter().map(|member| (member.addr, member.votes)).collect();
    let all = [1, 2, 3].map(|n| (cluster.addr(n).to_string(), n != follower));
    assert_eq!(votes, all, "learners are listed, too");
}
