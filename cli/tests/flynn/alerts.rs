//! Tests of `flynn alert`.

use serde_json::json;

use crate::answers::demo;
use crate::invocation::TestUser;

#[tokio::test]
async fn alert_channels_are_added_from_stdin_listed_tested_and_removed() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let time = "2020-01-01T00:00:00Z";
    let channel = json!({
        "id": "C1", "type": "slack", "url": "https://h/***", "to": [], "queued": 2, "dropped": 1,
        "last_error": "h responded with 404\u{1b}[2J", "last_sent_at": null, "created_at": time,
    });
    let alert = json!({
        "kind": "crash-loop", "app": "demo", "subject": "web", "summary": "demo: process web keeps crashing",
        "cause": "3 crashes", "command": "flynn -a demo log", "started_at": time,
    });
    controller
        .answer("POST /apps/demo/alert-channels", &channel.to_string())
        .answer("GET /apps/demo/alert-channels", &json!([channel]).to_string())
        .answer("GET /apps/demo/alerts", &json!([alert]).to_string())
        .answer("POST /apps/demo/alert-channels/C1/test", "")
        .answer("DELETE /apps/demo/alert-channels/C1", "");

    let added = user.flynn_answering("-a demo alert add -", "https://h/s3cret\r\n").await;
    assert_eq!(added.err, "Added slack channel C1. Try it with `flynn -a demo alert test`.\n");
    let listed = user.flynn("-a demo alert").await.out;
    let cells: Vec<_> = listed.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(cells.join(" "), r"C1 slack https://h/*** never 2 1 h responded with 404\u001b[2J");
    assert!(listed.contains("\n\nFIRING demo: process web keeps crashing (started "), "{listed}");
    assert!(listed.ends_with("\n  cause: 3 crashes\n  next:  flynn -a demo log\n"), "{listed}");
    assert_eq!(user.flynn("-a demo alert test").await.err, "Sent a test message to channel C1.\n");
    assert_eq!(user.flynn("-a demo alert remove C1").await.err, "Removed channel C1.\n");
    for (words, message) in [
        ("-a demo alert --all-apps", "cannot be used with -a"),
        ("-a demo alert add --from a@h smtp://u:p@h", "hint: add --from ADDRESS --to ADDRESS"),
        ("alert --all-apps", "does not support alerts"),
    ] {
        let output = user.flynn(words).await;
        assert!(output.status == 1 && output.err.contains(message), "{words}: {output:?}");
    }
}
