//! A volume moves while its app acknowledges synced writes, and one of the two hosts loses power. No acknowledged write
//! is lost, and one copy is in use. The first host keeps its power, because the clients run there.

mod writers;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use cluster_tests::{Cluster, DOMAIN, Node, TIMEOUT, controller_client, until};
use controller_api::{Client, MoveStep, VolumeMove};
use harness::faults::signal_all;
use host_api::{ActiveJob, JobStatus, VolumeInfo, VolumeMoveState as State};
use serde_json::{Value, json};

use self::writers::{Writer, Writes};
use super::note;
use super::recovery::{EVERYWHERE, find_host, host_with_job, jobs_on, logs, name};

const APP: &str = "ledger";
/// The app with the Redis database.
const CACHE: &str = "cache";
/// How long the workers run between two checks of a move's stage.
const SLICE: Duration = Duration::from_millis(5);
/// How many moves may miss a stage before one is caught in it.
const MAX_MISSES: usize = 8;

/// What the controller and the hosts have done of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Requested,
    Copying,
    /// The source is sealed, and its job still writes.
    Sealed,
    /// The last changes are being copied or verified.
    Syncing,
    Verified,
    /// The copy is a volume of the target, but the controller has not switched to it.
    Published,
    Starting,
    Finished,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    Source,
    Target,
}

/// The source of a volume without a size loses power once it is sealed, or later on a slow machine.
pub(super) async fn survives_a_power_cut(cluster: &mut Cluster) -> anyhow::Result<()> {
    let ledger = Ledger::deploy(cluster, &json!({"path": "/data"}), 4).await?;
    let (started, _writer) = ledger.start_move(cluster).await?;
    let is_sealed =
        async || ledger.stage(cluster, &started).await.is_ok_and(|now| now >= Stage::Sealed);
    until("the source is sealed", is_sealed).await.with_context(|| logs(cluster))?;
    let source = index_of(cluster, started.from.as_str())?;
    cluster.node_mut(source)?.power_cut().await?;
    ledger.finish_move(cluster, &started).await
}

pub(super) async fn source_loses_power(cluster: &mut Cluster) -> anyhow::Result<()> {
    cut_at_each_stage(cluster, Victim::Source).await.map(drop)
}

pub(super) async fn target_loses_power_and_a_host_is_drained(
    cluster: &mut Cluster,
) -> anyhow::Result<()> {
    let ledger = cut_at_each_stage(cluster, Victim::Target).await?;
    drain(cluster, &ledger).await.context("drain")
}

/// Takes a cluster of one host. The two that it adds run no workers.
async fn cut_at_each_stage(cluster: &mut Cluster, victim: Victim) -> anyhow::Result<Ledger> {
    add_host(cluster).await?;
    // With three hosts, the database would get three servers.
    cluster.platform.flynn(&["create", "--remote=", CACHE])?;
    cluster.platform.flynn(&["-a", CACHE, "resource", "add", "redis"])?;
    add_host(cluster).await?;
    let ledger = Ledger::deploy(cluster, &json!({"path": "/data", "size": 128 << 20}), 96).await?;
    let stages = [Stage::Copying, Stage::Sealed, Stage::Syncing, Stage::Verified, Stage::Published];
    for stage in stages.into_iter().chain([Stage::Starting]) {
        let cut = ledger.cut_at(cluster, stage, victim).await;
        cut.with_context(|| format!("power cut of the {victim:?} at {stage:?}"))?;
    }
    Ok(ledger)
}

pub(super) async fn add_host(cluster: &mut Cluster) -> anyhow::Result<()> {
    let node: &Node = cluster.add().await?;
    let has = |app: &&str| jobs_on(node).is_ok_and(|all| all.iter().any(|it| name(it).0 == *app));
    until("the host has joined", async || EVERYWHERE.iter().all(has)).await
}

