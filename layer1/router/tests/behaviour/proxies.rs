//! Trusted proxies: the PROXY line, and headers about clients.

use crate::support::*;

const REQUEST: &str = "GET / HTTP/1.1\r\nHost: h\r\n";

/// The head that a backend received for a request with these lines.
async fn forwarded(router: &Router, before: &str, lines: &str) -> Head {
    let mut connection = Connection::open(router.http()).await;
    let answer = connection.ask(&format!("{before}{REQUEST}{lines}\r\n")).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    Head { text: answer.text().to_owned() }
}

#[tokio::test]
async fn the_proxy_line_contains_the_clients_address() {
    let router = Router::start_with(|config| config.proxy_protocol = true).await;
    let backend = Backend::echo().await;
    router.route_to(http_route(1, "h", "web"), &[backend.addr]).await;
    for (line, want) in [
        ("PROXY TCP4 1.2.3.4 5.6.7.8 1000 80\r\n", "1.2.3.4"),
        ("PROXY TCP6 fe80::1 ::2 1000 80\r\n", "fe80::1"),
        ("PROXY UNKNOWN\r\n", "127.0.0.1"),
        ("PROXY UNKNOWN 1 2 3 4\r\n", "127.0.0.1"),
        ("", "127.0.0.1"),
    ] {
        let head = forwarded(&router, line, "").await;
        assert_eq!(head.header("x-forwarded-for").unwrap(), want, "{line}");
    }
    // Version 2: the address of a client, and a health check (LOCAL).
    let signature = b"\r\n\r\n\0\r\nQUIT\n";
    let client = [0x21, 0x11, 0, 12, 1, 2, 3, 4, 5, 6, 7, 8, 3, 0xe8, 0, 80];
    for (rest, want) in [(&client[..], "1.2.3.4"), (&[0x20, 0, 0, 0], "127.0.0.1")] {
        let mut connection = Connection::open(router.http()).await;
        connection.write(&[signature, rest].concat()).await.unwrap();
        let answer = connection.ask(&format!("{REQUEST}\r\n")).await;
        let head = Head { text: answer.text().to_owned() };
        assert_eq!(head.header("x-forwarded-for").unwrap(), want);
    }
    let mut connection = Connection::open(router.http()).await;
    connection.write(format!("PROXY TCP4 x\r\n{REQUEST}\r\n").as_bytes()).await.unwrap();
    assert_eq!(connection.rest().await, b"");
}

#[tokio::test]
async fn a_proxy_line_is_accepted_from_trusted_proxies_only() {
    let router = Router::start_with(|config| {
        config.proxy_protocol = true;
        config.trusted_proxies = vec!["192.0.2.0/24".parse().unwrap()];
    })
    .await;
    let mut connection = Connection::open(router.http()).await;
    let line = "PROXY TCP4 1.2.3.4 5.6.7.8 1000 80\r\n";
    assert_eq!(connection.ask(&format!("{line}{REQUEST}\r\n")).await.status, 400);
}

/// A router that trusts the test's address, with a route for `h` to a backend that returns the request's head.
async fn behind_proxy() -> (Router, Backend) {
    let trusted = |config: &mut router::Config| {
        config.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    };
    let router = Router::start_with(trusted).await;
    let backend = Backend::echo().await;
    router.route_to(http_route(1, "h", "web"), &[backend.addr]).await;
    (router, backend)
}

#[tokio::test]
async fn a_trusted_proxy_states_the_protocol_and_the_port() {
    let (router, _backend) = behind_proxy().await;
    let own = router.http().port().to_string();
    for (lines, want) in [
        ("", ["http", own.as_str()]),
        ("X-Forwarded-Proto: https\r\n", ["https", "443"]),
        ("X-Forwarded-Proto: https\r\nX-Forwarded-Port: 8443\r\n", ["https", "8443"]),
        ("X-Forwarded-Proto: https, http\r\n", ["https", "443"]),
        ("X-Forwarded-Proto: javascript\r\nX-Forwarded-Port: x\r\n", ["http", &own]),
        ("X-Forwarded-Port: 99999\r\n", ["http", &own]),
    ] {
        let head = forwarded(&router, "", lines).await;
        let told = ["x-forwarded-proto", "x-forwarded-port"].map(|name| head.header(name).unwrap());
        assert_eq!(told, want, "{lines}");
    }
}

