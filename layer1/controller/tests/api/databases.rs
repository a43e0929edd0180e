//! The servers of a replicated database, against stand-ins of discoverd and of a server's own API. The controller
//! has no database itself meanwhile.

use std::sync::{Arc, Mutex};

use axum::routing::{get, post};
use axum::{Json, Router};
use http::Method;
use kit_http::{ApiError, Request};
use kit_pg::test_server::TestDatabase;
use kit_tasks::Tasks;
use serde_json::{Value, json};

use crate::support::{DEADLINE, KEY, client, config, send, serve};

/// A discoverd that knows a chain of two: the primary, whose API notes what it is asked, and a sync that is off.
async fn start_discoverd(tasks: &Tasks, asked: Arc<Mutex<Vec<Value>>>) -> discoverd_api::Client {
    let status = json!({"peer": {}, "database": {"read_write": true, "xlog": "0/17BB660", "position": 24_884_832}});
    let api = Router::new()
        .route("/status", get(async move || Json(status)))
        .route("/alone", post(async || ApiError::conflict("the cluster has other peers")))
        .route(
            "/failover",
            post(async move |Json(body): Json<Value>| asked.lock().unwrap().push(body)),
        );
    let port = serve(tasks, api).await.port();
    let server = |addr: String, id: &str| {
        json!({
            "id": discoverd_api::instance_id("tcp", &addr), "addr": addr, "proto": "tcp", "index": 1,
            "meta": {"POSTGRES_ID": id, "FLYNN_JOB_ID": format!("host{id}-x")},
        })
    };
    let (primary, sync) =
        (server(format!("127.0.0.1:{}", port - 1), "1"), server("127.0.0.1:1".to_owned(), "2"));
    let state = json!({
        "generation": 3, "init_wal": "0/00000000", "primary": primary, "sync": sync, "async": [],
        "change": {"at": "2026-01-01T00:00:00Z", "reason": "the primary 2 was gone", "failover": true},
    });
    let discoverd = Router::new()
        .route(
            "/services/postgres/meta",
            get(async move || Json(json!({"data": state, "index": 1}))),
        )
        .route("/services/postgres/instances", get(async move || Json(json!([primary]))));
    let addr = serve(tasks, discoverd).await.to_string();
    discoverd_api::Client::new(&discoverd_api::Servers::parse(&addr)).unwrap()
}

#[tokio::test]
async fn the_servers_of_a_database_are_described_and_asked_while_there_is_none() {
    let (tasks, asked) = (Tasks::root("test"), Arc::new(Mutex::new(Vec::new())));
    let database = TestDatabase::create().await;
    let mut config = config(&database);
    config.database = config.database.database("missing");
    config.discoverd = Some(start_discoverd(&tasks, asked.clone()).await);
    let running = controller::start(config, &tasks).await.unwrap();
    let http = client(&running, KEY);

    let cluster = send(&http, Request::get("/databases/postgres")).await.json();
    assert_eq!(cluster["change"]["reason"], "the primary 2 was gone");
    let primary = json!({
        "id": "1", "host": "host1", "addr": cluster["servers"][0]["addr"], "role": "primary", "is_reachable": true,
        "read_write": true, "behind": 0, "job": "host1-x",
    });
    let sync = json!({
        "id": "2", "host": "host2", "addr": "127.0.0.1:1", "role": "sync", "is_reachable": false,
        "read_write": false, "problem": "is not running", "job": "host2-x",
    });
    assert_eq!(cluster["servers"], json!([primary, sync]));
    assert_eq!(send(&http, Request::get("/databases/other")).await.status, 404);

    let post = |path, body: &'static str| Request::new(Method::POST, path).body(body);
    let answer = send(&http, post("/databases/postgres/failover", r#"{"to":"2"}"#)).await;
    assert_eq!((answer.status, asked.lock().unwrap().pop()), (200, Some(json!({"to": "2"}))));
    let refused = send(&http, post("/databases/postgres/alone", "{}")).await;
    assert_eq!(refused.status, 409);
    assert!(refused.body.contains("the cluster has other peers"), "{refused:?}");
    assert_eq!(
        send(&client(&running, "wrong"), Request::get("/databases/postgres")).await.status,
        401
    );
    tasks.shutdown(DEADLINE).await;
}

/// A discoverd that knows the database `cache`: its only server is off, and another one has no role.
async fn discoverd_with_stand_in(tasks: &Tasks, status: Value) -> discoverd_api::Client {
    let api = Router::new()
        .route("/status", get(async move || Json(status)))
        .route("/alone", post(async || ()));
    let addr = format!("127.0.0.1:{}", serve(tasks, api).await.port() - 1);
    let server = |addr: &str, host: &str| {
        let meta = json!({"REDIS_ID": host, "FLYNN_JOB_ID": format!("{host}-x")});
        json!({"id": discoverd_api::instance_id("tcp", addr), "addr": addr, "proto": "tcp", "meta": meta})
    };
    let state =
        json!({"generation": 1, "singleton": true, "primary": server("127.0.0.1:1", "host2")});
    let stand_in = server(&addr, "host1");
    let discoverd = Router::new()
        .route("/services/cache/meta", get(async move || Json(json!({"data": state, "index": 1}))))
        .route("/services/cache/instances", get(async move || Json(json!([stand_in]))));
    let addr = serve(tasks, discoverd).await.to_string();
    discoverd_api::Client::new(&discoverd_api::Servers::parse(&addr)).unwrap()
}

#[tokio::test]
async fn an_empty_server_continues_alone_only_after_the_data_is_given_up() {
    let status = json!({"database": {"has_data": false}});
    let (tasks, database) = (Tasks::root("test"), TestDatabase::create().await);
    let mut config = config(&database);
    config.discoverd = Some(discoverd_with_stand_in(&tasks, status).await);
    let http = client(&controller::start(config, &tasks).await.unwrap(), KEY);
    let call = async |method, path: &str, body: Value| {
        send(&http, Request::new(method, path).json(&body).unwrap()).await
    };
    let is_ready = async || call(Method::GET, "/apps", Value::Null).await.status == 200;
    fixture::eventually("the controller is ready", is_ready).await;
    let app = call(Method::POST, "/apps", json!({"name": "cache"})).await.json()["id"].take();
    let release = call(Method::POST, "/releases", json!({"app_id": app})).await.json()["id"].take();
    let id = |host: u8| format!("0f0e0d0c-1111-4222-8333-00000000000{host}");
    for host in [1, 2] {
        let volume = json!({
            "id": id(host), "host_id": format!("host{host}"), "type": "data", "state": "created", "app": app,
            "release": release, "job_type": "redis", "path": "/data",
        });
        assert_eq!(call(Method::PUT, "/volumes/x", volume).await.status, 200);
    }
    let alone =
        async || call(Method::POST, "/databases/cache/alone", json!({"accept_loss": true})).await;
    let refused = alone().await;
    assert_eq!(refused.status, 409);
    assert!(refused.body.contains(&format!("in volume {} on host2.", id(2))), "{refused:?}");
    call(Method::PUT, "/apps/cache/volumes/x/decommission", json!({"id": id(2)})).await;
    assert_eq!(alone().await.status, 200);
    let query = "SELECT teams FROM audit_entries WHERE request = 'POST /databases/cache/alone'";
    let entry = database.pool().client().await.unwrap().query_one(query, &[]).await.unwrap();
    assert_eq!(entry.get::<_, Vec<String>>("teams"), ["default"]);
    tasks.shutdown(DEADLINE).await;
}
