//! Oversized, slow and concurrent requests, as the router forwards them.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use http::Method;
use kit_http::Request;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::{has_run_in_child, peak_mib};
use crate::support::{Answer, DEADLINE, KEY, Server, client, send, with_header};
use crate::users::{On, PASSWORD, User};

const ID: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";
const ATTACKER: &str = "198.51.100.1";

struct World {
    server: Server,
    viewer: User,
    other_team: User,
}

/// A request whose body is incomplete, or whose response is not read.
struct Open(BufReader<TcpStream>);

impl Open {
    async fn status(&mut self) -> u16 {
        let mut line = String::new();
        tokio::time::timeout(DEADLINE, self.0.read_line(&mut line)).await.unwrap().unwrap();
        line.split(' ').nth(1).unwrap().parse().unwrap()
    }
}

impl World {
    async fn start() -> Self {
        let server = Server::start().await;
        let app = server.team_app("red", "shop").await;
        server.team_app("blue", "bank").await;
        let viewer = server.user("viewer", "viewer", On::Team("red")).await;
        let other_team = server.user("blue", "deployer", On::Team("blue")).await;
        let repository = json!({"kind": "gitea", "server": "https://git.example.com", "path": "a/b", "fetch_url": ""});
        let settings = json!({"repository": repository, "branch": "main", "preview_limit": 3, "access": "manual", "secret": "x"});
        server.sql(&format!(
            r#"INSERT INTO forge_links (id, app_id, settings, requester, claimed_until)
               VALUES ('{ID}', '{app}', '{settings}', '{{"kind": "key", "name": "key"}}', 'infinity')"#
        )).await;
        let ann = server.user("ann", "viewer", On::Team("blue")).await;
        server.set_password(&ann).await;
        Self { server, viewer, other_team }
    }

    async fn send(&self, from: &str, key: &str, line: &str, body: String) -> Answer {
        let (method, path) = line.split_once(' ').unwrap();
        let request = Request::new(method.parse().unwrap(), path).body(body);
        let request = with_header(request, "x-forwarded-proto", "https");
        send(&client(&self.server.running, key), with_header(request, "x-forwarded-for", from))
            .await
    }

