//! Sleeping and autoscaling with `flynn scale`, against the real controller.

use controller_api::JobState;
use fixture::eventually;
use serde_json::{Value, json};

use crate::demo::Demo;

/// One `web` job is up, and the app's default route points to it.
async fn start() -> Demo {
    let port =
        json!({"port": 8080, "proto": "tcp", "service": {"name": "demo-web", "create": true}});
    let processes = json!({"web": {"args": ["web"], "ports": [port]}, "worker": {"args": ["w"]}});
    Demo::with(json!({ "processes": processes }), json!({"web": 1})).await
}

async fn policy(demo: &Demo, app: &str) -> Value {
    demo.json(&format!("-a {app} scale --status --json")).await["processes"][0]["policy"].clone()
}

#[tokio::test]
async fn scaling_options_change_only_what_they_name() {
    let demo = start().await;
    let output = demo.succeeds("-a demo scale web --sleep-after 1h30m").await;
    assert!(output.err.starts_with("web sleeps after 1h30m without a request.\n"), "{output:?}");
    demo.succeeds("-a demo scale web --max 5 --target-requests 50").await;
    let output = demo.succeeds("-a demo scale web --target-cpu 70%").await;
    let line = "web autoscales: 1 to 5 jobs, at 50 concurrent requests or 70% CPU per job.";
    assert!(output.err.contains(line), "{output:?}");
    demo.succeeds("-a demo scale web --target-requests off").await;
    let expected =
        json!({"sleep_after": 5_400_000_000_000_u64, "autoscale": {"min": 1, "max": 5, "cpu": 70}});
    assert_eq!(policy(&demo, "demo").await, expected);

    for (words, error) in [
        ("web --target-cpu off", "flynn scale web --disable-autoscale"),
        ("worker --max 3", "--target-requests or --target-cpu"),
        ("worker --target-cpu 50", "needs --max"),
        ("web=2 --sleep-after 15m", "one process type, without a count"),
        ("--sleep-after 15m", "one process type"),
        ("web --sleep-after 1s", "2 seconds"),
        ("web --min 6", "less than the minimum"),
        ("wbe --sleep-after 15m", "wbe"),
    ] {
        demo.fails(&format!("-a demo scale {words}"), error).await;
    }
    for words in ["web --sleep-after soon", "web --max 2 --disable-autoscale", "web --max 2 --all"]
    {
        assert_ne!(demo.flynn(&format!("-a demo scale {words}")).await.status, 0, "{words}");
    }
    assert_eq!(policy(&demo, "demo").await, expected);

    let output = demo.succeeds("-a demo scale -d web=2").await;
    assert!(output.err.contains("autoscaling will change this count"), "{output:?}");
    demo.succeeds("-a demo scale web --sleep-after off --disable-autoscale").await;
    assert_eq!(demo.json("-a demo scale --status --json").await["processes"], json!([]));
}

#[tokio::test]
async fn scaling_policies_are_exported_and_imported() {
    let demo = Demo::with(json!({"artifacts": [], "processes": {"web": {}}}), json!({})).await;
    demo.succeeds("-a demo scale web --min 2 --max 3 --target-cpu 80").await;
    demo.succeeds("-a demo export --no-volumes -f e.tar").await;
    demo.succeeds("import -f e.tar -n copy").await;
    assert_eq!(policy(&demo, "copy").await, json!({"autoscale": {"min": 2, "max": 3, "cpu": 80}}));
}

#[tokio::test]
async fn scaling_status_shows_sleep_and_stdout_keeps_its_form() {
    let demo = start().await;
    demo.kill_worker().await;
    demo.succeeds("-a demo scale web --sleep-after 15m").await;
    demo.sql(
        "UPDATE scaling_policies SET sleeping = true; \
         INSERT INTO scaling_decisions (app_id, type, from_count, to_count, reason) \
         SELECT app_id, type, 1, 0, 'no requests for 15m' FROM scaling_policies",
    )
    .await;
    let note = "web is sleeping, and starts at its next request.";
    demo.check("-a demo scale", 0, &["1| web=1 worker=0", &format!("2| {note}")]).await;
    let output = demo.succeeds("-a demo ps").await;
    assert!(output.err.contains(note) && !output.out.contains("sleep"), "{output:?}");
    assert!(demo.succeeds("-a demo info").await.out.contains("web (sleeping)"));
    let rows = demo.succeeds("-a demo scale --status").await.rows();
    assert_eq!(rows[..2], ["TYPE STATE COUNT SLEEP AFTER AUTOSCALING", "web sleeping 1 15m off"]);
    assert!(rows[4].ends_with("web is going to sleep: no requests for 15m"), "{rows:?}");
}

#[tokio::test]
async fn restart_wakes_a_sleeping_app() {
    let demo = start().await;
    let is_up = async || {
        let jobs = demo.api().jobs("demo").await.unwrap();
        jobs.iter().any(|job| job.state == Some(JobState::Up))
    };
    demo.succeeds("-a demo scale web --sleep-after 15m").await;
    demo.sql("UPDATE scaling_policies SET sleeping = true").await;
    eventually("the job has stopped", async || !is_up().await).await;

    demo.fails("-a demo restart worker", "it has no running job").await;
    assert_eq!(demo.json("-a demo scale --status --json").await["processes"][0]["sleeping"], true);
    demo.check("-a demo restart", 0, &["2| warning: web was sleeping, and is waking up"]).await;
    eventually("a new job is up", async || is_up().await).await;
}
