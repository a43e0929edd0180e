//! Deployments that are stuck, canceled or replaced, and changes that change nothing.

use std::time::Duration;

use controller_api::{Deployment, JobState};
use fixture::{JobBehaviour, On, eventually};
use serde_json::json;

use crate::demo::{Demo, release};
use crate::invocation::TestUser;

const WAITING: &str = "2| Another deployment of demo is in progress, waiting for it to finish.";

/// Jobs never come up if their release has the variable `HANG`, or a database.
fn hang(demo: &Demo) {
    demo.scheduler.set_rule(|release| {
        match ["HANG", "DATABASE_URL"].iter().any(|name| release.env.contains_key(*name)) {
            true => JobBehaviour::Hang,
            false => JobBehaviour::Work,
        }
    });
}

/// Waits until a deployment has started a job.
async fn starting(demo: &Demo) -> Deployment {
    let api = demo.api();
    eventually("a job starts", async || {
        let running = api.running_deployment("demo").await.unwrap();
        let jobs = api.jobs("demo").await.unwrap();
        let mut starting = jobs.iter().filter(|job| job.state == Some(JobState::Starting));
        running.is_some_and(|it| starting.any(|job| job.release == it.new_release))
    })
    .await;
    api.running_deployment("demo").await.unwrap().unwrap()
}

async fn assert_first_release_runs(demo: &Demo) {
    demo.settle("demo").await;
    let mut jobs = demo.api().jobs("demo").await.unwrap();
    jobs.retain(|job| matches!(job.state, Some(JobState::Starting | JobState::Up)));
    let releases = Vec::from_iter(jobs.iter().map(|job| job.release.as_ref().unwrap().as_str()));
    assert_eq!(releases, [demo.first.as_str()]);
    assert_eq!(demo.current().await, demo.first);
}

#[tokio::test]
async fn cancel_and_rollback_return_to_the_old_release() {
    let mut with_volume = release();
    with_volume["processes"]["web"]["volumes"] = json!([{"path": "/data"}]);
    for (release, words) in [(release(), "deployment cancel"), (with_volume, "release rollback -y")]
    {
        let mut demo = Demo::with(release, json!({"web": 1})).await;
        demo.log_in("deployer", On::App("demo")).await;
        hang(&demo);
        let cancel = async {
            starting(&demo).await;
            let done = "2| Canceled the deployment of v2 (Set HANG). v1 is the current release.";
            demo.check(&format!("-a demo {words}"), 0, &[done]).await;
        };
        let error = ["2| error: the deployment of v2 (Set HANG) was canceled by dev@example.com"];
        tokio::join!(demo.check("-a demo env set HANG=1", 1, &error), cancel);
        assert_first_release_runs(&demo).await;
        demo.fails("-a demo deployment cancel", "demo has no deployment in progress").await;
    }
}

#[tokio::test]
async fn a_newer_change_replaces_a_stuck_deployment() {
    let demo = Demo::running().await;
    demo.start_worker_with(|config| config.stuck_after = Duration::from_millis(100)).await;
    hang(&demo);
    let correct = async {
        starting(&demo).await;
        let lines = [
            WAITING,
            "2| Canceled the deployment of v2 (Set HANG), whose jobs have not come up. Its change is not included.",
            "2| Released v3: Set FIXED",
            "2| Created release {release}.",
        ];
        demo.check("-a demo env set FIXED=1", 0, &lines).await;
    };
    let error = [
        "2| error: the deployment of v2 (Set HANG) was replaced by a newer change: its jobs had not come up, and its change was not applied",
    ];
    tokio::join!(demo.check("-a demo env set HANG=1", 1, &error), correct);
    assert_eq!(json!(demo.env("demo").await), json!({"FOO": "bar", "FIXED": "1"}));
}

#[tokio::test]
async fn a_rollback_replaces_a_deployment_before_it_is_stuck() {
    let demo = Demo::running().await;
    demo.succeeds("-a demo env set A=1").await;
    hang(&demo);
    let roll_back = async {
        starting(&demo).await;
        demo.succeeds("-a demo release rollback -y v1").await
    };
    let (_, output) =
        tokio::join!(demo.fails("-a demo env set HANG=1", "replaced by a rollback"), roll_back);
    assert!(output.err.contains("Canceled the deployment of v3 (Set HANG)"), "{output:?}");
    assert_first_release_runs(&demo).await;
}

