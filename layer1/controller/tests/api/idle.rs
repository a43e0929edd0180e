//! Background loops sleep while they have no work, and notifications wake them.

use std::sync::Arc;
use std::time::Duration;

use axum::routing::{get, put};
use axum::{Json, Router};
use controller::internals::database_names::Verified;
use controller::internals::due::{CONTROLLER_CHANNELS, WORKER_CHANNELS, Work, time_until};
use controller::{MIGRATIONS, worker};
use controller_api::{BuildQueue, NewBuild};
use kit_pg::Notifications;
use kit_pg::test_server::TestDatabase;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::examples::demo;
use crate::support::{DEADLINE, Server, serve, until_true};

#[tokio::test]
async fn an_idle_controller_and_worker_stop_querying_and_still_start_a_build() {
    let server = Server::start().await;
    let tasks = Tasks::root("test");
    demo(&server).await;
    worker::start(crate::platform::config(&server), &tasks).await.unwrap();
    let api = server.api();
    let claim = async {
        loop {
            if let Some(claim) = api.claim_build_from(BuildQueue::Apps).await.unwrap() {
                return claim;
            }
        }
    };
    let queue = async {
        let is_quiet = "SELECT max(query_start) < now() - interval '3.1 seconds' FROM pg_stat_activity \
             WHERE datname = current_database() AND pid <> pg_backend_pid() AND backend_type = 'client backend'";
        until_true(&server, is_quiet).await;
        let image = NewBuild { image: Some("nginx".to_owned()), ..NewBuild::default() };
        api.create_build("demo", &image).await.unwrap()
    };
    let (claim, build) = tokio::join!(timeout(2 * DEADLINE, claim), queue);
    assert_eq!(claim.unwrap().id, build.id);
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

/// Changes that make work due: the SQL that prepares one, and the change.
const CHANGES: [(Work, &str, &str); 12] = [
    (Work::Tasks, "", "INSERT INTO worker_jobs (task) VALUES ('{}')"),
    (
        Work::Tasks,
        "UPDATE worker_jobs SET run_at = 'infinity'",
        "UPDATE worker_jobs SET due_at = now()",
    ),
    (
        Work::UnfinishedBuilds,
        "",
        "INSERT INTO builds (app_id, key_app_id, number, state, kind, source, requester) \
         SELECT id, id, 1, 'running', 'image', 'nginx', '{}' FROM apps",
    ),
    (Work::QueuedBuilds, "", "UPDATE builds SET state = 'queued'"),
    (
        Work::Schedules,
        "INSERT INTO schedules (app_id, settings, from_app_json, is_paused) SELECT id, '{}', false, true FROM apps",
        "UPDATE schedules SET is_paused = false",
    ),
    (
        Work::Schedules,
        "UPDATE schedules SET next_at = now() + interval '1 day'",
        "INSERT INTO runs (app_id, command, request, policy, retries, state, start_by) \
         SELECT id, '', '{}', 'allow', 0, 'pending', now() FROM apps",
    ),
    (
        Work::Forges,
        "",
        "INSERT INTO forge_links (id, app_id, settings, requester) SELECT id, id, '{}', '{}' FROM apps",
    ),
    (
        Work::Forges,
        "UPDATE forge_links SET claimed_until = now() + interval '1 day'",
        "UPDATE forge_links SET claimed_until = NULL",
    ),
    (Work::MetricsPush, "", "INSERT INTO metrics_push (settings) VALUES ('{}')"),
    (Work::Encryption, "", "UPDATE encryption SET state = 'encrypting'"),
    (Work::DatabaseServers, "", r#"UPDATE apps SET meta = '{"flynn-database-server": "17"}'"#),
    (
        Work::Forges,
        "UPDATE forge_links SET due_at = 'infinity'",
        "UPDATE apps SET deleted_at = now()",
    ),
];

#[tokio::test]
async fn every_change_that_makes_work_due_sends_a_notification() {
    let database = TestDatabase::migrated(MIGRATIONS).await;
    let tasks = Tasks::root("test");
    let db = database.pool().client().await.unwrap();
    let app =
        "INSERT INTO apps (name, strategy, deploy_timeout) VALUES ('demo', 'all-at-once', 120)";
    db.batch_execute(app).await.unwrap();
    let notifications = Notifications::default();
    let mut marker = notifications.subscribe("marker");
    let channels = [CONTROLLER_CHANNELS, WORKER_CHANNELS, &["marker"]].concat();
    notifications.listen(&tasks, database.settings(), &channels);
    timeout(DEADLINE, marker.woken()).await.unwrap();
    for (work, preparation, change) in CHANGES {
        // Notifications arrive in order, so those of the preparation precede the marker.
        db.batch_execute(preparation).await.unwrap();
        db.batch_execute("NOTIFY marker").await.unwrap();
        timeout(DEADLINE, marker.woken()).await.unwrap();
        assert_eq!(time_until(&db, work, DEADLINE).await.unwrap(), DEADLINE, "{change}");
        let mut listener = notifications.subscribe(work.channel());
        db.batch_execute(change).await.unwrap();
        timeout(DEADLINE, listener.woken()).await.expect(change);
        assert_eq!(time_until(&db, work, DEADLINE).await.unwrap(), Duration::ZERO, "{change}");
    }
    db.batch_execute("UPDATE worker_jobs SET due_at = now() + interval '1 hour'").await.unwrap();
    let left = time_until(&db, Work::Tasks, Duration::from_secs(7200)).await.unwrap();
    assert!((3000..=3600).contains(&left.as_secs()), "{left:?}");
    tasks.shutdown(DEADLINE).await;
}

#[tokio::test]
async fn only_a_sample_of_correct_database_names_is_checked_again() {
    let database = TestDatabase::migrated(MIGRATIONS).await;
    let tasks = Tasks::root("test");
    let db = database.pool().client().await.unwrap();
    let resources = "INSERT INTO providers (name, url) VALUES ('postgres', 'http://postgres-api.discoverd'); \
         INSERT INTO resources (provider_id, external_id, server) \
         SELECT id, n, 'first' FROM providers, generate_series(1, 30) AS n";
    db.batch_execute(resources).await.unwrap();
    let target = Arc::new(Mutex::new("first"));
    let requests = Arc::new(Mutex::new(String::new()));
    let read = {
        let target = target.clone();
        let requests = requests.clone();
        async move || {
            requests.lock().push('r');
            Json(json!({"data": {"service": *target.lock()}, "index": 1}))
        }
    };
    let write = {
        let requests = requests.clone();
        async move |meta: Json<Value>| {
            requests.lock().push('w');
            meta
        }
    };
    let router = Router::new()
        .route("/services/{service}", put(async || ()))
        .route("/services/{service}/meta", get(read).put(write));
    let servers = discoverd_api::Servers::parse(&serve(&tasks, router).await.to_string());
    let discoverd = discoverd_api::Client::new(&servers).unwrap();
    let mut verified = Verified::default();
    let mut round = async || {
        verified.repair(database.pool(), &discoverd).await.unwrap();
        let requests = std::mem::take(&mut *requests.lock());
        (requests.matches('r').count(), requests.matches('w').count())
    };
    assert_eq!(round().await, (30, 0));
    assert_eq!(round().await, (10, 0));
    db.batch_execute("UPDATE resources SET server = 'second' WHERE external_id = '1'")
        .await
        .unwrap();
    assert_eq!(round().await, (11, 1), "a resource has moved");
    *target.lock() = "lost";
    assert_eq!(round().await, (30, 30), "discoverd has lost its data");
    tasks.shutdown(DEADLINE).await;
}
