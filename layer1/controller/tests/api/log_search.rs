//! Searches of logs, against fake hosts that return two lines per page, and the switch for router lines.

use axum::routing::{get, post};
use axum::{Json, Router};
use chrono::{DateTime, Utc};
use controller_api::{LogLine, LogSearchEvent, Route};
use host_api::{LogPage, LogPosition, LogQuery};
use kit_tasks::Tasks;
use serde_json::{Value, json};

use crate::examples::demo;
use crate::support::{DEADLINE, Server, serve};

fn at(second: u64) -> DateTime<Utc> {
    format!("2020-01-01T00:00:{second:02}Z").parse().unwrap()
}

/// A host with a line at each of these seconds, and router lines at those after 30.
fn host(seconds: &'static [u64], is_truncated: bool) -> Router {
    let search = async move |Json(query): Json<LogQuery>| {
        let own = seconds.iter().filter(|second| (**second > 30) == query.router);
        let mut all: Vec<_> = own.map(|seq| LogPosition { time: at(*seq), seq: *seq }).collect();
        let (oldest, mut range) = (all.first().map(|first| first.time), query.range);
        all.retain(|line| range.after < *line && *line < range.before);
        if query.newest_first {
            all.reverse();
        }
        let rest = all.get(1).map(|last| {
            *(if query.newest_first { &mut range.before } else { &mut range.after }) = *last;
            range
        });
        let line = |it: &LogPosition| LogLine {
            msg: it.seq.to_string(),
            timestamp: it.time,
            ..LogLine::default()
        };
        let lines = all.iter().take(2).map(line).filter(|it| it.msg.contains(&query.filter.text));
        let is_truncated = is_truncated && oldest.is_some();
        Json(LogPage { lines: lines.collect(), rest, oldest, is_truncated })
    };
    Router::new().route("/host/logs/search", post(search))
}

async fn start(tasks: &Tasks, hosts: Vec<(&str, Router)>) -> Server {
    let mut instances = Vec::new();
    for (name, host) in hosts {
        let addr = serve(tasks, host).await.to_string();
        let id = discoverd_api::instance_id("http", &addr);
        instances.push(
            json!({"id": id, "addr": addr, "proto": "http", "meta": {"id": name}, "index": 1}),
        );
    }
    let list = get(async move || Json(Value::from(instances)));
    let addr = serve(tasks, Router::new().route("/services/flynn-host/instances", list)).await;
    let discoverd = discoverd_api::Client::new(&discoverd_api::Servers::parse(&addr.to_string()));
    Server::start_with(|config| config.discoverd = Some(discoverd.unwrap())).await
}

/// The messages joined with commas, and the warnings.
async fn search(server: &Server, query: &[(&str, &str)]) -> (String, Vec<String>) {
    let query: Vec<_> = query.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
    let mut events = server.api().search_log("demo", &query).await.unwrap();
    let (mut lines, mut warnings) = (Vec::new(), Vec::new());
    loop {
        match events.next_json().await.unwrap().unwrap() {
            LogSearchEvent::Message(line) => lines.push(line.msg),
            LogSearchEvent::Warning(text) => warnings.push(text),
            LogSearchEvent::Eof => return (lines.join(","), warnings),
        }
    }
}

async fn record_job(server: &Server, (app, release): &(String, String), host: &str) {
    let uuid = "0f0e0d0c-1111-4222-8333-abcdefabcdef";
    let job = json!({
        "id": format!("{host}-{uuid}"), "uuid": uuid, "host_id": host, "app": app,
        "release": release, "type": "web", "state": "up",
    });
    let response = server.put(&format!("/apps/demo/jobs/{uuid}"), &job.to_string()).await;
    assert_eq!(response.status, 200, "{}", response.body);
}

