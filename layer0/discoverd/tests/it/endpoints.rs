//! Endpoints about the servers themselves, the port shared by HTTP and Raft, notification of the
//! host, and shutdown.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use discoverd_api::{DiscoverdConfig, Instance, ServiceConfig};
use kit_http::Json;
use kit_tasks::Tasks;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{Server, TIMEOUT, config, until, with_timeout};
use crate::test_cluster::TestCluster;

#[tokio::test]
async fn endpoints_about_the_servers_answer() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(config(dir.path())).await;
    let addr = server.addr();
    for (path, body) in [
        ("/raft/leader", format!(r#"{{"host":"{addr}"}}"#)),
        ("/raft/peers", format!(r#"["{addr}"]"#)),
        ("/ping", String::new()),
    ] {
        let answer = server.ask("GET", path, "").await;
        assert_eq!((answer.status, answer.body), (200, body), "{path}");
    }
    let answer = server.ask("PUT", &format!("/raft/peers/{addr}"), "").await;
    assert_eq!(
        answer.body,
        format!(r#"{{"last_index":{}}}"#, answer.index()),
        "adding a member again succeeds"
    );
    assert_eq!(server.ask("DELETE", "/raft/peers/192.0.2.9:1111", "").await.status, 200);
    assert_eq!(server.ask("POST", "/raft/promote", "").await.status, 200);
    let status = server.ask("GET", "/.well-known/status", "").await;
    assert!(status.body.contains("\"status\": \"healthy\""), "{}", status.body);
    server.stop().await;
}

#[tokio::test]
async fn unknown_protocols_and_idle_connections_are_closed() {
    let dir = tempfile::tempdir().unwrap();
    let settings = config(dir.path());
    let server =
        Server::start(discoverd::Config { first_byte: Duration::from_millis(1), ..settings }).await;
    for first in [&b"X"[..], b"\0", b""] {
        let mut stream = TcpStream::connect(server.addr()).await.unwrap();
        stream.write_all(first).await.unwrap();
        let mut answer = Vec::new();
        // A connection reset counts as closed.
        let read = with_timeout("the end of the connection", stream.read_to_end(&mut answer)).await;
        assert!(read.is_err() || answer.is_empty(), "{first:?}: {answer:?}");
    }
    server.stop().await;
}

#[tokio::test]
async fn heartbeats_do_not_change_the_index_and_updates_do() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(config(dir.path())).await;
    server.client.add_service("web", ServiceConfig::default()).await.unwrap();
    let instance = Instance::new("tcp", "10.0.0.1:80");
    server.client.put_instance("web", &instance).await.unwrap();
    let before = server.ask("GET", "/ping", "").await.index();
    for _ in 0..10 {
        server.client.put_instance("web", &instance).await.unwrap();
    }
    assert_eq!(server.ask("GET", "/ping", "").await.index(), before);
    let changed = instance.clone().with_meta("k", "v");
    server.client.put_instance("web", &changed).await.unwrap();
    let listed = server.client.instances("web").await.unwrap();
    assert!(listed[0].same_registration(&changed));
    assert!(listed[0].index <= before, "the first registration counts");

    server.client.put_instance("web", &instance).await.unwrap();
    let listed = server.client.instances("web").await.unwrap();
    assert!(!listed[0].meta.contains_key("k"), "a registration replaces all metadata");
    server.stop().await;
}

/// A host daemon that records its notifications.
struct Host {
    received: Arc<Mutex<Vec<DiscoverdConfig>>>,
    url: String,
    tasks: Tasks,
}

impl Host {
    async fn start() -> Self {
        let (received, tasks) = (Arc::<Mutex<Vec<_>>>::default(), Tasks::root("host"));
        let note = async |State(received): State<Arc<Mutex<Vec<_>>>>, Json(config)| {
            received.lock().unwrap().push(config);
        };
        let routes = Router::new().route("/host/discoverd", post(note));
        let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap();
        let routes = routes.with_state(Arc::clone(&received));
        let host = kit_http::serve(&tasks, listener, routes).unwrap();
        Self { received, url: format!("http://{}/host/discoverd", host.addr()), tasks }
    }

    async fn first_notification(&self) -> DiscoverdConfig {
        until("the notification", async || !self.received.lock().unwrap().is_empty()).await;
        self.received.lock().unwrap()[0].clone()
    }
}

#[tokio::test]
async fn a_host_gets_its_own_servers_address_first() {
    let mut cluster = TestCluster::running(3).await;
    for n in [4, 3] {
        let host = Host::start().await;
        cluster.notify = Some(host.url.clone());
        if n == 3 {
            cluster.kill(n);
        }
        cluster.start(n).await;
        let own = cluster.addr(n).to_string();
        let others =
            (1..=3).map(|voter| cluster.addr(voter).to_string()).filter(|addr| *addr != own);
        let want: BTreeSet<_> = others.collect();
        let url = host.first_notification().await.url;
        let mut received = url.split(',').map(str::to_owned);
        assert_eq!(received.next(), Some(own), "{url}");
        assert_eq!(received.collect::<BTreeSet<_>>(), want);
        host.tasks.shutdown(TIMEOUT).await;
    }
}

#[tokio::test]
async fn the_host_is_notified_when_the_leader_is_known_and_when_dns_has_started() {
    let host = Host::start().await;
    let dir = tempfile::tempdir().unwrap();
    let settings = discoverd::Config {
        notify: Some(host.url.clone()),
        dns: Some(discoverd::DnsConfig {
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            recursors: Vec::new(),
        }),
        job_id: "host1-j".to_owned(),
        ..config(dir.path())
    };
    let server = Server::start(settings).await;
    let want = DiscoverdConfig {
        job_id: "host1-j".to_owned(),
        url: server.addr().to_string(),
        dns: server.running.addrs[1].to_string(),
    };
    assert_eq!(host.first_notification().await, want);
    let instances = async || server.ask("GET", "/services/discoverd/instances", "").await.body;
    until("its instance names its job", async || instances().await.contains("host1-j")).await;
    server.stop().await;
    host.tasks.shutdown(TIMEOUT).await;
}

#[tokio::test]
async fn shutdown_deregisters_and_closes_the_port() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(config(dir.path())).await;
    let answer = server.ask("POST", "/shutdown", "").await;
    assert_eq!(answer.status, 200);
    assert_eq!(answer.header("connection"), Some("close"));
    assert!(answer.body.starts_with(r#"{"last_index":"#), "{}", answer.body);
    let addr = server.addr();
    until("the listener's end", async || TcpStream::connect(addr).await.is_err()).await;
    server.stop().await;
    let again = Server::start(config(dir.path())).await;
    let own = again.client.instances("discoverd").await.unwrap();
    assert_eq!(own.len(), 1, "the old instance was removed, the new one has another port: {own:?}");
    again.stop().await;
}
