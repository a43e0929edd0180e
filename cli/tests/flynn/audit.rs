//! `flynn audit`: the table, and the exit status of a verification.

use fixture::On;
use serde_json::json;

use crate::demo::Demo;

#[tokio::test]
async fn entries_are_listed_as_text_and_a_broken_chain_fails() {
    let demo = Demo::start().await;
    let dev = demo.user("dev", "deployer", On::App("demo")).await;
    let job = json!({"release": demo.first, "args": ["\u{1b}[2Jsh"]});
    dev.post("/apps/demo/jobs", &job.to_string()).await.ok();
    let listed = demo.succeeds("audit --app demo").await;
    assert!(listed.rows().concat().contains("Z dev@example.com demo "), "{listed:?}");
    assert!(listed.out.contains(r"\u001b[2Jsh") && !listed.out.contains('\u{1b}'), "{listed:?}");

    let checkpoint = demo.succeeds("audit --verify").await.out;
    demo.succeeds(&format!("audit --verify --checkpoint {checkpoint}")).await;
    demo.sql(
        "SET session_replication_role = replica; UPDATE audit_entries SET actor = 'x' WHERE id = 3",
    )
    .await;
    demo.fails(&format!("audit --verify --checkpoint {checkpoint}"), "entry 3 was modified").await;
}
