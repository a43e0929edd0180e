//! `restart`, `check`, `stop-timeout`, `deployment`, and job names in `ps`.

use serde_json::json;

use crate::demo::{Demo, release, text, uuid};

#[tokio::test]
async fn restart_names_its_jobs_and_verifies_that_they_stopped() {
    let demo = Demo::running().await;
    let before = demo.json("-a demo ps --json").await;
    demo.check("-a demo restart web", 0, &["2| Restarting web.1...", "2| Restarted 1 job."]).await;
    let after = demo.json("-a demo ps --json").await;
    assert!(after[0]["uuid"] != before[0]["uuid"] && after[1].is_null(), "{after}");
    demo.fails("-a demo restart ''", "error: ").await;

    // Older versions lack the endpoint, or finish the restart although the scheduler has ignored it.
    let restart = json!({"jobs": [after[0]["uuid"]], "warnings": ["web is unavailable"]});
    let ignored = json!({"id": uuid(1), "finished_at": "2026-01-01T00:00:00Z", "restart": restart});
    let call = "POST /apps/demo/restart";
    demo.proxy.answer(call, &ignored.to_string()).lack_once(call);
    let output = demo.flynn("-a demo restart").await;
    for part in ["warning: web is unavailable\n", "error: web.1 was not restarted"] {
        assert!(output.status == 1 && output.err.contains(part), "{output:?}");
    }
    demo.fails("-a demo restart", "error: the cluster does not support this command").await;
}

#[tokio::test]
async fn ps_shows_names_and_warns_of_an_unknown_type() {
    let demo = Demo::running().await;
    demo.record_job(2, json!({"type": "", "state": "down"})).await;
    let output = demo.succeeds("-a demo ps -c").await;
    let last: Vec<_> =
        output.out.lines().filter_map(|line| line.split_whitespace().last()).collect();
    assert_eq!(last, ["NAME", "web.1"]);
    let warning = [
        "2| warning: demo has no process type \"wbe\"",
        "2| hint: list its process types with `flynn scale`",
    ];
    demo.check("-a demo ps -q -t wbe", 0, &warning).await;
    demo.check("-a demo ps -aq -t run", 0, &[&format!("1| host0-{}", uuid(2))]).await;
    let listed = demo.json("-a demo ps -t web --json").await;
    assert_eq!((listed.as_array().map(Vec::len), &listed[0]["name"]), (Some(1), &json!("web.1")));
}

#[tokio::test]
async fn scale_takes_relative_counts_and_prints_json() {
    let demo = Demo::with(release(), json!({"web": 1, "worker": 0})).await;
    demo.succeeds("-a demo scale web+1").await;
    let formation = demo.json("-a demo scale --json").await;
    assert_eq!(
        (text(&formation["app"]), text(&formation["release"])),
        (demo.id.clone(), demo.first.clone())
    );
    assert_eq!(formation["processes"], json!({"web": 2, "worker": 0}));
    assert_eq!(demo.json("-a demo scale --all --json").await, json!([formation]));
    demo.fails("-a demo scale web=2:standard-2x", "flynn limit set web").await;

    // A deployment that stops the old jobs first has lowered the formation's count.
    demo.succeeds("-a demo deployment strategy one-down-one-up").await;
    let new = json!({"app_id": demo.id, "artifacts": [demo.artifact().await], "processes": release()["processes"]});
    let new = demo.post("/releases", &new.to_string()).await.field("id");
    demo.scheduler.set_behaviour(&new, fixture::JobBehaviour::Hang);
    demo.post("/apps/demo/deploy", &json!({"id": new}).to_string()).await.ok();
    let count = async |id: &str| {
        demo.get(&format!("/apps/demo/formations/{id}")).await.ok()["processes"]["web"].take()
    };
    fixture::eventually("an old job is stopped", async || count(&demo.first).await == 1).await;
    demo.succeeds("-a demo scale -n web+1").await;
    demo.scheduler.set_behaviour(&new, fixture::JobBehaviour::Work);
    demo.settle("demo").await;
    assert_eq!(count(&new).await, 3);
}

#[tokio::test]
async fn settings_are_listed_and_changed() {
    let mut release = release();
    let service = json!({"name": "demo-web", "create": true, "check": {"type": "http", "path": "/up", "status": 204}});
    release["processes"]["web"]["ports"] =
        json!([{"port": 8080, "proto": "tcp", "service": service}]);
    let demo = Demo::with(release, json!({})).await;
    let checks = ["1| TYPE    CHECK", "1| web     GET /up, status 204", "1| worker  none"];
    demo.check("-a demo check", 0, &checks).await;
    demo.succeeds("-a demo stop-timeout set worker 90s").await;
    demo.check(
        "-a demo stop-timeout",
        0,
        &["1| TYPE    TIMEOUT", "1| web     30s", "1| worker  90s"],
    )
    .await;
    let unchanged = "2| Nothing changed: the stop timeout of worker is 90s.";
    demo.check("-a demo stop-timeout set worker 1m30s", 0, &[unchanged]).await;
    let created = "2| Created release {release}: the health check of web is GET /up, interval 5s.";
    demo.check("-a demo check set web --path /up --interval 5", 0, &[created]).await;
    let settings = demo.get("/apps/demo/processes").await.ok();
    assert_eq!(
        settings[0]["check"],
        json!({"type": "http", "interval": 5_000_000_000_u64, "path": "/up"})
    );
    assert_eq!(demo.json("-a demo check --json").await, settings);
    assert_eq!(demo.json("-a demo stop-timeout --json").await, settings);
    for (words, want) in [
        ("stop-timeout set worker 5ms", "90s or 5m"),
        ("stop-timeout set worker 0", "90s or 5m"),
        ("deployment strategy fast", "expected one of all-at-once"),
    ] {
        demo.fails(&format!("-a demo {words}"), want).await;
    }
}

#[tokio::test]
async fn deployments_and_their_strategy_are_listed() {
    let demo = Demo::running().await;
    assert_eq!(demo.json("-a demo deployment strategy --json").await, "all-at-once");
    demo.check("-a demo deployment strategy one-by-one", 0, &[]).await;
    assert_eq!(demo.get("/apps/demo").await.field("strategy"), "one-by-one");
    demo.succeeds("-a demo restart").await;
    let id = demo.get("/apps/demo/deployments").await.ok()[0]["id"].take();
    assert_eq!(demo.json("-a demo deployment --json").await[0]["id"], id);
    let listed = demo.succeeds("-a demo deployment").await;
    assert!(listed.rows()[1].ends_with(" restart"), "{listed:?}");
}
