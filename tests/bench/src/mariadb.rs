//! Commit throughput of three replicated MariaDB servers, with Flynn's driver and configured by hand. All servers run
//! on loopback, with the programs in `FLYNN_TEST_MARIADB_ROOT`.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use appliance_driver::{Setup, Volume};
use appliance_mysql::server::{Config, Mariadb};
use appliance_mysql::wire::{Connection, SqlError};
use appliance_provider::Secret;
use cluster_tests::until;
use futures_util::future::try_join_all;
use kit_tasks::{Running, Tasks};
use tokio::process::{Child, Command};

use crate::figures::Series;
use crate::registry::members::Members;
use crate::registry::store::Kind;

/// Each of Flynn's servers also needs the next two ports.
const FLYNN: [u16; 3] = [6000, 6003, 6006];
/// The primary, the semi-synchronous replica and the asynchronous replica.
const BY_HAND: [u16; 3] = [6100, 6101, 6102];
const PASSWORD: &str = "bench";
const NOBODY: u32 = 65534;
const CLIENTS: usize = 8;
const ROUND: Duration = Duration::from_secs(2);
const HAS_SYNC: &str = "SELECT variable_value = 1 AND @@rpl_semi_sync_master_enabled AND NOT @@read_only \
    FROM information_schema.global_status WHERE variable_name = 'Rpl_semi_sync_master_clients'";
/// The settings by hand that differ from MariaDB's defaults.
const SETTINGS: &str = "--socket= --bind-address=127.0.0.1 --skip-name-resolve --innodb-buffer-pool-size=1G \
    --log-bin=binlog --log-slave-updates --binlog-format=ROW --sync-binlog=1 --slave-parallel-threads=8 \
    --rpl-semi-sync-master-wait-point=AFTER_SYNC --rpl-semi-sync-master-timeout=3600000";

#[tokio::main(worker_threads = 1)]
pub(crate) async fn measure(rounds: usize) -> anyhow::Result<()> {
    let root = std::env::var_os("FLYNN_TEST_MARIADB_ROOT");
    let usr = PathBuf::from(root.context("FLYNN_TEST_MARIADB_ROOT is not set")?).join("usr");
    let _store = Members::start(Kind::Discoverd).await?;
    let dir = tempfile::Builder::new().prefix("flynn-t-mariadb-").tempdir_in("/var/tmp")?;
    std::os::unix::fs::chown(&dir, Some(NOBODY), Some(NOBODY))?;
    let tasks = Tasks::root("bench");
    let _peers = try_join_all(FLYNN.map(|port| start_peer(dir.path(), port, &tasks))).await?;
    let servers = try_join_all(BY_HAND.map(|port| start_by_hand(&usr, dir.path(), port))).await?;
    let (flynn, by_hand) = (prepare(FLYNN).await?, prepare(BY_HAND).await?);

    // With MariaDB's default, a replica confirms commits that are not on its disk yet.
    for (name, period) in [("the same durability", 1), ("the default sync_relay_log", 10_000)] {
        for port in BY_HAND {
            query(port, &format!("SET GLOBAL sync_relay_log = {period}")).await?;
        }
        let (mut own, mut peer) = (Series::default(), Series::default());
        let mut sides = [(flynn, FLYNN, &mut own), (by_hand, BY_HAND, &mut peer)];
        for _ in 0..rounds {
            for (primary, ports, series) in &mut sides {
                series.add(commit_rate(*primary, *ports).await?);
            }
            // The load of one round affects the disk's speed in the next.
            sides.reverse();
        }
        println!("MariaDB: {}, by hand with {name}: {}", own.summary("/s"), peer.summary("/s"));
        println!("MariaDB beside {name}: {}", own.over(&peer).summary("times"));
    }
    drop(servers);
    tasks.shutdown(Duration::from_secs(10)).await;
    Ok(())
}

/// What `flynn-core mysql server` runs, outside of a job.
async fn start_peer(dir: &Path, port: u16, tasks: &Tasks) -> anyhow::Result<Running> {
    let path = dir.join(port.to_string());
    std::fs::create_dir(&path)?;
    let volume = Volume::open(&path)?;
    let config = Config {
        tuning: appliance_driver::Tuning::default(),
        id: volume.id().to_owned(),
        service: "mariadb".to_owned(),
        port,
        volume: path,
        password: Secret(PASSWORD.to_owned()),
    };
    let driver = appliance_driver::Config {
        service: config.service.clone(),
        id_key: "MARIADB_ID",
        setup: Setup::Growing,
        addr: format!("127.0.0.1:{port}"),
        http: SocketAddr::from((Ipv4Addr::LOCALHOST, port + 1)),
        meta: Vec::new(),
        version: "bench".to_owned(),
        server_version: String::new(),
    };
    let engine = Mariadb::new(config, tasks)?;
    let discoverd = discoverd_api::Client::new(&discoverd_api::Servers::parse("127.0.0.1:1111"))?;
    Ok(appliance_driver::start(driver, volume, engine, discoverd, tasks).await?)
}

