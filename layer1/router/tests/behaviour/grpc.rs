//! gRPC: requests by HTTP/2 as far as the app, streams in both directions, trailers.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use http::HeaderMap;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::SendRequest;
use router_api::{Certificate, Route};
use tokio::sync::mpsc;

use crate::support::*;

type Frames = BoxStream<'static, Result<Frame<Bytes>, Infallible>>;

/// Frames that are sent when the test says so.
fn frames() -> (mpsc::Sender<Frame<Bytes>>, Frames) {
    let (sender, receiver) = mpsc::channel(1);
    let frames = stream::unfold(receiver, |mut receiver| async {
        receiver.recv().await.map(|frame| (Ok(frame), receiver))
    });
    (sender, frames.boxed())
}

fn status(value: &'static str) -> Frame<Bytes> {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", value.parse().unwrap());
    trailers.insert("x-forwarded-for", "9.9.9.9".parse().unwrap());
    Frame::trailers(trailers)
}

/// Sends each part of a request back as soon as it arrives, then the value of its `te` header as status.
fn echo(request: http::Request<Incoming>) -> Frames {
    let accepts_trailers = request.headers().get("te").is_some_and(|te| te == "trailers");
    let end = status(if accepts_trailers { "0" } else { "13" });
    let parts = request.into_body().into_data_stream();
    let parts = parts.map(|part| Ok(Frame::data(part.unwrap())));
    parts.chain(stream::iter([Ok(end)])).boxed()
}

/// Routes `h.x` to the backend. Returns the certificate.
async fn serve(router: &Router, backend: SocketAddr) -> String {
    let own = crate::tls::pair(&["h.x"]);
    let certificate = Some(Certificate::new(&own.0, &own.1));
    let route = Route { certificate, ..http_route(1, "h.x", "web") };
    router.route_to(route, &[backend]).await;
    own.0
}

async fn client(router: &Router, certificate: &str) -> SendRequest<StreamBody<Frames>> {
    let stream = crate::tls::handshake(router.https(), "h.x", certificate, &[b"h2"]).await.unwrap();
    http2::client(&router.tasks, stream).await
}

const ECHO: &str = "/demo/Echo";

async fn call(
    client: &mut SendRequest<StreamBody<Frames>>,
    path: &str,
    body: Frames,
) -> http::Response<Incoming> {
    let request = http::Request::post(format!("https://h.x{path}"))
        .header("content-type", "application/grpc+proto")
        .header("te", "trailers")
        .body(StreamBody::new(body));
    soon("a response", client.send_request(request.unwrap())).await.unwrap()
}

#[tokio::test]
async fn streams_go_both_ways_and_end_with_trailers() {
    let router = Router::start().await;
    let (backend, tasks) = http2::http2_backend(echo, || panic!("HTTP/1.1 is not used")).await;
    let mut client = client(&router, &serve(&router, backend).await).await;
    for _ in 0..3 {
        let (sender, body) = frames();
        let mut response = call(&mut client, ECHO, body).await;
        for part in ["first", "second"] {
            sender.send(Frame::data(part.into())).await.unwrap();
            let echoed = soon("the part", response.frame()).await.unwrap().unwrap();
            assert_eq!(echoed.into_data().unwrap(), part, "before the request has ended");
        }
        drop(sender);
        let end = soon("trailers", response.frame()).await.unwrap().unwrap();
        let trailers = end.into_trailers().unwrap();
        assert_eq!((trailers.len(), &trailers["grpc-status"]), (1, &"0".parse().unwrap()));
    }
    tasks.stop();
}

#[tokio::test]
async fn unread_responses_do_not_stop_others_of_the_same_app() {
    let router = Router::start().await;
    let answer = |request: http::Request<Incoming>| match request.uri().path() {
        "/demo/Endless" => stream::repeat_with(|| Ok(Frame::data(vec![0; 65_536].into()))).boxed(),
        _ => echo(request),
    };
    let (backend, tasks) = http2::http2_backend(answer, || panic!("HTTP/1.1 is not used")).await;
    let own = serve(&router, backend).await;
    let (mut slow, mut other) = (client(&router, &own).await, client(&router, &own).await);
    let mut unread = Vec::new();
    for _ in 0..20 {
        unread.push(call(&mut slow, "/demo/Endless", stream::empty().boxed()).await);
    }
    let body = stream::iter([Ok(Frame::data("x".into()))]).boxed();
    let response = call(&mut other, ECHO, body).await.into_body().collect();
    assert_eq!(soon("the other response", response).await.unwrap().to_bytes(), "x");
    tasks.stop();
}

#[tokio::test]
async fn an_app_without_http2_receives_client_data_by_http1_only() {
    let router = Router::start().await;
    let refused = Arc::new(AtomicUsize::new(0));
    let counter = refused.clone();
    let backend = Backend::script(move |mut connection| {
        let counter = counter.clone();
        async move {
            while let Some(head) = connection.read_head().await {
                if head.first_line() != "PRI * HTTP/2.0" {
                    assert_eq!(head.header("content-type").unwrap(), "application/grpc+proto");
                    while connection.chunk().await.is_some_and(|chunk| !chunk.is_empty()) {}
                    drop(connection.write(ok("by HTTP/1.1").as_bytes()).await);
                    continue;
                }
                counter.fetch_add(1, Ordering::SeqCst);
                let bad = b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n";
                drop(connection.write(bad).await);
                connection.shutdown().await;
                let rest = String::from_utf8_lossy(&connection.rest().await).into_owned();
                assert!(!rest.contains("demo") && !rest.contains("smuggled"), "{rest:?}");
                return;
            }
        }
    })
    .await;
    let mut client = client(&router, &serve(&router, backend.addr).await).await;
    for _ in 0..3 {
        let body = stream::iter([Ok(Frame::data("GET /smuggled HTTP/1.1\r\n\r\n".into()))]).boxed();
        let response = call(&mut client, ECHO, body).await;
        assert_eq!(response.status(), 200);
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "by HTTP/1.1");
    }
    assert_eq!(refused.load(Ordering::SeqCst), 1, "the router remembers it");
}