/// Drains a host that has the app's volume and the only server of a Redis database.
async fn drain(cluster: &Cluster, ledger: &Ledger) -> anyhow::Result<()> {
    let flynn = |line: &str| {
        cluster
            .platform
            .flynn(&["-a", CACHE].into_iter().chain(line.split(' ')).collect::<Vec<_>>())
    };
    let server = || -> anyhow::Result<usize> {
        let status: Value = serde_json::from_str(&flynn("redis status --json")?)?;
        ensure!(status["servers"][1].is_null(), "not a single server: {status}");
        let job = status["servers"][0]["job"].as_str().context("no server")?;
        find_host(cluster, |node| Ok(jobs_on(node)?.iter().any(|it| it.job.id.as_str() == job)))
    };
    // A host that has just booted runs jobs before its discoverd serves DNS.
    let serves_dns = |node: &Node| {
        let sockets = node.host.command("ss").args(["-Hlun", "sport = :53"]).output();
        sockets.is_ok_and(|sockets| !sockets.stdout.is_empty())
    };
    until("all hosts serve DNS", async || cluster.nodes().all(serves_dns)).await?;
    let is_set = async || flynn("redis redis-cli -- SET k 4711").is_ok_and(|it| it.contains("OK"));
    until("the server accepts writes", is_set).await?;
    let index = server()?;
    ensure!(index > 0, "the server did not start on a less loaded host");
    let host = &node(cluster, index)?.host.id;
    if host_with_job(cluster, APP, "web")? != index {
        cluster.platform.flynn(&["-a", APP, "volume", "move", "--to", host, "web:/data"])?;
    }
    note(&cluster.operator(&["drain", host, "--move-volumes"])?);
    let left = jobs_on(node(cluster, index)?)?;
    let left: Vec<_> = left.iter().map(name).filter(|it| !EVERYWHERE.contains(&it.0)).collect();
    ensure!(left.is_empty(), "{host} still runs {left:?}");
    let has_key = async || flynn("redis redis-cli -- GET k").is_ok_and(|it| it.contains("4711"));
    until("the moved server has its key", has_key).await?;
    ensure!(server()? != index, "the server has not moved");
    ledger.check_writes(cluster).await
}

/// The app, with a client that writes through the first host's router all the time.
struct Ledger {
    api: Client,
    writes: Arc<Writes>,
    _writer: Writer,
}

impl Ledger {
    async fn deploy(cluster: &Cluster, volume: &Value, megabytes: u8) -> anyhow::Result<Self> {
        let platform = &cluster.platform;
        let port = json!({"port": 8080, "proto": "tcp", "service": {
            "name": "ledger-web", "create": true, "check": {"type": "tcp"}}});
        let args = json!(["/bin/test-apps", "ledger", "/data", megabytes.to_string()]);
        let web = json!({"args": args, "ports": [port], "volumes": [volume]});
        platform.app(APP, &json!({ "web": web })).await?;
        super::members::scale_up(cluster, APP, "web", 1).await?;
        let api = controller_client(&platform.key()?)?;
        let writes = Arc::new(Writes::default());
        let ledger = Self { api, _writer: writes.start(([127, 0, 0, 1], 80).into()), writes };
        if host_with_job(cluster, APP, "web")? == 0 {
            let to = &node(cluster, 1)?.host.id;
            platform.flynn(&["-a", APP, "volume", "move", "--to", to, "web:/data"])?;
        }
        ledger.check_writes(cluster).await?;
        Ok(ledger)
    }

