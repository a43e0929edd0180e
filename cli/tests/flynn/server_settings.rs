//! `flynn pg settings`, which `flynn mysql settings` shares.

use fixture::JobBehaviour;
use serde_json::json;

use crate::demo::Demo;

#[tokio::test]
async fn settings_are_listed_set_rolled_back_and_unset() {
    let demo = Demo::start().await;
    demo.add_database("demo", "mysql").await;
    demo.fails(
        "-a demo mysql settings",
        "move the database to its team's server with `flynn mysql move`",
    )
    .await;

    let (server, _) = demo.team_server("default", "17").await;
    demo.empty_app("shop").await;
    demo.add_database("shop", "postgres").await;
    let driver = demo.server_driver(&server).await;
    driver.lock()["settings"] = json!({"log_min_duration_statement": "2s", "work_mem": "4MB"});
    demo.fails("-a shop pg settings set work_mem", "expected NAME=VALUE").await;
    demo.fails("-a shop pg settings set work_mem=1TB", "expected 1MB to 1GB").await;

    let output = demo.succeeds("-a shop pg settings set log_min_duration_statement=2000").await;
    assert_eq!(
        output.err,
        "Restarting default-postgres-17: its databases are unavailable for a few seconds...\n\
         default-postgres-17 is running with these settings.\n"
    );
    let rows = demo.succeeds("-a shop pg settings list").await.rows();
    for row in
        ["log_min_duration_statement 2s 2s off, or 0 to 1h", "work_mem 4MB default 1MB to 1GB"]
    {
        assert!(rows.iter().any(|it| it == row), "{rows:?}");
    }

    demo.scheduler.set_rule(|release| match release.env.get("DATABASE_SETTINGS") {
        Some(settings) if settings.contains("work_mem") => JobBehaviour::Crash,
        Some(_) | None => JobBehaviour::Work,
    });
    demo.fails("-a shop pg settings set work_mem=8MB", "the change was rolled back").await;
    assert!(demo.json("-a shop pg settings --json").await["failure"].is_string());
    demo.succeeds("-a shop pg settings unset log_min_duration_statement").await;
    assert!(!demo.env(&server).await.contains_key("DATABASE_SETTINGS"));
}
