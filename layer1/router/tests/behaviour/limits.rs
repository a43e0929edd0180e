//! Slow clients and large or many requests do not affect others.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use router_api::Route;

use crate::support::*;

const GET: &str = "GET / HTTP/1.1\r\nHost: h\r\n\r\n";
const WEBSOCKET: &str =
    "GET /ws HTTP/1.1\r\nHost: h\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";

/// Sends more than all buffers can hold, and counts for as long as the client may read.
async fn endless() -> Backend {
    Backend::script(|mut connection| async move {
        while let Some((head, _)) = connection.read_request().await {
            if head.first_line().contains("/small") {
                drop(connection.write(ok("small").as_bytes()).await);
                continue;
            }
            let head = b"HTTP/1.1 200 OK\r\nContent-Length: 1000000000000\r\n\r\n";
            drop(connection.write(head).await);
            while connection.write(&[b'x'; 65_536]).await.is_ok() {}
            return;
        }
    })
    .await
}

#[tokio::test]
async fn a_head_is_limited_by_its_size() {
    let router = Router::start().await;
    let lines = "X-Some: header\r\n".repeat(900);
    let answer = format!("HTTP/1.1 200 OK\r\n{lines}Content-Length: 0\r\n\r\n");
    let backend = Backend::answering(move |_, _| answer.clone()).await;
    router.route_to(http_route(1, "h", "web"), &[backend.addr]).await;
    let large = "x".repeat(30_000);
    for lines in ["A: b\r\n".repeat(900), format!("X: {large}\r\n")] {
        let mut connection = Connection::open(router.http()).await;
        let answer = connection.ask(&format!("GET / HTTP/1.1\r\nHost: h\r\n{lines}\r\n")).await;
        assert_eq!(answer.status, 200);
        assert_eq!(answer.head.text.matches("header").count(), 900, "answers alike");
    }
    let long = "x".repeat(70_000);
    for (request, status) in [
        (format!("GET / HTTP/1.1\r\nHost: h\r\nX: {long}\r\n\r\n"), "431"),
        (format!("GET /{long} HTTP/1.1\r\nHost: h\r\n\r\n"), "4"),
    ] {
        let mut connection = Connection::open(router.http()).await;
        // The router may close before it has read everything.
        drop(connection.write(request.as_bytes()).await);
        let all = String::from_utf8_lossy(&connection.rest().await).into_owned();
        assert!(all.starts_with(&format!("HTTP/1.1 {status}")), "{all}");
    }
}

#[tokio::test]
async fn slow_and_idle_clients_are_disconnected_and_busy_ones_are_not() {
    let router = Router::start_with(|config| {
        config.limits.request_head_timeout = Duration::from_secs(1);
        config.limits.client_idle_timeout = Duration::from_secs(2);
        config.proxy_protocol = true;
    })
    .await;
    let (free, wait) = tokio::sync::watch::channel(false);
    let backend = Backend::script(move |mut connection| {
        let mut wait = wait.clone();
        async move {
            while let Some((head, _)) = connection.read_request().await {
                if head.first_line().contains("/wait") {
                    drop(wait.wait_for(|free| *free).await);
                }
                drop(connection.write(ok("x").as_bytes()).await);
            }
        }
    })
    .await;
    router.route_to(http_route(1, "h", "web"), &[backend.addr]).await;
    let mut busy = Connection::open(router.http()).await;
    busy.write(b"GET /wait HTTP/1.1\r\nHost: h\r\n\r\n").await.unwrap();
    let mut silent = Connection::open(router.http()).await;
    let mut proxied = Connection::open(router.http()).await;
    proxied.write(b"PROXY TCP4 1.").await.unwrap();
    let mut handshake = Connection::open(router.https()).await;
    let mut half = Connection::open(router.http()).await;
    half.write(b"GET / HTTP/1.1\r\nHo").await.unwrap();
    let mut second = Connection::open(router.http()).await;
    assert_eq!(second.ask("GET / HTTP/1.1\r\nHost: h\r\n\r\n").await.status, 200);
    second.write(b"GET / HT").await.unwrap();
    let mut idle = Connection::open(router.http()).await;
    assert_eq!(idle.ask("GET / HTTP/1.1\r\nHost: h\r\n\r\n").await.status, 200);
    for connection in [&mut silent, &mut proxied, &mut handshake, &mut half, &mut second, &mut idle]
    {
        assert_eq!(connection.rest().await, b"", "closed without an answer");
    }
    free.send_replace(true);
    assert_eq!(busy.answer().await.status, 200);
}