/// Starts one server of [`BY_HAND`] in its role. It is killed when the value is dropped.
async fn start_by_hand(usr: &Path, dir: &Path, port: u16) -> anyhow::Result<Child> {
    let data = dir.join(port.to_string());
    let command = |program: &str| {
        let mut command = Command::new(usr.join(program));
        command.env_clear().env("PATH", "/usr/bin:/bin").env("TMPDIR", dir);
        command.uid(NOBODY).gid(NOBODY).current_dir(dir).kill_on_drop(true);
        command.arg("--no-defaults").arg(format!("--basedir={}", usr.display()));
        command.arg(format!("--datadir={}", data.display()));
        command
    };
    let mut install = command("bin/mariadb-install-db");
    let output = install.args(["--skip-test-db", "--skip-name-resolve"]).output().await?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "mariadb-install-db failed: {stderr}");
    let account =
        format!("SET sql_log_bin = 0;\nGRANT ALL ON *.* TO flynn IDENTIFIED BY '{PASSWORD}';\n");
    std::fs::write(data.join("init.sql"), account)?;
    let mut server = command("sbin/mariadbd");
    server
        .args(SETTINGS.split_whitespace())
        .arg(format!("--init-file={}/init.sql", data.display()));
    server.arg(format!("--port={port}")).arg(format!("--server-id={port}"));
    server.arg(format!("--rpl-semi-sync-master-enabled={}", u8::from(port == BY_HAND[0])));
    server.arg(format!("--rpl-semi-sync-slave-enabled={}", u8::from(port == BY_HAND[1])));
    let child = server.stderr(Stdio::null()).spawn()?;
    until("the server accepts connections", async || connect(port).await.is_ok()).await?;
    if port != BY_HAND[0] {
        let upstream = format!(
            "CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {}, MASTER_USER = 'flynn', \
             MASTER_PASSWORD = '{PASSWORD}', MASTER_SSL = 0, MASTER_CONNECT_RETRY = 1",
            BY_HAND[0]
        );
        query(port, &upstream).await?;
        query(port, "START SLAVE").await?;
    }
    Ok(child)
}

/// Creates the table and runs one round to warm up. Returns the primary's port.
async fn prepare(ports: [u16; 3]) -> anyhow::Result<u16> {
    let mut primary = 0;
    until("a primary has a semi-synchronous replica", async || {
        for port in ports {
            if query(port, HAS_SYNC).await.is_ok_and(|value| value == "1") {
                primary = port;
            }
        }
        primary != 0
    })
    .await?;
    query(primary, "CREATE DATABASE bench").await?;
    query(primary, "CREATE TABLE bench.written (id SERIAL, body TEXT)").await?;
    commit_rate(primary, ports).await?;
    Ok(primary)
}

/// Commits per second in one round. Returns when the replicas have applied them.
async fn commit_rate(primary: u16, ports: [u16; 3]) -> anyhow::Result<f64> {
    let sessions = try_join_all([primary; CLIENTS].map(connect)).await?;
    let started = Instant::now();
    let counts = try_join_all(sessions.into_iter().map(|session| insert(session, started))).await?;
    let rate = f64::from(counts.iter().sum::<u32>()) / started.elapsed().as_secs_f64();
    let position = "SELECT @@gtid_binlog_pos";
    let last = query(primary, position).await?;
    for port in ports {
        let has_all = async || query(port, position).await.is_ok_and(|applied| applied == last);
        until("a replica has applied all commits", has_all).await?;
    }
    Ok(rate)
}

async fn insert(mut session: Connection, started: Instant) -> Result<u32, SqlError> {
    let mut count = 0;
    while started.elapsed() < ROUND {
        session.execute("INSERT INTO bench.written (body) VALUES (REPEAT('x', 100))").await?;
        count += 1;
    }
    Ok(count)
}

async fn connect(port: u16) -> Result<Connection, SqlError> {
    Connection::open("127.0.0.1", port, "flynn", PASSWORD).await
}

/// The first value of the result.
async fn query(port: u16, sql: &str) -> Result<String, SqlError> {
    Ok(connect(port).await?.row(sql).await?.at(0).to_owned())
}
