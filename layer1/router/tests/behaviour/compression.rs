//! Compression of responses: codings, exceptions, conditional requests, streams and limits.

use std::io::{self, Read};
use std::net::SocketAddr;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use router_api::{Certificate, Route};
use tokio::sync::watch;

use crate::support::*;

const CODINGS: [&str; 3] = ["zstd", "br", "gzip"];
const CHUNKED: &str =
    "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nTransfer-Encoding: chunked\r\n\r\n";

fn text(lines: usize) -> String {
    (0..lines).map(|number| format!("<li>Line {number} of the page</li>\n")).collect()
}

fn response(status: u16, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status} X\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

fn chunk(text: &str) -> String {
    format!("{:x}\r\n{text}\r\n", text.len())
}

fn route() -> Route {
    Route { compress: Some(true), ..http_route(1, "h.x", "web") }
}

async fn start(backend: &Backend) -> Router {
    let router = Router::start().await;
    router.route_to(route(), &[backend.addr]).await;
    router
}

/// Sends a request, which `start` begins and `headers` continue.
async fn send(addr: SocketAddr, start: &str, headers: &str) -> Connection {
    let mut connection = Connection::open(addr).await;
    let request = format!("{start} HTTP/1.1\r\nHost: h.x\r\n{headers}\r\n\r\n");
    connection.write(request.as_bytes()).await.unwrap();
    connection
}

async fn get(router: &Router, path: &str, headers: &str) -> Answer {
    send(router.http(), &format!("GET {path}"), headers).await.answer().await
}

fn decoder<'a>(coding: &str, bytes: &'a [u8]) -> Box<dyn Read + 'a> {
    match coding {
        "zstd" => Box::new(zstd::stream::read::Decoder::new(bytes).unwrap()),
        "br" => Box::new(brotli::Decompressor::new(bytes, 4096)),
        _ => Box::new(flate2::read::GzDecoder::new(bytes)),
    }
}

fn decode(coding: &str, bytes: &[u8]) -> io::Result<String> {
    io::read_to_string(decoder(coding, bytes))
}

#[tokio::test]
async fn text_is_compressed_with_the_negotiated_coding() {
    let headers = "Content-Type: text/html\r\nVary: Cookie\r\nAccept-Ranges: bytes";
    let backend = Backend::answering(move |_, _| response(200, headers, &text(10_000))).await;
    let router = start(&backend).await;
    let want = text(10_000);
    for coding in CODINGS {
        let accepted = format!("Accept-Encoding: {coding}, gzip;q=0.5");
        let answer = get(&router, "/", &accepted).await;
        assert_eq!(answer.header("content-encoding").as_deref(), Some(coding));
        assert_eq!(answer.header("vary").as_deref(), Some("Cookie, Accept-Encoding"));
        assert_eq!((answer.header("content-length"), answer.header("accept-ranges")), (None, None));
        assert!(answer.body.len() < want.len() / 5, "{coding}: {}", answer.body.len());
        assert!(decode(coding, &answer.body).unwrap() == want, "{coding}");

        let mut curl = tokio::process::Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "--compressed", "-H", "Host: h.x", "-H", &accepted]);
        let output = soon("curl", curl.arg(format!("http://{}/", router.http())).output()).await;
        let output = output.unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && output.stdout == want.as_bytes(), "{coding}: {errors}");
    }
}

