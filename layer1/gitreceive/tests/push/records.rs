//! The builds of pushes, as the fake controller records them.

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use controller_api::{BuildOutcome, NewPush, PushClaim};

use crate::builds::finished;
use crate::controller::{Controller, until};
use crate::world::World;

#[derive(Clone, Debug, Default)]
pub(crate) struct Records {
    pushes: Vec<NewPush>,
    /// The builds that the requests for releases have named.
    pub(crate) named: Vec<HeaderValue>,
    refusal: Option<StatusCode>,
}

pub(crate) async fn create(
    State(controller): State<Controller>,
    Json(push): Json<NewPush>,
) -> Response {
    let records = &mut controller.state().records;
    if let Some(status) = records.refusal {
        return status.into_response();
    }
    records.pushes.push(push);
    Json(PushClaim { id: "push".to_owned(), number: 7, token: "claim".to_owned() }).into_response()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_reports_its_commit_output_and_result() {
    let (world, work) = World::with_repository().await;
    let state = || world.controller.state();
    let commit = work.commit("Add the \x1b[2Jcart\n\nThe body.").await;
    state().plan.output = "\x1b[31mred\0\nno end".to_owned();
    state().plan.exit = 1;
    assert!(!work.push(&world.url(), &["master"]).await.0);
    let (outcome, text) = finished(&world).await;
    assert!(outcome == BuildOutcome::Failed && text.contains("\nred\nno end\n"), "{text:?}");
    assert!(state().queue.reports.last().unwrap().failure.is_some());
    let pushed = state().records.pushes[0].commit.clone().unwrap();
    assert_eq!((pushed.commit, pushed.message.as_str()), (commit, "Add the [2Jcart"));

    state().queue.reports.clear();
    state().plan.exit = 0;
    work.push_ok(&world.url(), &["master"]).await;
    let (outcome, text) = finished(&world).await;
    assert!(outcome == BuildOutcome::Succeeded && text.ends_with("deployed\n"), "{text}");
    assert_eq!(state().records.named, ["push", "push"]);

    assert!(!work.push(&world.url(), &["master:other"]).await.0);
    assert_eq!(state().records.pushes.len(), 2, "a push that builds nothing has a build");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn canceling_its_build_stops_a_push() {
    let (world, work) = World::with_repository().await;
    let state = || world.controller.state();
    world.controller.hold.send_replace(true);
    let cancel = async {
        until("the job runs", || state().builds.first().is_some_and(|job| job.is_fed)).await;
        state().queue.is_canceled = true;
    };
    let url = world.url();
    let ((accepted, said), ()) = tokio::join!(work.push(&url, &["master"]), cancel);
    assert!(!accepted && said.contains("canceled or has expired: see `flynn build 7`"), "{said}");
    assert_eq!(state().builds[0].signals, [15]);
    assert!(state().releases.is_empty() && world.blobs.names().is_empty());
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_is_deployed_although_the_controller_adds_no_build() {
    let (world, work) = World::with_repository().await;
    let state = || world.controller.state();
    // A missing app is reported by the receiver, and needs no warning.
    for (status, warns) in [(StatusCode::NOT_FOUND, false), (StatusCode::CONFLICT, true)] {
        state().records.refusal = Some(status);
        work.commit(status.as_str()).await;
        let said = work.push_ok(&world.url(), &["master"]).await;
        assert_eq!(said.contains("WARN: `flynn build` will not list this push"), warns, "{said}");
    }
    let state = world.controller.snapshot();
    assert!(state.queue.reports.is_empty() && state.records.named.is_empty());
    world.stop().await;
}
