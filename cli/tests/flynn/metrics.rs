//! `flynn top` and `flynn metrics`.

use serde_json::{Value, json};

use crate::accounts::check_error;
use crate::answers::A;
use crate::controller::Controller;
use crate::invocation::TestUser;

fn app(name: &str, cpu_cores: f64) -> Value {
    let job = |name: &str| {
        json!({
            "id": "h-x", "name": name, "host": "h", "cpu_cores": cpu_cores, "memory_bytes": 3 << 19,
            "memory_limit_bytes": 1 << 30,
        })
    };
    let process = |name: &str, jobs: Value| json!({"app": A, "process_type": name, "cpu_seconds": 1, "restarts": 2, "oom_kills": 1, "jobs": jobs});
    let processes =
        [process("web", json!([job("web.10"), job("web.2")])), process("\u{1b}c", json!([]))];
    json!({"id": A, "name": name, "processes": processes, "routes": [], "missing_hosts": 1})
}

#[tokio::test]
async fn top_prints_one_table_without_a_terminal() {
    let controller = Controller::start().await;
    let user = TestUser::with(&controller);
    let space = json!({"total": 2 << 20, "free": 1 << 20});
    let host =
        json!({"id": "h", "cpus": 2, "cpu_cores": 1.5, "jobs": 4, "memory": space, "disk": space});
    controller
        .answer("GET /apps/demo/metrics", &app("demo", 0.125).to_string())
        .answer("GET /metrics/apps", &json!([app("demo", 0.125), app("shop", 1.0)]).to_string())
        .answer("GET /metrics/hosts", &json!([host, {"id": "i"}]).to_string());
    let warning = "2| warning: one host did not report: its jobs are missing";
    let jobs = [
        "1| JOB     CPU    MEMORY  LIMIT  HOST  ID",
        "1| web.2   12.5%  1.5MB   1GB    h     h-x",
        "1| web.10  12.5%  1.5MB   1GB    h     h-x",
        warning,
    ];
    TestUser::check(&user.flynn("-a demo top").await, 0, &jobs);
    let types = [
        "1| TYPE     JOBS  CPU    MEMORY  LIMIT  RESTARTS  OOM KILLS",
        "1| web      2     25.0%  3MB     2GB    2         1",
        r"1| \u001bc  0     0.0%   0B      0B     2         1",
        warning,
    ];
    TestUser::check(&user.flynn("-a demo top --types").await, 0, &types);
    let apps = [
        "1| APP   JOBS  CPU     MEMORY  LIMIT  RESTARTS  OOM KILLS",
        "1| shop  2     200.0%  3MB     2GB    4         2",
        "1| demo  2     25.0%   3MB     2GB    4         2",
        warning,
    ];
    TestUser::check(&user.flynn("top --all-apps").await, 0, &apps);
    let hosts = [
        "1| HOST  JOBS     CPU      CPUS     MEMORY   FREE MEMORY  DISK     FREE DISK",
        "1| h     4        150.0%   2        2MB      1MB          2MB      1MB",
        "1| i     unknown  unknown  unknown  unknown  unknown      unknown  unknown",
    ];
    TestUser::check(&user.flynn("top --hosts").await, 0, &hosts);
    let json: Value = serde_json::from_str(&user.flynn("-a demo top --json").await.out).unwrap();
    assert_eq!(json["processes"][0]["jobs"][0]["cpu_cores"], 0.125);
    check_error(&user.flynn("-a demo top --hosts").await, "cannot be used with -a");
}

#[tokio::test]
async fn top_refreshes_in_a_terminal_until_the_token_is_revoked() {
    let controller = Controller::start().await;
    let mut user = TestUser::with(&controller);
    user.environment.prints_to_terminal = true;
    let (call, body) = ("GET /apps/demo/metrics", app("demo", 0.5).to_string());
    controller.answer(call, &body).answer(call, &body).answer_status(call, 401, "");
    assert!(user.flynn("-a demo top --once").await.out.starts_with("JOB"));
    let output = user.flynn("-a demo top").await;
    assert!(
        output.status == 1 && output.out.starts_with("\x1b[H\x1b[2Jwarning: one host"),
        "{output:?}"
    );
}