#[tokio::test]
async fn an_answer_before_the_end_of_an_upload_arrives() {
    let router = Router::start().await;
    let backend = Backend::script(|mut connection| async move {
        connection.read_head().await;
        let refusal = b"HTTP/1.1 413 Content Too Large\r\nContent-Length: 5\r\n\r\nlarge";
        drop(connection.write(refusal).await);
    })
    .await;
    router.route_to(http_route(1, "h", "web"), &[backend.addr]).await;
    for round in 0..40 {
        let mut connection = Connection::open(router.http()).await;
        let length = 4 << 20;
        let head = format!("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: {length}\r\n\r\n");
        connection.write(head.as_bytes()).await.unwrap();
        for _ in 0..length / 65_536 {
            connection.write(&[b'x'; 65_536]).await.unwrap();
        }
        let answer = connection.answer().await;
        assert_eq!((answer.status, answer.text()), (413, "large"), "round {round}");
    }
}

#[tokio::test]
async fn a_client_that_reads_nothing_is_disconnected() {
    let silence = Duration::from_secs(1);
    let router = Router::start_with(|config| config.limits.client_write_timeout = silence).await;
    let backend = endless().await;
    router.route_to(http_route(1, "h", "web"), &[backend.addr]).await;
    let mut deaf = Connection::open(router.http()).await;
    deaf.write(GET.as_bytes()).await.unwrap();
    eventually("the request to arrive", || async { backend.connections() == 1 }).await;
    eventually("the connection to end", || async { router.detail().await["connections"] == 0 })
        .await;
}

#[tokio::test]
async fn clients_that_read_nothing_have_less_time_when_memory_is_scarce() {
    let dir = tempfile::tempdir().unwrap();
    let cgroup = dir.path().to_owned();
    std::fs::write(cgroup.join("memory.max"), "1000").unwrap();
    std::fs::write(cgroup.join("memory.current"), "900").unwrap();
    let router = Router::start_with(|config| {
        config.limits.client_write_timeout_when_full = Duration::from_secs(1);
        config.cgroup = cgroup;
    })
    .await;
    let backend = endless().await;
    router.route_to(http_route(1, "h", "web"), &[backend.addr]).await;
    let mut unread = Connection::open(router.http()).await;
    unread.write(GET.as_bytes()).await.unwrap();
    eventually("the request to arrive", || async { backend.connections() == 1 }).await;
    eventually("the connection to end", || async { router.detail().await["connections"] == 0 })
        .await;
}

#[tokio::test]
async fn a_stream_that_nobody_reads_ends_alone() {
    let own = crate::tls::pair(&["h.x"]);
    let silence = Duration::from_secs(1);
    let router = Router::start_with(|config| config.limits.client_write_timeout = silence).await;
    let backend = endless().await;
    let certificate = Some(router_api::Certificate::new(&own.0, &own.1));
    let route = Route { certificate, ..http_route(1, "h.x", "web") };
    router.route_to(route, &[backend.addr]).await;
    let stream = crate::tls::handshake(router.https(), "h.x", &own.0, &[b"h2"]).await.unwrap();
    let sender = http2::client(&router.tasks, stream).await;
    let ask = async |path: &str| {
        let request = http::Request::get(format!("https://h.x{path}")).body(Empty::<Bytes>::new());
        soon("a response", sender.clone().send_request(request.unwrap())).await.unwrap()
    };
    let mut unread = ask("/large").await;
    for _ in 0..3 {
        tokio::time::sleep(silence).await;
        let small = ask("/small").await.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(small, "small", "the connection goes on");
    }
    let ended = soon("the end of the stream", async {
        loop {
            if let Some(Err(error)) = unread.body_mut().frame().await {
                return error;
            }
        }
    });
    assert!(!ended.await.is_timeout());
    assert_eq!(ask("/small").await.status(), 200);
}

#[tokio::test]
async fn one_address_and_its_tunnels_leave_room_for_others() {
    let router = Router::start_with(|config| config.limits.clients_per_address = 3).await;
    let backend = Backend::script(|mut connection| async move {
        while let Some((head, _)) = connection.read_request().await {
            if head.header("upgrade").is_none() {
                drop(connection.write(ok("x").as_bytes()).await);
                continue;
            }
            let switch = b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
            drop(connection.write(switch).await);
            connection.rest().await;
            return;
        }
    })
    .await;
    router.route_to(http_route(1, "h", "web"), &[backend.addr]).await;
    let mut tunnels = Vec::new();
    for _ in 0..3 {
        let mut connection = Connection::open(router.http()).await;
        assert_eq!(connection.ask(WEBSOCKET).await.status, 101);
        tunnels.push(connection);
    }
    let mut fourth = Connection::open(router.http()).await;
    drop(fourth.write(GET.as_bytes()).await);
    assert_eq!(fourth.rest().await, b"", "one too many");
    assert_eq!(router.detail().await["connections_refused"], 1);
    tunnels.pop();
    eventually("room after a tunnel's end", || async {
        let mut connection = Connection::open(router.http()).await;
        drop(connection.write(GET.as_bytes()).await);
        connection.next().await.starts_with(b"HTTP/1.1 200")
    })
    .await;
}

