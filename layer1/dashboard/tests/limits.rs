//! The limits of the whole server, against a fake controller.
//!
//! This is a separate program because it measures the peak memory of its process.
#![expect(clippy::unwrap_used, reason = "tests may panic, their helpers too")]
#![expect(clippy::print_stdout, reason = "the tests print their measurements")]

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use kit_http::{ApiError, sse};
use kit_tasks::Tasks;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// The memory limit of the dashboard's job.
const MEMORY_LIMIT: u64 = 512 << 20;
const DEADLINE: Duration = Duration::from_secs(30);
const NEVER: Duration = Duration::from_secs(3600);
const IMPORT: &str = "/apps/shop/environment/import";

/// Sessions are named `USER.NUMBER`. The users `admin` and `viewer` have those roles, and all others are deployers.
async fn controller(request: Request) -> Response {
    let (head, body) = request.into_parts();
    drop(axum::body::to_bytes(body, 1 << 20).await);
    let credential = head.headers.get("authorization").and_then(|value| value.to_str().ok());
    let session = credential.and_then(|it| it.strip_prefix("Bearer ")?.split_once('.'));
    let time = "2026-01-01T00:00:00Z";
    let value = match (head.uri.path(), session.map(|(user, _)| user)) {
        ("/login", _) => {
            let token = json!({"id": "1", "name": "a", "session": true, "created_at": time});
            json!({"token": token, "secret": "new.1"})
        }
        (_, None) => return ApiError::unauthorized("invalid credentials").into_response(),
        ("/events", _) => return sse::response(futures_util::stream::pending::<sse::Event>()),
        ("/whoami", Some(name)) => {
            let user = json!({
                "id": name, "email": name, "verified": true, "invited_by": "", "grants": [], "created_at": time,
            });
            json!({"kind": "session", "name": name, "cluster_admin": name == "admin", "user": user})
        }
        ("/apps/shop", _) => json!({"name": "shop"}),
        ("/apps/shop/role", Some("viewer")) => json!({"role": "viewer"}),
        ("/apps/shop/role", _) => json!({"role": "deployer"}),
        ("/apps/shop/release", _) => json!({}),
        _ => json!([]),
    };
    Json(value).into_response()
}

/// Every path of the router. Axum lists them only in its debug output.
fn paths() -> Vec<String> {
    let table = dashboard::internals::route_table();
    let patterns = table.split('"').filter(|text| text.starts_with('/') && !text.contains('*'));
    let paths = patterns.map(|path| path.replace("{app}", "shop").replace(['{', '}'], ""));
    let paths: BTreeSet<_> = paths.collect();
    assert!(paths.len() > 100 && paths.contains(IMPORT), "{paths:?}");
    paths.into_iter().collect()
}

#[derive(Clone)]
struct Visitor {
    dashboard: SocketAddr,
    address: String,
    cookie: String,
}

/// A response up to the end of its head. Its request stays open until this is dropped.
struct Open {
    status: u16,
    head: String,
    stream: TcpStream,
}

impl Open {
    async fn text(mut self) -> String {
        self.stream.read_to_string(&mut self.head).await.unwrap();
        self.head
    }
}

impl Visitor {
    /// Starts a dashboard, and returns a visitor without a session.
    async fn start(tasks: &Tasks, form_timeout: Duration) -> Self {
        kit_tls::install_provider();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let fake = kit_http::serve(tasks, listener, Router::new().fallback(controller)).unwrap();
        let url = |name: &str| (name == "DASHBOARD_URL").then(|| "https://d.test".to_owned());
        let config = dashboard::Config {
            listen: "127.0.0.1:0".parse().unwrap(),
            controller_url: format!("http://{}", fake.addr()),
            form_timeout,
            ..dashboard::Config::from_env(url).unwrap()
        };
        let dashboard = dashboard::start(config, tasks).await.unwrap().addr();
        Self { dashboard, address: "192.0.2.1".to_owned(), cookie: String::new() }
    }

    fn at(&self, address: &str) -> Self {
        Self { address: address.to_owned(), ..self.clone() }
    }

    /// Each number is another session, at another address.
    fn user(&self, name: &str, number: usize) -> Self {
        let cookie = format!("__Host-session={name}.{number}");
        Self { cookie, ..self.at(&format!("2001:db8:{number:x}::1")) }
    }

