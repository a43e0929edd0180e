//! A held copy: what it keeps from the scheduler, the worker and other servers, and what its release starts.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use controller::worker;
use controller_api::DeploymentStatus;
use kit_pg::test_server::TestDatabase;
use kit_tasks::Tasks;
use serde_json::json;

use crate::examples::demo;
use crate::platform::{TestPlatform, config, id_of, until_finished};
use crate::resources::until;
use crate::support::{Answer, DEADLINE, Server, serve};

/// As a restore sets it.
pub(crate) const HOLD: &str = concat!(
    include_str!("../../../../bootstrap/src/actions/restore/hold.sql"),
    "INSERT INTO hold DEFAULT VALUES;"
);

#[track_caller]
fn assert_held(answer: &Answer) {
    let is_refused = [403, 412].contains(&answer.status);
    assert!(is_refused && answer.body.contains("`flynn cluster hold release`"), "{answer:?}");
}

async fn count(database: &TestDatabase, rows: &str) -> i64 {
    let client = database.pool().client().await.unwrap();
    client.query_one(&format!("SELECT count(*) FROM {rows}"), &[]).await.unwrap().get(0)
}

#[tokio::test]
async fn apps_deployments_and_schedules_wait_for_the_release() {
    let platform = TestPlatform::start_without_worker("{}", 2).await;
    let (server, api, old) = (&platform.server, platform.server.api(), &platform.old);
    let schedule = r#"{"schedule": "* * * * *", "command": "true"}"#;
    let schedule = server.post("/apps/demo/schedules", schedule).await.field("id");
    let new = platform.new_release(&["web", "worker"]).await;
    server.sql(HOLD).await;

    let scale = r#"{"state": "pending", "new_processes": {"web": 3}}"#;
    let build = r#"{"git": {"url": "https://forge.test/shop.git"}}"#;
    for answer in [
        server.put(&format!("/apps/demo/scale/{old}"), scale).await,
        server.post("/apps/demo/deploy", &id_of(&new)).await,
        server.post("/apps/demo/restart", "{}").await,
        server.post("/apps/demo/jobs", &json!({"release": old}).to_string()).await,
        server.post(&format!("/apps/demo/schedules/{schedule}/runs"), "{}").await,
        server.post("/apps/demo/builds", build).await,
        server.post("/authorize", r#"{"action": "push", "app": "demo"}"#).await,
        server.post("/apps/demo/drains", r#"{"url": "https://logs.test/"}"#).await,
    ] {
        assert_held(&answer);
    }
    assert_eq!(api.active_formations().await.unwrap(), []);
    let expanded = api.expanded_formation("demo", &old.parse().unwrap()).await.unwrap();
    assert!(expanded.processes.is_empty(), "{expanded:?}");
    assert_eq!(platform.counts(old).await["web"], 2);

    // The backup was made during a deployment, and a schedule has become due since.
    server.sql("DELETE FROM hold; DELETE FROM worker_jobs").await;
    let mut events = platform.events().await;
    let deployment = platform.deploy(&new).await;
    server.sql(HOLD).await;
    server.sql("UPDATE schedules SET next_at = now()").await;
    let later = json!({"kind": "app_garbage_collection", "app": platform.app});
    server.sql(&format!("INSERT INTO worker_jobs (task, run_at) VALUES ('{later}', now())")).await;
    worker::start(config(server), &platform.tasks).await.unwrap();
    let collections = "worker_jobs WHERE task ->> 'kind' = 'app_garbage_collection'";
    until("a later task has run", async || count(&server.database, collections).await == 0).await;
    assert_eq!(count(&server.database, "worker_jobs WHERE claimed_by IS NULL").await, 1);
    assert_eq!(server.get(&format!("/deployments/{deployment}")).await.field("status"), "pending");
    assert_eq!(count(&server.database, "runs").await, 0);

    assert!(api.hold().await.unwrap().held);
    api.release_hold().await.unwrap();
    assert_eq!(until_finished(&mut events).await.1.status, Some(DeploymentStatus::Complete));
    assert_eq!(api.active_formations().await.unwrap()[0].processes["web"], 2);
    until("the schedule runs", async || count(&server.database, "runs").await > 0).await;
    let again = server.delete("/hold").await;
    assert!(again.status == 409 && again.body.contains("is not held"), "{again:?}");
    platform.stop().await;
}

#[tokio::test]
async fn a_provider_outside_the_cluster_is_not_called() {
    let (server, tasks) = (Server::start().await, Tasks::root("provider"));
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = calls.clone();
    let call = axum::routing::any(async move || {
        counter.fetch_add(1, Ordering::SeqCst);
        r#"{"id": "one", "env": {}}"#
    });
    let provider = axum::Router::new().route("/", call.clone()).route("/{*path}", call);
    let provider =
        json!({"name": "own", "url": format!("http://{}/", serve(&tasks, provider).await)});
    server.post("/providers", &provider.to_string()).await.field("id");
    demo(&server).await;
    server.post("/apps/demo/routes", r#"{"type": "tcp", "service": "demo-web"}"#).await.field("id");
    let provision = async || server.post("/providers/own/resources", r#"{"apps": ["demo"]}"#).await;
    let id = provision().await.field("id");
    let routes = server.get("/apps/demo/routes").await.body;
    server.sql(HOLD).await;

    let resource = format!("/providers/own/resources/{id}");
    for answer in [
        provision().await,
        server.get("/providers/own/status").await,
        server.get("/providers/own/removed-resources").await,
        server.get(&format!("{resource}/usage")).await,
        server.get(&format!("/apps/demo/resources/{id}/info")).await,
        server.post(&format!("{resource}/credentials"), "").await,
        server.delete(&resource).await,
        server.delete("/apps/demo").await,
    ] {
        assert_held(&answer);
    }
    assert_eq!(calls.load(Ordering::SeqCst), 1);
    // This refusal does not depend on the provider's address.
    let rotated = server.post(&format!("{resource}/credentials"), "").await;
    assert!(rotated.body.contains("cannot rotate the credentials of demo"), "{rotated:?}");
    assert_eq!(server.get("/apps/demo/routes").await.body, routes, "the app is half deleted");

    server.api().release_hold().await.unwrap();
    assert_eq!(server.delete("/apps/demo").await.status, 200);
    assert_eq!(calls.load(Ordering::SeqCst), 2);
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn the_hold_of_an_older_backup_survives_the_migrations() {
    let database = crate::support::database_at_v3().await;
    database.pool().client().await.unwrap().batch_execute(HOLD).await.unwrap();
    let server = Server::start_on(database, |_| {}).await;
    assert!(server.api().hold().await.unwrap().held);
    server.stop().await;
}

#[tokio::test]
async fn a_held_restore_registers_the_continuous_backup_but_cannot_start_it() {
    let server = Server::start().await;
    let release = server.api().release(&demo(&server).await.1.parse().unwrap()).await.unwrap();
    server.sql(HOLD).await;
    let app = json!({"name": "postgres-backup", "meta": {"flynn-system-app": "true"}});
    let app = server.post("/apps", &app.to_string()).await.field("id");
    let release =
        json!({"app_id": app, "artifacts": release.artifacts, "processes": {"backup": {}}});
    let release = server.post("/releases", &release.to_string()).await.field("id");
    let path = format!("/apps/{app}/formations/{release}");
    let registered = server.put(&path, r#"{"processes": {"backup": 0}}"#).await;
    assert_eq!(registered.status, 200, "{registered:?}");
    // The scheduler completes this request, so no client waits for the release.
    let expanded = server.api().expanded_formation(&app, &release.parse().unwrap()).await.unwrap();
    assert!(expanded.pending_scale_request.is_some(), "{expanded:?}");
    assert_held(&server.put(&path, r#"{"processes": {"backup": 1}}"#).await);
    server.stop().await;
}
