//! Peers, each in a process of its own, with clients that write all the time. One server becomes a chain of three;
//! whoever is killed or frozen then, no acknowledged write is lost. `script/soak postgres` runs more failovers.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use appliance_api::driver::ClusterState;
use appliance_postgres::peer;
use discoverd_api::{Client, Instance, LeaderType, Servers, ServiceConfig, ServiceMeta};
use kit_tasks::Tasks;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use crate::support::{TIMEOUT, config, free_port, postmaster, query, superuser, volume};

const SERVICE: &str = "postgres";
const WRITERS: i32 = 4;
/// A client gives up a write after this time, and does not know whether it was written.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_whoever_fails() {
    let mut cluster = Cluster::start().await;
    cluster.create_table().await;
    for writer in 0..WRITERS {
        let (discoverd, written) = (cluster.discoverd.clone(), cluster.written.clone());
        cluster.tasks.spawn_until_stop("writer", write(writer, discoverd, written));
    }
    cluster.until_written(Instant::now()).await;
    for peer in 1..3 {
        cluster.peers[peer].start(&cluster.servers);
    }
    cluster.until_complete().await;
    for role in ["sync", "async"] {
        cluster.kill_and_restart(role).await;
    }
    let failovers = std::env::var("FAILOVERS").ok().and_then(|count| count.parse().ok());
    let mut gaps = Vec::new();
    for _ in 0..failovers.unwrap_or(3) {
        gaps.push(cluster.kill_and_restart("primary").await);
    }
    gaps.sort();
    let at = |percent| gaps[(gaps.len() - 1) * percent / 100];
    report(&format!("{} failovers: p50 {:?}, p95 {:?}", gaps.len(), at(50), at(95)));

    let peer = cluster.peer("primary").await;
    let frozen = cluster.peers[peer].processes();
    frozen.iter().for_each(|pid| signal(*pid, Signal::STOP));
    let gap = cluster.until_written(Instant::now()).await;
    report(&format!("the primary was frozen: first acknowledged write after {gap:?}"));
    frozen.iter().for_each(|pid| signal(*pid, Signal::CONT));
    cluster.until_complete().await;
    cluster.check().await;
    cluster.stop().await;
}

#[expect(clippy::print_stderr, reason = "measured times belong into the test's output")]
fn report(text: &str) {
    eprintln!("{text}");
}