#[tokio::test]
async fn history_is_listed_by_time() {
    let controller = Controller::start().await;
    let user = TestUser::with(&controller);
    let busy = json!({
        "time": 1_767_225_600, "jobs": 1.52, "cpu_cores": 0.5, "memory_bytes": 1 << 20, "memory_max_bytes": 2 << 20,
        "requests": 90, "requests_5xx": 1, "latency_p50_seconds": 0.0025, "latency_p95_seconds": 0.08, "latency_p99_seconds": 2.5,
    });
    let series = json!([
        {"name": "web", "points": [busy, {"time": 1_767_225_720, "jobs": 2}]},
        {"name": "worker", "points": [{"time": 1_767_225_660, "restarts": 3}]},
    ]);
    controller
        .answer(
            "GET /apps/demo/metrics/history?seconds=7200",
            &json!({"series": series}).to_string(),
        )
        .answer("GET /metrics/hosts/history?seconds=3600", "{}");
    let rows = [
        "1| TIME               TYPE    JOBS  CPU    MEMORY  PEAK  RESTARTS  OOM  REQUESTS  4XX  5XX  P50    P95   P99",
        "1| 2026-01-01T00:00Z  web     1.5   50.0%  1MB     2MB   0         0    90        0    1    2.5ms  80ms  2.5s",
        "1| 2026-01-01T00:01Z  worker  0     0.0%   0B      0B    3         0    0         0    0    -      -     -",
        "1| 2026-01-01T00:02Z  web     2     0.0%   0B      0B    0         0    0         0    0    -      -     -",
    ];
    TestUser::check(&user.flynn("-a demo metrics --since 2h").await, 0, &rows);
    let worker = user.flynn("-a demo metrics --since 2h -t worker --json").await.out;
    assert!(worker.contains("worker") && !worker.contains("web"), "{worker}");
    check_error(
        &user.flynn("-a demo metrics --since 2h -t wbe").await,
        "these have metrics: web, worker",
    );
    let empty =
        ["1| TIME  HOST  JOBS  CPU  MEMORY  PEAK", "2| No metrics were recorded in this period."];
    TestUser::check(&user.flynn("metrics --hosts").await, 0, &empty);
    let refused = user.flynn("-a demo metrics --since 31d").await;
    assert!(refused.status != 0 && refused.err.contains("up to 30 days"), "{refused:?}");
}

#[tokio::test]
async fn the_push_is_set_shown_and_removed() {
    let controller = Controller::start().await;
    let user = TestUser::with(&controller);
    let push = json!({
        "url": "https://otlp.example.com/***", "header_names": ["api-key"], "interval_seconds": 30, "failures": 2,
        "last_error": "otlp.example.com responded with 403", "last_error_at": "2026-01-01T00:00:00Z",
    });
    controller
        .answer("GET /metrics/push", "null")
        .answer("GET /metrics/push", &push.to_string())
        .answer("PUT /metrics/push", &push.to_string())
        .answer("DELETE /metrics/push", "")
        .answer("GET /metrics", "flynn_a 1\n");
    assert_eq!(user.flynn("metrics scrape").await.out, "flynn_a 1\n");
    assert!(user.flynn("metrics push").await.err.contains("not pushed"));
    let words = "metrics push set --interval 30s -H @- https://otlp.example.com/v1/metrics";
    assert_eq!(user.flynn_answering(words, "Api-Key: secret\n").await.status, 0);
    let shown = user.flynn("metrics push").await.out;
    assert!(shown.contains("failing, 2 times") && shown.contains("responded with 403"), "{shown}");
    assert_eq!(user.flynn("metrics push remove").await.status, 0);
    let set = r#"PUT /metrics/push {"url":"https://otlp.example.com/v1/metrics","headers":{"api-key":"secret"},"ca":null,"temporality":"delta","interval_seconds":30}"#;
    assert_eq!(controller.changes(), [set, "DELETE /metrics/push"]);
}
