//! Maintenance mode, with a real router that follows the controller.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use axum::routing::get;
use axum::{Json, Router};
use controller_api::{MAX_MAINTENANCE_PAGE, MaintenanceUpdate, Route};
use http::header::HOST;
use kit_http::{Client, Request};
use kit_tasks::Tasks;
use router::{ControllerRoutes, Deps};
use serde_json::{Value, json};

use crate::certificates::{NoBackends, router_config};
use crate::examples::demo;
use crate::support::{DEADLINE, Server, send, serve};

/// The API addresses of the registered routers.
type Routers = Arc<Mutex<Vec<SocketAddr>>>;

/// A controller with the app `demo`, whose discoverd lists `routers`.
async fn start(tasks: &Tasks, routers: Routers) -> Server {
    let list = async move || {
        let instance = |addr: &SocketAddr| {
            let id = discoverd_api::instance_id("http", &addr.to_string());
            let meta = json!({ "FLYNN_JOB_ID": "host7-0f0e0d0c-1111-4222-8333-abcdefabcdef" });
            json!({ "id": id, "addr": addr, "proto": "http", "meta": meta, "index": 1 })
        };
        Json(routers.lock().unwrap().iter().map(instance).collect::<Vec<_>>())
    };
    let addr = serve(tasks, Router::new().route("/services/router-api/instances", get(list))).await;
    let servers = discoverd_api::Servers::parse(&addr.to_string());
    let discoverd = discoverd_api::Client::new(&servers).unwrap();
    let server = Server::start_with(|config| config.discoverd = Some(discoverd)).await;
    demo(&server).await;
    server
}

#[tokio::test]
async fn routers_have_applied_a_change_when_it_returns() {
    kit_tls::install_provider();
    let (tasks, routers) = (Tasks::root("maintenance"), Routers::default());
    let server = start(&tasks, routers.clone()).await;
    let (api, data) = (server.api(), tempfile::tempdir().unwrap());
    let deps = Deps::new(Arc::new(ControllerRoutes::new(server.api())), Arc::new(NoBackends));
    let router = router::start(router_config(data.path()), deps, &tasks).await.unwrap();
    routers.lock().unwrap().push(router.addrs[2]);
    let visitor = Client::new(&format!("http://{}", router.addrs[0])).unwrap();
    let visit =
        async |host| send(&visitor, Request::get("/").header(HOST, host).unwrap()).await.body;
    let set = async |enabled, page: Option<&str>| {
        let update = MaintenanceUpdate { enabled, page: page.map(str::to_owned) };
        let state = api.set_maintenance("demo", &update).await.unwrap();
        assert_eq!((state.enabled, state.since.is_some()), (enabled, enabled));
        assert_eq!(state.unconfirmed, Vec::<String>::new());
    };
    let (no_jobs, default) = ("Service Unavailable\n", "Down for maintenance\n");
    let page = "<".repeat(MAX_MAINTENANCE_PAGE);
    server.post("/apps", r#"{"name":"other"}"#).await;
    api.create_route("other", &Route::http("other.test", "other-web")).await.unwrap();
    let first = api.create_route("demo", &Route::http("a.test", "demo-web")).await.unwrap();
    api.create_route("demo", &Route::tcp(0, "demo-web")).await.unwrap();

    set(true, None).await;
    assert_eq!([visit("a.test").await, visit("other.test").await], [default, no_jobs]);
    set(true, Some(&page)).await;
    assert!(visit("a.test").await == page);

    // Neither a new route nor an update by a client that knows nothing of it ends maintenance mode.
    api.create_route("demo", &Route::http("later.test", "demo-web")).await.unwrap();
    api.update_route("demo", &first).await.unwrap();
    assert_eq!(api.wait_for_routers("demo").await.unwrap().unconfirmed, Vec::<String>::new());
    assert!(visit("later.test").await == page && visit("a.test").await == page);
    let listed = server.get("/apps/demo/routes").await.body;
    assert_eq!(listed.matches(r#""maintenance":{}"#).count(), 2, "{listed}");

    set(false, None).await;
    assert_eq!([visit("a.test").await, visit("later.test").await], [no_jobs, no_jobs]);
    set(true, None).await;
    assert!(visit("a.test").await == page, "the page is kept");
    set(true, Some("")).await;
    assert_eq!(visit("a.test").await, default);

    assert_eq!(server.delete("/apps/demo").await.status, 200);
    let database = server.database.pool().client().await.unwrap();
    assert!(database.query("SELECT 1 FROM maintenance", &[]).await.unwrap().is_empty());
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn routers_that_do_not_confirm_are_named() {
    let (tasks, routers) = (Tasks::root("maintenance"), Routers::default());
    let server = start(&tasks, routers.clone()).await;
    server.api().create_route("demo", &Route::http("a.test", "demo-web")).await.unwrap();
    let behind = Router::new().route("/routes", get(async || Json(Vec::<Value>::new())));
    let behind = serve(&tasks, behind).await;
    for (registered, want) in [
        (vec![], "no router is running".to_owned()),
        (vec![behind], format!("the router on host7 at {behind} still serves the previous routes")),
    ] {
        *routers.lock().unwrap() = registered;
        let state = server.put("/apps/demo/maintenance?wait=0", r#"{"enabled":true}"#).await;
        assert!(state.json()["enabled"] == true && state.body.contains(&want), "{state:?}");
    }
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn system_apps_and_invalid_requests_are_refused() {
    let server = Server::start().await;
    demo(&server).await;
    server.post("/apps", r#"{"name":"system","meta":{"flynn-system-app":"true"}}"#).await;
    let with = |page: String| json!({ "enabled": true, "page": page });
    for (app, body, want) in [
        ("system", json!({ "enabled": true }), "part of the platform"),
        ("demo", with("x".repeat(MAX_MAINTENANCE_PAGE + 1)), "larger than 64 KiB"),
        ("demo", with("a\0b".to_owned()), "cannot store"),
        ("demo", json!({}), ""),
    ] {
        let path = format!("/apps/{app}/maintenance");
        let refused = server.put(&path, &body.to_string()).await;
        assert!(refused.status == 400 && refused.body.contains(want), "{refused:?}");
        assert_eq!(server.get(&path).await.body, r#"{"enabled":false,"since":null,"page":null}"#);
    }
    assert_eq!(server.put("/apps/nope/maintenance", r#"{"enabled":true}"#).await.status, 404);
    server.stop().await;
}
