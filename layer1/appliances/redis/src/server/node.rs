//! Runs Valkey in the role that the chain gives it.
//!
//! Valkey replicates asynchronously, so it cannot hold back a response until the sync has the write, as
//! [`appliance_driver::Engine::lead`] requires. Three rules limit what a failover loses instead:
//!
//! - A primary accepts writes only while its sync is connected and was heard within [`MAX_LAG`] seconds. Valkey's
//!   `min-replicas-to-write` enforces this even if the driver hangs, but counts any replica, so the driver also checks
//!   that the sync is among them.
//! - A sync that can still reach its primary pauses it and catches up before it takes over.
//! - A sync takes over only if it has received the data in the current generation.

use std::io;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use appliance_driver::{Following, Leadership, Position, Report};

use super::Config;
use super::config::{MAX_LAG, NO_WRITES};
use super::data::Data;
use super::process::Process;
use crate::ADMIN;
use crate::connection::{CommandError, Connection, Info};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Valkey is killed when it has not responded for this long, for example in an endless script.
const HUNG: Duration = Duration::from_secs(60);
/// How long another server may take to respond. A failover takes this much longer if the primary's host is off.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a primary holds back writes while its sync takes over.
const PAUSE: Duration = Duration::from_secs(5);
/// The time between attempts to rewrite a damaged file.
const REPAIR_INTERVAL: Duration = Duration::from_secs(60);

