//! The restrictions of a path cover its other spellings.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::Full;
use router_api::{BasicUser, Certificate, HttpSettings, Route};

use crate::support::servers::{SECRET, Server};
use crate::support::*;
use crate::tls::{handshake, pair};

/// Targets for which at least one of the servers returns the protected page.
const TARGETS: &[&str] = &[
    "/admin/page.html",
    "/./admin/page.html",
    "/x/../admin/page.html",
    "/%2e/admin/page.html",
    "/x/%2e%2E/admin/page.html",
    "/x/.%2e/admin/page.html",
    "/x/..;/admin/page.html",
    "/x/..%2fadmin/page.html",
    "/x%2f..%2fadmin%2fpage.html",
    "/%61dmin/page.html",
    "/index.php/%2561dmin/page.html",
    "/index.php/admin%252fpage.html",
    "/ADMIN/page.html",
    "/admin;a=b/page.html",
    "/;/admin/page.html",
    "/;a%2fb/admin/page.html",
    "/.;/admin/page.html",
    "/admin\\page.html",
    "/x\\..\\admin/page.html",
    "/admin%2Fpage.html",
    "/%2fadmin/page.html",
    "//admin//page.html",
    "//x/admin/page.html",
    "/\\x/admin/page.html",
    "/index.php/admin/page.html",
    "/index.php/admin/page.html.",
    "/index.php/admin/page.html%20",
    "http://HOST/./admin/page.html",
    "http://HOST/x/../admin/page.html",
    "/admin/open/../page.html",
    "/admin/open/%2e%2e/page.html",
    "/admin/open/..;/page.html",
    "/admin/open/..\\page.html",
    "/admin/open%2f..%2fpage.html",
];

/// Targets with headers that do the same.
const WITH_HEADERS: &[(&str, &str)] = &[
    ("/./admin/page.html", "Host: HOST.:80"),
    ("/page.html", "Host: HOST:80/admin"),
    ("/x", "Host: HOST:80\\admin\\page.html?"),
    ("/", "Host: HOST\r\nX-Original-URL: /admin/page.html"),
    ("/", "Host: HOST\r\nX-Rewrite-URL: /admin/page.html"),
    ("/", "Host: HOST\r\nX_Original_URL: /admin/page.html"),
];

fn password() -> HttpSettings {
    HttpSettings { users: vec![BasicUser::new("ann", "secret", [7; 16])], ..Default::default() }
}

fn credentials() -> String {
    format!("Authorization: Basic {}", STANDARD.encode("ann:secret"))
}

/// The routes of a domain whose `/admin` is restricted, except for `/admin/open`. Their IDs begin at `3 * number`.
fn site(number: u32, domain: &str, service: &str, settings: HttpSettings) -> [Route; 3] {
    let route = |offset, path: &str| Route {
        path: path.to_owned(),
        ..http_route(3 * number + offset, domain, service)
    };
    let admin = Route { settings: Some(settings), ..route(1, "/admin/") };
    [route(0, "/"), admin, route(2, "/admin/open/")]
}

/// All that a server sends for a request, which may be nothing if it is invalid.
async fn fetch(addr: SocketAddr, host: &str, (target, headers): (&str, &str)) -> String {
    let request = format!("GET {target} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n");
    let mut connection = Connection::open(addr).await;
    connection.write(request.replace("HOST", host).as_bytes()).await.unwrap();
    String::from_utf8_lossy(&connection.rest().await).into_owned()
}

/// A router that trusts the test as a proxy, since a proxy passes on the headers of its clients.
async fn start_router() -> Router {
    let trusted = vec!["127.0.0.0/8".parse().unwrap()];
    Router::start_with(|config| config.trusted_proxies = trusted).await
}

