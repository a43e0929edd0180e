//! `flynn audit`: the table, and the exit status of a verification.

use serde_json::json;

use crate::answers::demo;
use crate::invocation::TestUser;

#[tokio::test]
async fn entries_are_listed_as_text_and_a_broken_chain_fails() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let entries = json!([{
        "id": 7, "created_at": "2026-01-02T03:04:05Z", "actor": "dev@example.com", "address": "", "app": "demo",
        "action": "Create a release", "request": "POST /releases", "outcome": "succeeded",
        "detail": {"command": "\u{1b}[2Jsh"}, "hash": "ab",
    }]);
    controller
        .answer("GET /audit?app=demo&count=50", &entries.to_string())
        .answer("GET /audit/verify", r#"{"entries":7,"checkpoint":"7:ab"}"#)
        .answer(
            "GET /audit/verify?checkpoint=7%3Aab",
            r#"{"entries":2,"checkpoint":"7:ab","problem":"entry 3 was modified"}"#,
        );
    let listed = user.flynn("audit --app demo").await;
    assert!(listed.out.contains("2026-01-02T03:04:05Z  dev@example.com  demo"), "{listed:?}");
    assert!(listed.out.contains(r"command=\u001b[2Jsh"), "{listed:?}");
    assert_eq!(user.flynn("audit --verify").await.out, "7:ab\n");
    let broken = user.flynn("audit --verify --checkpoint 7:ab").await;
    assert!(broken.status == 1 && broken.err.contains("entry 3 was modified"), "{broken:?}");
}