    /// Starts a move between the second and the third host. Also returns a client of the old job itself, which keeps
    /// writing after the router has stopped using that job.
    async fn start_move(&self, cluster: &Cluster) -> anyhow::Result<(VolumeMove, Writer)> {
        let source = host_with_job(cluster, APP, "web")?;
        let ip = app_jobs(node(cluster, source)?)?.pop().and_then(|job| job.internal_ip);
        let writer =
            self.writes.start(SocketAddr::new(ip.context("the job has no address")?, 8080));
        let to = &node(cluster, 3 - source)?.host.id;
        let args = ["-a", APP, "volume", "move", "--no-wait", "--to", to, "web:/data"];
        // A host that has just returned is not a valid target yet.
        let (before, mut last) = (self.newest_move().await?.map(|it| it.id), Ok(String::new()));
        let mut started = None;
        let is_started = until("the move has started", async || {
            last = cluster.platform.flynn(&args);
            started = self.newest_move().await.ok().flatten();
            started.as_ref().is_some_and(|it| Some(&it.id) != before.as_ref())
        });
        is_started.await.with_context(|| format!("{last:?}"))?;
        Ok((started.context("no move")?, writer))
    }

    async fn newest_move(&self) -> anyhow::Result<Option<VolumeMove>> {
        Ok(self.api.volume_moves(APP).await?.into_iter().next())
    }

    async fn stage(&self, cluster: &Cluster, started: &VolumeMove) -> anyhow::Result<Stage> {
        let now = self.api.volume_move(APP, started.id.as_str()).await?;
        let (source, target) = hosts_of(cluster, started)?;
        let id = started.volumes[0].copy.as_str();
        let state = |node: &Node| -> anyhow::Result<Option<State>> {
            let all: Vec<host_api::VolumeMove> = node.get_json(1113, "/storage/moves")?;
            Ok(all.into_iter().find(|it| it.id == id).map(|it| it.state))
        };
        Ok(match (now.step, state(target)?) {
            _ if now.finished_at.is_some() => Stage::Finished,
            (MoveStep::Start, _) => Stage::Starting,
            (_, Some(State::Ended)) => Stage::Published,
            (_, Some(State::Verified)) => Stage::Verified,
            (MoveStep::Sync, _) if is_copying(target, id) => Stage::Syncing,
            (MoveStep::Copy, _) if is_copying(target, id) => Stage::Copying,
            _ if state(source)? == Some(State::Sealed) => Stage::Sealed,
            _ => Stage::Requested,
        })
    }

    /// Cuts the power at exactly this stage. The workers are frozen while the stage is checked and until the cut, so
    /// that they begin no further step.
    async fn cut_at(
        &self,
        cluster: &mut Cluster,
        stage: Stage,
        victim: Victim,
    ) -> anyhow::Result<()> {
        for _ in 0..MAX_MISSES {
            let workers = cluster.platform.node.host.processes("worker");
            ensure!(!workers.is_empty(), "no worker runs");
            signal_all(&workers, libc::SIGSTOP);
            let (started, _writer) = self.start_move(cluster).await?;
            let (began, mut reached) = (Instant::now(), Stage::Requested);
            while reached < stage {
                ensure!(began.elapsed() < TIMEOUT, "stuck at {reached:?}\n{}", logs(cluster));
                signal_all(&workers, libc::SIGCONT);
                tokio::time::sleep(SLICE).await;
                signal_all(&workers, libc::SIGSTOP);
                reached = self.stage(cluster, &started).await?;
            }
            let host = if victim == Victim::Source { &started.from } else { &started.to };
            let index = index_of(cluster, host.as_str())?;
            if reached == stage {
                cluster.node_mut(index)?.turn_off()?;
            }
            signal_all(&workers, libc::SIGCONT);
            if reached == stage {
                cluster.node_mut(index)?.start_daemon().await?;
                note(&format!("power cut of the {victim:?} at {stage:?}"));
                return self.finish_move(cluster, &started).await;
            }
            self.finish_move(cluster, &started).await?;
        }
        bail!("{MAX_MISSES} moves have passed the stage unseen")
    }