    async fn open(&self, line: &str, headers: &str, body: &str) -> Open {
        let Self { dashboard, address, cookie } = self;
        let request = format!(
            "{line} HTTP/1.1\r\nHost: d.test\r\nOrigin: https://d.test\r\nX-Forwarded-For: {address}\r\n\
             Cookie: {cookie}\r\n{headers}\r\n\r\n{body}"
        );
        let mut stream = TcpStream::connect(dashboard).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            let byte = tokio::time::timeout(DEADLINE, stream.read_u8()).await.expect(line);
            head.push(byte.unwrap().into());
        }
        Open { status: head[9..12].parse().unwrap(), head, stream }
    }

    /// Sends all of a body but its last byte, if the server asks for it with status 100.
    async fn stall(&self, path: &str, size: usize) -> Open {
        let headers =
            format!("Connection: close\r\nExpect: 100-continue\r\nContent-Length: {size}");
        let mut open = self.open(&format!("POST {path}"), &headers, "").await;
        if open.status == 100 {
            open.stream.write_all(&vec![b'a'; size - 1]).await.unwrap();
        }
        open
    }

    async fn post(&self, path: &str, fields: &[(&str, &str)]) -> Open {
        let cookie = [(http::header::COOKIE, self.cookie.parse().unwrap())];
        let token = dashboard::internals::security::form_token(&cookie.into_iter().collect());
        let fields = serde_urlencoded::to_string(fields).unwrap();
        let body = format!("_token={token}&_page=/apps/shop/environment&{fields}");
        let headers = format!("Connection: close\r\nContent-Length: {}", body.len());
        self.open(&format!("POST {path}"), &headers, &body).await
    }

    async fn assert_others_are_served(&self) {
        let page =
            self.user("other", 0).open("GET /apps/shop/environment", "Accept: */*", "").await;
        let login = self.at("192.0.2.2").post("/login", &[("email", "a"), ("password", "b")]).await;
        assert_eq!((page.status, login.status), (200, 303));
        // This process also contains the clients and the controller.
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let peak = status.split("VmHWM:").nth(1).and_then(|rest| rest.split_whitespace().next());
        let peak = peak.unwrap().parse::<u64>().unwrap() << 10;
        println!("peak memory: {} MiB", peak >> 20);
        assert!(peak < MEMORY_LIMIT / 2, "{peak} bytes");
    }
}

async fn assert_refused(response: Open, status: u16, limit: &str) {
    assert_eq!(response.status, status, "{}", response.head);
    assert_eq!(response.head.contains("retry-after"), status == 429);
    let text = response.text().await;
    assert!(text.contains(limit), "no {limit:?} in {text}");
}

#[tokio::test]
async fn every_form_has_a_size_limit_and_a_time_limit() {
    let tasks = Tasks::root("test");
    let stranger = Visitor::start(&tasks, Duration::from_millis(1)).await;
    let viewer = stranger.user("viewer", 1);
    for path in paths() {
        for (visitor, limit) in [(&stranger, "16 KiB"), (&viewer, " KiB")] {
            assert_refused(visitor.stall(&path, (1 << 20) + 1).await, 413, limit).await;
            let slow = visitor.open(&format!("POST {path}"), "Content-Length: 9", "a").await;
            assert_refused(slow, 408, "within").await;
        }
    }
    assert_refused(viewer.stall("/teams", (64 << 10) + 1).await, 413, "64 KiB").await;
    assert_eq!(stranger.open("POST /hooks/1", "Content-Length: 9", "a").await.status, 504);
}

#[tokio::test]
async fn slow_forms_take_only_their_senders_share() {
    let tasks = Tasks::root("test");
    let stranger = Visitor::start(&tasks, NEVER).await;
    let (mut anonymous, mut of_viewer) = (Vec::new(), Vec::new());
    for (number, path) in paths().iter().enumerate() {
        let viewer = stranger.user("viewer", number);
        for (visitor, held, size, limit) in [
            (&stranger, &mut anonymous, 16 << 10, "16 per address"),
            (&viewer, &mut of_viewer, 64 << 10, " per user"),
        ] {
            match visitor.stall(path, size).await {
                open if open.status == 100 => held.push(open),
                refusal => assert_refused(refusal, 429, limit).await,
            }
        }
    }
    assert_eq!((anonymous.len(), of_viewer.len()), (16, 32));
    stranger.assert_others_are_served().await;

    // Neither a missing length nor the header of uploads avoids the limits.
    let (other, text) = (stranger.at("192.0.2.3"), "a".repeat((16 << 10) + 1));
    let chunked =
        other.open("POST /login", "Transfer-Encoding: chunked", &format!("4001\r\n{text}")).await;
    assert_eq!(chunked.status, 413);
    assert_eq!(other.open("POST /login", &format!("Upload-Fields: {text}"), "").await.status, 413);
    assert_eq!(other.open(&format!("GET /login?next={text}"), "Accept: */*", "").await.status, 414);
}