/// Why Valkey is not running as it should.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("cannot start valkey-server")]
    Start(#[source] io::Error),
    #[error("cannot access the data volume")]
    Volume(#[source] io::Error),
    #[error("valkey-server exited ({0}): see the log of its job")]
    Exited(ExitStatus),
    #[error("valkey-server is not running")]
    NotRunning,
    #[error(transparent)]
    Command(#[from] CommandError),
}

/// The role that a running process has been given.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Role {
    /// It refuses writes and replicates from nobody.
    Detached,
    Primary(Leadership),
    Replica(Following),
}

#[derive(Debug)]
struct Server {
    process: Process,
    connection: Option<Connection>,
    responded_at: Instant,
    role: Role,
    /// The last generation in which this process had its upstream's data in memory.
    linked_generation: u64,
}

/// A server, whether it is running or not. Any call may be cancelled.
#[derive(Debug)]
pub(super) struct Node {
    config: Config,
    data: Data,
    id: String,
    server: Option<Server>,
    /// The generation in which it last followed; 0 if it has led since.
    followed_generation: u64,
    copied_generation: u64,
    /// When the last rewrite of a damaged file began.
    repaired_at: Option<Instant>,
}

impl Node {
    pub(super) fn new(config: Config, data: Data, id: &str) -> Self {
        let copied_generation = data.copied_generation();
        let id = id.to_owned();
        Self {
            config,
            data,
            id,
            server: None,
            followed_generation: 0,
            copied_generation,
            repaired_at: None,
        }
    }

    pub(super) async fn lead(&mut self, leadership: &Leadership) -> Result<(), Error> {
        self.start().await?;
        if self.copied_generation == 0 {
            self.data.set_copied_generation(1).map_err(Error::Volume)?;
            self.copied_generation = 1;
        }
        let was_writable = self.leadership().is_some_and(|before| before.writable);
        self.call(&["REPLICAOF", "NO", "ONE"]).await?;
        self.server()?.role = Role::Primary(leadership.clone());
        self.followed_generation = 0;
        self.allow_config_get().await?;
        self.report().await?;
        if was_writable && !leadership.writable {
            self.disconnect_apps().await?;
        }
        Ok(())
    }

    pub(super) async fn follow(&mut self, following: &Following) -> Result<(), Error> {
        self.start().await?;
        self.followed_generation = following.generation;
        let role = Role::Replica(following.clone());
        if self.server()?.role == role {
            return Ok(());
        }
        self.refuse_writes().await?;
        self.set_primary_password().await?;
        let name = format!("{}.{}", self.id, following.generation);
        self.call(&["CONFIG", "SET", "replica-announce-ip", &name]).await?;
        // The upstream learns this name in the handshake, so the connection must start again. Valkey ignores a `REPLICAOF`
        // with its current upstream, and `CLIENT KILL` misses a connection that is still in the handshake or the copy.
        self.call(&["REPLICAOF", "127.0.0.1", "0"]).await?;
        let upstream = &following.upstream;
        self.call(&["REPLICAOF", &upstream.host, &upstream.port.to_string()]).await?;
        self.disconnect_apps().await?;
        self.call(&["CLIENT", "UNPAUSE"]).await?;
        self.server()?.role = role;
        Ok(())
    }

    pub(super) async fn detach(&mut self) -> Result<(), Error> {
        let info = self.start().await?;
        if let (Role::Replica(following), true) = (self.server()?.role.clone(), info.is_linked()) {
            self.catch_up(&following).await?;
        }
        self.refuse_writes().await?;
        self.call(&["REPLICAOF", "NO", "ONE"]).await.map(drop)
    }

    /// Pauses writes on the upstream, if it responds, and waits for all that it has accepted.
    async fn catch_up(&mut self, following: &Following) -> Result<(), Error> {
        let paused_at = Instant::now();
        let pause = async {
            let mut upstream = connect_upstream(&self.config, following).await?;
            upstream.call(&["CLIENT", "PAUSE", &PAUSE.as_millis().to_string(), "WRITE"]).await?;
            upstream.info().await
        };
        let Ok(Ok(upstream)) = tokio::time::timeout(PEER_TIMEOUT, pause).await else {
            return Ok(());
        };
        while self.info().await?.offset() < upstream.offset() && paused_at.elapsed() < PAUSE {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Reports the server's state, and allows or refuses writes accordingly.
    pub(super) async fn report(&mut self) -> Result<Report, Error> {
        // Measured before and after Valkey reports its size, because writes grow the file and rewrites shrink it.
        let file_size = self.data.size().unwrap_or(0);
        let info = self.info().await?;
        if info.is_set("loading") {
            return Ok(Report::default());
        }
        let mut report = Report { is_answering: true, has_account: true, ..Report::default() };
        match self.server()?.role.clone() {
            Role::Detached => {}
            Role::Primary(leadership) => {
                report.replicas = replicas(&info, leadership.generation);
                let is_connected = |sync: &String| report.replicas.iter().any(|(id, _)| id == sync);
                report.is_writable = leadership.writable
                    && leadership.sync.as_ref().is_none_or(is_connected)
                    && !self.data.is_disk_full();
                let needed = if leadership.sync.is_some() { "1" } else { "0" };
                let needed = if report.is_writable { needed } else { NO_WRITES };
                self.call(&["CONFIG", "SET", "min-replicas-to-write", needed]).await?;
            }
            Role::Replica(following) => {
                report.replicas = replicas(&info, following.generation);
                if info.is_linked() {
                    self.note_copy(&info, following.generation)?;
                }
                report.is_following =
                    info.is_linked() || is_upstream_orphaned(&self.config, &following).await;
                // A client that resolved the primary's name just before a failover would stay connected.
                self.disconnect_apps().await?;
            }
        }
        // The append-only file is off after a copy failed to load, which leaves no data in memory.
        let newest = self.server()?.linked_generation.max(self.copied_generation);
        if newest >= self.followed_generation && info.is_set("aof_enabled") {
            report.position = Position(info.offset() + 1);
        }
        if file_size.min(self.data.size().unwrap_or(0)) > info.number("aof_current_size") {
            self.rewrite_damaged_file(&info).await;
        }
        Ok(report)
    }

    /// Replaces a file with [gaps](super::gaps). Another partial write would make Valkey truncate it within a command.
    async fn rewrite_damaged_file(&mut self, info: &Info) {
        let has_data = info.is_set("aof_enabled") && (!info.is_replica() || info.is_linked());
        let is_due =
            !is_rewriting(info) && self.repaired_at.is_none_or(|at| at.elapsed() > REPAIR_INTERVAL);
        if has_data && is_due && !self.data.lacks_space_for(info.number("used_memory")) {
            self.repaired_at = Some(Instant::now());
            let result = self.call(&["BGREWRITEAOF"]).await;
            tracing::warn!(
                ?result,
                "rewriting the append-only file, which is larger than Valkey expects"
            );
        }
    }

    /// After a full copy, the append-only file has the old data until it has been rewritten.
    fn note_copy(&mut self, info: &Info, generation: u64) -> Result<(), Error> {
        self.server()?.linked_generation = generation;
        let is_rewritten = !is_rewriting(info) && info.text("aof_last_bgrewrite_status") == "ok";
        if is_rewritten && self.copied_generation < generation {
            self.data.set_copied_generation(generation).map_err(Error::Volume)?;
            self.copied_generation = generation;
        }
        self.data.remove_received_copy().map_err(Error::Volume)
    }

    /// How this server leads, if it is running as the primary.
    pub(super) fn leadership(&self) -> Option<&Leadership> {
        match &self.server.as_ref()?.role {
            Role::Primary(leadership) => Some(leadership),
            Role::Detached | Role::Replica(_) => None,
        }
    }

    pub(super) async fn stop(&mut self) {
        if let Some(server) = &mut self.server {
            server.process.stop().await;
        }
        self.server = None;
    }

    /// The error for a process that has exited since the last call.
    pub(super) fn take_exit(&mut self) -> Option<Error> {
        let status = self.server.as_mut()?.process.exit_status()?;
        self.server = None;
        Some(Error::Exited(status))
    }

    /// Starts Valkey unless it is running, and waits until it has loaded its data.
    async fn start(&mut self) -> Result<Info, Error> {
        if let Some(error) = self.take_exit() {
            tracing::warn!(%error, "restarting Valkey");
        }
        if self.server.is_none() {
            self.data.clean_up().map_err(Error::Volume)?;
            let file = self.config.file(&self.data.directory());
            self.server = Some(Server {
                process: Process::start(&self.config, &file).await.map_err(Error::Start)?,
                connection: None,
                responded_at: Instant::now(),
                role: Role::Detached,
                linked_generation: 0,
            });
        }
        loop {
            match self.info().await {
                Ok(info) if !info.is_set("loading") => return Ok(info),
                Ok(_) | Err(Error::Command(CommandError::Io(_))) => {}
                Err(error @ Error::Exited(_)) => {
                    self.data.remove_gaps().map_err(Error::Volume)?;
                    return Err(error);
                }
                Err(error) => return Err(error),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// An ACL cannot restrict `CONFIG GET` to some settings, so apps get it only while no setting has the platform's
    /// password. Only a replica needs that. The order of the calls keeps this true if one of them is cancelled.
    async fn allow_config_get(&mut self) -> Result<(), Error> {
        self.call(&["CONFIG", "SET", "primaryauth", ""]).await?;
        self.call(&["ACL", "SETUSER", "default", "+config|get"]).await.map(drop)
    }

    async fn set_primary_password(&mut self) -> Result<(), Error> {
        let password = self.config.admin_password.0.clone();
        self.call(&["ACL", "SETUSER", "default", "-config|get"]).await?;
        self.call(&["CONFIG", "SET", "primaryauth", &password]).await.map(drop)
    }

    async fn refuse_writes(&mut self) -> Result<(), Error> {
        self.server()?.role = Role::Detached;
        self.call(&["CONFIG", "SET", "min-replicas-to-write", NO_WRITES]).await.map(drop)
    }

    /// Makes clients resolve the primary's name again.
    async fn disconnect_apps(&mut self) -> Result<(), Error> {
        self.call(&["CLIENT", "KILL", "USER", "default"]).await.map(drop)
    }

    fn server(&mut self) -> Result<&mut Server, Error> {
        self.server.as_mut().ok_or(Error::NotRunning)
    }

    pub(super) async fn info(&mut self) -> Result<Info, Error> {
        self.call(Info::COMMAND).await.map(Info)
    }

    pub(super) async fn has_keys(&mut self) -> Result<bool, Error> {
        Ok(self.call(&["INFO", "keyspace"]).await?.contains(":keys="))
    }

    async fn call(&mut self, command: &[&str]) -> Result<String, Error> {
        if let Some(error) = self.take_exit() {
            return Err(error);
        }
        let (config, server) = (&self.config, self.server.as_mut().ok_or(Error::NotRunning)?);
        let call = async {
            // The connection is kept only after a complete response.
            let mut connection = match server.connection.take() {
                Some(connection) => connection,
                None => {
                    let addr = format!("127.0.0.1:{}", config.port);
                    Connection::open(&addr, ADMIN, &config.admin_password.0).await?
                }
            };
            let response = connection.call(command).await?;
            (server.connection, server.responded_at) = (Some(connection), Instant::now());
            Ok(response)
        };
        let response: Result<_, CommandError> = call.await;
        if response.is_err() && server.responded_at.elapsed() > HUNG {
            tracing::error!("killing Valkey, which has not responded for {HUNG:?}");
            server.process.kill().await;
        }
        Ok(response?)
    }
}

fn is_rewriting(info: &Info) -> bool {
    info.is_set("aof_rewrite_in_progress") || info.is_set("aof_rewrite_scheduled")
}

async fn connect_upstream(
    config: &Config,
    Following { upstream, .. }: &Following,
) -> Result<Connection, CommandError> {
    let addr = format!("{}:{}", upstream.host, upstream.port);
    Connection::open(&addr, ADMIN, &config.admin_password.0).await
}

/// Whether the upstream is a replica that has lost its own upstream. Valkey refuses to be copied in that state, but
/// the sync takes over only if another peer is ready, so waiting for such an upstream counts as following it.
async fn is_upstream_orphaned(config: &Config, following: &Following) -> bool {
    let info = async { connect_upstream(config, following).await?.info().await };
    let info = tokio::time::timeout(PEER_TIMEOUT, info).await;
    matches!(info, Ok(Ok(info)) if info.is_replica() && !info.is_linked())
}

/// The connected replicas of a generation. Offsets restart with the primary, so the driver cannot compare them over
/// time: every replica that has received its copy counts as having caught up.
fn replicas(info: &Info, generation: u64) -> Vec<(String, Position)> {
    let suffix = format!(".{generation}");
    let live = info.replicas().filter(|replica| replica.lag <= MAX_LAG);
    let ids = live.filter_map(|replica| replica.name.strip_suffix(&suffix));
    ids.map(|id| (id.to_owned(), Position(u64::MAX))).collect()
}