#[tokio::test]
async fn adding_a_database_is_canceled_but_not_replaced() {
    let demo = Demo::running().await;
    hang(&demo);
    let cancel = async {
        let id = starting(&demo).await.id.unwrap();
        let path = format!("/apps/demo/deployments/{id}/cancel");
        assert_eq!(demo.post(&path, r#"{"replacement": "rollback"}"#).await.status, 409);
        demo.succeeds("-a demo deployment cancel").await;
    };
    tokio::join!(demo.fails("-a demo resource add postgres", "was canceled"), cancel);
    assert_first_release_runs(&demo).await;
}

#[tokio::test]
async fn the_deployment_of_a_rotation_is_not_canceled() {
    let demo = Demo::running().await;
    demo.add_database("demo", "postgres").await;
    let before = demo.env("demo").await["DATABASE_URL"].clone();
    demo.scheduler.set_rule(move |release| match release.env.get("DATABASE_URL") {
        Some(url) if *url != before => JobBehaviour::Hang,
        _ => JobBehaviour::Work,
    });
    let cancel = async {
        starting(&demo).await;
        demo.fails("-a demo deployment cancel", "can no longer use its database").await;
        demo.scheduler.set_rule(|_| JobBehaviour::Work);
    };
    tokio::join!(demo.succeeds("-a demo pg credentials rotate -y"), cancel);
}

#[tokio::test]
async fn only_a_terminal_shows_the_cause_of_a_wait() {
    let demo = Demo::running().await;
    // The deployment must not fail before it is canceled, which takes about 6 seconds on an idle machine.
    demo.start_worker_with(|config| config.program_error_timeout = fixture::DEADLINE).await;
    demo.scheduler.set_rule(|release| match release.number {
        1 => JobBehaviour::Work,
        _ => JobBehaviour::Misplaced,
    });
    let mut user = TestUser::at(&demo.proxy.url, fixture::KEY);
    user.environment.prints_to_terminal = true;
    let cancel = async {
        let id = starting(&demo).await.id.unwrap();
        let api = demo.api();
        eventually("the cause is known", async || {
            let event = api.last_deployment_event("demo", &id).await.unwrap();
            event.is_some_and(|event| !event.error.is_empty())
        })
        .await;
        let polls = || demo.proxy.asked().iter().filter(|it| it.ends_with("/jobs")).count();
        let before = polls();
        eventually("the command has seen it", async || polls() > before + 2).await;
        demo.succeeds("-a demo deployment cancel").await;
    };
    let (output, ()) = tokio::join!(user.flynn("-a demo env set A=1"), cancel);
    let lines = [
        "2| Waiting for web: listens on 127.0.0.1:3000; …",
        "2| error: the deployment of v2 (Set A) was canceled",
    ];
    TestUser::check(&output, 1, &lines);
}

#[tokio::test]
async fn a_change_that_changes_nothing_deploys_nothing() {
    let demo = Demo::running().await;
    demo.succeeds("-a demo limit set web memory=512MB").await;
    let lines = ["2| v2: No changes", "2| hint: to restart the jobs, run `flynn -a demo restart`"];
    demo.check("-a demo env set FOO=bar", 0, &lines).await;
    demo.check("-a demo limit set web memory=512MB", 0, &lines).await;
    let lines = [lines[0], lines[1], "2| warning: MISSING is not set"];
    demo.check("-a demo env unset MISSING", 0, &lines).await;
    assert_eq!(demo.api().app_releases("demo").await.unwrap().len(), 2);
    assert_eq!(demo.api().deployments("demo").await.unwrap().len(), 1);

    // Otherwise the response would confirm a guess of the value.
    for number in [3, 4] {
        let changed = demo.patch("/apps/demo/env", r#"{"write_only": {"KEY": "k"}}"#).await.ok();
        assert_eq!(changed["number"], number);
        demo.settle("demo").await;
    }
}

/// Starts a deployment of `HANG=1`, and waits until it is stuck.
async fn stuck() -> Demo {
    let demo = Demo::running().await;
    demo.start_worker_with(|config| config.stuck_after = Duration::from_millis(100)).await;
    hang(&demo);
    demo.patch("/apps/demo/env", r#"{"set": {"HANG": "1"}}"#).await.ok();
    let is_stuck = async || demo.api().running_deployment("demo").await.unwrap().unwrap().stuck;
    eventually("it is stuck", is_stuck).await;
    demo
}

#[tokio::test]
async fn only_a_valid_request_that_changes_something_replaces_a_stuck_deployment() {
    let demo = stuck().await;
    assert!(demo.succeeds("-a demo env set FOO=bar").await.err.contains("v1: No changes"));
    demo.fails("-a demo env set -t typo A=1", "not found").await;
    demo.fails("-a demo file remove /missing", "has no file").await;
    demo.fails("promote no-such-app demo", "not found").await;
    assert_eq!(demo.api().running_deployment("demo").await.unwrap().unwrap().cancellation, None);

    let undone = demo.succeeds("-a demo env unset HANG").await;
    assert!(undone.err.contains("Canceled the deployment of v2 (Set HANG)"), "{undone:?}");
    assert_first_release_runs(&demo).await;
}

/// Lets all jobs come up once a command has polled the running deployment twice.
async fn release_after_polls(demo: &Demo) {
    let id = demo.api().running_deployment("demo").await.unwrap().unwrap().id.unwrap();
    let poll = format!("GET /deployments/{id}");
    let polls = async || demo.proxy.asked().iter().filter(|it| **it == poll).count() > 1;
    eventually("the command waits", polls).await;
    demo.scheduler.set_rule(|_| JobBehaviour::Work);
}

#[tokio::test]
async fn a_restart_waits_for_a_stuck_deployment() {
    let demo = stuck().await;
    tokio::join!(demo.succeeds("-a demo restart"), release_after_polls(&demo));
    assert!(demo.env("demo").await.contains_key("HANG"));
}

#[tokio::test]
async fn a_second_rollback_follows_the_first() {
    let demo = Demo::running().await;
    demo.patch("/apps/demo/env", r#"{"set": {"BAD": "1"}}"#).await.ok();
    demo.settle("demo").await;
    demo.kill_worker().await;
    demo.post("/apps/demo/deploy", &json!({"id": demo.first}).to_string()).await.ok();
    let text = "A rollback to v1 is already in progress";
    assert!(demo.succeeds("-a demo release rollback --dry-run v1").await.out.contains(text));
    let resume = async {
        let follows = async || demo.proxy.asked().iter().any(|it| it.contains("/events"));
        eventually("the command follows it", follows).await;
        demo.start_worker().await;
    };
    let (output, ()) = tokio::join!(demo.succeeds("-a demo release rollback -y"), resume);
    assert!(output.err.contains(text), "{output:?}");
    assert_first_release_runs(&demo).await;
}
