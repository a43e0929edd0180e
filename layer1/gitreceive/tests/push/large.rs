//! Large repositories: a push reads and stores what is new, not the whole history.

use crate::controller::APP;
use crate::world::{Work, World, noise, url};

const MIB: usize = 1 << 20;

async fn push_noise(world: &World, work: &Work, seed: u64, length: usize) {
    work.git(&["config", "core.compression", "0"]).await;
    std::fs::write(work.dir.join("noise"), noise(seed, length)).unwrap();
    work.commit("noise").await;
    work.push_ok(&world.url(), &["--force", "master"]).await;
}

/// Clones from a server that has nothing cached.
async fn assert_complete(world: &World, work: &Work) {
    let server = world.another_server().await;
    work.git(&["clone", "--quiet", "--bare", &url(&server), "../clone"]).await;
    work.git(&["-C", "../clone", "fsck", "--full"]).await;
    let cloned = work.git(&["-C", "../clone", "rev-parse", "HEAD"]).await;
    assert_eq!(cloned, work.git(&["rev-parse", "HEAD"]).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_transfers_only_what_is_new() {
    let (world, work) = World::with_repository().await;
    push_noise(&world, &work, 1, 9 * MIB).await;
    assert_eq!(world.blobs.names(), [format!("/repos/{APP}.tar")], "a small one is one archive");
    push_noise(&world, &work, 2, 9 * MIB).await;
    let before = world.blobs.transferred();
    push_noise(&world, &work, 3, 2 * MIB).await;
    let transferred = world.blobs.transferred() - before;
    assert!(transferred < 3 * MIB, "{transferred} bytes");
    assert_complete(&world, &work).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn packs_of_a_replaced_history_and_of_interrupted_pushes_are_deleted() {
    let world =
        World::start_with(&[], |config| config.limits.repository = kit_units::Bytes::mib(25)).await;
    let work = world.repository("work").await;
    push_noise(&world, &work, 1, 17 * MIB).await;
    world.blobs.put(&format!("/repos/{APP}.packs/interrupted"), vec![0]);
    let before = world.blobs.names();
    work.git(&["reset", "--quiet", "--hard", "HEAD~"]).await;
    push_noise(&world, &work, 2, 17 * MIB).await;
    let after = world.blobs.names();
    assert!(after.len() == 2 && !before.contains(&after[0]), "{before:?}, then {after:?}");
    assert_complete(&world, &work).await;
    world.stop().await;
}
