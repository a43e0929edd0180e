//! Requests that wait for a sleeping service, and the demand that the router reports.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kit_tasks::Tasks;
use router::{Deps, Limits};
use router_api::{BasicUser, DemandStream, HttpSettings, Maintenance, Route, ServiceDemand};

use crate::support::*;

const GET: &str = "GET / HTTP/1.1\r\nHost: h\r\n\r\n";

fn sleeping(number: u32, domain: &str) -> Route {
    Route { sleeps: true, ..http_route(number, domain, "web") }
}

pub(crate) async fn send(addr: SocketAddr, request: &str) -> Connection {
    let mut connection = Connection::open(addr).await;
    connection.write(request.as_bytes()).await.unwrap();
    connection
}

/// Waits for a report in which the demand for `web` meets the condition.
pub(crate) async fn reported(api: SocketAddr, what: &str, check: impl Fn(&ServiceDemand) -> bool) {
    soon(what, async {
        let mut reports = DemandStream::open(&api.to_string()).await.unwrap();
        loop {
            let report = reports.next_report().await.unwrap().unwrap();
            if report.services.iter().any(|demand| demand.service == "web" && check(demand)) {
                return;
            }
        }
    })
    .await;
}

#[tokio::test]
async fn two_hundred_requests_wait_with_their_bodies_until_a_backend_appears() {
    // This raises the limit of open files.
    let router = Router::start_with(|config| config.limits = Limits::for_this_process()).await;
    router.route_to(sleeping(1, "h"), &[]).await;
    let mut clients = Vec::new();
    for number in 100..300 {
        let request = format!("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\n{number}");
        clients.push((number, send(router.http(), &request).await));
    }
    reported(router.api(), "all to wait", |web| {
        web.sleeps && web.waiting == 200 && web.concurrency >= 200.0 && web.idle_millis == 0
    })
    .await;
    let backend = Backend::answering(|_, body| ok(&String::from_utf8_lossy(body))).await;
    router.sources.set_addrs("web", &[backend.addr]);
    for (number, mut client) in clients {
        let answer = client.answer().await;
        assert_eq!((answer.status, answer.text()), (200, number.to_string().as_str()));
    }
    reported(router.api(), "idle time", |web| web.waiting == 0 && web.idle_millis > 0).await;
}

#[tokio::test]
async fn requests_wait_while_the_last_backend_is_stopping() {
    let router = Router::start().await;
    let (stopped, _socket) = dead_addr();
    router.route_to(sleeping(1, "h"), &[stopped]).await;
    let mut first = send(router.http(), GET).await;
    reported(router.api(), "the refused request", |web| web.waiting == 1).await;
    router.sources.set_addrs("web", &[]);
    router.backends(0).await;
    let mut second = send(router.http(), GET).await;
    reported(router.api(), "both requests", |web| web.waiting == 2).await;
    let backend = Backend::named("awake").await;
    router.sources.set_addrs("web", &[backend.addr]);
    assert_eq!(first.answer().await.text(), "awake");
    assert_eq!(second.answer().await.text(), "awake");
}

#[tokio::test]
async fn a_listed_backend_gets_its_requests_when_it_begins_to_listen() {
    let router = Router::start().await;
    let (addr, socket) = dead_addr();
    router.route_to(sleeping(1, "h"), &[addr]).await;
    let mut client = send(router.http(), GET).await;
    reported(router.api(), "the refused request", |web| web.waiting == 1).await;
    socket.listen(8).unwrap();
    socket.set_nonblocking(true).unwrap();
    let listener = tokio::net::TcpListener::from_std(socket.into()).unwrap();
    let mut backend = Connection::over(soon("the router", listener.accept()).await.unwrap().0);
    soon("the request", backend.read_request()).await.unwrap();
    backend.write(ok("late").as_bytes()).await.unwrap();
    assert_eq!(client.answer().await.text(), "late");
}

#[tokio::test]
async fn a_websocket_waits_and_then_keeps_the_service_busy() {
    let router = Router::start().await;
    router.route_to(sleeping(1, "h"), &[]).await;
    let upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    let mut client = send(router.http(), &format!("GET / HTTP/1.1\r\nHost: h\r\n{upgrade}")).await;
    reported(router.api(), "the upgrade to wait", |web| web.waiting == 1).await;
    let switch = format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}");
    let backend = Backend::answering(move |_, _| switch.clone()).await;
    router.sources.set_addrs("web", &[backend.addr]);
    assert_eq!(client.answer().await.status, 101);
    reported(router.api(), "the open tunnel", |web| {
        web.waiting == 0 && web.concurrency >= 1.0 && web.idle_millis == 0
    })
    .await;
    drop(client);
    reported(router.api(), "idle time", |web| web.idle_millis > 0).await;
}

