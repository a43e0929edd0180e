//! Resources whose making or removal does not go as planned: nothing is made that nobody knows of, and what
//! was removed can be had back.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::{Query, State};
use axum::routing::{get, post};
use http::HeaderMap;
use kit_tasks::Tasks;
use tokio::sync::Notify;

use crate::examples::demo;
use crate::support::{DEADLINE, Server, config};

/// A provider that keeps what it is told.
#[derive(Debug, Default)]
struct Provider {
    orders: Mutex<Vec<String>>,
    removals: Mutex<Vec<BTreeMap<String, String>>>,
    requests: Notify,
    /// Lets the held request continue.
    go_on: Notify,
}

impl Provider {
    async fn start(self: &Arc<Self>, tasks: &Tasks) -> String {
        let removed = r#"[{"id":"/databases/1","removed_at":"2026-01-01T00:00:00Z","destroyed_at":"2026-01-08T00:00:00Z","bytes":7}]"#;
        let router = Router::new()
            .route("/databases", post(make).delete(remove))
            .route("/databases/removed", get(async move || removed))
            .with_state(self.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let running = kit_http::serve(tasks, listener, kit_http::finish(router)).unwrap();
        format!("http://{}/databases", running.addr())
    }

    fn removals(&self) -> Vec<BTreeMap<String, String>> {
        self.removals.lock().unwrap().clone()
    }
}

async fn make(State(provider): State<Arc<Provider>>, headers: HeaderMap) -> &'static str {
    let order = headers["idempotency-key"].to_str().unwrap().to_owned();
    provider.orders.lock().unwrap().push(order);
    provider.requests.notify_one();
    provider.go_on.notified().await;
    r#"{"id":"/databases/1","env":{"DATABASE_URL":"pg://secret"}}"#
}

async fn remove(
    State(provider): State<Arc<Provider>>,
    Query(query): Query<BTreeMap<String, String>>,
) -> &'static str {
    provider.removals.lock().unwrap().push(query);
    "{}"
}

pub(crate) async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !is_so().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(DEADLINE, wait).await.unwrap_or_else(|_| panic!("not in time: {what}"));
}

