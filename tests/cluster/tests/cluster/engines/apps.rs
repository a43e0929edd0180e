//! The apps of the endurance and update tests, and what their owner does with them.

use std::ops::Range;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use cluster_tests::{Cluster, Platform, TIMEOUT};
use controller_api::{TeamServer, Volume};

use crate::engines::faults::{until_replicated, until_stored};
use crate::engines::writers::Writers;
use crate::engines::{ENGINES, Engine, log, note, push};
use crate::examples::Example;

/// Relative to `examples`.
const SOURCE: &str = "../tests/cluster/items-app";
const VOLUME_APP: &str = "todo-volume";
/// Between the writes of each client. An app must still list all items within seconds after two hours.
const PAUSE: Duration = Duration::from_millis(500);

static POSTGRES: Engine = Engine {
    name: "pg",
    app: "todo-postgres",
    image: "postgres",
    process: "postgres",
    is_asynchronous: false,
};

#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    Push,
    Rollback,
    Rotation,
    DatabaseMove,
    VolumeMove,
    ClusterBackup,
}

pub(super) const OPERATIONS: [Operation; 6] = [
    Operation::Push,
    Operation::Rollback,
    Operation::Rotation,
    Operation::DatabaseMove,
    Operation::VolumeMove,
    Operation::ClusterBackup,
];

pub(super) struct App {
    pub(super) name: &'static str,
    /// None for the app with the volume.
    engine: Option<&'static Engine>,
    example: Example,
    pub(super) writers: Writers,
    /// When an asynchronous engine may have lost writes.
    pub(super) faults: Vec<Range<Instant>>,
    /// The maximum over all steps, each without the client of its failed host.
    pub(super) longest_pause: Duration,
}

/// Deploys all apps, and starts their clients.
pub(super) async fn deploy(cluster: &Cluster) -> anyhow::Result<Vec<App>> {
    let platform = &cluster.platform;
    let mut examples = push(platform, &ENGINES.each_ref()).await?;
    let postgres = Example::with_app_name(platform, SOURCE, POSTGRES.app)?;
    postgres.flynn(platform, &["resource", "add", "postgres"])?;
    platform.sql(POSTGRES.app, "CREATE TABLE items (item text)")?;
    let volume = Example::with_app_name(platform, SOURCE, VOLUME_APP)?;
    // Each move keeps a copy for a week, and database moves need most of the free disk space.
    volume.flynn(platform, &["volume", "add", "--size", "16MB", "web:/data"])?;
    for example in [postgres, volume] {
        example.git(platform, &["push", "flynn", "main"])?;
        examples.push(example);
    }

    let (engines, mut apps) = (ENGINES.iter().map(Some).chain([Some(&POSTGRES), None]), Vec::new());
    for (engine, example) in engines.zip(examples) {
        // A rollback needs an earlier release with code.
        example.flynn(platform, &["env", "set", "SECOND_RELEASE=true"])?;
        if engine.is_some() {
            example.flynn(platform, &["scale", "web=2"])?;
        }
        let name = engine.map_or(VOLUME_APP, |engine| engine.app);
        let writers = Writers::start(cluster, name, PAUSE)?;
        let app = App {
            name,
            engine,
            example,
            writers,
            faults: Vec::new(),
            longest_pause: Duration::ZERO,
        };
        app.verify(cluster).await.context(name)?;
        apps.push(app);
    }
    Ok(apps)
}

impl App {
    pub(super) fn has_database(&self) -> bool {
        self.engine.is_some()
    }

    pub(super) fn supports(&self, operation: Operation) -> bool {
        match operation {
            Operation::Push | Operation::Rollback | Operation::ClusterBackup => true,
            Operation::Rotation => self.engine.is_some(),
            Operation::DatabaseMove => self.engine.is_some_and(|engine| engine.name != "redis"),
            Operation::VolumeMove => self.engine.is_none(),
        }
    }