#[tokio::test]
async fn a_full_queue_refuses_requests_until_a_client_disconnects() {
    let router = Router::start_with(|config| config.limits.waiting_per_service = 1).await;
    router.route_to(sleeping(1, "h"), &[]).await;
    let first = send(router.http(), GET).await;
    reported(router.api(), "a full queue", |web| web.waiting == 1).await;
    let refused = get_host(router.http(), "h", "/").await;
    assert_eq!((refused.status, refused.header("retry-after").as_deref()), (503, Some("5")));
    drop(first);
    reported(router.api(), "an empty queue", |web| web.waiting == 0).await;
    let _next = send(router.http(), GET).await;
    reported(router.api(), "the next request", |web| web.waiting == 1).await;
}

#[tokio::test]
async fn a_request_that_waits_too_long_is_refused_and_logged() {
    let tasks = Tasks::root("host");
    let (host, log) = crate::app_log::host(&tasks).await;
    let router =
        Router::start_on(Some(host), |config| config.limits.wake_timeout = Duration::ZERO).await;
    let parent_ref = "controller/apps/0f0e0d0c-1111-4222-8333-abcdefabcdef".to_owned();
    router.route_to(Route { parent_ref, ..sleeping(1, "h") }, &[]).await;
    eventually("the line", || async {
        let answer = get_host(router.http(), "h", "/").await;
        assert_eq!((answer.status, answer.header("retry-after").as_deref()), (503, Some("5")));
        log.lock().contains("no job of web is up, and the request waited for 0 seconds")
    })
    .await;
}

#[tokio::test]
async fn requests_that_the_router_refuses_are_no_demand() {
    let router = Router::start().await;
    let users = vec![BasicUser::new("ann", "secret", [7; 16])];
    let settings = Some(HttpSettings { users, ..HttpSettings::default() });
    router
        .serve(&[
            Route { settings, ..sleeping(1, "private.x") },
            Route { maintenance: Some(Maintenance::default()), ..sleeping(2, "closed.x") },
            Route { redirect_to: Some("other.x".to_owned()), ..sleeping(3, "moved.x") },
        ])
        .await;
    reported(router.api(), "idle time", |web| web.idle_millis > 0).await;
    for (host, status) in [("private.x", 401), ("closed.x", 503), ("moved.x", 308)] {
        assert_eq!(get_host(router.http(), host, "/").await.status, status);
    }
    let mut reports = DemandStream::open(&router.api().to_string()).await.unwrap();
    let web = reports.next_report().await.unwrap().unwrap().services.remove(0);
    assert!(web.waiting == 0 && web.idle_millis > 0, "{web:?}");
}

#[tokio::test]
async fn a_restarted_router_holds_requests_without_the_controller() {
    let dir = tempfile::tempdir().unwrap();
    for has_controller in [true, false] {
        let (tasks, sources) = (Tasks::root("router"), Arc::new(Sources::default()));
        let deps = Deps::new(sources.clone(), sources.clone());
        let running = router::start(config(dir.path().to_owned()), deps, &tasks).await.unwrap();
        let (http, api) = (running.addrs[0], running.addrs[2]);
        if has_controller {
            sources.set_routes(&[sleeping(1, "h")]);
            reported(api, "the route", |web| web.sleeps).await;
        }
        let mut client = send(http, GET).await;
        reported(api, "the request", |web| web.waiting == 1).await;
        // A router that is stopping learns of no backend, so it does not keep the client waiting.
        let (_, answer) = tokio::join!(running.stop(DEADLINE * 10), client.answer());
        assert_eq!((answer.status, answer.header("retry-after").as_deref()), (503, Some("5")));
    }
}

#[tokio::test]
async fn the_request_that_wakes_a_service_is_reported_as_text_without_its_query() {
    let router = Router::start_with(|config| {
        config.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    })
    .await;
    router.route_to(sleeping(1, "h"), &[]).await;
    let head =
        "GET /a%0A\\b?token=secret HTTP/1.1\r\nHost: h\r\nX-Forwarded-For: 192.0.2.7\r\n\r\n";
    let _first = send(router.http(), head).await;
    reported(router.api(), "the first request", |web| web.waiting == 1).await;
    let _second = send(router.http(), GET).await;
    let cause = r#"GET "/a%0A\\b" from 192.0.2.7"#;
    reported(router.api(), "the cause", |web| {
        web.waiting == 2 && web.first_waiting.as_deref() == Some(cause)
    })
    .await;
}