#[tokio::test]
async fn addresses_before_the_clients_are_removed() {
    let (router, _backend) = behind_proxy().await;
    for (lines, want) in [
        ("", "127.0.0.1"),
        ("X-Forwarded-For: 9.9.9.9, 8.8.8.8\r\n", "8.8.8.8, 127.0.0.1"),
        (
            "X-Forwarded-For: 9.9.9.9\r\nX-Forwarded-For: 8.8.8.8, 127.0.0.2\r\n",
            "8.8.8.8, 127.0.0.2, 127.0.0.1",
        ),
        ("X-Forwarded-For: 9.9.9.9\r\nX-Forwarded-For: é, 8.8.8.8\r\n", "8.8.8.8, 127.0.0.1"),
        ("X-Forwarded-For: 9.9.9.9, unknown\r\nX-Real-IP: 9.9.9.9\r\n", "127.0.0.1"),
        ("X-Forwarded-For: 8.8.8.8:4711\r\n", "8.8.8.8, 127.0.0.1"),
        ("X-Forwarded-For: [2001:db8::1]:4711\r\n", "2001:db8::1, 127.0.0.1"),
        ("X-Forwarded-For: 8.8.8.8\r\nX-Real-IP: 9.9.9.9\r\n", "8.8.8.8, 127.0.0.1"),
        ("X-Real-IP: 8.8.8.8\r\n", "8.8.8.8, 127.0.0.1"),
    ] {
        let head = forwarded(&router, "", lines).await;
        assert_eq!(head.header("x-forwarded-for").unwrap(), want, "{lines}");
        assert_eq!(head.header("x-real-ip").as_deref(), want.split(',').next(), "{lines}");
    }
}

#[tokio::test]
async fn a_visitor_cannot_send_claims_through_a_trusted_proxy() {
    let (router, _backend) = behind_proxy().await;
    for (name, sent, want) in [
        ("cf-connecting-ip", "8.8.8.8", Some("8.8.8.8")),
        ("cloudfront-viewer-address", "8.8.8.8:4711", Some("8.8.8.8:4711")),
        ("cloudfront-viewer-address", "9.9.9.9:4711", None),
        ("true-client-ip", "9.9.9.9", Some("8.8.8.8")),
        ("x-client-ip", "9.9.9.9, 8.8.8.8", Some("8.8.8.8")),
        ("forwarded", "for=9.9.9.9;host=evil.example", Some("for=8.8.8.8;proto=http")),
        ("x-forwarded-ssl", "on", None),
        ("x-forwarded-scheme", "https", None),
        ("x-forwarded-scheme", "http", Some("http")),
        ("x-forwarded-prefix", "//evil.example", None),
        ("x-forwarded-server", "evil.example", None),
        ("x-original-url", "/admin", None),
        ("x_forwarded_host", "h", None),
        ("x-forwarded-user", "ada", Some("ada")),
    ] {
        let lines = format!("X-Forwarded-For: 8.8.8.8\r\n{name}: {sent}\r\n");
        assert_eq!(forwarded(&router, "", &lines).await.header(name).as_deref(), want, "{lines}");
    }
}

#[tokio::test]
async fn a_forwarded_host_must_be_routed_to_the_same_service() {
    let (router, _backend) = behind_proxy().await;
    let routes = [(1, "h", "web"), (2, "shop.example", "web"), (3, "other.example", "other")];
    router.serve(&routes.map(|(id, domain, service)| http_route(id, domain, service))).await;
    for (sent, want) in [
        ("h", Some("h")),
        ("shop.example:8443", Some("shop.example:8443")),
        ("shop.example, evil.example", Some("shop.example")),
        ("evil.example, shop.example", None),
        ("other.example", None),
        ("shop.example:80@evil.example", None),
        ("shop.example:80/evil", None),
    ] {
        let head = forwarded(&router, "", &format!("X-Forwarded-Host: {sent}\r\n")).await;
        assert_eq!(head.header("x-forwarded-host").as_deref(), want, "{sent}");
    }
}

#[tokio::test]
async fn http_and_https_answer_on_ipv6_too() {
    let router = Router::start_with(|config| {
        config.http = vec!["0.0.0.0:0".parse().unwrap()];
        config.https = vec!["0.0.0.0:0".parse().unwrap()];
    })
    .await;
    let backend = Backend::echo().await;
    router.route_to(http_route(1, "h", "web"), &[backend.addr]).await;
    let (http, https) = (router.http().port(), router.https().port());
    assert_eq!(get_host(([127, 0, 0, 1], http).into(), "h", "/").await.status, 200);
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        let line = b"unsupported: http_and_https_answer_on_ipv6_too: this machine has no IPv6\n";
        return std::io::Write::write_all(&mut std::io::stdout(), line).unwrap();
    }
    let loopback = std::net::Ipv6Addr::LOCALHOST;
    let answer = get_host((loopback, http).into(), "h", "/").await;
    let head = Head { text: answer.text().to_owned() };
    assert_eq!(head.header("x-forwarded-for").unwrap(), "::1");
    assert!(tokio::net::TcpStream::connect((loopback, https)).await.is_ok());
}