#[tokio::test]
async fn a_few_addresses_cannot_fill_the_pools_of_strangers() {
    let tasks = Tasks::root("test");
    let stranger = Visitor::start(&tasks, NEVER).await;
    for (path, addresses, share) in [("/login", 16, 16), ("/hooks/1", 4, 32)] {
        let mut held = Vec::new();
        for address in 0..addresses {
            let attacker = stranger.at(&format!("198.51.100.{address}"));
            for _ in 0..share {
                held.extend(Some(attacker.stall(path, 9).await).filter(|open| open.status == 100));
            }
        }
        assert_eq!(stranger.stall(path, 9).await.status, 100, "{path}");
    }
}

#[tokio::test]
async fn large_forms_have_a_budget_with_a_reserve_for_admins() {
    let tasks = Tasks::root("test");
    let (stranger, mut held) = (Visitor::start(&tasks, NEVER).await, Vec::new());
    for user in 0..8 {
        let user = |session| stranger.user(&format!("user{user}"), session);
        for session in 0..4 {
            held.push(user(session).stall(IMPORT, 1 << 20).await);
        }
        assert_refused(user(5).stall(IMPORT, 1 << 20).await, 429, "4096 per user").await;
    }
    let late = stranger.user("late", 1);
    assert_refused(late.stall(IMPORT, 1 << 20).await, 429, "32768 in total").await;
    held.push(stranger.user("admin", 1).stall(IMPORT, 1 << 20).await);
    assert!(held.iter().all(|open| open.status == 100));
    stranger.assert_others_are_served().await;

    drop(held);
    let freed = async { while late.stall(IMPORT, 9).await.status != 100 {} };
    tokio::time::timeout(DEADLINE, freed).await.unwrap();
}

#[tokio::test]
async fn streams_terminals_and_webhooks_have_shares() {
    let tasks = Tasks::root("test");
    let (stranger, mut held) = (Visitor::start(&tasks, NEVER).await, Vec::new());
    let websocket = "Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: a";
    for (line, headers, share, status) in [
        ("GET /events", "Accept: */*", 32, 200),
        ("GET /apps/shop/terminal/socket", websocket, 16, 101),
    ] {
        let open = async |name, number| stranger.user(name, number).open(line, headers, "").await;
        for session in 0..share {
            held.push(open("greedy", session).await);
            assert_eq!(held.last().unwrap().status, status, "{line}");
        }
        assert_eq!(open("greedy", share).await.status, 429, "{line}");
        assert_eq!(open("other", 0).await.status, status, "{line}");
    }
    for host in 0..32 {
        held.push(stranger.at(&format!("2001:db8::{host}")).stall("/hooks/1", 9).await);
        assert_eq!(held.last().unwrap().status, 100);
    }
    let refusal = stranger.at("2001:db8::ffff").stall("/hooks/1", 9).await;
    assert_refused(refusal, 429, "32 per address").await;
    assert_eq!(stranger.stall("/hooks/1", 9).await.status, 100);
    stranger.assert_others_are_served().await;
}

#[tokio::test]
async fn an_import_needs_a_deployer_and_is_counted_first() {
    let tasks = Tasks::root("test");
    let stranger = Visitor::start(&tasks, NEVER).await;
    let import = async |user, count: usize| {
        let file: String = (0..count).map(|number| format!("A{number:x}=\n")).collect();
        let (fields, start) =
            ([("draft", r#"{"base":"","edits":[]}"#), ("file", &file)], Instant::now());
        let response = stranger.user(user, 1).post(IMPORT, &fields).await;
        println!("{count} variables: status {} after {:?}", response.status, start.elapsed());
        response
    };
    assert_refused(import("viewer", 1).await, 403, "deployer").await;
    for count in [100, 1000] {
        assert!(
            import("ann", count).await.text().await.contains(&format!("{count} changes to deploy"))
        );
    }
    assert_refused(import("ann", 20_000).await, 413, "1000 variables").await;
    assert_refused(import("ann", 80_000).await, 413, "256 KiB").await;

    // A form that fails shows its page again, with the draft that it contained.
    for (user, count, is_shown) in [("ann", 2, true), ("ann", 1001, false), ("viewer", 2, false)] {
        let edits: Vec<_> = (0..count).map(|n| json!([{"name": format!("A{n}")}, "1"])).collect();
        let draft = json!({"base": "", "edits": edits}).to_string();
        let page = stranger.user(user, 1).post(IMPORT, &[("draft", &draft)]).await.text().await;
        assert_eq!(page.contains("changes to deploy"), is_shown, "{user} {count}");
    }
}
