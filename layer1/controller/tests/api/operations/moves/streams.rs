//! The copy is a stream if both servers have the same format, and otherwise a dump.

use controller_api::OperationKind::Move;
use controller_api::OperationRequest;
use controller_api::OperationStatus::{Complete, Failed};
use fixture::{Call, TestCluster};
use kit_http::ApiError;

use super::{World, assert_moved, assert_stayed, texts};

#[tokio::test]
async fn a_stream_needs_the_same_format_and_a_complete_export() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let source = world.provider();
    let target = cluster.team_server("default", "17").await;
    for (formats, failing, call) in [
        ([1, 0], source, Call::Dump),
        ([0, 1], source, Call::Dump),
        ([1, 2], source, Call::Dump),
        ([1, 1], source, Call::Export),
        ([1, 1], &target.1, Call::Import),
    ] {
        source.set_stream_format(formats[0]);
        target.1.set_stream_format(formats[1]);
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
async fn a_dump_is_not_rehearsed() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let source = world.provider();
    let target = cluster.team_server("default", "17").await;
    source.set_stream_format(1);
    let dry_run = OperationRequest { dry_run: true, ..world.request(Move) };
    let done = world.run(&world.owner, &dry_run).await;
    assert!(done.error.as_ref().is_some_and(|it| it.contains("--restart-database")), "{done:?}");
    assert_stayed(&world, &target.1);

    let dumping = source.pause_before(Call::Dump);
    let started = world.start(&world.owner, &world.request(Move)).await;
    dumping.reached().await;
    assert_eq!(super::writable(&world, [source, &target.1]), [false, false]);
    drop(dumping);
    let done = world.follow(started).await;
    assert!(done.status == Complete && texts(&done).contains("without a rehearsal"), "{done:?}");
    assert!(!texts(&done).contains("stays available"), "{done:?}");
    assert_moved(&world, source, &target).await;
}
