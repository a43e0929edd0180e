//! Fakes of everything that the controller calls, so that permitted requests succeed: discoverd, a host, a log
//! aggregator, a provider and a database server.

use std::net::SocketAddr;

use appliance_api::provider::Provisioned;
use appliance_api::transfer::{Event, encode};
use axum::body::Bytes;
use axum::extract::{Path, Query, Request};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use kit_http::ApiError;
use kit_ids::ResourceId;
use kit_tasks::Tasks;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::world::APPS;

pub(super) struct Cluster {
    /// The address that serves all APIs.
    pub(super) api: SocketAddr,
    /// An address that closes every connection.
    pub(super) database: SocketAddr,
}

pub(super) async fn start(tasks: &Tasks) -> Cluster {
    // A database server's API is one port above the database.
    let (database, api) = loop {
        let first = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = first.local_addr().unwrap().port().saturating_add(1);
        if let Ok(second) = TcpListener::bind(("127.0.0.1", port)).await {
            break (first, second);
        }
    };
    let cluster =
        Cluster { api: api.local_addr().unwrap(), database: database.local_addr().unwrap() };
    tasks.spawn_until_stop("database", async move { while database.accept().await.is_ok() {} });
    let log = r#"{"msg":"a line"}"#;
    let router = discoverd(&cluster)
        .merge(host())
        .merge(provider())
        .route("/log/{app}", get(async move || format!("{log}\n")))
        .route("/metrics/current", get(async || r#"{"hosts":[{"id":"host0"}]}"#))
        .route("/metrics/history/{*rest}", get(async || r#"{"series":[{"points":[{}]}]}"#))
        .route("/failover", post(async || "{}"))
        .fallback(async || ApiError::object_not_found("not found"));
    kit_http::serve(tasks, api, router).unwrap();
    cluster
}

fn discoverd(cluster: &Cluster) -> Router {
    let instance = |addr: SocketAddr, meta: Value| {
        let addr = addr.to_string();
        let id = discoverd_api::instance_id("http", &addr);
        json!({"id": id, "addr": addr, "proto": "http", "index": 1, "meta": meta})
    };
    let host = instance(cluster.api, json!({"id": "host0"}));
    let logs = instance(cluster.api, json!({"http_port": cluster.api.port().to_string()}));
    let primary = instance(cluster.database, json!({"POSTGRES_ID": "one"}));
    let state = json!({"generation": 1, "init_wal": "0/00000000", "primary": primary});
    let fixed = |value: Value| get(async move || Json(value));
    Router::new()
        .route("/services/flynn-host/instances", fixed(json!([host])))
        .route("/services/logaggregator/instances", fixed(json!([logs])))
        .route("/services/logaggregator/leader", fixed(logs))
        .route("/services/postgres/meta", fixed(json!({"data": state, "index": 1})))
        .route("/services/postgres/instances", fixed(json!([primary])))
        .route("/services/{other}/instances", fixed(json!([])))
}

fn host() -> Router {
    // The UUID of an app's job is the app's ID.
    let job = async |Path(id): Path<String>| {
        let metadata = json!({"flynn-controller.app": id.trim_start_matches("host0-")});
        Json(json!({"job": {"id": id, "partition": "user", "metadata": metadata}}))
    };
    let exec = async |mut request: Request| {
        kit_http::accept_upgrade(&mut request, host_api::UPGRADE_PROTOCOL).0
    };
    Router::new()
        .route("/host/jobs/{id}", get(job).put(async |_: Bytes| "{}").delete(async || ()))
        .route("/host/jobs/{id}/exec", post(exec))
        .route("/host/master-keys", get(async || r#"{"keys":[]}"#).put(async |_: Bytes| "{}"))
        .route("/storage/volumes/{id}/files", get(async || "files").put(async |_: Bytes| "{}"))
        .route("/storage/volumes/{id}/size", put(async |_: Bytes| "{}"))
}

fn provider() -> Router {
    let created = |id: String| Json(json!({"id": id, "env": {"PGPASSWORD": "SECRET-shopapp-new"}}));
    let create = async move |_: Bytes| created(ResourceId::random().to_string());
    let rotate = async move |Query(resource): Query<Provisioned>| created(resource.id);
    let done = async |_: Bytes| encode(&Ok(Event::Done { warnings: Vec::new() }));
    let removed = APPS.map(|app| json!({"id": format!("/databases/u:{app}_removed")}));
    let description = r#"{"engine":"Fake","dumps":true,"password_variable":"PGPASSWORD"}"#;
    Router::new()
        .route("/db", post(create).delete(async || ()))
        .route("/db/description", get(async move || description))
        .route("/db/usage", get(async || r#"{"bytes":7,"connections":{"open":2}}"#))
        .route("/db/removed", get(async move || Json(removed)))
        .route("/db/purge", post(async || ()))
        .route("/db/credentials", post(rotate))
        .route("/db/dump", get(done).put(done))
        .route("/db/load", post(done))
        .route("/db/copy", post(done))
        .route("/db/sessions", get(async || r#"[{"id":"1"}]"#))
        .route("/db/sessions/close", post(async |_: Bytes| r#"{"count":1}"#))
        .route("/db/slow-queries", get(async || r#"[{"calls":1}]"#))
        .route(
            "/db/login",
            post(async |_: Bytes| r#"{"user":"u","password":"SECRET-shopapp-new"}"#),
        )
        .route("/db/reset", post(done))
}
