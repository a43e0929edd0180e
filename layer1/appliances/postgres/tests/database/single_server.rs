//! One server: it restarts after every failure, keeps its data, and creates databases for apps.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use appliance_postgres::{peer, provision};
use discoverd_api::{Client, Servers};
use kit_tasks::Tasks;
use serde_json::Value;

use crate::support::{
    TIMEOUT, config, connection, free_port, kill, postmaster, query, superuser, until_answer,
    volume,
};

/// A closed connection counts until its server process has exited. On a busy machine, a test that connects for each
/// statement can get several connections ahead of that.
pub(crate) const APP_CONNECTIONS: u16 = 10;

/// A volume without data whose server may start without discoverd, which does not run here.
pub(crate) fn uninitialized_volume() -> tempfile::TempDir {
    let volume = volume();
    std::fs::write(volume.path().join("was_primary"), "").unwrap();
    volume
}

/// Like [`uninitialized_volume`], but with a data directory, so that its server does not run `initdb`.
pub(crate) fn known_volume() -> tempfile::TempDir {
    let volume = uninitialized_volume();
    crate::template::copy_to(volume.path());
    volume
}

pub(crate) async fn start(volume: &Path, port: u16, tasks: &Tasks) -> kit_http::Client {
    let discoverd = Client::new(&Servers::parse("127.0.0.1:1")).unwrap();
    let running = peer::start(config(volume, port), discoverd, tasks).await.unwrap();
    kit_http::Client::new(&format!("http://{}", running.addr())).unwrap()
}

pub(crate) async fn until_running(peer: &kit_http::Client) -> Value {
    until_answer(peer, "/status", |status| status["database"]["running"] == true).await
}

