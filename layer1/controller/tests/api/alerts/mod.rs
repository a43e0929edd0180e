//! Alerts from their causes to their receivers, and the status page. Time passes by moving stored times back.

mod deployments;
mod email;
mod sources;
mod status;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::routing::post;
use axum::{Json, Router};
use controller::worker;
use http::{HeaderMap, StatusCode};
use kit_tasks::{Running, Tasks};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::examples::demo;
use crate::support::{DEADLINE, Server, serve};

/// Records what is posted to `/hook/NAME`.
#[derive(Default)]
struct Receiver {
    /// The status to respond with instead of 200; 0 for no response.
    fault: Mutex<Option<u16>>,
    posts: Mutex<Vec<(String, Value)>>,
}

struct Fixture {
    server: Server,
    tasks: Tasks,
    receiver: Arc<Receiver>,
    url: String,
    app: String,
    release: String,
}

async fn receive(
    State(receiver): State<Arc<Receiver>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    Json(body): Json<Value>,
) -> StatusCode {
    assert!(body["id"].as_str().is_none_or(|id| headers["flynn-delivery"] == id));
    let fault = *receiver.fault.lock();
    receiver.posts.lock().push((name, body));
    match fault {
        Some(0) => std::future::pending().await,
        status => StatusCode::from_u16(status.unwrap_or(200)).unwrap(),
    }
}

async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let met = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(DEADLINE, met).await.expect(what);
}

