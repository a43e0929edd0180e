//! Unattended builds, as the fake controller hands them out.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::Uri;
use axum::response::{IntoResponse as _, Response};
use controller_api::{BuildClaim, BuildInput, BuildOutcome, BuildReport};
use kit_http::ApiError;

use crate::access::add_tokens;
use crate::controller::{APP, Controller, until};
use crate::world::World;

#[derive(Clone, Debug, Default)]
pub(crate) struct Queue {
    next: Option<BuildClaim>,
    pub(crate) reports: Vec<BuildReport>,
    pub(crate) is_canceled: bool,
    /// Whether the build was claimed for a reserved slot.
    was_reserved: bool,
}

pub(crate) async fn claim(
    State(controller): State<Controller>,
    uri: Uri,
) -> Json<Option<BuildClaim>> {
    tokio::time::sleep(Duration::from_millis(50)).await;
    let queue = &mut controller.state().queue;
    let is_reserved = uri.query().is_some_and(|query| query.ends_with("reserved=true"));
    queue.was_reserved |= is_reserved && queue.next.is_some();
    Json(queue.next.take())
}

pub(crate) async fn report(
    State(controller): State<Controller>,
    Json(report): Json<BuildReport>,
) -> Response {
    let mut state = controller.state();
    if state.queue.is_canceled {
        return ApiError::conflict("the build has finished").into_response();
    }
    state.queue.reports.push(report);
    Json(serde_json::json!({})).into_response()
}

/// Queues an archive with one entry.
fn queue(world: &World, name: &str, kind: tar::EntryType, text: &str) {
    let mut header = tar::Header::new_gnu();
    header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
    header.set_entry_type(kind);
    header.set_size(text.len() as u64);
    header.set_mode(0o644);
    header.set_cksum();
    let mut archive = tar::Builder::new(Vec::new());
    archive.append(&header, text.as_bytes()).unwrap();
    queue_input(world, BuildInput::Archive { hex: hex::encode(archive.into_inner().unwrap()) });
}

pub(crate) fn queue_input(world: &World, input: BuildInput) {
    let claim = BuildClaim {
        id: "build".to_owned(),
        app: APP.parse().unwrap(),
        input,
        token: "deployer-token".to_owned(),
        position: 0,
        private_key: String::new(),
        known_hosts: String::new(),
        env: std::collections::BTreeMap::new(),
    };
    world.controller.state().queue = Queue { next: Some(claim), ..Queue::default() };
}

/// The outcome, and the output followed by the error.
pub(crate) async fn finished(world: &World) -> (BuildOutcome, String) {
    let outcome = || world.controller.state().queue.reports.last().and_then(|it| it.outcome);
    until("the build has finished", || outcome().is_some()).await;
    let mut text = String::new();
    for report in world.controller.snapshot().queue.reports {
        assert_eq!(usize::try_from(report.position).unwrap(), text.len());
        text = text + &report.output + &report.error;
    }
    (outcome().unwrap(), text)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_is_deployed_like_a_push_and_stops_with_its_claim() {
    let world = World::start_with(&[], |config| config.limits.builds = 1).await;
    add_tokens(&world);
    let file = tar::EntryType::Regular;
    for (name, kind) in
        [("../outside", file), ("/outside", file), ("link", tar::EntryType::Symlink)]
    {
        queue(&world, name, kind, "");
        let (outcome, text) = finished(&world).await;
        assert!(outcome == BuildOutcome::Failed && text.contains("cannot unpack"), "{text}");
    }

    world.controller.state().plan.output = "\x1b[31mred\0\n".to_owned();
    queue(&world, "app.json", file, r#"{"scripts": {"release": "migrate"}}"#);
    let (outcome, text) = finished(&world).await;
    assert!(outcome == BuildOutcome::Succeeded, "{text}");
    assert!(text.contains("\nred\n") && text.contains("\nmigrated\n"), "{text:?}");
    let calls = world.controller.snapshot().accounts.calls;
    assert!(calls.contains(&format!("POST /apps/{APP}/deploy-build deployer-token")), "{calls:?}");

    world.controller.hold.send_replace(true);
    let state = || world.controller.state();
    queue(&world, "index.html", file, "");
    until("the job runs", || state().builds.get(1).is_some_and(|job| job.is_fed)).await;
    state().queue.is_canceled = true;
    until("the job is stopped", || !state().builds[1].signals.is_empty()).await;

    queue(&world, "index.html", file, "");
    until("the job runs", || state().builds.get(2).is_some_and(|job| job.is_fed)).await;
    world.server.stop(Duration::from_secs(60)).await;
    assert_eq!(finished(&world).await.0, BuildOutcome::Interrupted);
    assert!(!state().builds[2].signals.is_empty());
    assert_eq!((state().releases.len(), world.working_copies()), (1, 0));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pushed_commit_is_built_again_from_the_stored_repository() {
    let world = World::start_with(&[], |config| config.limits.builds = 1).await;
    let work = world.repository("work").await;
    work.push_ok(&world.url(), &["master"]).await;
    world.controller.state().plan.deploy_error = Some("it did not work");
    let commit = work.commit("two").await;
    assert!(!work.push(&world.url(), &["master"]).await.0);
    world.controller.state().plan.deploy_error = None;
    add_tokens(&world);

    queue_input(&world, BuildInput::Push { commit: commit.clone() });
    let (outcome, text) = finished(&world).await;
    assert!(outcome == BuildOutcome::Succeeded, "{text}");
    let state = world.controller.snapshot();
    assert_eq!(state.builds[2].files(), state.builds[1].files());
    assert_eq!(state.releases[1]["meta"]["git.commit"], commit);

    queue_input(&world, BuildInput::Push { commit: "1".repeat(40) });
    let (outcome, text) = finished(&world).await;
    let reason = "commit 1111111 is not in the app's repository";
    assert!(outcome == BuildOutcome::Failed && text.contains(reason), "{text}");
    until("the working copies are deleted", || world.working_copies() == 0).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reserved_slot_is_offered_while_the_others_are_in_use() {
    let world = World::start_with(&[], |config| config.limits.builds = 2).await;
    add_tokens(&world);
    world.controller.hold.send_replace(true);
    let state = || world.controller.state();
    // The fake serves both queues, which have two ordinary slots each.
    for number in 0..5 {
        queue(&world, "index.html", tar::EntryType::Regular, "");
        until("the job runs", || state().builds.get(number).is_some_and(|job| job.is_fed)).await;
        if state().queue.was_reserved {
            break;
        }
    }
    assert!(state().queue.was_reserved && state().builds.len() > 2);
    world.server.stop(Duration::from_secs(60)).await;
    world.stop().await;
}