    /// Starts the operation's command on the first host.
    pub(super) fn start(&self, cluster: &Cluster, operation: Operation) -> anyhow::Result<Running> {
        let platform = &cluster.platform;
        let flynn = |args: &[&str]| platform.flynn_command(&[&["-a", self.name], args].concat());
        let engine = self.engine.map_or("", |engine| engine.name);
        let command = match operation {
            Operation::Push => {
                self.example.git(platform, &["commit", "-q", "--allow-empty", "-m", "next"])?;
                self.example.command(platform, "git", &["push", "flynn", "main"])
            }
            Operation::Rollback => flynn(&["release", "rollback", "--yes"])?,
            Operation::Rotation => flynn(&[engine, "credentials", "rotate"])?,
            Operation::DatabaseMove => {
                // No server has this size, so every move starts one.
                let memory = format!("{}MB", (remove_unused_servers(platform)? >> 20) + 1);
                flynn(&[engine, "move", "--yes", "--dedicated", "--memory", &memory])?
            }
            Operation::VolumeMove => {
                flynn(&["volume", "move", "--to", &next_volume_host(cluster)?, "web:/data"])?
            }
            Operation::ClusterBackup => {
                let file = platform.home().join("backup.tar");
                platform.flynn_command(&["cluster", "backup", "-f", &file.to_string_lossy()])?
            }
        };
        Running::spawn(command, platform.home().join("operation.log"))
    }

    /// A failure may not recur with the same seed, so the test's log must explain it.
    pub(super) fn print_state(&self, cluster: &Cluster) {
        let print = |args: &[&str]| {
            let output = cluster.platform.flynn(args).unwrap_or_else(|error| error.to_string());
            note(&format!("flynn {}\n{output}", args.join(" ")));
        };
        print(&["-a", self.name, "resource", "operations", "--json"]);
        let servers = servers(&cluster.platform).unwrap_or_default();
        let names = servers.iter().map(|server| server.name.as_str());
        for app in names.chain([self.name, "controller", "postgres", "scheduler"]) {
            print(&["-a", app, "ps", "--all"]);
            print(&["-a", app, "log", "-n", "200"]);
        }
        note(&cluster.operator(&["doctor"]).unwrap_or_else(|error| format!("{error:#}")));
        cluster.nodes().for_each(|node| note(&node.log()));
    }

    /// Waits until the app has recovered, and checks all its writes. Returns how many were lost within the allowed times.
    pub(super) async fn verify(&self, cluster: &Cluster) -> anyhow::Result<usize> {
        if let Some(engine) = self.engine {
            until_replicated(cluster, engine).await?;
        }
        self.writers.until_written().await.with_context(|| log(&cluster.platform, self.name))?;
        let may_lose = self.engine.is_some_and(|engine| engine.is_asynchronous);
        let windows = if may_lose { &self.faults[..] } else { &[] };
        Ok(until_stored(&cluster.platform, self.name, &self.writers, windows).await?.len())
    }
}

/// Frees the disk space of the servers that earlier moves have left. Returns the highest memory limit of any server.
pub(super) fn remove_unused_servers(platform: &Platform) -> anyhow::Result<u64> {
    let servers = servers(platform)?;
    for server in servers.iter().filter(|server| server.resources.is_empty()) {
        platform.flynn(&["resource", "servers", "remove", "--yes", &server.name])?;
    }
    servers.iter().map(|server| server.memory).max().context("there is no server")
}

fn servers(platform: &Platform) -> anyhow::Result<Vec<TeamServer>> {
    Ok(serde_json::from_str(&platform.flynn(&["resource", "servers", "--json"])?)?)
}

fn next_volume_host(cluster: &Cluster) -> anyhow::Result<String> {
    let listed = cluster.platform.flynn(&["-a", VOLUME_APP, "volume", "--json"])?;
    let volumes: Vec<Volume> = serde_json::from_str(&listed)?;
    let volume = volumes.into_iter().find(|volume| volume.decommissioned_at.is_none());
    let current = volume.and_then(|volume| volume.host_id).context(listed)?.to_string();
    let hosts = Vec::from_iter(cluster.nodes().map(|node| &node.host.id));
    let index = hosts.iter().position(|id| **id == current).context("an unknown host")?;
    Ok(hosts[(index + 1) % hosts.len()].clone())
}

/// A command that runs in the background.
pub(super) struct Running {
    child: tokio::process::Child,
    log: PathBuf,
}

impl Running {
    fn spawn(mut command: Command, log: PathBuf) -> anyhow::Result<Self> {
        let file = std::fs::File::create(&log)?;
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        Ok(Self { child: tokio::process::Command::from(command).kill_on_drop(true).spawn()?, log })
    }

    /// Fails if the command hangs. The inner result is the command's own.
    pub(super) async fn finish(mut self) -> anyhow::Result<anyhow::Result<()>> {
        let exited = tokio::time::timeout(4 * TIMEOUT, self.child.wait()).await;
        let output = std::fs::read_to_string(&self.log)?;
        let status = exited.with_context(|| format!("the command hangs: {output}"))??;
        Ok(if status.success() { Ok(()) } else { Err(anyhow!("{status}: {output}")) })
    }
}