#[tokio::test]
async fn other_responses_are_left_alone() {
    const HTML: &str = "Content-Type: text/html";
    const GZIP: &str = "Accept-Encoding: gzip";
    // The request's headers; the response's status, headers and lines; whether it gets `Vary`.
    const CASES: [(&str, u16, &str, usize, bool); 11] = [
        ("Accept: */*", 200, HTML, 100, true),
        ("Accept-Encoding: gzip;q=0", 200, HTML, 100, true),
        ("Accept-Encoding: gzip\r\nRange: bytes=0-", 200, HTML, 100, true),
        ("Accept-Encoding: gzip\r\nCache-Control: no-transform", 200, HTML, 100, true),
        (GZIP, 206, HTML, 100, true),
        (GZIP, 200, HTML, 10, false),
        (GZIP, 200, "Content-Type: image/png", 100, false),
        (GZIP, 200, "Content-Type: text/event-stream", 100, false),
        (GZIP, 200, "Content-Type: text/html\r\nContent-Encoding: br", 100, false),
        (GZIP, 200, "Content-Type: text/html\r\nCache-Control: public, No-Transform", 100, false),
        (GZIP, 200, "Content-Type: text/html\r\nContent-Digest: sha-256=:AA==:", 100, false),
    ];
    let backend = Backend::answering(|head, _| {
        let index: usize = head.first_line().split(['/', ' ']).nth(2).unwrap().parse().unwrap();
        let (_, status, headers, lines, _) = CASES[index];
        let whole = response(status, &format!("{headers}\r\nETag: \"a\""), &text(lines));
        if head.text.starts_with("HEAD") { whole.replace(&text(lines), "") } else { whole }
    })
    .await;
    let router = Router::start().await;
    router.sources.set_addrs("web", &[backend.addr]);
    router.serve(&[route(), http_route(2, "off.x", "web")]).await;
    router.backends(1).await;
    for (index, (request, status, _, lines, varies)) in CASES.into_iter().enumerate() {
        let answer = get(&router, &format!("/{index}"), request).await;
        assert!(answer.status == status && answer.body == text(lines).as_bytes(), "case {index}");
        let headers = (answer.header("etag").unwrap(), answer.header("vary").is_some());
        assert_eq!(headers, ("\"a\"".to_owned(), varies), "case {index}");
    }
    for (start, varies) in [
        ("HEAD /0 HTTP/1.1\r\nHost: h.x", true),
        ("GET /0 HTTP/1.0\r\nHost: h.x", true),
        ("GET /0 HTTP/1.1\r\nHost: off.x", false),
    ] {
        let mut connection = Connection::open(router.http()).await;
        connection.write(format!("{start}\r\n{GZIP}\r\n\r\n").as_bytes()).await.unwrap();
        let head = soon("a head", connection.read_head()).await.unwrap();
        assert_eq!(head.header("content-length"), Some(text(100).len().to_string()), "{head:?}");
        assert_eq!(
            (head.header("content-encoding"), head.header("vary").is_some()),
            (None, varies)
        );
    }
}

#[tokio::test]
async fn conditional_requests_work_with_the_compressed_etag() {
    // It compares tags literally, as many apps do.
    let backend = Backend::answering(|head, _| {
        let is_current = |name| head.header(name).map(|etag| etag == "\"a\"");
        let headers = "Content-Type: text/html\r\nETag: \"a\"";
        match (is_current("if-match"), is_current("if-none-match"), is_current("if-range")) {
            (Some(false), _, _) => response(412, "Server: app", ""),
            (_, Some(true), _) if head.header("cookie").is_some() => {
                "HTTP/1.1 304 X\r\nETag: \"a\"\r\nVary: Cookie\r\n\r\n".to_owned()
            }
            (_, Some(true), _) => "HTTP/1.1 304 X\r\nETag: \"a\"\r\n\r\n".to_owned(),
            (_, _, Some(true)) => response(206, headers, "part"),
            _ => response(200, headers, &text(100)),
        }
    })
    .await;
    let router = start(&backend).await;
    let (own, gzip) = (Some("\"a\""), Some("\"a-flynn-gzip\""));
    for (coding, condition, status, etag) in [
        ("gzip", "If-None-Match: \"old-flynn-gzip\"", 200, gzip),
        ("gzip", "If-None-Match: \"a-flynn-gzip\"", 304, gzip),
        ("gzip", "If-None-Match: \"a\"", 304, own),
        ("br", "If-None-Match: \"a-flynn-gzip\"", 200, Some("\"a-flynn-br\"")),
        ("identity", "If-None-Match: \"a-flynn-gzip\"", 200, own),
        ("identity", "If-Match: \"a-flynn-gzip\"", 200, own),
        ("gzip", "If-Match: \"old-flynn-gzip\"", 412, None),
        ("gzip", "If-Match: \"a-flynn-gzip\"\r\nRange: bytes=9-", 412, None),
        ("gzip", "If-Range: \"a-flynn-gzip\"\r\nRange: bytes=9-", 200, own),
        ("gzip", "If-Range: \"a\"\r\nRange: bytes=9-", 206, own),
    ] {
        let answer = get(&router, "/", &format!("Accept-Encoding: {coding}\r\n{condition}")).await;
        assert_eq!(
            (answer.status, answer.header("etag").as_deref()),
            (status, etag),
            "{condition}"
        );
        let vary = matches!(status, 200 | 206).then_some("Accept-Encoding");
        assert_eq!(answer.header("vary").as_deref(), vary, "{condition}");
    }
    let answer = get(&router, "/", "If-None-Match: \"a\"\r\nCookie: a=1").await;
    assert_eq!(answer.status, 304);
    assert_eq!(answer.header("vary").as_deref(), Some("Cookie, Accept-Encoding"));
}