#[tokio::test]
async fn hosts_and_events_are_merged_by_time() {
    let tasks = Tasks::root("hosts");
    let hosts =
        vec![("a", host(&[2, 4, 5, 6, 11, 31], false)), ("b", host(&[3, 7, 12, 40], false))];
    let server = start(&tasks, hosts).await;
    record_job(&server, &demo(&server).await, "a").await;
    server.sql("UPDATE events SET created_at = '2020-01-01T00:00:09Z'").await;
    let (since, until) = (("since", "2020-01-01T00:00:04Z"), ("until", "2020-01-01T00:00:12Z"));
    let (all, events) = (("source", "app,flynn"), ("grep", "is up"));
    for (query, want) in [
        (&[][..], "2,3,4,5,6,7,11,12,31,40"),
        (&[since, until], "4,5,6,7,11"),
        (&[since, until, all], "4,5,6,7,web.1 (v1) is up,11"),
        (&[until, all, ("lines", "4")], "6,7,web.1 (v1) is up,11"),
        (&[("grep", "1")], "11,12,31"),
        (&[("grep", "2"), ("lines", "5")], "2,12"),
        (&[("process_type", "web"), ("lines", "2")], "11,12"),
        (&[all, events, ("job_id", "web.1")], "web.1 (v1) is up"),
        (&[all, events, ("process_type", "worker")], ""),
        (&[all, ("grep", "IS UP")], ""),
        (&[all, ("grep", "IS UP"), ("ignore_case", "true")], "web.1 (v1) is up"),
    ] {
        assert_eq!(search(&server, query).await, (want.to_owned(), vec![]), "{query:?}");
    }
    let (_, warnings) = search(&server, &[("since", "2019-01-01T00:00:00Z")]).await;
    assert_eq!(warnings, ["the log files reach back to 2020-01-01T00:00:02Z"]);

    // More events than one query reads, all with the same time.
    let copy = "INSERT INTO events (app_id, object_type, object_id, data, created_at) \
         SELECT app_id, object_type, object_id, data, created_at FROM events, generate_series(1, 1100) \
         WHERE object_type = 'job'";
    server.sql(copy).await;
    for lines in ["0", "2000"] {
        let (found, _) = search(&server, &[all, events, ("lines", lines)]).await;
        assert_eq!(found.split(',').count(), 1101);
    }

    let long = format!("grep={}", "x".repeat(1001));
    let reversed = "until=2020-01-01T00:00:00Z&since=2021-01-01T00:00:00Z";
    for query in ["since=2h", reversed, "lines=10001", "source=heroku", "stream_types=x", &long] {
        let response = server.get(&format!("/apps/demo/log/search?{query}")).await;
        let field = query.split('=').next().unwrap();
        assert_eq!((response.status, &response.json()["detail"]["field"]), (400, &field.into()));
    }
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn missing_lines_are_reported_by_host() {
    let tasks = Tasks::root("hosts");
    let hang_on_text = async |Json(query): Json<LogQuery>| {
        if query.filter.text == "hang" {
            std::future::pending::<()>().await;
        }
        http::StatusCode::BAD_GATEWAY
    };
    let broken = Router::new().route("/host/logs/search", post(hang_on_text));
    let hosts = vec![("a", host(&[5, 6, 7], true)), ("broken", broken)];
    let server = start(&tasks, hosts).await;
    record_job(&server, &demo(&server).await, "lost").await;
    let warnings = [
        "host a has deleted the lines before 2020-01-01T00:00:05Z",
        "host broken is not responding: its lines are missing",
        "host lost is down or was removed: its lines are missing",
    ];
    let found = search(&server, &[("since", "2020-01-01T00:00:01Z")]).await;
    assert_eq!((found.0.as_str(), found.1), ("5,6,7", warnings.map(str::to_owned).to_vec()));
    assert_eq!(search(&server, &[("since", "2020-01-01T00:00:06Z")]).await.1, warnings[1..]);
    assert_eq!(search(&server, &[("lines", "2")]).await.1, warnings[1..]);
    // The job on the lost host started later.
    assert_eq!(search(&server, &[("until", "2020-01-01T00:00:09Z")]).await.1, warnings[..2]);

    let (api, hang) = (server.api(), [("grep", "hang".to_owned())]);
    let mut running = Vec::new();
    for _ in 0..4 {
        running.push(api.search_log("demo", &hang).await.unwrap());
    }
    server.post("/apps", r#"{"name":"sibling"}"#).await;
    server.team_app("blue", "other").await;
    for (app, status) in [("demo", 429), ("sibling", 429), ("other", 200)] {
        assert_eq!(server.get(&format!("/apps/{app}/log/search")).await.status, status, "{app}");
    }
    drop(running);
    let is_freed = async || server.get("/apps/demo/log/search").await.status == 200;
    fixture::eventually("another search is accepted", is_freed).await;
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn router_lines_apply_to_all_http_routes_of_one_app() {
    let server = Server::start().await;
    demo(&server).await;
    server.post("/apps", r#"{"name":"other"}"#).await;
    let api = server.api();
    let first = api.create_route("demo", &Route::http("a.test", "demo-web")).await.unwrap();
    api.create_route("demo", &Route::tcp(0, "demo-web")).await.unwrap();
    let forged = Route { router_log: true, ..Route::http("other.test", "other-web") };
    assert!(!api.create_route("other", &forged).await.unwrap().router_log);
    let logged = async || {
        let routes = api.routes().await.unwrap().into_iter().filter(|route| route.router_log);
        routes.map(|route| route.domain).collect::<Vec<_>>()
    };
    assert!(!api.router_log("demo").await.unwrap().enabled);

    assert!(api.set_router_log("demo", true).await.unwrap().enabled);
    let announced = server.get("/events?object_types=route&count=1").await.json();
    assert_eq!(announced[0]["data"]["router_log"], true, "{announced}");
    api.create_route("demo", &Route::http("later.test", "demo-web")).await.unwrap();
    api.update_route("demo", &first).await.unwrap();
    assert_eq!(logged().await, ["later.test", "a.test"]);
    assert!(api.router_log("demo").await.unwrap().enabled);

    api.set_router_log("demo", false).await.unwrap();
    assert_eq!(logged().await, [""; 0]);
    assert_eq!(server.put("/apps/demo/log/router", "{}").await.status, 400);
    server.stop().await;
}
