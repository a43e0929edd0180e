//! Failover time and throughput of the replicated database. All servers run on loopback, with the machine's PostgreSQL.

mod server;

use std::time::{Duration, Instant};

use anyhow::Context as _;
use cluster_tests::until;
use futures_util::future::select_ok;

pub(crate) use self::server::run_peer;
use self::server::{Manager, Server};
use crate::figures::Series;
use crate::registry::members::Members;
use crate::registry::store::Kind;

/// Before each kill: managers record in their store that a replica may take over.
const QUIET_TIME: Duration = Duration::from_secs(3);
/// Between two attempts to write: each needs new connections.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const WRITE: &str = "CREATE TABLE IF NOT EXISTS written (); INSERT INTO written DEFAULT VALUES";
const HAS_SYNC: &str = "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'";
const FOLLOWS: &str = "SELECT 1 FROM pg_stat_wal_receiver WHERE status = 'streaming'";

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn failover(rounds: usize) -> anyhow::Result<()> {
    let _stores = (Members::start(Kind::Discoverd).await?, Members::start(Kind::Etcd).await?);
    let mut clusters = [
        (three(Manager::Flynn, 6000)?, Series::default()),
        (three(Manager::Patroni, 6100)?, Series::default()),
    ];
    for _ in 0..rounds {
        for (servers, seconds) in &mut clusters {
            let primary = until_replicating(servers).await?;
            tokio::time::sleep(QUIET_TIME).await;
            servers[primary].kill();
            let killed = Instant::now();
            let write = || servers.iter().map(|server| Box::pin(server.query(WRITE)));
            until("a write is acknowledged", async || {
                tokio::time::sleep(RETRY_PAUSE).await;
                select_ok(write()).await.is_ok()
            })
            .await?;
            seconds.add(killed.elapsed().as_secs_f64());
            servers[primary].start()?;
            until_replicating(servers).await?;
        }
    }
    for (name, (_, seconds)) in ["Flynn", "Patroni"].iter().zip(&clusters) {
        println!("failover, {name}: {}, p95 {:.2} s", seconds.summary("s"), seconds.percentile(95));
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn pgbench(rounds: usize) -> anyhow::Result<()> {
    let _store = Members::start(Kind::Discoverd).await?;
    let mut chain = three(Manager::Flynn, 6000)?;
    let primary = until_replicating(&chain).await?;
    chain.swap(0, primary);
    chain[0].run("pgbench", &["--initialize", "--scale=10"])?;
    let plain = chain[0].copy(6100, &[]).await?;
    let _standby = plain.copy(6102, &["--write-recovery-conf"]).await?;
    until("the standby confirms writes", async || plain.has_row(HAS_SYNC).await).await?;
    compare("three servers", &chain[0], &plain, rounds)?;
    // On one machine, the third server takes processor and disk from the others.
    let last = if chain[1].has_row("SELECT 1 FROM pg_stat_replication").await { 2 } else { 1 };
    chain[last].kill();
    compare("two servers", &chain[0], &plain, rounds)
}

fn compare(name: &str, chain: &Server, pair: &Server, rounds: usize) -> anyhow::Result<()> {
    let (mut own, mut peer) = (Series::default(), Series::default());
    for _ in 0..rounds {
        for (server, series) in [(chain, &mut own), (pair, &mut peer)] {
            let said = server.run("pgbench", &["--client=8", "--time=5"])?;
            let rate = said.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next());
            series.add(rate.context("pgbench printed no rate")?.parse()?);
        }
    }
    println!("pgbench, {name}: {}, by hand: {}", own.summary("/s"), peer.summary("/s"));
    println!("pgbench, {name}: {}", own.over(&peer).summary("times"));
    Ok(())
}

/// Each server needs its port and the next one.
fn three(manager: Manager, first_port: u16) -> anyhow::Result<Vec<Server>> {
    let mut servers = Vec::new();
    for number in 0..3 {
        let mut server = Server::new(manager, first_port + 2 * number)?;
        server.start()?;
        servers.push(server);
    }
    Ok(servers)
}

/// Waits until all servers replicate, and returns the place of the primary.
async fn until_replicating(servers: &[Server]) -> anyhow::Result<usize> {
    let mut primary = None;
    until("all servers replicate", async || {
        tokio::time::sleep(RETRY_PAUSE * 5).await;
        primary = None;
        for (place, server) in servers.iter().enumerate() {
            if server.has_row(HAS_SYNC).await && server.query(WRITE).await.is_ok() {
                primary = Some(place);
            } else if !server.has_row(FOLLOWS).await {
                return false;
            }
        }
        primary.is_some()
    })
    .await?;
    primary.context("no primary")
}
