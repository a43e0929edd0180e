//! The sessions, URLs and logins of an app's database.

use crate::demo::{Demo, text};

#[tokio::test]
async fn sessions_are_listed_and_closed() {
    let demo = Demo::start().await;
    demo.add_database("demo", "postgres").await;
    let listed = demo.succeeds("-a demo pg ps").await.out;
    assert!(listed.contains("active") && listed.contains("SELECT '<b>' FROM orders"), "{listed}");
    for words in ["-a demo pg kill 7", "-a demo pg kill --all"] {
        assert_eq!(demo.succeeds(words).await.out, "Closed 1 session(s).\n");
    }
}

#[tokio::test]
async fn what_a_database_lacks_is_refused_with_the_next_step() {
    let demo = Demo::start().await;
    let database = demo.add_database("demo", "postgres").await;
    let url = text(&database["env"]["DATABASE_URL"]);
    assert_eq!(demo.succeeds("-a demo pg url").await.out.trim(), url);
    for (words, message) in [
        ("kill 8", "it may have ended"),
        ("url --replica", "--replicas 3"),
        ("url --read-only", "flynn pg read-only add"),
        ("read-only add", "flynn pg move"),
        ("log", "flynn -a postgres log"),
        ("log -n 5000", "must be from 1 to 1000"),
    ] {
        let error = demo.flynn(&format!("-a demo pg {words}")).await.err;
        assert!(error.contains(message), "{words}: {error}");
    }
}

#[tokio::test]
async fn a_removed_read_only_password_is_not_revived() {
    let demo = Demo::start().await;
    demo.add_database("demo", "postgres").await;
    demo.team_server("default", "17").await;
    demo.succeeds("-a demo pg move -y").await;
    let url = demo.succeeds("-a demo pg read-only add").await.out;
    assert_eq!(demo.succeeds("-a demo pg read-only add").await.out, url);
    demo.succeeds("-a demo pg read-only remove").await;
    assert_eq!(demo.flynn("-a demo pg url --read-only").await.status, 1);
    assert_ne!(demo.succeeds("-a demo pg read-only add").await.out, url);
}
