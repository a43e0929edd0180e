//! An etcd that is shared, down, restored, emptied or full, and responses that get lost.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use discoverd::{Config, Deps, EtcdConfig};
use discoverd_api::{Client, Instance, ServiceConfig, ServiceMeta, StoreProblemKind};
use kit_etcd::{Credentials, EtcdError, Operation, Settings};
use kit_http::ErrorCode;
use kit_tasks::Tasks;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::server::{Etcd, PREFIX};
use crate::support::{ManualClock, Server, TIMEOUT, config, instance, until};
use crate::test_cluster::{N, TestCluster};

/// Two servers with the service `web`. Nothing expires.
async fn cluster_on(etcd: &Etcd) -> TestCluster {
    let mut cluster = TestCluster::of(2);
    cluster.clock = Arc::new(ManualClock::default());
    let store = EtcdConfig::new(etcd.settings(PREFIX), "first");
    cluster.etcd = Some(EtcdConfig { lease: Duration::from_secs(2), snapshot_after: 10, ..store });
    cluster.start(1).await;
    cluster.start(2).await;
    cluster.client(1).ensure_service("web", ServiceConfig::default()).await.unwrap();
    cluster
}

async fn put(cluster: &TestCluster, one: &Instance) {
    until("a write", async || cluster.client(1).put_instance("web", one).await.is_ok()).await;
}

async fn all_have(cluster: &TestCluster, count: usize) {
    for n in cluster.alive() {
        until(&format!("{count} instances on server {n}"), async || {
            cluster.client(n).instances("web").await.unwrap().len() == count
        })
        .await;
    }
}

async fn until_problem(server: &Client, kind: StoreProblemKind) {
    until(&format!("the problem {kind:?}"), async || {
        let store = server.external_store().await.unwrap().unwrap();
        store.problem.is_some_and(|problem| problem.kind == kind)
    })
    .await;
}

/// Waits until all servers refuse writes and name the cause.
async fn all_refuse(cluster: &TestCluster, kind: StoreProblemKind, cause: &str) {
    for n in cluster.alive() {
        until_problem(cluster.client(n), kind).await;
        until(&format!("a refusal with {cause:?}"), async || {
            let refused = cluster.ask(n, "PUT", "/services/refused", "{}").await;
            refused.status == 503 && refused.body.contains(cause)
        })
        .await;
    }
}

async fn rebuild(cluster: &TestCluster, n: N) {
    until("the rebuild", async || cluster.client(n).rebuild([].into()).await.is_ok()).await;
}