#[tokio::test]
async fn idle_clients_make_room_when_it_is_needed() {
    let router = Router::start_with(|config| {
        config.limits.clients = 20;
        config.limits.client_idle_timeout_when_full = Duration::from_secs(1);
        config.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    })
    .await;
    let backend = Backend::named("x").await;
    router.route_to(http_route(1, "h", "web"), &[backend.addr]).await;
    let mut idle = Vec::new();
    for _ in 0..20 {
        let mut connection = Connection::open(router.http()).await;
        assert_eq!(connection.ask(GET).await.status, 200);
        idle.push(connection);
    }
    let mut late = Connection::open(router.http()).await;
    assert_eq!(late.ask(GET).await.status, 200);
}

#[tokio::test]
async fn one_service_does_not_take_all_requests() {
    let router = Router::start_with(|config| config.limits.requests_per_service = 1).await;
    let (slow, free) = Backend::blocked("slow").await;
    let quick = Backend::named("quick").await;
    router.sources.set_addrs("slow", &[slow.addr]);
    router.sources.set_addrs("quick", &[quick.addr]);
    router.serve(&[http_route(1, "h", "slow"), http_route(2, "quick", "quick")]).await;
    router.backends(2).await;
    let mut first = Connection::open(router.http()).await;
    first.write(GET.as_bytes()).await.unwrap();
    eventually("the request to arrive", || async { slow.connections() == 1 }).await;
    assert_eq!(get_host(router.http(), "h", "/").await.status, 503);
    assert_eq!(get_host(router.http(), "quick", "/").await.status, 200);
    free.send_replace(true);
    assert_eq!(first.answer().await.text(), "slow");
    assert_eq!(get_host(router.http(), "h", "/").await.status, 200);
}

#[tokio::test]
async fn hung_apps_leave_room_for_others() {
    let router = Router::start_with(|config| {
        config.limits.requests = 30;
        config.limits.requests_per_service = 15;
        config.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    })
    .await;
    let hung = || Backend::script(|mut connection| async move { drop(connection.rest().await) });
    let (first, second, quick) = (hung().await, hung().await, Backend::named("quick").await);
    for (service, backend) in [("a", &first), ("b", &second), ("quick", &quick)] {
        router.sources.set_addrs(service, &[backend.addr]);
    }
    let routes =
        [http_route(1, "a", "a"), http_route(2, "b", "b"), http_route(3, "quick", "quick")];
    router.serve(&routes).await;
    router.backends(3).await;
    let mut waiting = Vec::new();
    for host in ["a", "b"].into_iter().cycle().take(60) {
        let mut connection = Connection::open(router.http()).await;
        let request = format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n");
        connection.write(request.as_bytes()).await.unwrap();
        waiting.push(connection);
    }
    eventually("both apps to have their share", || async {
        first.connections() + second.connections() >= 20
    })
    .await;
    for _ in 0..20 {
        assert_eq!(get_host(router.http(), "quick", "/").await.text(), "quick");
    }
}

#[tokio::test]
async fn a_client_that_stops_in_the_middle_of_a_body_is_refused() {
    let router = Router::start_with(|config| {
        config.limits.client_body_timeout = Duration::from_secs(1);
    })
    .await;
    let (free, wait) = tokio::sync::watch::channel(false);
    let backend = Backend::script(move |mut connection| {
        let mut wait = wait.clone();
        async move {
            while let Some((_, body)) = connection.read_request().await {
                assert_eq!(body, b"all");
                drop(wait.wait_for(|free| *free).await);
                drop(connection.write(ok("x").as_bytes()).await);
            }
        }
    })
    .await;
    router.route_to(http_route(1, "h", "web"), &[backend.addr]).await;
    let head = b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\n";
    let mut complete = Connection::open(router.http()).await;
    complete.write(head).await.unwrap();
    complete.write(b"all").await.unwrap();
    let mut stalled = Connection::open(router.http()).await;
    stalled.write(head).await.unwrap();
    stalled.write(b"al").await.unwrap();
    assert_eq!(stalled.answer().await.status, 408);
    assert_eq!(stalled.rest().await, b"", "the connection is closed");
    free.send_replace(true);
    assert_eq!(complete.answer().await.status, 200, "the app may take longer");
}