impl Fixture {
    async fn start() -> Self {
        let (server, tasks) = (Server::start().await, Tasks::root("alerts"));
        server.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;
        let (app, release) = demo(&server).await;
        let formation = format!("/apps/demo/formations/{release}");
        assert_eq!(server.put(&formation, r#"{"processes":{"web":3}}"#).await.status, 200);
        let receiver = Arc::new(Receiver::default());
        let router =
            Router::new().route("/hook/{name}", post(receive)).with_state(receiver.clone());
        let url = format!("http://{}/hook", serve(&tasks, router).await);
        Self { server, tasks, receiver, url, app, release }
    }

    async fn worker(&self, discoverd: Option<discoverd_api::Client>) -> Running {
        let alert_interval = Duration::from_millis(50);
        let config = crate::platform::config(&self.server);
        worker::start(worker::Config { discoverd, alert_interval, ..config }, &self.tasks)
            .await
            .unwrap()
    }

    /// Adds a channel below `owner`, and returns its ID.
    async fn channel(&self, owner: &str, name: &str, kind: &str) -> String {
        let body = json!({"url": format!("{}/{name}", self.url), "type": kind});
        self.server.post(&format!("{owner}/alert-channels"), &body.to_string()).await.field("id")
    }

    /// Records that the job `web.NUMBER` exited, and returns its UUID.
    async fn exit(&self, number: u32, status: i32, reason: Option<&str>) -> String {
        let (Self { app, release, .. }, uuid) = (self, kit_ids::AppId::random().to_string());
        let reason = reason.map_or("NULL".to_owned(), |reason| format!("'{reason}'"));
        let insert = format!(
            "INSERT INTO jobs (uuid, app_id, release_id, type, state, number, exit_status, host_error) \
             VALUES ('{uuid}', '{app}', '{release}', 'web', 'down', {number}, {status}, {reason})"
        );
        self.server.sql(&insert).await;
        uuid
    }

    async fn value(&self, query: &str) -> String {
        let client = self.server.database.pool().client().await.unwrap();
        client.query_one(&format!("SELECT ({query})::text"), &[]).await.unwrap().get(0)
    }

    /// Waits for a round that starts after this call.
    async fn round(&self) {
        let now = self.value("now()").await;
        let query = format!("SELECT stored_at > '{now}' FROM alert_rounds");
        until("a round is stored", async || self.value(&query).await == "true").await;
    }

    /// Waits until a new round's messages are sent, and returns what was posted since the last call.
    async fn settle(&self) -> Vec<(String, Value)> {
        self.round().await;
        let query = "SELECT count(*) FROM alert_deliveries";
        until("the queues are empty", async || self.value(query).await == "0").await;
        std::mem::take(&mut *self.receiver.posts.lock())
    }

    async fn stop(self) {
        self.tasks.shutdown(Duration::ZERO).await;
        self.server.stop().await;
    }
}

fn statuses(posts: &[(String, Value)]) -> Vec<&str> {
    posts.iter().map(|(_, body)| body["status"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn restarts_of_unhealthy_jobs_send_one_alert_and_one_all_clear() {
    let it = Fixture::start().await;
    let _worker = it.worker(None).await;
    it.channel("/apps/demo", "demo", "webhook").await;
    let reason = format!("{}60 s", controller_api::UNHEALTHY_PREFIX);
    for (number, want) in [(1, &["firing"][..]), (2, &[])] {
        it.exit(number, 137, Some(&reason)).await;
        assert_eq!(statuses(&it.settle().await), want);
    }
    let alert = it.server.get("/apps/demo/alerts").await.json()[0].take();
    assert_eq!((&alert["kind"], &alert["cause"]), (&json!("unhealthy"), &json!(reason)));
    it.server.sql("UPDATE jobs SET updated_at = updated_at - interval '20 minutes'").await;
    assert_eq!(statuses(&it.settle().await), ["resolved"]);
    it.stop().await;
}

#[tokio::test]
async fn the_alerts_of_a_teams_server_reach_the_apps_with_a_database_on_it() {
    let it = Fixture::start().await;
    let user = it.server.post("/apps", r#"{"name":"user"}"#).await.field("id");
    it.server.post("/apps", r#"{"name":"other"}"#).await.field("id");
    // The app whose jobs the fixture records plays the server.
    let setup = format!(
        "WITH provider AS (INSERT INTO providers (name, url) VALUES ('db', 'http://db.test') RETURNING id), \
         resource AS (INSERT INTO resources (provider_id, external_id, server) \
           SELECT id, '1', 'demo' FROM provider RETURNING id) \
         INSERT INTO app_resources (app_id, resource_id) SELECT '{user}'::uuid, id FROM resource"
    );
    it.server.sql(&setup).await;
    let _worker = it.worker(None).await;
    it.channel("/apps/user", "user", "webhook").await;
    it.channel("/apps/other", "other", "webhook").await;
    it.exit(1, 137, Some(controller_api::OUT_OF_MEMORY)).await;
    let receivers: Vec<_> = it.settle().await.into_iter().map(|(name, _)| name).collect();
    assert_eq!(receivers, ["user"]);
    assert!(it.settle().await.is_empty());
    assert_eq!(it.server.get("/apps/user/alerts").await.json()[0]["kind"], "out-of-memory");
    assert_eq!(it.server.get("/apps/other/alerts").await.json(), json!([]));
    it.stop().await;
}

#[tokio::test]
async fn a_crash_loop_sends_one_alert_and_one_all_clear_across_killed_workers() {
    let it = Fixture::start().await;
    let (first, second) = (it.worker(None).await, it.worker(None).await);
    it.server.post("/apps", r#"{"name":"other"}"#).await.field("id");
    it.channel("/apps/other", "other", "webhook").await;
    it.channel("/apps/demo", "demo", "webhook").await;

    // Three jobs that crash once each are not a loop, and neither are jobs that were stopped.
    for number in 1..=3 {
        it.exit(number, 1, None).await;
        it.exit(1, 143, None).await;
    }
    let stopped = "INSERT INTO events (object_type, object_id, unique_id) \
        SELECT 'job', uuid, uuid || '|stopping' FROM jobs WHERE number = 2";
    it.server.sql(stopped).await;
    for number in [1, 2, 2] {
        it.exit(number, 1, None).await;
    }
    assert!(it.settle().await.is_empty());

    it.exit(1, 7, None).await;
    let posts = it.settle().await;
    assert_eq!(statuses(&posts), ["firing"]);
    let alert = &posts[0].1["alert"];
    assert_eq!(alert["summary"], "demo: process web keeps crashing");
    assert_eq!(alert["cause"], "3 crashes in 10 minutes; last: exited with status 7");
    assert_eq!(alert["command"], "flynn -a demo log -t web -n 100");
    assert_eq!(it.server.get("/apps/demo/alerts").await.json(), json!([alert]));
    assert_eq!(it.server.get("/apps/other/alerts").await.body, "[]");

    for worker in [first, second] {
        worker.stop(Duration::ZERO).await;
    }
    it.exit(1, 1, None).await;
    let _workers = (it.worker(None).await, it.worker(None).await);
    assert!(it.settle().await.is_empty());

    it.server.sql("UPDATE jobs SET updated_at = updated_at - interval '5 minutes'").await;
    let over = it.settle().await;
    assert_eq!(statuses(&over), ["resolved"]);
    assert_eq!(over[0].1["alert"]["started_at"], alert["started_at"]);
    assert!(it.settle().await.is_empty());
    assert_eq!(it.server.get("/alerts").await.body, "[]");
    it.stop().await;
}

#[tokio::test]
async fn messages_outlast_faults_in_order_and_keep_their_id() {
    let it = Fixture::start().await;
    let api = it.server.api();
    let channel = async || api.alert_channels(Some("demo")).await.unwrap().remove(0);
    let worker = it.worker(None).await;
    for _ in 0..3 {
        it.exit(1, 1, None).await;
    }
    assert_eq!(it.value("SELECT started_at = 'epoch' FROM alert_rounds").await, "true");

    // The worker is killed after the receiver has the message, and before it is recorded as sent.
    *it.receiver.fault.lock() = Some(0);
    let id = it.channel("/apps/demo", "secret", "webhook").await;
    until("the alert arrives", async || it.receiver.posts.lock().len() == 1).await;
    worker.stop(Duration::ZERO).await;
    *it.receiver.fault.lock() = Some(503);
    it.server.sql("UPDATE jobs SET updated_at = updated_at - interval '5 minutes'").await;
    it.server.sql("UPDATE alert_channels SET due_at = now()").await;
    let worker = it.worker(None).await;
    it.round().await;
    until("the error is shown", async || channel().await.last_error.is_some()).await;
    let failing = channel().await;
    assert!(failing.last_error.unwrap().contains("503") && failing.url.ends_with("/***"));
    assert_eq!(failing.queued, 2);
    *it.receiver.fault.lock() = None;
    it.server.sql("UPDATE alert_channels SET due_at = now()").await;
    let mut posts = it.settle().await;
    assert!(posts.len() >= 4, "{posts:?}");
    posts.dedup();
    assert_eq!(statuses(&posts), ["firing", "resolved"], "repetitions are identical");
    assert_eq!(channel().await.last_error, None);

    // A queue keeps its newest messages, and a rejected message does not block it.
    worker.stop(DEADLINE).await;
    let fill = format!(
        "UPDATE alert_channels SET due_at = 'infinity'; INSERT INTO alert_deliveries (channel_id, status, alert) \
         SELECT '{id}', 'firing', '{}' FROM generate_series(1, 205)",
        posts[0].1["alert"]
    );
    it.server.sql(&fill).await;
    let _worker = it.worker(None).await;
    it.round().await;
    assert_eq!((channel().await.queued, channel().await.dropped), (200, 5));
    let expire = "UPDATE alert_deliveries SET created_at = now() - interval '25 hours' \
        WHERE position < (SELECT max(position) - 1 FROM alert_deliveries)";
    it.server.sql(expire).await;
    it.round().await;
    *it.receiver.fault.lock() = Some(400);
    it.server.sql("UPDATE alert_channels SET due_at = now()").await;
    assert_eq!((it.settle().await.len(), channel().await.dropped), (2, 205));

    // Tests report the receiver's response, and the address is checked again for each message.
    let test = format!("/apps/demo/alert-channels/{id}/test");
    assert!(it.server.post(&test, "").await.line().starts_with("409 "));
    let outcomes = "SELECT string_agg(outcome, ' ') FROM audit_entries WHERE request LIKE '%/test'";
    assert_eq!(it.value(outcomes).await, "failed");
    let all = api.all_alert_channels().await.unwrap();
    assert_eq!(all[0].app.as_ref().unwrap().as_str(), it.app);
    assert!(all[0].last_error.is_some() && api.alert_channels(None).await.unwrap().is_empty());
    *it.receiver.fault.lock() = None;
    api.test_alert_channel(Some("demo"), &id).await.unwrap();
    assert_eq!(statuses(&it.settle().await), ["test", "test"]);
    let add = async |name: &str| {
        let body = json!({"url": format!("{}/{name}", it.url)}).to_string();
        it.server.post("/apps/demo/alert-channels", &body).await
    };
    assert!(add("secret").await.body.contains("already exists"));
    for name in ["a", "b", "c", "d"] {
        assert_eq!(add(name).await.status, 200);
    }
    assert!(add("e").await.body.contains("at most 5"));
    it.server.sql("DELETE FROM egress_networks").await;
    assert!(it.server.post(&test, "").await.body.contains("is not allowed"));
    assert!(add("f").await.body.contains("is not allowed"));
    assert!(!it.server.get("/audit").await.body.contains("secret"));

    assert_eq!(it.server.delete(&format!("/alert-channels/{id}")).await.status, 404);
    api.remove_alert_channel(Some("demo"), &id).await.unwrap();
    assert_eq!(it.server.delete("/apps/demo").await.status, 200);
    let count = "SELECT count(*) FROM alert_channels";
    until("the app's channels are deleted", async || it.value(count).await == "0").await;
    it.stop().await;
}
