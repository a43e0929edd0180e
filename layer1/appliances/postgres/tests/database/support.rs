//! Volumes, ports, clients and signals for servers on loopback.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use appliance_postgres::{peer, provision};
use rustix::process::{Pid, Signal, kill_process};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const PASSWORD: &str = "not'simple";

/// A port whose successor is free too, for the peer's API. Both are below the kernel's ephemeral ports, so that no
/// outgoing connection takes one while the peer does not run.
pub(crate) fn free_port() -> u16 {
    use std::sync::atomic::{AtomicU16, Ordering};

    static NEXT: AtomicU16 = AtomicU16::new(20_000);
    let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    loop {
        let port = NEXT.fetch_add(2, Ordering::Relaxed);
        if is_free(port) && is_free(port + 1) {
            return port;
        }
    }
}

/// An empty volume that the server's account can enter.
pub(crate) fn volume() -> tempfile::TempDir {
    let readable = std::fs::Permissions::from_mode(0o755);
    tempfile::Builder::new().permissions(readable).tempdir().unwrap()
}

pub(crate) fn config(volume: &Path, port: u16) -> peer::Config {
    peer::Config {
        service: "postgres".to_owned(),
        port,
        http: SocketAddr::from((Ipv4Addr::LOCALHOST, port + 1)),
        external_ip: "127.0.0.1".to_owned(),
        volume: volume.to_owned(),
        socket_dir: volume.join("socket"),
        account: None,
        password: provision::Secret(PASSWORD.to_owned()),
        trust_extensions: false,
        team_version: None,
        tuning: appliance_driver::Tuning::default(),
        meta: Vec::new(),
        version: "test".to_owned(),
    }
}

pub(crate) fn connection(port: u16) -> provision::Connection {
    let password = provision::Secret(PASSWORD.to_owned());
    provision::Connection { host: "127.0.0.1".to_owned(), port, user: "flynn".to_owned(), password }
}

/// Asks an API until its answer is as wanted.
pub(crate) async fn until_answer(
    api: &kit_http::Client,
    path: &str,
    is_wanted: impl Fn(&serde_json::Value) -> bool,
) -> serde_json::Value {
    let started = Instant::now();
    loop {
        let answer = api.get_json(path).await.unwrap();
        if is_wanted(&answer) {
            return answer;
        }
        assert!(started.elapsed() < TIMEOUT, "{path}: {answer}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

pub(crate) fn superuser(port: u16) -> String {
    let password = PASSWORD.replace('\'', "%27");
    format!("postgres://flynn:{password}@127.0.0.1:{port}/postgres?connect_timeout=2")
}

/// Runs a query on a new connection, and returns the first column.
pub(crate) async fn query(url: &str, sql: &str) -> Result<Vec<String>, tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(url, tokio_postgres::NoTls).await?;
    let questions = async {
        let mut rows = Vec::new();
        for message in client.simple_query(sql).await? {
            if let tokio_postgres::SimpleQueryMessage::Row(row) = message {
                rows.push(row.get(0).unwrap_or_default().to_owned());
            }
        }
        Ok(rows)
    };
    tokio::select! {
        rows = questions => rows,
        // The query fails too, with the reason that the server gave.
        never = async { drop(connection.await); std::future::pending().await } => never,
    }
}

pub(crate) fn kill(pid: i32) {
    kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
}

/// The process id of the server on a volume.
pub(crate) fn postmaster(volume: &Path) -> i32 {
    let text = std::fs::read_to_string(volume.join("db/postmaster.pid")).unwrap();
    text.lines().next().unwrap().parse().unwrap()
}
