//! Settings of routes: the redirect to HTTPS, limits, allowed addresses and users. Certificate challenges too.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chrono::Utc;
use router_api::{
    AcmeChallenge, BasicUser, Certificate, HttpSettings, Maintenance, ManagedCertificate, Route,
};

use crate::support::*;
use crate::tls::{connect, pair};

fn with(settings: HttpSettings, route: Route) -> Route {
    Route { settings: Some(settings), ..route }
}

async fn ask(router: &Router, lines: &str) -> Answer {
    let mut connection = Connection::open(router.http()).await;
    connection.ask(&format!("GET /a?b HTTP/1.1\r\nHost: h.x\r\n{lines}\r\n")).await
}

#[tokio::test]
async fn http_is_redirected_once_the_domain_has_a_certificate() {
    let own = pair(&["h.x"]);
    let router = Router::start().await;
    let backend = Backend::echo().await;
    let redirect =
        HttpSettings { https_redirect: Some(true), hsts: Some(300), ..HttpSettings::default() };
    let plain = with(redirect.clone(), http_route(1, "h.x", "web"));
    let below = Route { path: "/a/".to_owned(), ..http_route(2, "h.x", "web") };
    let below = with(redirect, below);
    router.sources.set_addrs("web", &[backend.addr]);
    router.serve(&[plain.clone(), below.clone()]).await;
    router.backends(1).await;
    assert_eq!(ask(&router, "").await.status, 200, "without a certificate HTTPS would fail");

    let certificate = Some(Certificate::new(&own.0, &own.1));
    router.sources.set_routes(&[Route { certificate, ..plain }, below]);
    eventually("a redirect", || async { ask(&router, "").await.status == 308 }).await;
    let location = ask(&router, "").await.header("location").unwrap();
    assert_eq!(location, format!("https://h.x:{}/a?b", router.https().port()));
    let by_cdn = ask(&router, "X-Forwarded-Proto: https\r\n").await;
    assert_eq!(by_cdn.status, 200, "a CDN that connects by HTTP would loop");
    let mut connection = connect(router.https(), "h.x", &own.0).await.unwrap();
    let answer = connection.ask("GET /a HTTP/1.1\r\nHost: h.x\r\n\r\n").await;
    let hsts = answer.header("strict-transport-security");
    assert_eq!((answer.status, hsts.as_deref()), (200, Some("max-age=300")));
}

#[tokio::test]
async fn the_dashboard_is_redirected_without_a_certificate() {
    let router = Router::start().await;
    let backend = Backend::echo().await;
    let route = http_route(1, "h.x", "flynn-dashboard");
    router.sources.set_addrs("flynn-dashboard", &[backend.addr]);
    router.serve(std::slice::from_ref(&route)).await;
    router.backends(1).await;
    let location = ask(&router, "").await.header("location");
    assert_eq!(location, Some(format!("https://h.x:{}/a?b", router.https().port())));

    let off = HttpSettings { https_redirect: Some(false), ..HttpSettings::default() };
    router.sources.set_routes(&[with(off, route)]);
    eventually("no redirect", || async { ask(&router, "").await.status == 200 }).await;
}

#[tokio::test]
async fn behind_a_trusted_proxy_its_clients_count() {
    let own = pair(&["h.x"]);
    let trusted = |config: &mut router::Config| {
        config.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    };
    let router = Router::start_with(trusted).await;
    let backend = Backend::echo().await;
    let settings = HttpSettings {
        https_redirect: Some(true),
        allow: vec!["10.0.0.0/8".parse().unwrap()],
        ..HttpSettings::default()
    };
    let route = with(settings, http_route(1, "h.x", "web"));
    let certificate = Some(Certificate::new(&own.0, &own.1));
    router.route_to(Route { certificate, ..route }, &[backend.addr]).await;
    let https = "X-Forwarded-Proto: https\r\nX-Forwarded-For: ";
    for (lines, status) in [
        (String::new(), 308),
        (format!("{https}10.1.2.3\r\n"), 200),
        (format!("{https}10.1.2.3, 127.0.0.9\r\n"), 200),
        (format!("{https}10.1.2.3, 9.9.9.9\r\n"), 403),
        (format!("{https}10.1.2.3, unknown\r\n"), 403),
        (format!("{https}9.9.9.9\r\n"), 403),
    ] {
        assert_eq!(ask(&router, &lines).await.status, status, "{lines}");
    }
    let location = ask(&router, "").await.header("location");
    assert_eq!(location.as_deref(), Some("https://h.x/a?b"), "the proxy has its own port");
}

