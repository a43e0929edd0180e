//! `flynn cron`, and the time limit and retries of `flynn run`.

use serde_json::{Value, json};

use crate::answers::{A, R, R2};
use crate::controller::Controller;
use crate::demo::{Demo, text};
use crate::invocation::TestUser;

const RUN: &str = "12000000-0000-4000-8000-000000000001";

#[tokio::test]
async fn schedules_are_added_and_listed() {
    let demo = Demo::start().await;
    // No run starts, even at midnight.
    demo.kill_worker().await;
    let added = demo
        .succeeds("-a demo cron add @daily report --timezone Europe/Berlin --time-limit 1h30m")
        .await;
    let stored = demo.get("/apps/demo/schedules").await.ok()[0].take();
    assert_eq!(
        (&stored["timezone"], &stored["time_limit"]),
        (&json!("Europe/Berlin"), &json!(5400))
    );
    let (id, next) =
        (&text(&stored["id"])[..8], text(&stored["next_run_at"])[..16].replace('T', " "));
    assert_eq!(added.err, format!("Added schedule {id}. Its next run is at {next} UTC.\n"));
    let row = format!("{id} @daily Europe/Berlin command {next} UTC none report");
    assert_eq!(demo.succeeds("-a demo cron").await.rows()[1], row);
    demo.succeeds("-a demo cron add @daily -- echo -n it's $HOME").await;
    assert!(demo.succeeds("-a demo cron").await.out.contains(r#" echo -n "it's" '$HOME'"#));

    let user = TestUser::with(&Controller::start().await);
    for (words, message) in [
        ("cron add 0 3 * * * report", "hint: put it in quotes"),
        ("cron add @daily report --time-limit 5x", "expected a duration"),
        ("cron add @daily report --time-limit 99999d", "the duration is too long"),
    ] {
        let output = user.flynn(&format!("-a demo {words}")).await;
        assert!(output.status != 0 && output.err.contains(message), "{words}: {output:?}");
    }
}

/// The run is scripted, because the fake host runs nothing.
#[tokio::test]
async fn a_job_with_retries_prints_each_attempt_and_exits_with_the_last_status() {
    let controller = Controller::start().await;
    let user = TestUser::with(&controller);
    let release = json!({"id": R, "app_id": A, "artifacts": [R2], "meta": {"git": "true"}});
    controller.answer("GET /apps/demo/release", &release.to_string());

    let run = |state, job, status| {
        let error = format!("exited with status {status}");
        let run = json!({
            "id": RUN, "state": state, "attempt": 2, "retries": 1, "job": job, "exit_status": status, "error": error,
        });
        run.to_string()
    };
    controller
        .answer("POST /apps/demo/runs", &json!({"id": RUN}).to_string())
        .answer(&format!("GET /apps/demo/runs/{RUN}"), &run("pending", "host1-a", 3))
        .answer(&format!("GET /apps/demo/runs/{RUN}"), &run("failed", "host1-b", 4))
        .answer(&format!("GET /apps/demo/runs/{RUN}/output"), "first\n")
        .answer(&format!("GET /apps/demo/runs/{RUN}/output"), "second\n");
    let output = user.flynn("-a demo run --retries 1 --time-limit 90 migrate").await;
    assert_eq!((output.status, output.out.as_str()), (4, "first\nsecond\n"));
    let want = "Waiting for run 12000000...\nexited with status 3; waiting for attempt 2 of 2\n\
                error: run 12000000 failed: exited with status 4\n";
    assert_eq!(output.err, want);
    let sent = controller.last_body("POST /apps/demo/runs");
    assert_eq!(
        (&sent["retries"], &sent["time_limit"], &sent["disable_log"]),
        (&json!(1), &json!(90), &Value::Null)
    );
}
