//! Router lines on their way to the host, and the headers of distributed tracing.

use std::sync::Arc;

use axum::routing::post;
use host_api::{PlatformLine, PlatformSource};
use kit_http::{ApiError, Json};
use kit_tasks::Tasks;
use parking_lot::Mutex;
use router_api::Route;
use tokio::sync::watch;

use crate::support::*;

const APP: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Accepting,
    Hanging,
    DiskFull,
}

/// A router whose host records the lines that it accepts.
struct Setup {
    router: Router,
    mode: watch::Sender<Mode>,
    lines: Arc<Mutex<Vec<PlatformLine>>>,
    refused: Arc<Mutex<usize>>,
    _host: Tasks,
}

impl Setup {
    async fn start() -> Self {
        let (mode, modes) = watch::channel(Mode::Accepting);
        let (lines, refused) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Mutex::new(0)));
        let (kept, counted) = (lines.clone(), refused.clone());
        let append = move |Json(batch): Json<Vec<PlatformLine>>| async move {
            let mut modes = modes;
            let mode = *modes.wait_for(|mode| *mode != Mode::Hanging).await.unwrap();
            if mode == Mode::Accepting {
                kept.lock().extend(batch);
                return Ok("{}");
            }
            *counted.lock() += 1;
            Err(ApiError::service_unavailable(""))
        };
        let tasks = Tasks::root("host");
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let api = axum::Router::new().route("/host/logs", post(append));
        let addr = kit_http::serve(&tasks, listener, api).unwrap().addr();
        let host = kit_http::Client::new(&format!("http://{addr}")).unwrap();
        let router = Router::start_on(Some(host), |_| {}).await;
        Self { router, mode, lines, refused, _host: tasks }
    }

    /// The first line that contains the text.
    async fn line(&self, text: &str) -> PlatformLine {
        let find = || self.lines.lock().iter().find(|line| line.text.contains(text)).cloned();
        eventually(text, || async { find().is_some() }).await;
        find().unwrap()
    }

    /// The number of requests that have a line, and of those that were reported as dropped.
    fn counts(&self) -> (usize, usize) {
        let lines = self.lines.lock();
        let dropped = lines.iter().filter_map(|line| line.text.split_once(" dropped="));
        let dropped = dropped.map(|(_, count)| count.parse::<usize>().unwrap()).sum();
        (lines.iter().filter(|line| line.text.contains(" status=")).count(), dropped)
    }
}

fn logged(number: u32, domain: &str, service: &str) -> Route {
    let parent_ref = format!("controller/apps/{APP}");
    Route { parent_ref, router_log: true, ..http_route(number, domain, service) }
}

#[tokio::test]
async fn each_request_has_one_line_without_its_query() {
    let setup = Setup::start().await;
    let (router, backend) = (&setup.router, Backend::named("x").await);
    let (blocked, _free) = Backend::blocked("").await;
    router.sources.set_addrs("web", &[backend.addr]);
    router.sources.set_addrs("slow", &[blocked.addr]);
    router.sources.set_addrs("empty", &[]);
    router
        .serve(&[
            Route { log_requests: Some(true), ..logged(1, "*.on", "web") },
            Route { router_log: false, ..logged(2, "off", "web") },
            logged(3, "empty", "empty"),
            logged(4, "slow", "slow"),
        ])
        .await;
    router.backends(2).await;
    assert_eq!(get_host(router.http(), "off", "/").await.status, 200);

    let id = "0123456789-0123456789";
    let request = format!(
        "GET /a\"b\\?token=secret HTTP/1.1\r\nHost: x status=1.on\r\nX-Request-Id: {id}\r\n\r\n"
    );
    assert_eq!(Connection::open(router.http()).await.ask(&request).await.status, 200);
    let line = setup.line(id).await;
    let (text, duration) = line.text.split_once(" duration=").unwrap();
    let want = r#"at=info method=GET path="/a\"b\\" host="x status=1.on""#;
    assert_eq!(text, format!("{want} request_id={id} status=200"));
    assert!(duration.strip_suffix("ms").unwrap().parse::<u64>().is_ok(), "{duration}");
    assert_eq!((line.app.as_str(), line.source), (APP, PlatformSource::Router));

    assert_eq!(get_host(router.http(), "empty", "/x").await.status, 503);
    let line = setup.line("status=503").await;
    let want = r#"at=error desc="no job of empty is up" method=GET path="/x" host=empty "#;
    assert!(line.text.starts_with(want) && line.source == PlatformSource::RouterError, "{line:?}");

    let mut impatient = Connection::open(router.http()).await;
    impatient.write(b"GET / HTTP/1.1\r\nHost: slow\r\n\r\n").await.unwrap();
    eventually("the request to arrive", || async { blocked.connections() > 0 }).await;
    drop(impatient);
    assert!(setup.line("host=slow").await.text.contains(" status=499 "));
    assert_eq!(setup.lines.lock().len(), 3, "{:?}", setup.lines);
}

#[tokio::test]
async fn requests_never_wait_for_the_host_and_dropped_lines_are_counted() {
    let setup = Setup::start().await;
    let (router, backend) = (&setup.router, Backend::named("x").await);
    router.route_to(logged(1, "h", "web"), &[backend.addr]).await;
    let request = format!("GET /{} HTTP/1.1\r\nHost: h\r\n\r\n", "&".repeat(2000));
    let mut connection = Connection::open(router.http()).await;

    setup.mode.send_replace(Mode::Hanging);
    for _ in 0..300 {
        assert_eq!(connection.ask(&request).await.status, 200);
    }
    setup.mode.send_replace(Mode::Accepting);
    let total = || setup.counts().0 + setup.counts().1;
    // On a very slow machine, a batch times out: it counts as dropped, but can still arrive.
    eventually("all requests to be accounted for", || async { total() >= 300 }).await;
    let (_, dropped) = setup.counts();
    assert!(dropped > 0 && dropped <= 300, "{dropped}");

    setup.mode.send_replace(Mode::DiskFull);
    assert_eq!(connection.ask(&request).await.status, 200);
    eventually("the report to fail too", || async { *setup.refused.lock() >= 2 }).await;
    setup.mode.send_replace(Mode::Accepting);
    eventually("the report", || async { setup.counts().1 > dropped }).await;
}

#[tokio::test]
async fn trace_context_is_forwarded_unchanged_and_never_invented() {
    let (router, backend) = (Router::start().await, Backend::echo().await);
    router.route_to(http_route(1, "h", "web"), &[backend.addr]).await;
    let headers = [
        "traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01\r\n",
        "tracestate: a=1, b=2\r\ntracestate: c=3\r\n",
    ];
    for upgrade in ["", "Connection: upgrade\r\nUpgrade: websocket\r\n"] {
        let request = format!("GET / HTTP/1.1\r\nHost: h\r\n{upgrade}{}\r\n", headers.concat());
        let response = Connection::open(router.http()).await.ask(&request).await;
        let received = response.text().to_lowercase();
        assert!(headers.iter().all(|header| received.contains(header)), "{received}");
    }
    let response = get_host(router.http(), "h", "/").await;
    assert!(!response.text().to_lowercase().contains("trace"), "{}", response.text());
}