#[tokio::test]
async fn a_password_is_not_requested_over_plain_http() {
    let (cert, key) = pair(&["h.x"]);
    let default = router::KeyPairPem { cert, key: router_api::PrivateKeyPem::new(&key) };
    let router = Router::start_with(|config| config.default_certificate = Some(default)).await;
    let backend = Backend::echo().await;
    let users = vec![BasicUser::new("ann", "secret", [7; 16])];
    let path = Route { path: "/a/".to_owned(), ..http_route(2, "h.x", "web") };
    let path = with(HttpSettings { users, ..HttpSettings::default() }, path);
    router.sources.set_addrs("web", &[backend.addr]);
    let uncovered = Route { settings: path.settings.clone(), ..http_route(3, "other.x", "web") };
    router.serve(&[http_route(1, "h.x", "web"), path.clone(), uncovered]).await;
    router.backends(1).await;

    let location = ask(&router, "").await.header("location");
    assert_eq!(location, Some(format!("https://h.x:{}/a?b", router.https().port())));
    assert_eq!(get_host(router.http(), "h.x", "/x/../A").await.status, 308);
    assert_eq!(
        get_host(router.http(), "other.x", "/").await.status,
        401,
        "no certificate covers it"
    );
    assert_eq!(get_host(router.http(), "h.x", "/").await.status, 200);
    assert_eq!(ask(&router, "X-Forwarded-Proto: https\r\n").await.status, 401, "a CDN would loop");

    let off = HttpSettings { https_redirect: Some(false), ..HttpSettings::default() };
    router.sources.set_routes(&[with(off, http_route(1, "h.x", "web")), path]);
    eventually("no redirect", || async { ask(&router, "").await.status == 401 }).await;
}

#[tokio::test]
async fn addresses_and_users_are_admitted_by_the_route() {
    let router = Router::start().await;
    let backend = Backend::echo().await;
    let users = vec![BasicUser::new("ann", "secret:1", [7; 16])];
    let settings = HttpSettings { users, ..HttpSettings::default() };
    router.route_to(with(settings, http_route(1, "h.x", "web")), &[backend.addr]).await;
    let credentials = |text: &str| format!("Authorization: Basic {}\r\n", STANDARD.encode(text));
    let refused = ask(&router, "").await;
    assert!(refused.header("www-authenticate").unwrap().starts_with("Basic "), "{refused:?}");
    for (lines, status) in [
        (String::new(), 401),
        (credentials("ann:wrong"), 401),
        (credentials("bob:secret:1"), 401),
        ("Authorization: Basic ???\r\n".to_owned(), 401),
        (credentials("ann:secret:1"), 200),
    ] {
        assert_eq!(ask(&router, &lines).await.status, status, "{lines}");
    }
    let admitted = ask(&router, &credentials("ann:secret:1")).await;
    assert!(!admitted.text().contains("uthorization"), "the app does not get the password");

    let allow = vec!["192.0.2.0/24".parse().unwrap()];
    let settings = HttpSettings { allow, ..HttpSettings::default() };
    router.sources.set_routes(&[with(settings, http_route(1, "h.x", "web"))]);
    eventually("a refusal", || async { ask(&router, "").await.status == 403 }).await;
}

#[tokio::test]
async fn large_bodies_and_slow_apps_are_refused() {
    let router = Router::start().await;
    let backend = Backend::script(|mut connection| async move {
        while let Some((head, _)) = connection.read_request().await {
            if head.first_line().contains("/slow") {
                std::future::pending::<()>().await;
            }
            drop(connection.write(ok("x").as_bytes()).await);
        }
    })
    .await;
    let settings =
        HttpSettings { max_body: Some(5), response_timeout: Some(1), ..HttpSettings::default() };
    router.route_to(with(settings, http_route(1, "h.x", "web")), &[backend.addr]).await;
    for (lines, status) in [
        ("Content-Length: 5\r\n\r\nhello", 200),
        ("Content-Length: 6\r\n\r\nhello!", 413),
        ("Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 411),
        ("\r\n", 200),
    ] {
        let mut connection = Connection::open(router.http()).await;
        let answer = connection.ask(&format!("POST / HTTP/1.1\r\nHost: h.x\r\n{lines}")).await;
        assert_eq!(answer.status, status, "{lines}");
    }
    assert_eq!(get_host(router.http(), "h.x", "/slow").await.status, 503);
}

#[tokio::test]
async fn a_certificate_authority_is_answered_in_place_of_the_app() {
    let router = Router::start().await;
    let backend = Backend::named("app").await;
    let challenge =
        AcmeChallenge { token: "t1".to_owned(), key_authorization: "t1.digest".to_owned() };
    let managed = ManagedCertificate {
        issued: false,
        problem: None,
        next_order: Utc::now(),
        challenge: Some(challenge),
    };
    // Challenges are answered before everything else.
    let settings = HttpSettings {
        https_redirect: Some(true),
        allow: vec!["192.0.2.1".parse().unwrap()],
        ..HttpSettings::default()
    };
    let route = Route { managed_certificate: Some(managed), ..http_route(1, "h.x", "web") };
    let like = |number, domain| Route {
        managed_certificate: route.managed_certificate.clone(),
        ..http_route(number, domain, "web")
    };
    let moved = Route { redirect_to: Some("h.x".to_owned()), ..like(3, "moved.x") };
    let closed = Route { maintenance: Some(Maintenance::default()), ..like(4, "closed.x") };
    router.sources.set_addrs("web", &[backend.addr]);
    router.serve(&[with(settings, route), http_route(2, "other.x", "web"), moved, closed]).await;
    router.backends(1).await;
    let path = "/.well-known/acme-challenge/t1";
    for host in ["h.x", "moved.x", "closed.x"] {
        assert_eq!(get_host(router.http(), host, path).await.text(), "t1.digest");
    }
    assert_eq!(get_host(router.http(), "h.x", &format!("{path}2")).await.status, 403);
    assert_eq!(get_host(router.http(), "other.x", path).await.text(), "app");
}
