//! The health check for load balancers and DNS failover.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::routing::get;
use host_api::HEALTH_CHECK_PATH;
use kit_tasks::Tasks;

use crate::support::*;

async fn until_health(router: &Router, status: u16, text: &str) {
    eventually(text, || async {
        let response = get_host(router.http(), "192.0.2.1", HEALTH_CHECK_PATH).await;
        (response.status, response.text().trim()) == (status, text)
    })
    .await;
}

#[tokio::test]
async fn the_health_check_fails_without_routes_and_while_the_host_is_draining() {
    let (tasks, draining) = (Tasks::root("host"), Arc::new(AtomicBool::new(false)));
    let reported = draining.clone();
    let status = move || {
        let draining = reported.load(Ordering::SeqCst);
        async move { kit_http::Json(serde_json::json!({ "draining": draining })) }
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let api = axum::Router::new().route("/host/status", get(status));
    let addr = kit_http::serve(&tasks, listener, api).unwrap().addr();
    let host = kit_http::Client::new(&format!("http://{addr}")).unwrap();
    let router = Router::start_on(Some(host), |_| {}).await;
    until_health(&router, 503, "starting").await;

    let backend = Backend::named("app").await;
    router.route_to(http_route(1, "a.example", "web"), &[backend.addr]).await;
    until_health(&router, 200, "ok").await;
    let response = get_host(router.http(), "a.example", HEALTH_CHECK_PATH).await;
    assert_eq!(response.text(), "ok\n", "the router responds for the domains of apps too");
    assert_eq!(response.header("cache-control").as_deref(), Some("no-store"));

    draining.store(true, Ordering::SeqCst);
    until_health(&router, 503, "draining").await;
    assert_eq!(get_host(router.http(), "a.example", "/").await.status, 200);
    draining.store(false, Ordering::SeqCst);
    until_health(&router, 200, "ok").await;

    tasks.shutdown(Duration::ZERO).await;
    let without_host =
        Router::start_on(kit_http::Client::new(&format!("http://{addr}")).ok(), |_| {}).await;
    without_host.serve(&[http_route(1, "a.example", "web")]).await;
    until_health(&without_host, 200, "ok").await;
}
