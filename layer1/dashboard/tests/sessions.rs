//! Sessions, request checks and outages, against a fake controller that records what it receives.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::response::IntoResponse as _;
use http::StatusCode;
use kit_http::ApiError;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

const ORIGIN: &str = "Origin: https://dashboard.example.com";
const SESSION: &str = "Cookie: other=\u{fc}; __Host-session=flynn_secret";

struct World {
    dashboard: std::net::SocketAddr,
    controller: Tasks,
    /// The path, credential and forwarded address of each request to the controller.
    requests: Arc<Mutex<Vec<String>>>,
    _tasks: Tasks,
}

impl World {
    async fn start() -> anyhow::Result<Self> {
        kit_tls::install_provider();
        let (tasks, requests) = (Tasks::root("test"), Arc::new(Mutex::new(Vec::new())));
        let recorded = requests.clone();
        let router = Router::new().fallback(async move |request: Request| {
            let (head, body) = request.into_parts();
            let header = |name| head.headers.get(name).and_then(|v| v.to_str().ok()).unwrap_or("-");
            let (path, credential) = (head.uri.path(), header("authorization"));
            // This is a controller without single sign-on, which every rendering of the login page queries.
            if path == "/login/methods" {
                return StatusCode::NOT_FOUND.into_response();
            }
            recorded.lock().push(format!("{path} {credential} {}", header("x-forwarded-for")));
            let body = axum::body::to_bytes(body, 4096).await.unwrap_or_default();
            let time = "2026-01-01T00:00:00Z";
            let token =
                json!({"id": "1", "name": "dashboard", "session": true, "created_at": time});
            if credential == "Bearer flynn_user" {
                return axum::Json(account_response(path, &token)).into_response();
            }
            match path {
                "/login" if header("x-forwarded-proto") == "http" => {
                    ApiError::forbidden("use https").into_response()
                }
                "/login" if String::from_utf8_lossy(&body).contains("\" right \"") => {
                    axum::Json(json!({"token": token, "secret": "flynn_secret"})).into_response()
                }
                "/logout" => StatusCode::OK.into_response(),
                "/whoami" if credential == "Bearer flynn_valid" => {
                    axum::Json(json!({"kind": "session", "name": "a", "cluster_admin": false}))
                        .into_response()
                }
                _ => ApiError::unauthorized("invalid credentials").into_response(),
            }
        });
        let controller = kit_http::serve(&tasks, TcpListener::bind("127.0.0.1:0").await?, router)?;
        let mut config = dashboard::Config::from_env(|name| {
            (name == "DASHBOARD_URL").then(|| "https://dashboard.example.com".to_owned())
        })?;
        config.listen = "127.0.0.1:0".parse()?;
        config.controller_url = format!("http://{}", controller.addr());
        let dashboard = dashboard::start(config, &tasks).await?.addr();
        Ok(Self { dashboard, controller: controller.tasks, requests, _tasks: tasks })
    }

    /// Returns the whole response.
    async fn send(&self, line: &str, headers: &[&str], body: &str) -> anyhow::Result<String> {
        let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
        let length = body.len();
        let request = format!(
            "{line} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n{body}"
        );
        let mut stream = TcpStream::connect(self.dashboard).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut response = Vec::new();
        // A server that refuses a body without reading it resets the connection after its response.
        match stream.read_to_end(&mut response).await {
            Err(error) if response.is_empty() => Err(error.into()),
            Ok(_) | Err(_) => Ok(String::from_utf8(response)?),
        }
    }

    /// The hidden field that forms contain for a visitor with these headers.
    async fn token(&self, headers: &[&str]) -> anyhow::Result<String> {
        let page = self.send("GET /login", headers, "").await?;
        let (_, rest) = page.split_once("name=\"_token\" value=\"").unwrap_or_default();
        Ok(format!("_token={}", rest.split('"').next().unwrap_or_default()))
    }
}

