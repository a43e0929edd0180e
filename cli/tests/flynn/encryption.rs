//! `flynn cluster encryption`, and the master keys that it puts on the hosts.

use std::collections::BTreeSet;

use controller_api::EncryptionState;
use discoverd_api::Instance;
use fixture::{FakeHost, TestCluster, eventually};

use crate::invocation::TestUser;

/// Ends the pause before a new data key is used, and waits until encryption is on.
async fn until_on(cluster: &TestCluster) {
    let api = cluster.api();
    eventually("encryption is on", async || {
        cluster.sql("UPDATE data_keys SET created_at = 'epoch'").await;
        api.encryption().await.is_ok_and(|status| status.state == EncryptionState::On)
    })
    .await;

    let output = TestUser::of(cluster).flynn("cluster encryption").await;
    assert!(output.out.starts_with("Encryption: on\n"), "{output:?}");
}

#[tokio::test]
async fn encryption_is_rotated_disabled_and_enabled() {
    let cluster = TestCluster::start().await;
    let user = TestUser::of(&cluster);
    cluster.app("shop").await;
    let master_keys = async || cluster.api().encryption().await.unwrap().master_keys;
    let first = master_keys().await;

    let output = user.flynn("cluster encryption rotate --detach").await;
    assert_eq!((output.status, output.err.as_str()), (0, ""), "{output:?}");
    until_on(&cluster).await;
    assert_ne!(master_keys().await, first);
    assert_eq!(cluster.env("shop").await["FOO"], "bar");

    let output = user.flynn("cluster encryption disable").await;
    assert_eq!(output.out, "Encryption: off (disabled by an admin)\n", "{output:?}");
    let output = user.flynn("cluster encryption rotate").await;
    assert!(output.status == 1 && output.err.contains("encryption enable"), "{output:?}");

    assert_eq!(user.flynn("cluster encryption enable --detach").await.status, 0);
    until_on(&cluster).await;
    assert_eq!(cluster.env("shop").await["FOO"], "bar");
}

#[tokio::test]
async fn encryption_keys_reach_every_host_before_they_are_used() {
    let cluster = TestCluster::start_without_worker().await;
    let user = TestUser::of(&cluster);
    assert_eq!(user.flynn("cluster encryption rotate --detach").await.status, 0);
    let joined = FakeHost::start_as("host1", &cluster.tasks, &cluster.discoverd).await;
    let output = user.flynn("cluster encryption").await;
    assert!(output.err.contains("host host1 does not have master key"), "{output:?}");

    // The first host loses its disk after the second one has the keys.
    cluster.start_worker().await;
    let keys = cluster.host.master_keys();
    let has_keys = |host: &FakeHost| !keys.is_empty() && host.master_keys().is_superset(&keys);
    eventually("the new host has the keys", async || has_keys(&joined)).await;
    cluster.host.set_master_keys(BTreeSet::new());
    cluster.start_worker().await;
    eventually("the first host has the keys again", async || has_keys(&cluster.host)).await;

    let before = cluster.api().encryption().await.unwrap().master_keys;
    let broken = fixture::serve(&cluster.tasks, axum::Router::new()).await.to_string();
    cluster
        .discoverd
        .register("flynn-host", Instance::new("http", &broken).with_meta("id", "broken"));
    let output = user.flynn("cluster encryption rotate --detach").await;
    assert!(output.status == 1 && output.err.contains("host broken: "), "{output:?}");
    assert_eq!(cluster.api().encryption().await.unwrap().master_keys, before);
}
