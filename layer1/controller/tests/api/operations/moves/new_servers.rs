//! The server that a move creates or fills: its size, its space, and its removal after a failure.

use controller_api::OperationKind::Move;
use controller_api::OperationStatus::Complete;
use controller_api::{Operation, OperationRequest, TeamServer};
use fixture::{Call, FakeProvider, TestCluster};
use kit_http::ApiError;
use serde_json::{Value, json};

use super::{World, assert_stayed, texts};
use crate::database_servers::create_template;

const GB: u64 = 1 << 30;

fn request(world: &World<'_>, options: Value) -> OperationRequest {
    OperationRequest { options: serde_json::from_value(options).unwrap(), ..world.request(Move) }
}

/// Runs a move that creates a server, whose provider `prepare` sets up.
async fn run(
    world: &World<'_>,
    request: &OperationRequest,
    prepare: impl FnOnce(&FakeProvider),
) -> Operation {
    let cluster = world.cluster;
    cluster.kill_worker().await;
    let started = world.start(&world.owner, request).await;
    let target = cluster.server_provider(&format!("postgres-{}", started.id)).await;
    prepare(&target);
    cluster.start_worker().await;
    world.follow(started).await
}

#[tokio::test]
async fn a_new_server_is_like_the_old_one_and_stays_only_after_a_success() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    for version in ["17", "18"] {
        create_template(&cluster, version).await;
    }
    let servers = async || cluster.api().team_servers().await.unwrap();
    let first = request(&world, json!({"memory": 3 * GB, "disk": 6 * GB, "replicas": 1}));
    assert_eq!(run(&world, &first, |_| {}).await.error, None);

    let upgrade = request(&world, json!({"version": "18"}));
    let reject = |it: &FakeProvider| it.fail_next(Call::Import, ApiError::validation_plain("no"));
    let done = run(&world, &upgrade, reject).await;
    assert!(done.error.is_some() && texts(&done).contains("Removing server"), "{done:?}");
    assert_eq!(servers().await.len(), 1);
    let dedicated = request(&world, json!({"dedicated": true}));
    let done = run(&world, &dedicated, |it| it.set_usable_space(1)).await;
    assert!(done.error.as_ref().unwrap().contains("does not fit on the new server"), "{done:?}");
    let done = run(&world, &OperationRequest { dry_run: true, ..dedicated }, |_| {}).await;
    assert_eq!((done.status, servers().await.len()), (Complete, 1), "{done:?}");

    let done = run(&world, &upgrade, |_| {}).await;
    assert_eq!(done.status, Complete, "{done:?}");
    let size = |it: TeamServer| (it.version, it.memory, it.disk, it.grows, it.replicas);
    let expected = ["17", "18"].map(|version| (version.to_owned(), 3 * GB, 6 * GB, false, 1));
    assert_eq!(Vec::from_iter(servers().await.into_iter().map(size)), expected);

    cluster.team_server("default", "19").await;
    let done = world.run(&world.owner, &request(&world, json!({"version": "19"}))).await;
    assert!(texts(&done).contains("1GB of memory instead of 3GB"), "{done:?}");
}

#[tokio::test]
async fn a_database_that_does_not_fit_is_never_locked() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let (name, target) = cluster.team_server("default", "17").await;
    let hint = format!("flynn resource resize {name} --disk");
    target.set_usable_space(1);
    let done = world.run(&world.owner, &world.request(Move)).await;
    assert!(done.error.as_ref().unwrap().contains(&hint), "{done:?}");
    assert!(!texts(&done).contains("Rehearsing"), "{done:?}");

    // Another database grows during the rehearsal.
    target.set_usable_space(GB);
    let comparing = target.pause_before(Call::Checksum);
    let started = world.start(&world.owner, &world.request(Move)).await;
    comparing.reached().await;
    target.set_usable_space(1);
    drop(comparing);
    let done = world.follow(started).await;
    assert!(done.error.as_ref().unwrap().contains(&hint), "{done:?}");
    assert!(!texts(&done).contains("Locking"), "{done:?}");
    assert_stayed(&world, &target);
}
