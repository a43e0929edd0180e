//! `flynn consent`.

use fixture::On;
use serde_json::json;

use crate::demo::Demo;

#[tokio::test]
async fn consents_are_listed_audited_limited_and_removed() {
    let mut demo = Demo::start().await;
    let added = "2| Accepted for demo: temporary-sqlite. Every deployment and restart deletes the SQLite database.";
    demo.check("-a demo consent add temporary-sqlite", 0, &[added]).await;
    demo.fails("-a demo consent add public-site foo", "has no subject").await;
    demo.fails("-a demo consent add unverified-server", "needs a subject").await;
    demo.succeeds("-a demo consent add unverified-server ab:cd").await;
    let audit = demo.get("/audit?count=1").await.ok();
    assert_eq!(audit[0]["detail"], json!({"risk": "unverified-server", "subject": "ab:cd"}));
    let info = demo.succeeds("-a demo info").await.rows();
    for row in ["Consents: temporary-sqlite", "unverified-server ab:cd"] {
        assert!(info.iter().any(|line| line.trim() == row), "{row} is not in {info:?}");
    }

    demo.sql("UPDATE consents SET expires_at = expires_at - interval '25 hours'").await;
    let listed = demo.json("-a demo consent --json").await;
    assert!(listed[0]["risk"] == "temporary-sqlite" && listed[1].is_null(), "{listed}");

    demo.log_in("deployer", On::App("demo")).await;
    demo.fails("-a demo consent add unverified-server ab:cd", "role admin").await;
    demo.succeeds("-a demo consent remove temporary-sqlite").await;
    demo.fails("-a demo consent remove temporary-sqlite", "has no consent to").await;
    let long = format!("-a demo consent add detach-data {}", "x".repeat(301));
    demo.fails(&long, "at most 300 bytes").await;
    demo.sql(&format!(
        "INSERT INTO consents SELECT '{}', 'public-site', n::text, 'ada' FROM generate_series(1, 100) AS n",
        demo.id
    ))
    .await;
    demo.fails("-a demo consent add public-site", "at most 100 consents").await;
}
