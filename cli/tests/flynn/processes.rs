//! `restart`, `check`, `stop-timeout`, `deployment`, and job names in `ps`.

use serde_json::{Value, json};

use crate::answers::{A, D, R, R2, demo, job};
use crate::invocation::TestUser;

fn jobs(state: &str) -> String {
    let uuid = job(1);
    json!([{"id": format!("host0-{uuid}"), "uuid": uuid, "type": "web", "name": "web.1", "state": state}]).to_string()
}

fn finished(restart: &Value) -> String {
    json!({"id": D, "new_release": R2, "finished_at": "2026-01-01T00:00:00Z", "restart": restart})
        .to_string()
}

async fn json_of(user: &TestUser, words: &str) -> Value {
    let output = user.flynn(words).await;
    serde_json::from_str(&output.out).unwrap_or_else(|_| panic!("{words}: {output:?}"))
}

#[tokio::test]
async fn restart_names_its_jobs_and_verifies_that_they_stopped() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let restart = finished(&json!({"jobs": [job(1)], "warnings": ["web is unavailable"]}));
    controller
        .answer("POST /apps/shop/restart", &restart)
        .answer("GET /apps/shop/jobs", &jobs("up"))
        .answer("GET /apps/shop/jobs", &jobs("stopping"))
        .answer("GET /apps/shop/jobs", &jobs("up"));
    let lines = ["2| warning: web is unavailable", "2| Restarting web.1...", "2| Restarted 1 job."];
    TestUser::check(&user.flynn("-a shop restart web").await, 0, &lines);
    assert_eq!(controller.changes(), [r#"POST /apps/shop/restart {"target":"web"}"#]);
    for (words, want) in [
        ("-a shop restart", "error: web.1 was not restarted"),
        ("-a demo restart", "error: the cluster does not support this command"),
        ("-a shop restart ''", "error: "),
    ] {
        let output = user.flynn(words).await;
        assert!(output.status == 1 && output.err.contains(want), "{words}: {output:?}");
    }
}

#[tokio::test]
async fn ps_shows_names_and_warns_of_an_unknown_type() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    controller.answer("GET /apps/shop/jobs", &jobs("up"));
    let output = user.flynn("-a shop ps -c").await;
    let last: Vec<_> =
        output.out.lines().filter_map(|line| line.split_whitespace().last()).collect();
    assert_eq!(last, ["NAME", "web.1"]);
    let warning = [
        "2| warning: demo has no process type \"wbe\"",
        "2| hint: list its process types with `flynn scale`",
    ];
    TestUser::check(&user.flynn("-a demo ps -q -t wbe").await, 0, &warning);
    TestUser::check(
        &user.flynn("-a demo ps -aq -t run").await,
        0,
        &[&format!("1| host0-{}", job(2))],
    );
    let listed = json_of(&user, "-a demo ps -t web --json").await;
    assert_eq!((listed.as_array().map(Vec::len), &listed[0]["uuid"]), (Some(1), &json!(job(1))));
}

#[tokio::test]
async fn scale_takes_relative_counts_and_prints_json() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let deploying = json!([{"old_release": R, "new_release": R2, "processes": {"web": 4}}]);
    controller
        .answer("GET /apps/demo/deployments", "[]")
        .answer("GET /apps/demo/deployments", &deploying.to_string())
        .answer(&format!("PUT /apps/demo/scale/{R}"), "{}");
    for want in [r#"{"web":2}"#, r#"{"web":5}"#] {
        assert_eq!(user.flynn("-a demo scale -n web+1").await.status, 0);
        assert!(controller.changes().pop().unwrap_or_default().contains(want), "{want}");
    }
    let formation = json!({"app": A, "release": R, "processes": {"web": 1, "worker": 0}});
    assert_eq!(json_of(&user, "-a demo scale --json").await, formation);
    assert_eq!(json_of(&user, "-a demo scale --all --json").await, json!([formation]));
    assert!(
        user.flynn("-a demo scale web=2:standard-2x").await.err.contains("flynn limit set web")
    );
}

#[tokio::test]
async fn settings_are_listed_and_changed() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let settings = json!([
        {"type": "web", "check": {"type": "http", "path": "/up", "status": 204}, "stop_timeout": 30_000_000_000_u64},
        {"type": "worker", "check": null, "stop_timeout": 90_000_000_000_u64},
    ]);
    controller
        .answer("GET /apps/demo/processes", &settings.to_string())
        .answer("GET /apps/demo/deployments", &format!("[{}]", finished(&json!({}))))
        .answer("PUT /apps/demo/processes/web/check", &finished(&Value::Null))
        .answer("PUT /apps/demo/processes/worker/stop-timeout", "null")
        .answer("POST /apps/demo", "{}");
    let checks = ["1| TYPE    CHECK", "1| web     GET /up, status 204", "1| worker  none"];
    TestUser::check(&user.flynn("-a demo check").await, 0, &checks);
    let timeouts = ["1| TYPE    TIMEOUT", "1| web     30s", "1| worker  90s"];
    TestUser::check(&user.flynn("-a demo stop-timeout").await, 0, &timeouts);
    assert_eq!(json_of(&user, "-a demo check --json").await, settings);
    assert_eq!(json_of(&user, "-a demo stop-timeout --json").await, settings);
    assert_eq!(json_of(&user, "-a demo deployment --json").await[0]["id"], D);
    assert_eq!(json_of(&user, "-a demo deployment strategy --json").await, "all-at-once");
    assert!(user.flynn("-a demo deployment").await.out.trim_end().ends_with("  restart"));

    let created =
        format!("2| Created release {R2}: the health check of web is GET /up, interval 5s.");
    TestUser::check(
        &user.flynn("-a demo check set web --path /up --interval 5").await,
        0,
        &[&created],
    );
    let unchanged = "2| Nothing changed: the stop timeout of worker is 90s.";
    TestUser::check(&user.flynn("-a demo stop-timeout set worker 1m30s").await, 0, &[unchanged]);
    TestUser::check(&user.flynn("-a demo deployment strategy one-by-one").await, 0, &[]);
    for (words, want) in [
        ("stop-timeout set worker 5ms", "90s or 5m"),
        ("stop-timeout set worker 0", "90s or 5m"),
        ("deployment strategy fast", "expected one of all-at-once"),
    ] {
        let output = user.flynn(&format!("-a demo {words}")).await;
        assert!(output.status == 1 && output.err.contains(want), "{words}: {output:?}");
    }
    let changes = [
        r#"PUT /apps/demo/processes/web/check {"type":"http","interval":5000000000,"path":"/up"}"#,
        r#"PUT /apps/demo/processes/worker/stop-timeout {"stop_timeout":90000000000}"#,
        r#"POST /apps/demo {"strategy":"one-by-one"}"#,
    ];
    assert_eq!(controller.changes(), changes);
}