/// Writes one number after the other to whoever is the primary, and notes those that were acknowledged.
async fn write(writer: i32, discoverd: Client, written: Written) {
    let mut number = writer;
    loop {
        let leader = discoverd.leader(SERVICE).await.ok().flatten();
        let Some(port) = leader.and_then(|leader| leader.port()) else {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        let url = superuser(port);
        let connecting = tokio_postgres::connect(&url, tokio_postgres::NoTls);
        let connected = tokio::time::timeout(WRITE_TIMEOUT, connecting).await;
        let Ok(Ok((client, connection))) = connected else {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        let writes = async {
            loop {
                number += WRITERS;
                let begun = Instant::now();
                let insert = format!("INSERT INTO kept VALUES ({number})");
                let done = tokio::time::timeout(WRITE_TIMEOUT, client.batch_execute(&insert)).await;
                if !matches!(done, Ok(Ok(()))) {
                    return;
                }
                written.lock().unwrap().push((number, begun));
            }
        };
        tokio::select! {
            () = writes => {}
            _ended = connection => {}
        }
    }
}

/// The acknowledged numbers, each with the time when its write began.
type Written = Arc<Mutex<Vec<(i32, Instant)>>>;

struct Cluster {
    peers: Vec<Peer>,
    discoverd: Client,
    servers: String,
    written: Written,
    tasks: Tasks,
    _discoverd_data: tempfile::TempDir,
}

struct Peer {
    volume: tempfile::TempDir,
    port: u16,
    process: Option<Child>,
}

impl Cluster {
    async fn start() -> Self {
        let (tasks, data) = (Tasks::root("test"), tempfile::tempdir().unwrap());
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let server = discoverd::Config::new(data.path(), any, "127.0.0.1");
        let servers = discoverd::start(server, &tasks).await.unwrap().addr().to_string();
        let discoverd = Client::new(&Servers::parse(&servers)).unwrap();
        let peer = |_| Peer { volume: volume(), port: free_port(), process: None };
        let mut peers: Vec<_> = (0..3).map(peer).collect();
        become_old_platform(&peers[0], &discoverd).await;
        peers[0].start(&servers);
        let written = Written::default();
        Self { peers, discoverd, servers, written, tasks, _discoverd_data: data }
    }

    /// Waits for the first server.
    async fn create_table(&self) {
        let (url, started) = (superuser(self.peers[0].port), Instant::now());
        while let Err(error) = query(&url, "CREATE TABLE kept (n int PRIMARY KEY)").await {
            assert!(started.elapsed() < TIMEOUT, "the first server does not answer: {error}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn state(&self) -> Option<ClusterState> {
        self.discoverd.meta(SERVICE).await.unwrap()?.parse().ok()
    }

    /// Waits until all peers replicate and the sync may take over.
    async fn until_complete(&self) {
        let started = Instant::now();
        loop {
            let mut are_well = true;
            for peer in &self.peers {
                are_well &= peer.is_well().await;
            }
            let state = self.state().await;
            let is_chain = |state: &ClusterState| {
                let asyncs = state.r#async.iter().flatten().count();
                state.synced && state.sync.is_some() && asyncs == 1
            };
            if are_well && state.as_ref().is_some_and(is_chain) {
                return;
            }
            assert!(started.elapsed() < TIMEOUT, "the chain is not complete: {state:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for the acknowledgement of a write that began after `since`, and returns how long after.
    async fn until_written(&self, since: Instant) -> Duration {
        loop {
            let last = self.written.lock().unwrap().last().copied();
            if last.is_some_and(|(_, begun)| begun > since) {
                return since.elapsed();
            }
            assert!(
                since.elapsed() < TIMEOUT,
                "no write is acknowledged: {:?}",
                self.state().await
            );
            tokio::time::sleep(POLL_INTERVAL / 4).await;
        }
    }

    /// The place of the peer with this role.
    async fn peer(&self, role: &str) -> usize {
        let state = self.state().await.unwrap();
        let instance: Option<Instance> = match role {
            "primary" => state.primary,
            "sync" => state.sync,
            _ => state.r#async.unwrap_or_default().first().cloned(),
        };
        let port = instance.and_then(|instance| instance.port()).unwrap();
        self.peers.iter().position(|peer| peer.port == port).unwrap()
    }

    /// Kills a peer with its server, as the end of its container does. Returns when it was dead.
    async fn kill(&mut self, peer: usize) -> Instant {
        let peer = &mut self.peers[peer];
        for pid in peer.processes() {
            signal(pid, Signal::KILL);
        }
        let killed_at = Instant::now();
        peer.process.take().unwrap().wait().await.unwrap();
        killed_at
    }

    /// Returns how long no write was acknowledged.
    async fn kill_and_restart(&mut self, role: &str) -> Duration {
        self.until_written(Instant::now()).await;
        let peer = self.peer(role).await;
        let killed_at = self.kill(peer).await;
        let gap = self.until_written(killed_at).await;
        report(&format!("the {role} was killed: first acknowledged write after {gap:?}"));
        self.peers[peer].start(&self.servers);
        self.until_complete().await;
        gap
    }

    /// Everything that was acknowledged is there.
    async fn check(&self) {
        let primary = self.state().await.unwrap().primary.unwrap();
        let written: BTreeSet<i32> =
            self.written.lock().unwrap().iter().map(|(number, _)| *number).collect();
        let rows = query(&superuser(primary.port().unwrap()), "SELECT n FROM kept").await.unwrap();
        let found: BTreeSet<i32> = rows.iter().map(|row| row.parse().unwrap()).collect();
        let lost: Vec<_> = written.difference(&found).collect();
        assert!(lost.is_empty(), "{} of {} writes are lost: {lost:?}", lost.len(), written.len());
        report(&format!("{} acknowledged writes, all there", written.len()));
    }

    async fn stop(mut self) {
        for peer in &mut self.peers {
            if let Some(mut process) = peer.process.take() {
                signal(process.id().unwrap().try_into().unwrap(), Signal::TERM);
                process.wait().await.unwrap();
            }
        }
        self.tasks.shutdown(TIMEOUT).await;
    }
}

/// What versions that had one server only left: on its volume and in discoverd.
async fn become_old_platform(peer: &Peer, discoverd: &Client) {
    std::fs::write(peer.volume.path().join("instance_id"), "first").unwrap();
    std::fs::write(peer.volume.path().join("was_primary"), "").unwrap();
    let config = ServiceConfig { leader_type: LeaderType::Manual };
    discoverd.ensure_service(SERVICE, config).await.unwrap();
    let ended_job = Instance::new("tcp", "127.0.0.1:1").with_meta(peer::ID_KEY, "first");
    let reason = "cluster started in singleton mode";
    let state = serde_json::json!({
        "generation": 1, "freeze": { "frozen_at": "2026-01-01T00:00:00Z", "reason": reason },
        "singleton": true, "init_wal": "0/00000000",
        "primary": ended_job, "sync": null, "async": null,
    });
    discoverd.set_meta(SERVICE, &ServiceMeta::create(&state).unwrap()).await.unwrap();
}

impl Peer {
    /// Runs this test program again as a peer: see [`peer_process`].
    fn start(&mut self, servers: &str) {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "cluster::peer_process", "--nocapture"]);
        command.env("PEER_VOLUME", self.volume.path()).env("PEER_PORT", self.port.to_string());
        // Its test results are not those of this program.
        command.env("PEER_DISCOVERD", servers).stdout(Stdio::null()).kill_on_drop(true);
        self.process = Some(command.spawn().unwrap());
    }

    /// Whether its database does what its role asks for.
    async fn is_well(&self) -> bool {
        let api = kit_http::Client::new(&format!("http://127.0.0.1:{}", self.port + 1)).unwrap();
        api.get_json::<serde_json::Value>("/.well-known/status").await.is_ok()
    }

    /// The peer's process, its server, and the server's own processes.
    fn processes(&self) -> Vec<i32> {
        let own = self.process.as_ref().and_then(Child::id).unwrap().try_into().unwrap();
        let server = postmaster(self.volume.path());
        let children = std::fs::read_to_string(format!("/proc/{server}/task/{server}/children"));
        let children = children.unwrap_or_default();
        let children = children.split_whitespace().filter_map(|pid| pid.parse().ok());
        [own, server].into_iter().chain(children).collect()
    }
}

/// Fails only for a process that has ended.
fn signal(pid: i32, signal: Signal) {
    let _ended = kill_process(Pid::from_raw(pid).unwrap(), signal);
}

/// Not a test: the program of a peer, when [`Peer::start`] runs it.
#[test]
fn peer_process() {
    let Some(volume) = std::env::var_os("PEER_VOLUME").map(PathBuf::from) else { return };
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.unwrap().block_on(run_peer(&volume));
}

async fn run_peer(volume: &Path) {
    let variable = |name| std::env::var(name).unwrap();
    let tasks = Tasks::root("peer");
    let discoverd = Client::new(&Servers::parse(&variable("PEER_DISCOVERD"))).unwrap();
    let config = config(volume, variable("PEER_PORT").parse().unwrap());
    peer::start(config, discoverd, &tasks).await.unwrap();
    kit_tasks::terminate_signal().await.unwrap();
    tasks.shutdown(TIMEOUT).await;
}
