//! Requests that wait while a service's only job is replaced.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering;
use std::time::Duration;

use router::Instances;
use router_api::Route;
use tokio::net::TcpStream;

use crate::sleeping::{reported, send};
use crate::support::*;
use crate::tcp_routes::free_port;

const GET: &str = "GET / HTTP/1.1\r\nHost: h\r\n\r\n";
const UPGRADE: &str = "Connection: upgrade\r\nUpgrade: websocket\r\n\r\n";

async fn list(router: &Router, service: &str, job: Option<SocketAddr>) {
    let backends = Vec::from_iter(job.map(|addr| instance(addr, &format!("job-{}", addr.port()))));
    let count = backends.len();
    router.sources.set(service, Instances { backends, leader: None });
    router.backends(count).await;
}

/// Serves the route with a job that has crashed and is still listed.
async fn crash(router: &Router, route: Route) -> socket2::Socket {
    let ((addr, socket), service) = (dead_addr(), route.service.clone());
    router.sources.replaces_jobs.store(true, Ordering::SeqCst);
    router.serve(&[route]).await;
    list(router, &service, Some(addr)).await;
    socket
}

async fn is_refused_at_once(router: &Router) -> bool {
    let answer = get_host(router.http(), "h", "/").await;
    (answer.status, answer.header("retry-after")) == (503, None)
}

#[tokio::test]
async fn requests_uploads_and_websockets_wait_for_the_next_job() {
    let router = Router::start().await;
    let _socket = crash(&router, http_route(1, "h", "web")).await;
    let mut get = send(router.http(), GET).await;
    reported(router.api(), "the refused request", |web| web.waiting == 1).await;
    list(&router, "web", None).await;
    let upload = "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 4\r\n\r\nbody";
    let mut post = send(router.http(), upload).await;
    let mut socket = send(router.http(), &format!("GET / HTTP/1.1\r\nHost: h\r\n{UPGRADE}")).await;
    reported(router.api(), "all to wait", |web| web.waiting == 3 && !web.sleeps).await;
    let next = Backend::answering(|head, body| match head.header("upgrade") {
        Some(_) => format!("HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}"),
        None => ok(&String::from_utf8_lossy(body)),
    })
    .await;
    list(&router, "web", Some(next.addr)).await;
    assert_eq!(get.answer().await.status, 200);
    assert_eq!(post.answer().await.text(), "body");
    assert_eq!(socket.answer().await.status, 101);
}

#[tokio::test]
async fn a_tcp_connection_waits_for_the_next_job() {
    let (router, port) = (Router::start().await, free_port().await);
    let _socket = crash(&router, stored(1, Route::tcp(port, "web"))).await;
    let addr = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port);
    eventually("the port to open", || async { TcpStream::connect(addr).await.is_ok() }).await;
    list(&router, "web", None).await;
    let mut client = send(addr, GET).await;
    reported(router.api(), "the connection", |web| web.waiting == 1).await;
    let next = Backend::named("next").await;
    list(&router, "web", Some(next.addr)).await;
    assert_eq!(client.answer().await.text(), "next");
}

#[tokio::test]
async fn the_wait_ends_when_no_job_is_expected() {
    let router = Router::start().await;
    let _socket = crash(&router, http_route(1, "h", "web")).await;
    list(&router, "web", None).await;
    let mut client = send(router.http(), GET).await;
    reported(router.api(), "the request", |web| web.waiting == 1).await;
    router.sources.replaces_jobs.store(false, Ordering::SeqCst);
    let answer = client.answer().await;
    assert_eq!((answer.status, answer.header("retry-after")), (503, None));
    // The controller is not queried again until the service has had another job.
    router.sources.replaces_jobs.store(true, Ordering::SeqCst);
    assert!(is_refused_at_once(&router).await);
    list(&router, "web", Some(dead_addr().0)).await;
    list(&router, "web", None).await;
    let mut next = send(router.http(), GET).await;
    reported(router.api(), "the next request", |web| web.waiting == 1).await;
    router.sources.set_routes(&[]);
    let answer = next.answer().await;
    assert_eq!((answer.status, answer.header("retry-after")), (503, None), "its app is deleted");
}

#[tokio::test]
async fn nothing_waits_without_a_job_in_a_long_outage_or_for_the_platform() {
    let limit = Duration::from_millis(200);
    let router = Router::start_with(|config| config.limits.wake_timeout = limit).await;
    router.sources.replaces_jobs.store(true, Ordering::SeqCst);
    router.route_to(http_route(1, "h", "web"), &[]).await;
    assert!(is_refused_at_once(&router).await, "it never had a job");
    let _socket = crash(&router, http_route(1, "h", "web")).await;
    assert!(!is_refused_at_once(&router).await);
    assert!(is_refused_at_once(&router).await, "the first request has used up the time");

    let router = Router::start().await;
    let _socket = crash(&router, http_route(1, "h", "controller")).await;
    assert!(is_refused_at_once(&router).await);
}