#[tokio::test]
async fn webdav_and_copy_conditions_get_the_apps_etags() {
    let backend = Backend::echo().await;
    let router = start(&backend).await;
    for (name, sent) in [
        ("If", r#"</a> (<urn:uuid:1> ["a-flynn-gzip"]) (Not ["b-flynn-br"])"#),
        ("X-Amz-Copy-Source-If-Match", r#""a-flynn-gzip""#),
        ("X-Ms-Source-If-None-Match", r#""b-flynn-br""#),
    ] {
        let mut connection = send(router.http(), "COPY /a", &format!("{name}: {sent}")).await;
        let received = Head { text: connection.answer().await.text().to_owned() };
        let own = sent.replace("-flynn-gzip", "").replace("-flynn-br", "");
        assert_eq!(received.header(name), Some(own));
    }
}

#[tokio::test]
async fn a_stream_is_flushed_and_a_truncated_one_gets_no_end() {
    let (close, closing) = watch::channel(());
    let backend = Backend::script(move |mut connection| {
        let mut closing = closing.clone();
        closing.mark_unchanged();
        async move {
            connection.read_request().await;
            drop(connection.write(format!("{CHUNKED}{}", chunk("first")).as_bytes()).await);
            closing.changed().await.ok();
        }
    })
    .await;
    let router = start(&backend).await;
    for coding in CODINGS {
        let accepted = format!("Accept-Encoding: {coding}");
        let mut connection = send(router.http(), "GET /", &accepted).await;
        soon("a head", connection.read_head()).await.unwrap();
        let received = soon("the flushed chunk", connection.chunk()).await.unwrap();
        let mut start = [0; 5];
        decoder(coding, &received).read_exact(&mut start).unwrap();
        assert_eq!(&start, b"first", "{coding}");
        close.send_replace(());
        assert_eq!(connection.rest().await, b"", "{coding}");
        assert!(decode(coding, &received).is_err(), "{coding}");
    }
}

#[tokio::test]
async fn trailers_follow_the_compressed_body_over_http2() {
    let backend = Backend::answering(|_, _| {
        let chunks: String = text(1000).split_inclusive('\n').map(chunk).collect();
        format!("{CHUNKED}{chunks}0\r\nServer-Timing: db\r\nContent-Digest: sha-256=:AA==:\r\n\r\n")
    })
    .await;
    let (router, own) = (Router::start().await, crate::tls::pair(&["h.x"]));
    let certificate = Some(Certificate::new(&own.0, &own.1));
    router.route_to(Route { certificate, ..route() }, &[backend.addr]).await;
    let stream = crate::tls::handshake(router.https(), "h.x", &own.0, &[b"h2"]).await.unwrap();
    let mut client = http2::client::<Empty<Bytes>>(&router.tasks, stream).await;
    for coding in CODINGS {
        let request = http::Request::get("https://h.x/").header("accept-encoding", coding);
        let response = client.send_request(request.body(Empty::new()).unwrap());
        let body = soon("a response", response).await.unwrap().into_body();
        let body = soon("a body", body.collect()).await.unwrap();
        let trailers = body.trailers().unwrap();
        assert!(trailers.len() == 1 && trailers["server-timing"] == "db", "{trailers:?}");
        assert!(decode(coding, &body.to_bytes()).unwrap() == text(1000), "{coding}");
    }
}

#[tokio::test]
async fn responses_are_not_compressed_while_all_encoders_are_in_use() {
    let backend = Backend::answering(|head, _| match head.first_line().contains("/endless") {
        true => CHUNKED.to_owned(),
        false => response(200, "Content-Type: text/html", &text(100)),
    })
    .await;
    let router = Router::start_with(|config| config.limits.encoders = 1).await;
    router.route_to(route(), &[backend.addr]).await;
    let mut endless = send(router.http(), "GET /endless", "Accept-Encoding: br").await;
    let head = soon("a head", endless.read_head()).await.unwrap();
    assert_eq!(head.header("content-encoding").as_deref(), Some("br"));
    assert_eq!(get(&router, "/", "Accept-Encoding: br").await.text(), text(100));
    drop(endless);
    eventually("the encoder to be released", || async {
        get(&router, "/", "Accept-Encoding: br").await.header("content-encoding").is_some()
    })
    .await;
}
