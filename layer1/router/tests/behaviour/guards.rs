//! Guards against requests that router and app would parse differently, and against headers that only a proxy may
//! send. One table is used for clients and apps with HTTP/1.1 and HTTP/2.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Frame;
use hyper::client::conn::http2::SendRequest;
use parking_lot::Mutex;
use router_api::{Certificate, Route};

use crate::support::*;

/// A request as a client sends it.
enum ClientRequest {
    /// Method; what follows the lines of request and host.
    Http1(&'static str, String),
    /// Method, headers and body.
    Http2(&'static str, Vec<(&'static str, &'static str)>, &'static str),
}

/// What becomes of it.
enum Expected {
    /// Status 400, and the app sees nothing.
    Refused,
    /// The app sees this body, and of these headers these values; None for none.
    Forwarded(&'static str, Vec<(&'static str, Option<&'static str>)>),
}

use ClientRequest::{Http1, Http2};
use Expected::{Forwarded, Refused};

/// Hidden in the body of a request whose length is ambiguous.
const SMUGGLED: &str = "GET /smuggled HTTP/1.1\r\nHost: h.x\r\n\r\n";

/// Headers by which proxies describe clients, and spellings that programs do not distinguish from them.
const PROXY_HEADERS: [(&str, &str); 20] = [
    ("forwarded", "for=9.9.9.9;host=evil.example"),
    ("x-forwarded-host", "evil.example"),
    ("x-forwarded-server", "evil.example"),
    ("x-forwarded-prefix", "/evil"),
    ("x-forwarded-ssl", "on"),
    ("cf-connecting-ip", "9.9.9.9"),
    ("true-client-ip", "9.9.9.9"),
    ("fastly-client-ip", "9.9.9.9"),
    ("cf-visitor", r#"{"scheme":"https"}"#),
    ("cf_connecting_ip", "9.9.9.9"),
    ("x.forwarded.for", "9.9.9.9"),
    ("client-ip", "9.9.9.9"),
    ("x-original-url", "/evil"),
    ("x_forwarded_for", "9.9.9.9"),
    ("x_forwarded_proto", "https"),
    ("x-forwarded_host", "evil.example"),
    ("x_real_ip", "9.9.9.9"),
    ("x_request_id", "evil"),
    ("content_length", "5"),
    ("proxy", "http://evil.example"),
];

fn smuggling() -> Vec<(&'static str, ClientRequest, Expected)> {
    let refused = [
        ("two lengths", "Content-Length: 0\r\nContent-Length: 38\r\n"),
        ("a list of lengths", "Content-Length: 0, 38\r\n"),
        ("a signed length", "Content-Length: +38\r\n"),
        ("chunked is not last", "Transfer-Encoding: chunked, x\r\n"),
        ("unknown coding", "Transfer-Encoding: xchunked\r\n"),
        ("coding with a vertical tab", "Transfer-Encoding: \u{b}chunked\r\n"),
        ("blank before the colon", "Transfer-Encoding : chunked\r\n"),
        ("folded header", "X: y\r\n Transfer-Encoding: chunked\r\n"),
        ("a bare CR in a value", "X: y\rTransfer-Encoding: chunked\r\n"),
        ("two hosts", "Host: h.x\r\n"),
    ];
    let refused = refused
        .map(|(name, lines)| (name, Http1("POST", format!("{lines}\r\n{SMUGGLED}")), Refused));
    let chunks = format!("\r\n2\r\nab\r\n0\r\n\r\n{SMUGGLED}");
    let both = [
        ("a length before chunks", "Content-Length: 4\r\nTransfer-Encoding: chunked\r\n"),
        ("a length after chunks", "Transfer-Encoding: chunked\r\nContent-Length: 4\r\n"),
    ];
    let only_chunks = || Forwarded("ab", vec![("content-length", None)]);
    let both =
        both.map(|(name, lines)| (name, Http1("POST", format!("{lines}{chunks}")), only_chunks()));
    refused.into_iter().chain(both).collect()
}

fn forgeries() -> Vec<(&'static str, ClientRequest, Expected)> {
    let own = [
        ("x-forwarded-for", Some("127.0.0.1")),
        ("x-real-ip", Some("127.0.0.1")),
        ("host", Some("h.x")),
        ("x-request-id", Some("aaaaaaaaaaaaaaaaaaaa")),
    ];
    let id = ("x-request-id", "aaaaaaaaaaaaaaaaaaaa");
    let clean = || {
        Forwarded("", PROXY_HEADERS.map(|(name, _)| (name, None)).into_iter().chain(own).collect())
    };
    let lines = |headers: &[(&str, &str)]| -> String {
        headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect()
    };
    let claims: Vec<_> = PROXY_HEADERS.into_iter().chain([id]).collect();
    let lists = [
        ("x-forwarded-for", "9.9.9.9"),
        ("x-forwarded-for", "8.8.8.8"),
        ("x-real-ip", "9.9.9.9"),
        ("x-forwarded-proto", "gopher"),
        ("x-forwarded-port", "1"),
        id,
    ];
    let named = "Connection: X-Forwarded-For, Host, X-Request-Id\r\n";
    vec![
        ("claims", Http1("GET", lines(&claims) + "\r\n"), clean()),
        ("claims by HTTP/2", Http2("GET", claims, ""), clean()),
        ("lists", Http1("GET", lines(&lists) + "\r\n"), clean()),
        ("lists by HTTP/2", Http2("GET", lists.to_vec(), ""), clean()),
        (
            "headers named for removal",
            Http1("GET", format!("{named}{}\r\n", lines(&[id]))),
            clean(),
        ),
    ]
}

fn bodies_and_upgrades() -> Vec<(&'static str, ClientRequest, Expected)> {
    let chunked = || "Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n".to_owned();
    let sized = || "Content-Length: 3\r\n\r\nabc".to_owned();
    let upgrade = |to: &str| {
        format!(
            "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: {to}\r\nHTTP2-Settings: AAMAAABk\r\n\r\n"
        )
    };
    let plain =
        || Forwarded("", vec![("upgrade", None), ("connection", None), ("http2-settings", None)]);
    vec![
        ("GET with chunks", Http1("GET", chunked()), Forwarded("abc", vec![])),
        ("HEAD with chunks", Http1("HEAD", chunked()), Forwarded("abc", vec![])),
        ("GET with a length", Http1("GET", sized()), Forwarded("abc", vec![])),
        ("GET with a body by HTTP/2", Http2("GET", vec![], "abc"), Forwarded("abc", vec![])),
        ("upgrade to HTTP/2", Http1("GET", upgrade("h2c")), plain()),
        ("upgrade to one of several", Http1("GET", upgrade("websocket, h2c")), plain()),
        ("upgrade to anything else", Http1("GET", upgrade("tcp")), plain()),
        ("CONNECT", Http1("CONNECT", "\r\n".to_owned()), Refused),
    ]
}

type Received = Arc<Mutex<Vec<(Head, Vec<u8>)>>>;

#[tokio::test]
async fn an_app_receives_what_the_router_checked_and_nothing_forged() {
    let received = Received::default();
    let record = received.clone();
    let backend = Backend::answering(move |head, body| {
        record.lock().push((head.clone(), body.to_vec()));
        ok("")
    })
    .await;
    check_all(backend.addr, &received, ("text/plain", "HTTP/1.1")).await;
}

#[tokio::test]
async fn an_app_with_http2_receives_nothing_forged_either() {
    let received = Received::default();
    let (record, other) = (received.clone(), received.clone());
    let answer = move |request| {
        let record = record.clone();
        futures_util::stream::once(async move {
            let request = http2::read(request).await;
            record.lock().push(request);
            Ok(Frame::data(Bytes::new()))
        })
    };
    let smuggled = move || {
        let head = Head { text: "a request of HTTP/1.1".to_owned() };
        other.lock().push((head, Vec::new()));
    };
    let (addr, tasks) = http2::http2_backend(answer, smuggled).await;
    check_all(addr, &received, ("application/grpc", "HTTP/2")).await;
    tasks.stop();
}

/// Sends all requests with this content type, for which the backend is asked by this protocol.
async fn check_all(
    backend: SocketAddr,
    received: &Received,
    (content_type, protocol): (&'static str, &str),
) {
    let own = crate::tls::pair(&["h.x"]);
    let router = Router::start().await;
    let certificate = Some(Certificate::new(&own.0, &own.1));
    let route = Route { certificate, ..http_route(1, "h.x", "web") };
    router.route_to(route, &[backend]).await;
    let mut http2 = connect(&router, &own.0).await;
    for (name, request, expected) in
        smuggling().into_iter().chain(forgeries()).chain(bodies_and_upgrades())
    {
        let status = match request {
            Http1(method, rest) => {
                ask(&router, method, &format!("Content-Type: {content_type}\r\n{rest}")).await
            }
            Http2(method, mut headers, body) => {
                headers.push(("content-type", content_type));
                ask_http2(&mut http2, method, &headers, body).await
            }
        };
        let received = std::mem::take(&mut *received.lock());
        let Forwarded(body, headers) = expected else {
            assert_eq!((status, received.len()), (400, 0), "{name}: {received:?}");
            continue;
        };
        let [(head, actual)] = received.as_slice() else {
            panic!("{name}: one request arrives: {received:?}")
        };
        assert_eq!((status, actual.as_slice()), (200, body.as_bytes()), "{name}: {head:?}");
        assert!(head.first_line().ends_with(protocol), "{name}: {head:?}");
        for (header, value) in headers {
            assert_eq!(head.header(header).as_deref(), value, "{name}: {header} of {head:?}");
        }
    }
}

/// Returns the status of the first response. The connection is read to its end, so that a hidden request would
/// have been forwarded.
async fn ask(router: &Router, method: &str, rest: &str) -> u16 {
    let mut connection = Connection::open(router.http()).await;
    let target = if method == "CONNECT" { "h.x:80" } else { "/first" };
    let request = format!("{method} {target} HTTP/1.1\r\nHost: h.x\r\n{rest}");
    connection.write(request.as_bytes()).await.unwrap();
    let first = soon("an answer", connection.read_head()).await.unwrap();
    drop(connection.write(b"GET /bad HTTP/1.1\r\n\r\n").await);
    connection.rest().await;
    first.first_line().split(' ').nth(1).unwrap().parse().unwrap()
}

async fn connect(router: &Router, cert: &str) -> SendRequest<Full<Bytes>> {
    let stream = crate::tls::handshake(router.https(), "h.x", cert, &[b"h2"]).await.unwrap();
    http2::client(&router.tasks, stream).await
}

async fn ask_http2(
    sender: &mut SendRequest<Full<Bytes>>,
    method: &str,
    headers: &[(&str, &str)],
    body: &'static str,
) -> u16 {
    let mut request = http::Request::builder().method(method).uri("https://h.x/first");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Full::new(Bytes::from_static(body.as_bytes()))).unwrap();
    let response = soon("an answer", sender.send_request(request)).await.unwrap();
    let status = response.status().as_u16();
    soon("the end of the answer", response.into_body().collect()).await.unwrap();
    status
}
