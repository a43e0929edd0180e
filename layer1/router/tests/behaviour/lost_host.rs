//! Requests on pooled connections to a host that has lost power, and slow backends that must not be mistaken for one.

use std::time::Duration;

use socket2::{SockFilter, SockRef, Socket};
use tokio::net::TcpListener;

use crate::sleeping::send;
use crate::support::*;

const GET: &str = "GET / HTTP/1.1\r\nHost: h\r\n\r\n";
const ACKNOWLEDGEMENT: Duration = Duration::from_millis(300);
/// `BPF_RET | BPF_K` with a length of zero drops every packet before TCP sees it.
const DROP_ALL: SockFilter = SockFilter::new(0x06, 0, 0, 0);

async fn start() -> Router {
    Router::start_with(|config| {
        config.workers = 1;
        config.limits.acknowledgement_timeout = ACKNOWLEDGEMENT;
    })
    .await
}

/// Routes to a backend with which the router has `count` idle connections. Returns the backend's ends of them.
async fn pooled(
    router: &Router,
    listener: &TcpListener,
    count: usize,
) -> Vec<(Connection, Socket)> {
    router.route_to(http_route(1, "h", "web"), &[listener.local_addr().unwrap()]).await;
    let (mut clients, mut ends) = (Vec::new(), Vec::new());
    for _ in 0..count {
        clients.push(send(router.http(), GET).await);
        let (stream, _) = soon("the router", listener.accept()).await.unwrap();
        let socket = SockRef::from(&stream).try_clone().unwrap();
        ends.push((Connection::over(stream), socket));
    }
    for ((end, _), client) in ends.iter_mut().zip(&mut clients) {
        soon("the request", end.read_request()).await.unwrap();
        end.write(ok("first").as_bytes()).await.unwrap();
        assert_eq!(client.answer().await.text(), "first");
    }
    ends
}

#[tokio::test]
async fn an_unacknowledged_request_moves_and_the_other_connections_are_closed() {
    let (router, listener) = (start().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    let mut ends = pooled(&router, &listener, 2).await;
    // The connection that was used last is used next. The other one still shows what the router does with it.
    ends[1].1.attach_filter(&[DROP_ALL]).unwrap();
    let mut client = send(router.http(), "DELETE /x HTTP/1.1\r\nHost: h\r\n\r\n").await;
    crate::sleeping::reported(router.api(), "the request", |web| web.concurrency >= 1.0).await;
    let other = Backend::echo().await;
    router.sources.set_addrs("web", &[listener.local_addr().unwrap(), other.addr]);
    let answer = tokio::time::timeout(DEADLINE / 2, client.answer()).await.unwrap();
    assert!(answer.text().starts_with("DELETE /x HTTP/1.1"), "{answer:?}");
    assert!(soon("the close", ends[0].0.read_request()).await.is_none());
}

#[tokio::test]
async fn slow_backends_and_requests_that_are_not_idempotent_stay() {
    for (request, is_cut_off) in [(GET, false), ("POST / HTTP/1.1\r\nHost: h\r\n\r\n", true)] {
        let (router, listener) = (start().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
        router.route_to(http_route(1, "h", "web"), &[listener.local_addr().unwrap()]).await;
        if is_cut_off {
            // Accepted sockets inherit this filter, which drops packets of more than 60 bytes: all but the handshake.
            let longer = [(0x80, 0, 0, 0), (0x25, 0, 1, 60), (0x06, 0, 0, 0), (0x06, 0, 0, 60)];
            let filter = longer.map(|(code, yes, no, value)| SockFilter::new(code, yes, no, value));
            SockRef::from(&listener).attach_filter(&filter).unwrap();
        }
        let mut client = send(router.http(), request).await;
        let (stream, _) = soon("the router", listener.accept()).await.unwrap();
        let other = Backend::named("other").await;
        router.sources.set_addrs("web", &[listener.local_addr().unwrap(), other.addr]);
        router.backends(2).await;
        tokio::time::sleep(ACKNOWLEDGEMENT * 3).await;
        if is_cut_off {
            SockRef::from(&stream).detach_filter().unwrap();
        }
        let mut end = Connection::over(stream);
        soon("the request", end.read_request()).await.unwrap();
        end.write(ok("late").as_bytes()).await.unwrap();
        assert_eq!(client.answer().await.text(), "late", "{request}");
    }
}