/// The responses for a user who has a second factor, a token, an SSH key and an invitation.
fn account_response(path: &str, session: &serde_json::Value) -> serde_json::Value {
    let (at, email) = (&session["created_at"], "dev@example.com");
    match path {
        "/whoami" => {
            json!({"kind": "session", "name": email, "cluster_admin": false, "token": session,
            "user": {"id": "u", "email": email, "verified": true, "invited_by": "", "totp": true,
                "recovery_codes": 2, "grants": [], "created_at": at}})
        }
        "/account/password" | "/account/credentials" => json!({
            "tokens": [{"id": "2", "name": "deploy-ci", "session": false, "created_at": at}],
            "ssh_keys": [{"id": "3", "user": email, "key": "", "fingerprint": "", "comment": "<laptop>",
                "created_at": at}],
            "invitations": [{"id": "4", "email": "guest@example.com", "team": "shop", "role": "admin",
                "invited_by": email, "created_at": at, "expires_at": at}],
        }),
        "/account/totp/confirm" | "/account/totp/recovery-codes" => {
            json!({"recovery_codes": ["first-code", "second-code"]})
        }
        _ => json!([]),
    }
}

#[track_caller]
fn assert_contains(response: &str, parts: &[&str]) {
    for part in parts {
        assert!(response.contains(part), "no {part:?} in {response}");
    }
}

#[tokio::test]
async fn a_login_keeps_its_input_and_sets_a_host_cookie() {
    let world = World::start().await.unwrap();
    let response = world.send("GET /apps/shop/events?a=b", &[], "").await.unwrap();
    assert_contains(&response, &["303", "location: /login?next=%2Fapps%2Fshop%2Fevents%3Fa%3Db"]);

    let form = format!("{}&_page=/login&email=%22%3E%3Cb%3E", world.token(&[]).await.unwrap());
    let wrong = format!("{form}&password=hunter2");
    let response = world.send("POST /login", &[ORIGIN], &wrong).await.unwrap();
    assert_contains(&response, &["422", "is incorrect", "value=\"&#34;&#62;&#60;b&#62;\""]);
    assert_contains(&response, &["script-src 'self';", "frame-ancestors 'none'", "no-store"]);
    assert!(!response.contains("hunter2") && !response.contains("set-cookie"), "{response}");

    let right = format!("{form}&password=+right+&next=//example.com");
    let headers = [ORIGIN, "X-Forwarded-For: 192.0.2.1"];
    let response = world.send("POST /login", &headers, &right).await.unwrap();
    let cookie = "__Host-session=flynn_secret; Max-Age=2592000; Path=/; Secure; HttpOnly";
    assert_contains(&response, &["303", "location: /\r\n", cookie]);
    assert_eq!(*world.requests.lock(), ["/login - unknown", "/login - 192.0.2.1"]);
}

#[tokio::test]
async fn only_the_dashboards_own_forms_reach_the_controller() {
    let world = World::start().await.unwrap();
    let (token, anonymous) =
        (world.token(&[SESSION]).await.unwrap(), world.token(&[]).await.unwrap());
    for (line, header, body) in [
        ("POST /logout", "Accept: */*", token.as_str()),
        ("POST /logout", "Origin: null", &token),
        ("POST /logout", "Origin: https://shop.example.com", &token),
        ("POST /logout", "Origin: http://dashboard.example.com", &token),
        ("POST /logout", "Origin: https://dashboard.example.com:8443", &token),
        ("POST /logout", ORIGIN, ""),
        ("POST /logout", ORIGIN, &anonymous),
        ("GET /events", "Sec-Fetch-Site: same-site", ""),
        ("GET /events", "Upgrade: websocket", ""),
    ] {
        let response = world.send(line, &[SESSION, header], body).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 403"), "{line} {header} {body}: {response}");
    }
    assert_contains(&world.send("GET /logout", &[SESSION], "").await.unwrap(), &["HTTP/1.1 404"]);
    let changes = || {
        let requests = world.requests.lock().clone();
        Vec::from_iter(requests.into_iter().filter(|line| !line.starts_with("/whoami ")))
    };
    assert_eq!(changes(), [""; 0]);

    let response = world.send("POST /logout", &[SESSION, ORIGIN], &token).await.unwrap();
    assert_contains(&response, &["303", "__Host-session=; Max-Age=0"]);
    assert_eq!(changes(), ["/logout Bearer flynn_secret unknown"]);
}