/// Waits for the server that replaces `killed`, and returns its answer to a query.
async fn until_back(volume: &Path, port: u16, killed: i32, sql: &str) -> Vec<String> {
    let started = Instant::now();
    loop {
        match query(&superuser(port), sql).await {
            Ok(rows) if postmaster(volume) != killed => return rows,
            _ => assert!(started.elapsed() < TIMEOUT, "the server did not come back"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_server_comes_back_with_its_data() {
    let (volume, port, tasks) = (uninitialized_volume(), free_port(), Tasks::root("test"));
    let peer = start(volume.path(), port, &tasks).await;
    let status = until_running(&peer).await;
    assert_eq!(status["peer"]["role"], "primary");
    assert_eq!(status["database"]["read_write"], true);

    query(&superuser(port), "CREATE TABLE kept (n int); INSERT INTO kept VALUES (42)")
        .await
        .unwrap();
    let killed = postmaster(volume.path());
    kill(killed);
    assert_eq!(until_back(volume.path(), port, killed, "SELECT n FROM kept").await, ["42"]);

    tasks.shutdown(TIMEOUT).await;
    assert!(!volume.path().join("db/postmaster.pid").exists(), "the stop was a clean one");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_never_runs_beside_what_a_killed_one_left() {
    let (volume, port, tasks) = (known_volume(), free_port(), Tasks::root("test"));
    let peer = start(volume.path(), port, &tasks).await;
    until_running(&peer).await;
    // This process never waits for anything, so it does not notice that its server is gone.
    let busy = "DO $$ BEGIN LOOP PERFORM 1; END LOOP; END $$";
    let url = superuser(port);
    let (busy, ()) = tokio::join!(query(&url, busy), async {
        let who = "SELECT pid FROM pg_stat_activity WHERE query LIKE 'DO %' AND state = 'active'";
        let started = Instant::now();
        let pid = loop {
            assert!(started.elapsed() < TIMEOUT, "the question does not run");
            if let [pid] = &query(&url, who).await.unwrap()[..] {
                break pid.clone();
            }
        };
        let killed = postmaster(volume.path());
        kill(killed);
        until_back(volume.path(), port, killed, "SELECT 1").await;
        assert!(!Path::new("/proc").join(pid).exists(), "it still runs");
    });
    busy.unwrap_err();
    tasks.shutdown(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_app_gets_a_database_of_its_own() {
    let (volume, port, tasks) = (known_volume(), free_port(), Tasks::root("test"));
    let peer = start(volume.path(), port, &tasks).await;
    until_running(&peer).await;
    let api = provisioner(port, &tasks).await;

    let first: Value = api.post_json("/databases", &Value::Null).await.unwrap();
    let second: Value = api.post_json("/databases", &Value::Null).await.unwrap();
    let url = first["env"]["DATABASE_URL"].as_str().unwrap();
    query(url, "CREATE TABLE mine (n int)").await.unwrap();
    // The second app's account cannot reach the first app's database.
    let (user, password) = (&second["env"]["PGUSER"], &second["env"]["PGPASSWORD"]);
    let (user, password) = (user.as_str().unwrap(), password.as_str().unwrap());
    let theirs = first["env"]["PGDATABASE"].as_str().unwrap();
    let foreign = format!("postgres://{user}:{password}@127.0.0.1:{port}/{theirs}");
    assert!(query(&foreign, "SELECT 1").await.is_err());

    let id = first["id"].as_str().unwrap();
    let path = format!("/databases/credentials?id={id}");
    let rotated: Value = api.post_json(&path, &Value::Null).await.unwrap();
    assert!(query(url, "SELECT 1").await.is_err(), "the password is replaced");
    let url = rotated["env"]["DATABASE_URL"].as_str().unwrap();
    query(url, "SELECT 1").await.unwrap();
    for _ in 0..2 {
        api.delete(&format!("/databases?id={id}")).await.unwrap();
    }
    assert!(query(url, "SELECT 1").await.is_err());
    let refused = api.delete("/databases?id=/databases/flynn:postgres").await.unwrap_err();
    assert_eq!(refused.api().unwrap().message, "id is invalid");

    let removed: Value = api.get_json("/databases/removed").await.unwrap();
    assert_eq!((&removed[0]["id"], removed.as_array().unwrap().len()), (&first["id"], 1));
    let order = serde_json::json!({ "restore": id });
    let back: Value = api.post_json("/databases", &order).await.unwrap();
    assert_eq!(back["id"], first["id"]);
    assert!(query(url, "SELECT 1").await.is_err(), "the old password is good for nothing");
    let url = back["env"]["DATABASE_URL"].as_str().unwrap();
    assert_eq!(query(url, "SELECT count(*) FROM mine").await.unwrap(), ["0"]);
    let again = api.post_json::<_, Value>("/databases", &order).await.unwrap_err();
    assert!(again.api().unwrap().message.contains("no removed database"), "{again:?}");

    api.delete(&format!("/databases?id={id}&now=true")).await.unwrap();
    let removed: Value = api.get_json("/databases/removed").await.unwrap();
    assert_eq!(removed, serde_json::json!([]));
    tasks.shutdown(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_app_cannot_take_the_connections_of_others() {
    let (volume, port, tasks) = (known_volume(), free_port(), Tasks::root("test"));
    let peer = start(volume.path(), port, &tasks).await;
    until_running(&peer).await;
    let api = provisioner(port, &tasks).await;
    let greedy: Value = api.post_json("/databases", &Value::Null).await.unwrap();
    let other: Value = api.post_json("/databases", &Value::Null).await.unwrap();
    let url = |resource: &Value| resource["env"]["DATABASE_URL"].as_str().unwrap().to_owned();
    let mut kept = Vec::new();
    for _ in 0..APP_CONNECTIONS {
        kept.push(tokio_postgres::connect(&url(&greedy), tokio_postgres::NoTls).await.unwrap());
    }
    let refused = query(&url(&greedy), "SELECT 1").await.unwrap_err();
    let code = refused.code().unwrap();
    assert_eq!(code, &tokio_postgres::error::SqlState::TOO_MANY_CONNECTIONS);
    assert_eq!(query(&url(&other), "SELECT 1").await.unwrap(), ["1"]);
    drop(kept);
    tasks.shutdown(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_may_ask_for_an_encrypted_connection() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let (volume, port, tasks) = (uninitialized_volume(), free_port(), Tasks::root("test"));
    let peer = start(volume.path(), port, &tasks).await;
    until_running(&peer).await;
    let mut stream = tokio::net::TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
    // The protocol's SSLRequest: its length and its code.
    stream.write_all(&[0, 0, 0, 8, 4, 210, 22, 47]).await.unwrap();
    assert_eq!(stream.read_u8().await.unwrap(), b'S');
    let mut config = std::sync::Arc::unwrap_or_clone(kit_tls::client_config_unverified());
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    let config = std::sync::Arc::new(config);
    let name = "leader.postgres.discoverd".try_into().unwrap();
    let connected = tokio_rustls::TlsConnector::from(config).connect(name, stream).await;
    assert!(connected.is_ok(), "{connected:?}");
    tasks.shutdown(TIMEOUT).await;
}

pub(crate) async fn provisioner(port: u16, tasks: &Tasks) -> kit_http::Client {
    provisioner_of(port, false, tasks).await
}

pub(crate) async fn provisioner_of(
    port: u16,
    is_team_server: bool,
    tasks: &Tasks,
) -> kit_http::Client {
    let config = provision::Config {
        api: appliance_provider::Config {
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            keep_removed: Duration::from_secs(3600),
            spool: std::env::temp_dir(),
            version: "test".to_owned(),
        },
        service: "postgres".to_owned(),
        connection: connection(port),
        app_connections: (!is_team_server).then_some(APP_CONNECTIONS),
        is_team_server,
    };
    let api = provision::start(config, tasks).await.unwrap();
    kit_http::Client::new(&format!("http://{}", api.addr())).unwrap()
}
