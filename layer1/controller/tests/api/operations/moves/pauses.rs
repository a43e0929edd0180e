//! What keeps the pause of a move short: the rehearsal, the maximum, and a cancellation.

use appliance_api::transfer::REASON_YIELDED;
use controller_api::OperationKind::Move;
use controller_api::OperationRequest;
use controller_api::OperationStatus::{Complete, Failed};
use fixture::{Call, TestCluster, eventually};
use kit_http::ApiError;

use super::{World, assert_moved, assert_stayed, start_until_locked, texts, writable};
use crate::stages::cancel;

#[tokio::test]
async fn a_rehearsal_keeps_the_database_available() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let (_, target) = cluster.team_server("default", "17").await;
    let dry_run = OperationRequest { dry_run: true, ..world.request(Move) };
    let done = world.run(&world.owner, &dry_run).await;
    assert!(done.status == Complete && texts(&done).contains("Expect a pause of"), "{done:?}");
    assert!(!texts(&done).contains("Locking"), "{done:?}");
    assert_stayed(&world, &target);

    target.fail_next(Call::Import, ApiError::validation_plain("unaccent does not exist"));
    let done = world.run(&world.owner, &world.request(Move)).await;
    assert!(done.error.as_ref().unwrap().contains("unaccent does not exist"), "{done:?}");
    assert!(!texts(&done).contains("Locking"), "{done:?}");
    assert_stayed(&world, &target);

    // Progress is stored after a second, so this rehearsal takes longer than the maximum.
    let loading = target.pause_before(Call::Import);
    let limited = OperationRequest { max_pause: Some(1), ..world.request(Move) };
    let started = world.start(&world.owner, &limited).await;
    loading.reached().await;
    let progress = async || cluster.api().any_operation(&started.id).await.unwrap().progress;
    let has_all_bytes = async || progress().await.is_some_and(|it| it.bytes == 4);
    eventually("the progress is shown", has_all_bytes).await;
    assert_eq!(progress().await.unwrap().paused_seconds, None);
    assert_eq!(writable(&world, [world.provider(), &target]), [true, false]);
    drop(loading);
    let done = world.follow(started).await;
    assert!(done.error.as_ref().unwrap().contains("exceeds the maximum pause of 1 s"), "{done:?}");
    assert!(!texts(&done).contains("Locking") && done.progress.is_none(), "{done:?}");
    assert_stayed(&world, &target);
}

#[tokio::test]
async fn a_move_continues_if_its_rehearsal_keeps_blocking_the_app() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let target = cluster.team_server("default", "17").await;
    let source = world.provider();
    let mut exporting = source.pause_before(Call::Export);
    let started = world.start(&world.owner, &world.request(Move)).await;
    for _ in 0..3 {
        exporting.reached().await;
        assert_eq!(writable(&world, [source, &target.1]), [true, false]);
        let yielded = ApiError::conflict("a statement waits").with_reason(REASON_YIELDED);
        source.fail_next(Call::Export, yielded);
        exporting = source.pause_before(Call::Export);
    }
    drop(exporting);
    let done = world.follow(started).await;
    assert!(done.status == Complete && texts(&done).contains("without a rehearsal"), "{done:?}");
    assert_moved(&world, source, &target).await;
}

#[tokio::test]
async fn the_pause_ends_while_the_target_is_busy() {
    let cluster = TestCluster::start().await;
    cluster.turn_encryption_off().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let (name, target) = cluster.team_server("default", "17").await;
    let source = world.provider();
    for (max_pause, cause) in
        [(None, "canceled by"), (Some(3), "pause of 3 s was"), (Some(600), "pause of 600 s was")]
    {
        let request = OperationRequest { max_pause, ..world.request(Move) };
        let (started, locked) = start_until_locked(&world, source, &request).await;
        let loading = target.pause_before(Call::Import);
        drop(locked);
        // On a busy machine, the short limit can be reached at any earlier point.
        if max_pause != Some(3) {
            loading.reached().await;
            let shown = cluster.api().operation(&world.owner, &started.id).await.unwrap();
            assert!(shown.progress.unwrap().paused_seconds.is_some());
        }
        if max_pause.is_none() {
            cancel(&cluster, &started.id).await;
        } else if max_pause == Some(600) {
            // The next worker could complete the move at once, but the time has passed.
            cluster.kill_worker().await;
            let backdate = "UPDATE operations SET progress = \
                jsonb_set(progress, '{moving,locked_at}', '\"2020-01-01T00:00:00Z\"')";
            cluster.sql(backdate).await;
            cluster.start_worker().await;
        }
        let done = world.follow(started).await;
        assert!(done.status == Failed && done.error.as_ref().unwrap().contains(cause), "{done:?}");
        assert!(texts(&done).contains("is available again after a pause of"), "{done:?}");
        assert_stayed(&world, &target);
    }
    let limited = OperationRequest { max_pause: Some(60), ..world.request(Move) };
    assert_eq!(world.run(&world.owner, &limited).await.status, Complete);
    assert_moved(&world, source, &(name, target)).await;
}

#[tokio::test]
async fn a_retry_does_not_begin_after_the_maximum_pause() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let (_, target) = cluster.team_server("default", "17").await;
    world.provider().fail_next(Call::Lock, ApiError::service_unavailable("failing over"));
    let limited = OperationRequest { max_pause: Some(1), ..world.request(Move) };
    let done = world.run(&world.owner, &limited).await;
    assert!(done.error.as_ref().unwrap().contains("maximum pause of 1 s"), "{done:?}");
    assert!(!texts(&done).contains("Retrying"), "{done:?}");
    assert_stayed(&world, &target);
}