#[tokio::test]
async fn large_forms_need_a_valid_session() {
    const VALID: &str = "Cookie: __Host-session=flynn_valid";
    let world = World::start().await.unwrap();
    for (cookie, paths) in [("Accept: */*", ""), (SESSION, "/whoami"), (VALID, "/whoami /logout")] {
        let form = format!("{}&text=", world.token(&[cookie]).await.unwrap());
        world.requests.lock().clear();
        let form = format!("{form}{}", "a".repeat((16 << 10) + 1 - form.len()));
        let response = world.send("POST /logout", &[cookie, ORIGIN], &form).await.unwrap();
        assert_eq!(response.contains("__Host-session=;"), cookie == VALID, "{response}");
        let requests = std::mem::take(&mut *world.requests.lock());
        let got: Vec<_> = requests.iter().filter_map(|line| line.split(' ').next()).collect();
        assert_eq!(got.join(" "), paths);
    }
    let response = world.send("POST /login", &[ORIGIN], &"a&".repeat(200)).await.unwrap();
    assert_contains(&response, &["422", "too many fields"]);
}

#[tokio::test]
async fn an_outage_is_not_mistaken_for_an_expired_session() {
    let world = World::start().await.unwrap();
    let response = world.send("GET /events", &[SESSION, "HX-Request: true"], "").await.unwrap();
    assert_contains(&response, &["HTTP/1.1 401", "hx-redirect: /login"]);

    world.controller.clone().shutdown(std::time::Duration::from_secs(10)).await;
    let response = world.send("GET /events", &[SESSION], "").await.unwrap();
    assert_contains(&response, &["HTTP/1.1 503", "The controller is unavailable", "data-retry"]);
    assert_contains(&world.send("GET /.well-known/status", &[], "").await.unwrap(), &["200 OK"]);
}

#[tokio::test]
async fn the_controller_learns_of_a_login_without_tls() {
    let world = World::start().await.unwrap();
    let form = format!("{}&_page=/login&email=a&password=+right+", world.token(&[]).await.unwrap());
    for (header, expected) in
        [("X-Forwarded-Proto: http", "use https"), ("X-Forwarded-Proto: https", "flynn_secret")]
    {
        assert_contains(
            &world.send("POST /login", &[ORIGIN, header], &form).await.unwrap(),
            &[expected],
        );
    }
}

#[tokio::test]
async fn the_security_page_offers_revocation_and_recovery_codes() {
    const USER: &str = "Cookie: __Host-session=flynn_user";
    let world = World::start().await.unwrap();
    let token = world.token(&[USER]).await.unwrap();
    let form = format!("{token}&_page=/account&password=a&totp=1&new_password=b&repeated=b");
    let post =
        async |path| world.send(&format!("POST {path}"), &[USER, ORIGIN], &form).await.unwrap();
    assert_contains(&post("/account/password").await, &["303", "review"]);
    let page = world.send("GET /account", &[USER], "").await.unwrap();
    assert_contains(&page, &["deploy-ci", "&#60;laptop&#62;", "admin of the team shop", "2 left"]);
    assert_contains(&page, &["action=\"/account/credentials/revoke\""]);
    assert_contains(&post("/account/credentials/revoke").await, &["303", "revoked"]);
    assert!(world.requests.lock().last().unwrap().starts_with("/account/credentials "));
    for path in ["/account/totp/confirm", "/account/totp/recovery-codes"] {
        assert_contains(&post(path).await, &["200 OK", "no-store", "first-code\nsecond-code"]);
    }
}
