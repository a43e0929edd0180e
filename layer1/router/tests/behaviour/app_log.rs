//! Access logs and error messages in the apps' logs.

use std::sync::Arc;

use axum::routing::post;
use host_api::PlatformLine;
use kit_http::Json;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use router_api::Route;

use crate::support::*;

const APP: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";

/// A mock host, and the text of the lines that it has received.
pub(crate) async fn host(tasks: &Tasks) -> (kit_http::Client, Arc<Mutex<String>>) {
    let text = Arc::new(Mutex::new(String::new()));
    let kept = text.clone();
    let append = move |Json(lines): Json<Vec<PlatformLine>>| async move {
        kept.lock().extend(lines.iter().map(|line| format!("{} {}\n", line.app, line.text)));
        "{}"
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let api = axum::Router::new().route("/host/logs", post(append));
    let addr = kit_http::serve(tasks, listener, api).unwrap().addr();
    (kit_http::Client::new(&format!("http://{addr}")).unwrap(), text)
}

fn route_of_app(number: u32, domain: &str, service: &str) -> Route {
    let parent_ref = format!("controller/apps/{APP}");
    Route { parent_ref, ..http_route(number, domain, service) }
}

#[tokio::test]
async fn the_apps_log_has_router_errors_and_optionally_requests() {
    let tasks = Tasks::root("host");
    let (host, log) = host(&tasks).await;
    let router = Router::start_on(Some(host), |_| {}).await;
    let backend = Backend::named("x").await;
    let closing =
        Backend::script(|mut connection| async move { drop(connection.read_request().await) })
            .await;
    let (dead, _socket) = dead_addr();
    for (service, addr) in [("web", backend.addr), ("closes", closing.addr), ("dead", dead)] {
        router.sources.set_addrs(service, &[addr]);
    }
    router
        .serve(&[
            Route { log_requests: Some(true), ..route_of_app(1, "told", "web") },
            route_of_app(2, "quiet", "web"),
            route_of_app(3, "closes", "closes"),
            route_of_app(4, "dead", "dead"),
            route_of_app(5, "empty", "empty"),
        ])
        .await;
    router.backends(3).await;
    eventually("a request's line", || async {
        assert_eq!(get_host(router.http(), "told", "/a/b?token=secret").await.status, 200);
        log.lock().contains(" 200 GET /a/b duration=")
    })
    .await;
    assert_eq!(get_host(router.http(), "quiet", "/quiet").await.status, 200);
    for (host, want) in [
        ("closes", "closed the connection without a response; request_id="),
        ("dead", "no job of dead accepts connections; the job at "),
        ("empty", "503 GET /x: no job of empty is up; request_id="),
    ] {
        let mut connection = Connection::open(router.http()).await;
        let request = format!("GET /x HTTP/1.1\r\nHost: {host}\r\nAccept: text/html,*/*\r\n\r\n");
        let answer = connection.ask(&request).await;
        assert_eq!(answer.status, 503);
        let id = answer.header("x-request-id").unwrap();
        let page = answer.text();
        assert!(page.contains(&id), "{page}");
        assert!(
            ![host, "job", "127.0.0.1"].iter().any(|name| page.replace(&id, "").contains(name)),
            "{page}"
        );
        eventually(want, || async {
            let log = log.lock();
            log.contains(want) && log.contains(&format!("request_id={id}"))
        })
        .await;
    }
    router.sources.set_addrs("web", &[]);
    router.backends(2).await;
    let mut ids = Vec::new();
    for _ in 0..3 {
        ids.push(get_host(router.http(), "told", "/").await.header("x-request-id").unwrap());
    }
    eventually("every failure of a logged route", || async {
        ids.iter().all(|id| log.lock().contains(&format!("is up; request_id={id}")))
    })
    .await;
    let log = log.lock();
    assert!(log.lines().all(|line| line.starts_with(APP)), "{log}");
    assert!(!log.contains("secret") && !log.contains("/quiet"), "{log}");
}

#[tokio::test]
async fn a_browser_gets_a_page_if_no_route_matches() {
    let router = Router::start().await;
    let mut connection = Connection::open(router.http()).await;
    let answer =
        connection.ask("GET / HTTP/1.1\r\nHost: no.<b>\r\nAccept: text/html\r\n\r\n").await;
    assert_eq!(answer.status, 404);
    assert!(answer.text().contains("no application at no.&lt;b&gt;"), "{}", answer.text());
}

#[tokio::test]
async fn an_invalid_response_is_logged_with_its_cause() {
    let tasks = Tasks::root("host");
    let (host, log) = host(&tasks).await;
    let router = Router::start_on(Some(host), |_| {}).await;
    let backend = Backend::answering(|head, _| match head.first_line().split(' ').nth(1) {
        Some("/large") => format!("HTTP/1.1 200 OK\r\nX: {}\r\n\r\n", "x".repeat(70_000)),
        Some("/many") => format!("HTTP/1.1 200 OK\r\n{}\r\n", "X: y\r\n".repeat(1100)),
        _ => "SSH-2.0-OpenSSH\r\n".to_owned(),
    })
    .await;
    router.route_to(route_of_app(1, "h", "web"), &[backend.addr]).await;
    let too_large = "sent response headers that exceed the limit of 64 KiB or 1024 lines";
    for (path, want) in
        [("/large", too_large), ("/many", too_large), ("/ssh", "sent an invalid HTTP response: ")]
    {
        let want = format!("503 GET {path}: the job at {} {want}", backend.addr);
        eventually(&want, || async {
            assert_eq!(get_host(router.http(), "h", path).await.status, 503);
            log.lock().contains(&want)
        })
        .await;
    }
}