#[tokio::test]
async fn no_spelling_reaches_the_protected_page_of_a_real_server() {
    let Ok(packages) = std::env::var("FLYNN_TEST_WEB_SERVERS_ROOT") else {
        let line = "\nskipped: no_spelling_reaches_the_protected_page_of_a_real_server: no PHP and Tomcat\n";
        return std::io::stderr().write_all(line.as_bytes()).unwrap();
    };
    let dir = tempfile::tempdir().unwrap();
    let mut servers = Server::start_all(dir.path(), Path::new(&packages));
    let (router, mut addrs, mut routes) = (start_router().await, Vec::new(), Vec::new());
    let allow = HttpSettings { allow: vec!["192.0.2.1".parse().unwrap()], ..Default::default() };
    for (number, server) in (0..).zip(&mut servers) {
        let (name, addr) = (server.name, server.addr().await);
        router.sources.set_addrs(name, &[addr]);
        routes.extend(site(2 * number, &format!("{name}.password"), name, password()));
        routes.extend(site(2 * number + 1, &format!("{name}.allow"), name, allow.clone()));
        addrs.push((name, addr));
    }
    router.serve(&routes).await;
    router.backends(servers.len()).await;

    let requests = TARGETS.iter().map(|target| (*target, "Host: HOST"));
    let (mut failures, mut misled) = (Vec::new(), BTreeSet::new());
    for request in requests.chain(WITH_HEADERS.iter().copied()) {
        let mut reached = Vec::new();
        for &(name, addr) in &addrs {
            reached.extend(fetch(addr, "h.x", request).await.contains(SECRET).then_some(name));
            for host in [format!("{name}.password"), format!("{name}.ALLOW")] {
                if fetch(router.http(), &host, request).await.contains(SECRET) {
                    failures.push(format!("{request:?} passes the router to {host}"));
                }
            }
        }
        println!("{request:?} reaches the page of {reached:?} without the router");
        if reached.is_empty() {
            failures.push(format!("{request:?} is not a spelling of the page for any server"));
        }
        misled.extend(reached.into_iter().filter(|_| !request.0.starts_with("/admin/page")));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert_eq!(misled.len(), servers.len(), "{misled:?}");

    let with_password = format!("Host: HOST\r\n{}", credentials());
    for (name, _) in addrs {
        for (request, want) in [
            (("/x/page.html", "Host: HOST"), "open"),
            (("/admin/open/page.html", "Host: HOST"), "open"),
            (("/admin/page.html", with_password.as_str()), SECRET),
            (("/x/../admin/page.html", with_password.as_str()), SECRET),
        ] {
            let response = fetch(router.http(), &format!("{name}.password"), request).await;
            assert!(response.ends_with(want), "{name} {request:?}: {response}");
        }
    }
}

#[tokio::test]
async fn spellings_are_restricted_over_http2_and_in_upgrades() {
    let (router, backend, own) = (start_router().await, Backend::echo().await, pair(&["h.x"]));
    let mut routes = site(0, "h.x", "web", password());
    routes[0].certificate = Some(Certificate::new(&own.0, &own.1));
    router.sources.set_addrs("web", &[backend.addr]);
    router.serve(&routes).await;
    let stream = handshake(router.https(), "h.x", &own.0, &[b"h2"]).await.unwrap();
    let mut client = http2::client(&router.tasks, stream).await;
    let others = ["/admin", "/Admin", "/admin.", "/admin%20/", "/admin.json"];
    for target in TARGETS.iter().chain(&others).filter(|target| target.starts_with('/')) {
        let request = http::Request::get(format!("https://H.x.:443{target}"));
        let response = client.send_request(request.body(Full::<Bytes>::default()).unwrap());
        assert_eq!(soon("a response", response).await.unwrap().status(), 401, "{target}");
        let upgrade = "Connection: upgrade\r\nUpgrade: websocket";
        let request = format!("GET {target} HTTP/1.1\r\nHost: h.x\r\n{upgrade}\r\n\r\n");
        // The password is requested only over HTTPS.
        assert_eq!(Connection::open(router.http()).await.ask(&request).await.status, 308);
    }
    assert_eq!(get_host(router.http(), "h.x", &"/x".repeat(513)).await.status, 400);
    assert_eq!(backend.connections(), 0);
}

#[tokio::test]
async fn only_domains_with_a_restricted_path_get_changed_requests() {
    let (router, backend) = (start_router().await, Backend::echo().await);
    let routes = [site(0, "h.x", "web", password()), site(1, "open.x", "web", Default::default())];
    router.sources.set_addrs("web", &[backend.addr]);
    router.serve(routes.as_flattened()).await;
    router.backends(1).await;
    let headers = format!("Host: HOST\r\nScript_Name: /x\r\n{}", credentials());
    let request = ("http://HOST/x/../Admin?a", headers.as_str());
    for (host, line, are_kept) in
        [("h.x", "GET /x/../Admin?a ", false), ("open.x", "GET http://open.x/x/../Admin?a ", true)]
    {
        let received = fetch(router.http(), host, request).await;
        assert!(received.contains(line), "{received}");
        for name in ["script_name", "authorization"] {
            assert_eq!(received.to_lowercase().contains(name), are_kept, "{name}: {received}");
        }
    }
}