    /// Announces a body of `length` bytes, and sends at most one.
    async fn open(&self, token: &str, line: &str, length: u64) -> Open {
        let mut stream = TcpStream::connect(self.server.running.addr()).await.unwrap();
        let credential = match token {
            "" => String::new(),
            token => format!("Authorization: Bearer {token}\r\n"),
        };
        let body = if length > 0 { "{" } else { "" };
        let head = format!(
            "{line} HTTP/1.1\r\nHost: test\r\n{credential}X-Forwarded-For: {ATTACKER}\r\nX-Forwarded-Proto: https\r\n\
             Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        Open(BufReader::new(stream))
    }

    async fn assert_others_are_served(&self) {
        let apps = self.send("192.0.2.1", &self.other_team.token, "GET /apps", String::new()).await;
        assert!(apps.status == 200 && apps.body.contains("bank"), "{}", apps.line());
        let login = json!({"email": "ann@example.com", "password": PASSWORD}).to_string();
        self.send("192.0.2.1", "", "POST /login", login).await.field("secret");
        let hook = self.send("192.0.2.1", "", &format!("POST /hooks/{ID}"), "{}".to_owned()).await;
        assert_eq!(hook.status, 401, "an unsigned webhook is read: {}", hook.line());
    }

    /// Opens slow requests, and returns the rest when those beyond `share` were refused.
    async fn flood(
        &self,
        token: &str,
        line: &str,
        count: usize,
        share: usize,
    ) -> impl Sized + use<> {
        let mut pending = FuturesUnordered::new();
        for _ in 0..count {
            let mut open = self.open(token, line, 99).await;
            pending.push(async move { open.status().await });
        }
        for _ in share..count {
            assert_eq!(pending.next().await, Some(429), "{line}");
        }
        pending
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_endpoint_limits_its_body_within_the_memory_limit() {
    if has_run_in_child("requests::every_endpoint_limits_its_body_within_the_memory_limit") {
        return;
    }
    let world = World::start().await;
    let token = world.viewer.token.as_str();
    // Each of these bodies takes 230 MB when it is parsed.
    let objects = format!(r#"{{"x":[{}{{}}]}}"#, r#"{"a":0},"#.repeat(520_000));
    let sent = (0..12).map(|_| world.send(ATTACKER, token, "POST /releases", objects.clone()));
    for response in join_all(sent).await {
        assert!([413, 429].contains(&response.status), "{}", response.line());
    }
    let alone = world.send(ATTACKER, token, "POST /releases", objects).await;
    assert!(alone.status == 413 && alone.body.contains("30000 JSON values"), "{}", alone.line());

    let document = world.server.get("/openapi.json").await.json();
    let mut slow = Vec::new();
    // The response to a ping precedes all routing, and its body is never read.
    let paths = document["paths"].as_object().unwrap().iter().filter(|(path, _)| *path != "/ping");
    for (path, methods) in paths {
        for (method, operation) in methods.as_object().unwrap() {
            let parts = path.split('/').map(|part| match part {
                "{app}" => "shop",
                "{team}" => "red",
                part if part.starts_with('{') => ID,
                part => part,
            });
            let line = format!("{} {}", method.to_uppercase(), Vec::from_iter(parts).join("/"));
            let (limit, role) = (&operation["x-body-limit"], operation["x-role"].as_str().unwrap());
            let seconds = limit["seconds"].as_u64().or(limit["idle_seconds"].as_u64()).unwrap();
            for token in ["", token] {
                let is_admitted = role == "none" || (role == "any" && !token.is_empty());
                let oversized = limit["bytes"].as_u64().map_or(1 << 50, |bytes| bytes + 1);
                let status = world.open(token, &line, oversized).await.status().await;
                let is_refused = !is_admitted && [401, 403, 404].contains(&status);
                assert!(status == 413 || is_refused, "{line}: {status}");
                if operation.get("requestBody").is_some() {
                    slow.push((line.clone(), token, seconds, is_admitted));
                }
            }
        }
    }
    assert!(slow.len() > 100);
    let mut opened = Vec::new();
    for (line, token, ..) in &slow {
        opened.push(world.open(token, line, 99).await);
    }
    world.assert_others_are_served().await;
    for ((line, _, seconds, is_admitted), mut open) in slow.into_iter().zip(opened) {
        // The same code enforces the longer limits, which would only make this test slow.
        if seconds <= 10 {
            let status = open.status().await;
            let is_refused = !is_admitted && [401, 403, 404, 429].contains(&status);
            assert!([408, 429].contains(&status) || is_refused, "{line}: {status}");
            assert!(status == 408 || !line.contains("/login") || !is_admitted, "{line}: {status}");
        }
    }
    assert!(peak_mib() < 512, "{} MiB is more than half of the controller's limit", peak_mib());
    world.server.stop().await;
}

#[tokio::test]
async fn one_caller_gets_only_a_share_of_the_requests() {
    let world = World::start().await;
    let logins = world.flood("", "POST /login", 128, 32).await;
    let hook = format!("POST /hooks/{ID}");
    let hooks = world.flood("", &hook, 128, 32).await;
    let releases = world.flood(&world.viewer.token, "POST /releases", 128, 64).await;
    let second = world.server.limited_token(&world.viewer, "viewer", On::Team("red")).await;
    let refused = second.get("/apps").await;
    assert!(refused.status == 429 && refused.body.contains("64 per"), "{}", refused.line());
    world.assert_others_are_served().await;
    let removal = world.send(ATTACKER, KEY, "DELETE /users/viewer@example.com", String::new());
    assert_eq!(removal.await.status, 200);
    drop((logins, hooks, releases));
    world.server.stop().await;
}

#[tokio::test]
async fn one_address_gets_only_a_share_of_the_password_queue() {
    let world = World::start().await;
    let guess = |n| json!({"email": format!("{n}@example.com"), "password": "guess"}).to_string();
    // The first attempts wait for this lock while they hash, so that the others stay in the queue.
    let lock = world.server.database.pool().client().await.unwrap();
    lock.batch_execute("BEGIN; LOCK login_attempts IN SHARE MODE").await.unwrap();
    let mut guesses: FuturesUnordered<_> =
        (0..11).map(|n| world.send(ATTACKER, "", "POST /login", guess(n))).collect();
    let first = tokio::time::timeout(DEADLINE / 2, guesses.next()).await.unwrap().unwrap();
    assert!(first.status == 429 && first.body.contains("8 per"), "{}", first.line());
    lock.batch_execute("ROLLBACK").await.unwrap();
    drop((guesses, lock));
    world.assert_others_are_served().await;
    world.server.stop().await;
}

#[tokio::test]
async fn streams_have_a_share_of_their_own() {
    let world = World::start().await;
    let token = &world.viewer.token;
    let mut streams = Vec::new();
    for _ in 0..128 {
        let mut stream = world.open(token, "GET /events", 0).await;
        assert_eq!(stream.status().await, 200);
        streams.push(stream);
    }
    assert_eq!(world.open(token, "GET /events", 0).await.status().await, 429);
    assert_eq!(world.viewer.get("/apps").await.status, 200);
    assert_eq!(world.open(&world.other_team.token, "GET /events", 0).await.status().await, 200);
    streams.pop();
    let freed = async {
        while world.open(token, "GET /events", 0).await.status().await == 429 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(DEADLINE, freed).await.unwrap();
    drop(streams);
    world.server.stop().await;
}

#[tokio::test]
async fn a_body_of_unknown_length_is_limited_too() {
    let server = Server::start().await;
    let pieces = (0..65).map(|_| Ok::<_, std::io::Error>(bytes::Bytes::from(vec![b' '; 1024])));
    let request =
        Request::new(Method::POST, "/teams").body_stream(futures_util::stream::iter(pieces));
    let response =
        send(&server.http, with_header(request, "content-type", "application/json")).await;
    assert!(response.status == 413 && response.body.contains("64 KiB"), "{}", response.line());
    server.stop().await;
}