#[tokio::test]
async fn the_log_stays_small_and_inside_its_prefix() {
    let Some(mut etcd) = Etcd::new(&[]) else { return };
    etcd.start().await;
    for key in ["/flynn", "/flynn0", "/flynn-other/log/1", "/flynn"] {
        etcd.ctl(&["put", key, "other"]);
    }
    let mut cluster = cluster_on(&etcd).await;
    cluster.kill(2);
    // Together they exceed etcd's limit for a request.
    for n in 0..45 {
        put(&cluster, &instance(n).with_meta("large", &"x".repeat(50_000))).await;
    }
    until("old entries and snapshots are deleted", async || {
        let keys = etcd.ctl(&["get", "--prefix", "", "--keys-only"]);
        let count = |prefix| keys.split_whitespace().filter(|key| key.starts_with(prefix)).count();
        assert_eq!(count("") - count("/flynn/"), 3, "{keys}");
        let is_small = count("/flynn/log/") <= 20 && (4..=5).contains(&count("/flynn/snapshot/"));
        if !is_small {
            // If its term has ended during a snapshot, the leader repeats that after the next write.
            put(&cluster, &instance(0).with_meta("again", &rand::random::<u64>().to_string()))
                .await;
        }
        is_small
    })
    .await;
    assert!(etcd.ctl(&["get", "/flynn", "--rev=2"]).contains("other"), "nothing was compacted");
    // One server has missed deleted entries, and one is new.
    compact(&etcd);
    cluster.start(2).await;
    cluster.start(3).await;
    all_have(&cluster, 45).await;

    let quotes = format!(r#"{{"data":[{}""]}}"#, r#""","#.repeat(300_000));
    until("the refusal of a large write", async || {
        // Parsing it can cost the leader its short lease.
        let leader = cluster.leader().await;
        cluster
            .ask(leader, "PUT", "/services/web/meta", &quotes)
            .await
            .body
            .contains("store's limit")
    })
    .await;
    for (method, path) in
        [("POST", "promote"), ("POST", "demote"), ("PUT", "peers/a:1"), ("DELETE", "peers/a:1")]
    {
        let refused = cluster.ask(3, method, &format!("/raft/{path}"), "").await;
        assert!(refused.status == 409 && refused.body.contains("no voters"), "{refused:?}");
    }
    let needless = cluster.client(cluster.leader().await).rebuild([].into()).await.unwrap_err();
    assert_eq!(needless.code(), Some(ErrorCode::Conflict));

    let dir = tempfile::tempdir().unwrap();
    let store = Some(EtcdConfig::new(etcd.settings(PREFIX), "second"));
    let second = Config { etcd: store, ..config(dir.path()) };
    let second = Server::start_anyhow(second, Deps::default()).await;
    until_problem(&second.client, StoreProblemKind::Foreign).await;
    assert_eq!(second.client.instances("web").await.unwrap(), []);
    assert_eq!(
        second.client.rebuild([].into()).await.unwrap_err().code(),
        Some(ErrorCode::Conflict)
    );
    second.stop().await;
    put(&cluster, &instance(45)).await;
    all_have(&cluster, 46).await;
}

#[tokio::test]
async fn reads_continue_while_etcd_is_down_and_lost_data_is_rebuilt() {
    let Some(mut etcd) = Etcd::new(&[]) else { return };
    etcd.start().await;
    let mut cluster = cluster_on(&etcd).await;
    put(&cluster, &instance(1)).await;
    let copy = cluster.disk(2).join("etcd-copy");
    until("the copy", async || {
        std::fs::read_to_string(&copy).is_ok_and(|text| text.contains(&instance(1).addr))
    })
    .await;

    etcd.kill();
    cluster.kill(2);
    cluster.start(2).await;
    all_refuse(&cluster, StoreProblemKind::Unavailable, "etcd is unavailable").await;
    all_have(&cluster, 1).await;
    let read = cluster.ask(2, "GET", "/services/web/instances", "").await;
    assert_eq!(read.header("discoverd-age"), Some("unknown"));
    etcd.start().await;
    put(&cluster, &instance(2)).await;
    all_have(&cluster, 2).await;

    // Server 2 is down from before etcd's snapshot until after its restore, so it has nothing to compare.
    cluster.kill(2);
    etcd.ctl(&["snapshot", "save", "saved"]);
    put(&cluster, &instance(3)).await;
    let index = cluster.ask(1, "GET", "/ping", "").await.index();
    etcd.restore("saved").await;
    until_problem(cluster.client(1), StoreProblemKind::Lost).await;
    cluster.start(2).await;
    all_refuse(&cluster, StoreProblemKind::Lost, "etcd has lost data").await;
    rebuild(&cluster, 1).await;
    all_have(&cluster, 3).await;
    assert!(cluster.ask(2, "GET", "/ping", "").await.index() > index + 1000);
    put(&cluster, &instance(4)).await;
    all_have(&cluster, 4).await;

    etcd.ctl(&["del", "--prefix", "/flynn/"]);
    until_problem(cluster.client(1), StoreProblemKind::Lost).await;
    cluster.start(3).await;
    all_refuse(&cluster, StoreProblemKind::Lost, "its keys were deleted").await;
    assert_eq!(
        cluster.client(3).rebuild([].into()).await.unwrap_err().code(),
        Some(ErrorCode::Conflict)
    );
    rebuild(&cluster, 2).await;
    put(&cluster, &instance(5)).await;
    all_have(&cluster, 5).await;
}

#[tokio::test]
async fn no_server_leads_while_etcd_is_full() {
    let Some(mut etcd) = Etcd::new(&["--quota-backend-bytes=2000000"]) else { return };
    etcd.start().await;
    let cluster = cluster_on(&etcd).await;
    put(&cluster, &instance(1)).await;
    let (other, value) = (etcd.client("other"), vec![0; 500_000]);
    until("the alarm", async || {
        other.execute([Operation::put("key", &value)]).await == Err(EtcdError::Full)
    })
    .await;
    // The leader notices it with its next write.
    until("a failed write", async || {
        let leader = cluster.leader_seen_by(1).await.unwrap_or(1);
        cluster.ask(leader, "PUT", "/services/refused", "{}").await.body.contains("quota")
    })
    .await;
    all_refuse(&cluster, StoreProblemKind::Full, "storage quota").await;
    all_have(&cluster, 1).await;

    etcd.ctl(&["del", "/other/key"]);
    compact(&etcd);
    etcd.ctl(&["defrag"]);
    etcd.ctl(&["alarm", "disarm"]);
    put(&cluster, &instance(2)).await;
    all_have(&cluster, 2).await;
}

fn compact(etcd: &Etcd) {
    let read: serde_json::Value = serde_json::from_str(&etcd.ctl(&["get", "-wjson", "x"])).unwrap();
    etcd.ctl(&["compact", "--physical", &read["header"]["revision"].to_string()]);
}

#[tokio::test]
async fn a_write_whose_response_is_lost_is_applied_once() {
    let Some(mut etcd) = Etcd::new(&[]) else { return };
    etcd.start().await;
    let (tasks, armed) = (Tasks::root("relay"), Arc::new(AtomicBool::new(false)));
    let relay = start_relay(&tasks, etcd.addr, Arc::clone(&armed)).await;
    let url = format!("etcd://{relay}/{PREFIX}");
    let store = EtcdConfig::new(Settings::new(&url, &Credentials::default()).unwrap(), "first");
    let dir = tempfile::tempdir().unwrap();
    let etcd_config = Some(EtcdConfig { lease: TIMEOUT, ..store });
    let server = Server::start(Config { etcd: etcd_config, ..config(dir.path()) }).await;
    server.client.add_service("web", ServiceConfig::default()).await.unwrap();

    armed.store(true, Ordering::SeqCst);
    let written = server.ask("PUT", "/services/web/meta", r#"{"data":1}"#).await;
    assert!(!armed.load(Ordering::SeqCst), "a response was dropped");
    let meta: ServiceMeta = serde_json::from_str(&written.body).unwrap();
    assert_eq!((written.status, meta.index), (200, written.index() + 1));
    assert_eq!(server.ask("GET", "/ping", "").await.index(), meta.index);
    server.stop().await;
    tasks.shutdown(TIMEOUT).await;
}

#[tokio::test]
async fn a_learner_is_passed_over() {
    let Some(mut etcd) = Etcd::new(&[]) else { return };
    etcd.start().await;
    // The response of a learner of etcd 3.6.
    let refuse = async || {
        let body = r#"{"code":9,"message":"etcdserver: rpc not supported for learner"}"#;
        (http::StatusCode::BAD_REQUEST, body)
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let tasks = Tasks::root("learner");
    let learner = listener.local_addr().unwrap();
    kit_http::serve(&tasks, listener, axum::Router::new().fallback(refuse)).unwrap();
    let url = format!("etcd://{learner},{}/{PREFIX}", etcd.addr);
    let client = kit_etcd::Client::new(Settings::new(&url, &Credentials::default()).unwrap());
    let client = client.unwrap();
    until("a read", async || client.get("key").await == Ok(None)).await;
    tasks.shutdown(TIMEOUT).await;
}

/// Forwards connections to etcd. When it is armed, it closes one connection instead of forwarding the response to a
/// write.
async fn start_relay(tasks: &Tasks, etcd: SocketAddr, armed: Arc<AtomicBool>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (addr, owner) = (listener.local_addr().unwrap(), tasks.clone());
    let forward = async move |mut near: TcpStream, armed: Arc<AtomicBool>| {
        let mut far = TcpStream::connect(etcd).await.ok()?;
        let (mut request, mut response) = (vec![0; 64 << 10], vec![0; 64 << 10]);
        loop {
            tokio::select! {
                read = near.read(&mut request) => {
                    let request = &request[..read.ok().filter(|read| *read > 0)?];
                    far.write_all(request).await.ok()?;
                }
                read = far.read(&mut response) => {
                    let response = &response[..read.ok().filter(|read| *read > 0)?];
                    let is_write = String::from_utf8_lossy(response).contains("response_put");
                    if is_write && armed.swap(false, Ordering::SeqCst) {
                        return Some(());
                    }
                    near.write_all(response).await.ok()?;
                }
            }
        }
    };
    tasks.spawn_until_stop("accept", async move {
        while let Ok((near, _)) = listener.accept().await {
            let armed = Arc::clone(&armed);
            owner.spawn_until_stop("connection", async move {
                forward(near, armed).await;
            });
        }
    });
    addr
}
