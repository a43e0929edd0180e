//! Pushes that do not come to their end: the person goes away, the platform goes away, a store fails.

use controller_api::BuildOutcome;
use rustix::process::{Pid, Signal, kill_process_group};
use std::time::Duration;

use crate::builds::finished;
use crate::controller::until;
use crate::world::{World, noise};

fn is_revoked(world: &World, build: usize) -> bool {
    let id = world.controller.state().builds[build].request["env"]["SLUG_IMAGE_ID"].clone();
    world.blobs.deleted().contains(&format!("/builds/{}", id.as_str().unwrap()))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_build_token_is_revoked_after_failed_and_successful_builds() {
    let (world, work) = World::with_repository().await;
    let url = world.url();
    for (build, exit) in [(0, 1), (1, 0)] {
        world.controller.state().plan.exit = exit;
        world.controller.hold.send_replace(true);
        let finish = async {
            let is_fed =
                || world.controller.state().builds.get(build).is_some_and(|job| job.is_fed);
            until("the build has its source", is_fed).await;
            assert!(!is_revoked(&world, build), "revoked while the build was running");
            world.controller.hold.send_replace(false);
        };
        let ((accepted, said), ()) = tokio::join!(work.push(&url, &["master"]), finish);
        assert_eq!(accepted, exit == 0, "{said}");
        assert!(is_revoked(&world, build), "{said}");
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_who_interrupts_a_push_ends_its_build() {
    let (world, work) = World::with_repository().await;
    world.controller.hold.send_replace(true);
    let mut pushing = work.command(&["push", &world.url(), "master"]);
    let mut git = pushing.process_group(0).spawn().unwrap();
    let build = || world.controller.state().builds.first().cloned();
    until("the build has its source", || build().is_some_and(|build| build.is_fed)).await;
    let group = Pid::from_raw(i32::try_from(git.id().unwrap()).unwrap()).unwrap();
    kill_process_group(group, Signal::INT).unwrap();
    assert!(!git.wait().await.unwrap().success());
    until("the build is asked to end", || build().unwrap().signals == [15]).await;
    until("nothing is left", || world.working_copies() == 0).await;
    assert_eq!(finished(&world).await.0, BuildOutcome::Interrupted);
    assert!(world.controller.state().releases.is_empty());
    assert!(world.blobs.names().is_empty());
    until("the token is revoked", || is_revoked(&world, 0)).await;

    world.controller.hold.send_replace(false);
    work.push_ok(&world.url(), &["master"]).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_stops_ends_its_builds() {
    let (world, work) = World::with_repository().await;
    world.controller.hold.send_replace(true);
    let url = world.url();
    let stop = async {
        let is_fed = || world.controller.state().builds.first().is_some_and(|build| build.is_fed);
        until("the build has its source", is_fed).await;
        world.server.stop(Duration::from_secs(30)).await;
    };
    let ((accepted, said), ()) = tokio::join!(work.push(&url, &["master"]), stop);
    assert!(!accepted, "{said}");
    assert_eq!(world.controller.state().builds[0].signals, [15]);
    assert!(world.controller.state().releases.is_empty());
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_connection_to_the_build_is_no_success() {
    let (world, work) = World::with_repository().await;
    // A host's answer that is no exit status.
    world.controller.state().plan.exit = u32::MAX;
    let (accepted, said) = work.push(&world.url(), &["master"]).await;
    assert!(
        !accepted && said.contains("ERROR: Build failed: the build job reported no cause"),
        "{said}"
    );
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_without_a_blob_store_is_refused_before_anything_is_sent() {
    let (world, work) = World::with_repository().await;
    world.blobs.fail(true);
    let (accepted, said) = work.push(&world.url(), &["master"]).await;
    assert!(!accepted && said.contains("500"), "{said}");
    assert!(world.controller.state().builds.is_empty());
    world.blobs.fail(false);
    work.push_ok(&world.url(), &["master"]).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_stored_is_not_deployed_and_can_be_pushed_again() {
    let (world, work) = World::with_repository().await;
    world.controller.hold.send_replace(true);
    let url = world.url();
    let lose = async {
        let is_fed = || world.controller.state().builds.first().is_some_and(|build| build.is_fed);
        until("the build has its source", is_fed).await;
        world.blobs.fail(true);
        world.controller.hold.send_replace(false);
    };
    let ((accepted, said), ()) = tokio::join!(work.push(&url, &["master"]), lose);
    assert!(!accepted && said.contains("Error storing the repository"), "{said}");
    assert!(world.controller.state().releases.is_empty());
    world.blobs.fail(false);
    work.push_ok(&url, &["master"]).await;
    work.git(&["clone", "--quiet", &url, "../clone"]).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_app_keeps_the_last_push_of_its_original() {
    let (world, work) = World::with_repository().await;
    work.push_ok(&world.url(), &["master"]).await;
    world.controller.state().releases.clear();
    world.controller.state().app_created_at = Some("2200-01-01T00:00:00Z");

    let refs = work.git(&["ls-remote", &world.url()]).await;
    assert!(refs.contains("refs/heads/master"), "{refs}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_app_keeps_the_last_push_only_if_it_runs_that_commit() {
    for runs_last_push in [true, false] {
        let (world, work) = World::with_repository().await;
        work.push_ok(&world.url(), &["master"]).await;
        let first = work.git(&["rev-parse", "HEAD"]).await;
        let second = work.commit("two").await;
        work.push_ok(&world.url(), &["master"]).await;
        let running = if runs_last_push { second } else { first };
        {
            let mut state = world.controller.state();
            state.releases.truncate(1);
            state.releases[0]["meta"]["git.commit"] = running.as_str().into();
            state.app_created_at = Some("2200-01-01T00:00:00Z");
        }

        let refs = work.git(&["ls-remote", &world.url()]).await;
        assert!(refs.contains(&format!("{running}\trefs/heads/master")), "{refs}");
        world.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_that_is_too_large_is_refused() {
    let world =
        World::start_with(&[], |config| config.limits.body = kit_units::Bytes::kib(64)).await;
    let work = world.repository("work").await;
    work.push_ok(&world.url(), &["master"]).await;
    std::fs::write(work.dir.join("noise"), noise(1, 400_000)).unwrap();
    work.commit("large").await;
    let (accepted, said) = work.push(&world.url(), &["master"]).await;
    assert!(!accepted, "{said}");
    assert_eq!(world.controller.state().builds.len(), 1);
    world.stop().await;
}
