//! The copy is a stream, whose format both servers must have.

use controller_api::OperationKind::Move;
use controller_api::OperationStatus::{Complete, Failed};
use fixture::{Call, TestCluster};
use kit_http::ApiError;

use super::{World, assert_moved, assert_stayed, texts};

#[tokio::test]
async fn a_stream_needs_a_complete_export_and_import() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let source = world.provider();
    let target = cluster.team_server("default", "17").await;
    for (failing, call) in [(source, Call::Export), (&target.1, Call::Import)] {
        let cause = format!("{call:?} has failed");
        failing.fail_next(call, ApiError::validation_plain(cause.clone()));
        let done = world.run(&world.owner, &world.request(Move)).await;
        assert!(done.status == Failed && done.error.as_ref().unwrap().contains(&cause), "{done:?}");
        assert_stayed(&world, &target.1);
    }
    source.fail_next(Call::Dump, ApiError::validation_plain("a stream needs no dump"));
    let done = world.run(&world.owner, &world.request(Move)).await;
    assert_eq!(done.status, Complete, "{done:?}");
    assert_moved(&world, source, &target).await;
}

#[tokio::test]
async fn servers_with_different_formats_are_refused_before_the_lock() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let (_, target) = cluster.team_server("default", "17").await;
    target.set_stream_format(2);

    let done = world.run(&world.owner, &world.request(Move)).await;
    assert!(done.error.as_ref().unwrap().contains("different stream formats"), "{done:?}");
    assert!(!texts(&done).contains("Locking"), "{done:?}");
    assert_stayed(&world, &target);
}