    /// Waits until the move is done, and checks its result.
    async fn finish_move(&self, cluster: &Cluster, started: &VolumeMove) -> anyhow::Result<()> {
        let (source, target) = hosts_of(cluster, started)?;
        let (mut now, mut has_overlap) = (started.clone(), false);
        let is_running = |node: &Node| {
            app_jobs(node).is_ok_and(|jobs| jobs.iter().any(|it| it.status == JobStatus::Running))
        };
        let finished = until("the move has finished", async || {
            // In this order, a job on the source is not an earlier one.
            has_overlap |= is_running(target) && is_running(source);
            if let Ok(current) = self.api.volume_move(APP, started.id.as_str()).await {
                now = current;
            }
            now.finished_at.is_some()
        });
        finished.await.with_context(|| format!("{now:?}\n{}", logs(cluster)))?;
        ensure!(now.step == MoveStep::Done, "{now:?}\n{}", logs(cluster));
        ensure!(!has_overlap, "jobs ran on both hosts");
        self.check_writes(cluster).await?;

        let (old, new) = (started.volumes[0].source.as_str(), started.volumes[0].copy.as_str());
        for node in cluster.nodes() {
            let wanted = Vec::from_iter((node.host.id == target.host.id).then_some(new));
            let volumes: Vec<VolumeInfo> = node.get_json(1113, "/storage/volumes")?;
            let listed = volumes.iter().map(|it| it.id.as_str());
            let listed: Vec<_> = listed.filter(|id| [old, new].contains(id)).collect();
            let jobs = app_jobs(node)?;
            let bindings = jobs.iter().flat_map(|it| &it.job.config.volumes);
            let mounted: Vec<_> = bindings.map(|it| it.volume.as_str()).collect();
            let host = &node.host.id;
            ensure!(listed == wanted && mounted == wanted, "{host}: {listed:?}, {mounted:?}");
        }
        Ok(())
    }

    /// Waits until the app acknowledges a new write, and checks that it has all earlier ones.
    async fn check_writes(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let (next, mut acknowledged, mut lines) = (self.writes.next(), BTreeSet::new(), None);
        let is_read = until("the app accepts writes", async || {
            acknowledged = self.writes.acknowledged();
            if acknowledged.last().is_some_and(|last| *last >= next) {
                lines = cluster.platform.fetch(&format!("http://{APP}.{DOMAIN}/")).ok();
            }
            lines.is_some()
        });
        is_read.await.with_context(|| logs(cluster))?;
        let lines = lines.unwrap_or_default();
        ensure!(!lines.starts_with("error"), "{lines}");
        let stored: BTreeSet<u64> = lines.lines().filter_map(|line| line.parse().ok()).collect();
        let lost: Vec<_> = acknowledged.difference(&stored).collect();
        ensure!(lost.is_empty(), "acknowledged writes are lost: {lost:?}");
        note(&format!("all {} acknowledged writes are stored", acknowledged.len()));
        Ok(())
    }
}

/// Whether the daemon has a file of the move's copy open.
fn is_copying(node: &Node, id: &str) -> bool {
    let daemons = node.host.processes("flynn-host").into_iter();
    let files =
        daemons.filter_map(|pid| std::fs::read_dir(format!("/proc/{pid}/fd")).ok()).flatten();
    let mut paths = files.filter_map(|file| std::fs::read_link(file.ok()?.path()).ok());
    paths.any(|path| path.to_string_lossy().contains(&format!(".move-{id}")))
}

fn app_jobs(node: &Node) -> anyhow::Result<Vec<ActiveJob>> {
    Ok(jobs_on(node)?.into_iter().filter(|job| name(job) == (APP, "web")).collect())
}

fn node(cluster: &Cluster, index: usize) -> anyhow::Result<&Node> {
    cluster.nodes().nth(index).context("no such host")
}

fn index_of(cluster: &Cluster, host: &str) -> anyhow::Result<usize> {
    find_host(cluster, |node| Ok(node.host.id == host))
}

/// The source and the target.
fn hosts_of<'a>(cluster: &'a Cluster, of: &VolumeMove) -> anyhow::Result<(&'a Node, &'a Node)> {
    let find = |host: &str| node(cluster, index_of(cluster, host)?);
    Ok((find(of.from.as_str())?, find(of.to.as_str())?))
}