async fn start() -> (Server, Arc<Provider>, Tasks) {
    let server = Server::start().await;
    let (provider, tasks) = (Arc::new(Provider::default()), Tasks::root("provider"));
    let url = provider.start(&tasks).await;
    demo(&server).await;
    let made = server.post("/providers", &format!(r#"{{"name":"pg","url":"{url}"}}"#)).await;
    assert_eq!(made.status, 200);
    (server, provider, tasks)
}

#[tokio::test]
async fn a_client_that_leaves_leaves_nothing_unknown() {
    let (server, provider, tasks) = start().await;
    tokio::select! {
        answer = server.post("/providers/pg/resources", r#"{"apps":["demo"]}"#) => panic!("{answer:?}"),
        () = provider.requests.notified() => {}
    }
    provider.go_on.notify_one();
    // Whether the controller has seen the client leave when the provider answers is a matter of luck.
    until("the resource is removed or listed", async || {
        provider.removals().len() == 1 || server.get("/resources").await.body != "[]"
    })
    .await;
    until("the order is off the record", async || count(&server, "resource_orders").await == 0)
        .await;
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn what_a_killed_controller_ordered_is_undone_by_the_next_one() {
    let (server, provider, tasks) = start().await;
    let order = "0f0e0d0c-1111-4222-8333-abcdefabcdef";
    let left_over = format!(
        "INSERT INTO resource_orders (id, provider_id, config, tried_at) \
         SELECT '{order}', id, '{{}}', now() - interval '1 hour' FROM providers"
    );
    server.sql(&left_over).await;
    let next = Tasks::root("next");
    controller::start(config(&server.database), &next).await.unwrap();
    provider.go_on.notify_one();
    until("the order is off the record", async || count(&server, "resource_orders").await == 0)
        .await;
    assert_eq!(*provider.orders.lock().unwrap(), [order]);
    assert_eq!(provider.removals()[0]["id"], "/databases/1");
    assert_eq!(server.get("/resources").await.body, "[]");
    next.shutdown(DEADLINE).await;
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn the_scratch_database_of_a_killed_drill_is_destroyed() {
    let (server, provider, tasks) = start().await;
    let left_over = r#"INSERT INTO resource_orders (provider_id, config, tried_at)
         SELECT id, '{"flynn_backup_drill": true}', now() - interval '1 hour' FROM providers"#;
    server.sql(left_over).await;
    let next = Tasks::root("next");
    controller::start(config(&server.database), &next).await.unwrap();
    provider.go_on.notify_one();
    until("the order is settled", async || count(&server, "resource_orders").await == 0).await;
    assert_eq!(provider.removals()[0]["now"], "true");
    next.shutdown(DEADLINE).await;
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn a_removed_resource_is_listed_with_its_apps_and_can_be_had_back() {
    let (server, provider, tasks) = start().await;
    let api = server.api();
    provider.go_on.notify_one();
    let request = controller_api::ResourceReq { apps: vec!["demo".to_owned()], config: None };
    let made = api.provision_resource("pg", &request).await.unwrap();
    api.delete_resource("pg", made.id.as_ref().unwrap()).await.unwrap();
    let removed = api.removed_resources("pg").await.unwrap();
    assert_eq!((removed[0].bytes, &removed[0].apps[..]), (7, &["demo".to_owned()][..]));
    provider.go_on.notify_one();
    let restored = api.restore_resource("pg", &removed[0].id, &["demo"]).await.unwrap();
    assert_eq!((restored.env.len(), restored.apps.len()), (1, 1));
    api.destroy_resource("pg", restored.id.as_ref().unwrap()).await.unwrap();
    let removals = provider.removals();
    assert_eq!((removals[0].get("now"), removals[1]["now"].as_str()), (None, "true"));
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

pub(crate) async fn count(server: &Server, table: &str) -> i64 {
    let client = server.database.pool().client().await.unwrap();
    let query = format!("SELECT count(*) FROM {table}");
    client.query_one(&query, &[]).await.unwrap().get(0)
}

#[tokio::test]
async fn an_abandoned_restore_does_not_remove_the_restored_resource() {
    let (server, provider, tasks) = start().await;
    let abandoned = r#"INSERT INTO resource_orders (provider_id, config, created_at, tried_at)
         SELECT id, '{"restore":"/databases/1"}', now() - interval '1 hour', now() - interval '1 hour' FROM providers"#;
    provider.go_on.notify_one();
    server.api().restore_resource("pg", "/databases/1", &["demo"]).await.unwrap();
    server.sql(abandoned).await;
    let next = Tasks::root("next");
    controller::start(config(&server.database), &next).await.unwrap();
    until("the order is settled", async || count(&server, "resource_orders").await == 0).await;
    // A repeated restore fails, because the resource is already stored.
    provider.go_on.notify_one();
    server.api().restore_resource("pg", "/databases/1", &["demo"]).await.unwrap_err();
    assert_eq!(provider.removals(), []);
    next.shutdown(DEADLINE).await;
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn a_resource_is_not_removed_for_an_app_that_does_not_have_it() {
    let (server, provider, tasks) = start().await;
    provider.go_on.notify_one();
    let id = server.post("/providers/pg/resources", r#"{"apps":["demo"]}"#).await.field("id");
    let other = server.post("/apps", r#"{"name":"other"}"#).await.field("id");
    let path = format!("/providers/pg/resources/{id}");
    for (app, reason) in
        [(other.as_str(), "other does not have this resource"), ("unknown", "does not exist")]
    {
        let refused = server.delete(&format!("{path}?app={app}")).await;
        assert!(refused.status == 400 && refused.body.contains(reason), "{refused:?}");
    }
    assert_eq!(provider.removals(), []);
    assert_eq!(server.delete(&format!("{path}?app=demo")).await.status, 200);
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}
