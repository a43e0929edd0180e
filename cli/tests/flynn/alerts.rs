//! Tests of `flynn alert`.

use axum::Router;
use axum::http::StatusCode;
use axum::routing::post;
use serde_json::json;

use crate::accounts::check_error;
use crate::controller::Controller;
use crate::demo::{Demo, text};
use crate::invocation::TestUser;

#[tokio::test]
async fn alert_channels_are_added_from_stdin_listed_tested_and_removed() {
    let demo = Demo::start().await;
    demo.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;
    let receiver = Router::new().route("/s3cret", post(StatusCode::OK));
    let url = format!("http://{}", fixture::serve(&demo.tasks, receiver).await);
    let added =
        demo.user.flynn_answering("-a demo alert add -", &format!("{url}/s3cret\r\n")).await;
    let id = text(&demo.get("/apps/demo/alert-channels").await.ok()[0]["id"]);
    assert_eq!(
        added.err,
        format!("Added webhook channel {id}. Try it with `flynn -a demo alert test`.\n")
    );
    let rows = demo.succeeds("-a demo alert").await.rows();
    assert!(rows[1].starts_with(&format!("{id} webhook {url}/*** never 0 0")), "{rows:?}");
    demo.check("-a demo alert test", 0, &[&format!("2| Sent a test message to channel {id}.")])
        .await;
    for (flag, is_on) in [("--deployments", true), ("--no-deployments", false)] {
        demo.succeeds(&format!("-a demo alert update {flag} {id}")).await;
        assert_eq!(demo.succeeds("-a demo alert").await.out.contains("(with deployments)"), is_on);
    }
    demo.check(&format!("-a demo alert remove {id}"), 0, &[&format!("2| Removed channel {id}.")])
        .await;
    assert_eq!(demo.get("/apps/demo/alert-channels").await.body, "[]");
    let user = TestUser::with(&Controller::start().await);
    for (words, message) in [
        ("-a demo alert --all-apps", "cannot be used with -a"),
        ("-a demo alert add --from a@h smtp://u:p@h", "hint: add --from ADDRESS --to ADDRESS"),
    ] {
        check_error(&user.flynn(words).await, message);
    }
}

/// The responses are scripted, because an alert fires only after minutes.
#[tokio::test]
async fn firing_alerts_and_failed_deliveries_are_listed() {
    let demo = Demo::start().await;
    let time = "2020-01-01T00:00:00Z";
    let channel = json!({
        "id": "C1", "type": "slack", "url": "https://h/***", "to": [], "queued": 2, "dropped": 1,
        "last_error": "h responded with 404\u{1b}[2J", "last_sent_at": null, "created_at": time,
    });
    let alert = json!({
        "kind": "crash-loop", "app": "demo", "subject": "web", "summary": "demo: process web keeps crashing",
        "cause": "3 crashes", "command": "flynn -a demo log", "started_at": time,
    });
    demo.proxy
        .answer("GET /apps/demo/alert-channels", &json!([channel]).to_string())
        .answer("GET /apps/demo/alerts", &json!([alert]).to_string());
    let listed = demo.succeeds("-a demo alert").await;
    assert_eq!(listed.rows()[1], r"C1 slack https://h/*** never 2 1 h responded with 404\u001b[2J");
    assert!(
        listed.out.contains("\n\nFIRING demo: process web keeps crashing (started "),
        "{listed:?}"
    );
    assert!(
        listed.out.ends_with("\n  cause: 3 crashes\n  next:  flynn -a demo log\n"),
        "{listed:?}"
    );
}
