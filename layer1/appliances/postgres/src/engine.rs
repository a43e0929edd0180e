//! PostgreSQL as an engine of the driver.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use appliance_api::limits;
use appliance_api::settings::Values;
use appliance_driver::{Engine, Following, Leadership, Position, Report, Tuning, disk, memory};
use kit_tasks::Tasks;
use kit_units::Bytes;
use tokio_postgres::Client;

use crate::capacity::Capacity;
use crate::data::{DataDirectory, create_owned, remove_if_there};
use crate::databases::Secret;
use crate::replay::{self, Progress};
use crate::replication::{NAMELESS, Replication, replica_id, replica_name, slot_name};
use crate::server::{Installation, STOP_GRACE, Server, ServerError};
use crate::settings::Settings;
use crate::sql::{self, SqlError};
use crate::upstream::Upstream;
use crate::{Account, AccountError};
use crate::{connections, extensions, session_guard, space};

/// How often a condition of a server is checked for which an operation waits.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for a server process to read a new configuration.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a server may take for a clean stop when it becomes a replica. Its clients have another primary.
const DEPOSED_GRACE: Duration = Duration::from_secs(10);
/// How long a replica may neither receive nor replay any log while its upstream responds. After that its data counts
/// as diverged.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a replica that does not accept connections yet, whose progress is only known by log segment.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// The same for a replica that ends so often, as one does whose log has forked from the upstream's.
const MAX_STARTS_IN_VAIN: u32 = 3;
/// A replica stops its attempts to connect when its upstream has been silent for so long, until it answers again.
const PAUSE_AFTER: Duration = Duration::from_secs(10);

/// Older versions compare with the last checkpoint of the upstream, which a replica may have from before a failover.
const REWINDS_FROM_REPLICAS: u32 = 16;

/// The settings of a server.
#[derive(Clone, Debug)]
pub struct Config {
    /// The persistent id of the data volume.
    pub id: String,
    /// The name of the service in discoverd.
    pub service: String,
    pub port: u16,
    /// The data volume; the database is in its directory `db`.
    pub volume: PathBuf,
    /// The directory of the Unix socket.
    pub socket_dir: PathBuf,
    /// The account that runs the server; `postgres` if absent.
    pub account: Option<Account>,
    /// The password of the platform's superuser.
    pub password: Secret,
    /// Whether apps may create extensions that are safe to share. This changes files of the installation, so
    /// it is set only for a server in its own image.
    pub trust_extensions: bool,
    /// The major version of a team's server. A shared server has none: it runs the version of its data.
    pub team_version: Option<u32>,
    pub tuning: Tuning,
}

/// Why the server does not run, or not in its role.
#[derive(Debug, thiserror::Error)]
pub enum PostgresError {
    #[error("the server cannot start")]
    Server(#[from] ServerError),
    #[error("cannot look up the server's system user")]
    Account(#[from] AccountError),
    #[error("cannot modify a file of the PostgreSQL installation")]
    Installation(#[from] std::io::Error),
    #[error("the server is not responding")]
    Sql(#[from] SqlError),
    #[error("the upstream {host} is not responding")]
    Upstream { host: String, source: SqlError },
    #[error("the server exited: {0}")]
    Ended(std::process::ExitStatus),
    #[error("the server did not reload its configuration within {RELOAD_TIMEOUT:?}")]
    Reload,
    #[error("the replica was not promoted in time")]
    Promotion,
    #[error(
        "the volume has an incomplete copy of the database: it has to be copied from another peer"
    )]
    Incomplete,
    #[error("the replica cannot follow its upstream, so it will be resynchronized")]
    Diverged,
    #[error(
        "not enough disk space to copy the database: {} needed including the reserve, {} available; free up space \
         on this host",
        .needed.rounded(),
        .available.rounded()
    )]
    NoSpace { needed: Bytes, available: Bytes },
    #[error(
        "copying the database was aborted because the disk is nearly full; free up space on this host"
    )]
    SpaceExhausted,
    #[error(
        "the replica is restarting, because the primary's connection or lock limit has changed"
    )]
    CapacityChanged,
    #[error("cannot read the free space of the volume")]
    FreeSpace(#[source] std::io::Error),
}

/// How a replica gets the data of its upstream. Each way is tried when the one before it did not help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Approach {
    /// It has all data, and needs only the log.
    Stream,
    /// It may have writes that the upstream does not have: they are undone.
    Rewind,
    /// It has no usable data, or the upstream does not have the log that is missing here.
    Copy,
}

/// What is known of the upstream that a replica follows.
#[derive(Debug)]
struct Source {
    generation: u64,
    upstream: Upstream,
    client: Option<Client>,
    created: Instant,
    /// The replay position while the replica does not receive the log although the upstream responds.
    replay: Progress,
    /// Since when the upstream does not answer.
    silent_since: Option<Instant>,
    /// Whether the replica does not try to connect at present. Each attempt writes three lines to its log.
    is_paused: bool,
    /// The replayed segment while the replica itself does not accept connections.
    startup: Progress,
    /// Whether the replica's log was found to be a part of the upstream's in this generation.
    joined: bool,
}

/// A PostgreSQL server on a data volume.
#[derive(Debug)]
pub struct Postgres {
    config: Config,
    tasks: Tasks,
    server: Option<Server>,
    local: Option<Client>,
    replication: Option<Replication>,
    generation: u64,
    revision: u64,
    source: Option<Source>,
    /// What the next start of a replica has to do first.
    approach: Approach,
    /// What the last start did first.
    tried: Approach,
    /// How often a replica was started since it last answered.
    starts_in_vain: u32,
    /// What the server was last started with.
    capacity: Capacity,
    /// The size of the volume that its configuration was written for.
    configured_disk: Bytes,
    /// Its settings that a team can change, once they were read after that start.
    settings: Values,
}

impl Postgres {
    /// A server that is not running yet. Its connections and its session guard are tasks of `tasks`.
    pub fn new(config: Config, tasks: &Tasks) -> Self {
        let socket_dir = config.socket_dir.to_string_lossy().into_owned();
        if let Some(default) = config.tuning.memory.map(limits::database_connections) {
            let guard = connections::run(tasks.clone(), socket_dir.clone(), config.port, default);
            tasks.spawn_until_stop("connection limits", guard);
        }
        let guard = session_guard::run(tasks.clone(), socket_dir, config.port);
        tasks.spawn_until_stop("session guard", guard);
        Self {
            config,
            tasks: tasks.clone(),
            server: None,
            local: None,
            replication: None,
            generation: 0,
            revision: 0,
            source: None,
            approach: Approach::Stream,
            tried: Approach::Stream,
            starts_in_vain: 0,
            capacity: Capacity::SHARED,
            configured_disk: Bytes(0),
            settings: Values::new(),
        }
    }

    fn data(&self) -> Result<DataDirectory, PostgresError> {
        let account = match self.config.account {
            Some(account) => account,
            None => Account::named("postgres")?,
        };
        Ok(DataDirectory::new(&self.config.volume, account))
    }

    fn installation(&self) -> Result<Installation, ServerError> {
        Installation::for_volume(&self.config.volume, self.config.team_version)
    }

    /// What the server must run with in its present role.
    fn needed_capacity(&self) -> Result<Capacity, PostgresError> {
        let data = self.data()?;
        let configured = Capacity::configured(&self.config.tuning);
        Ok(if data.is_replica() { configured.at_least(&data.read_control()?) } else { configured })
    }

    /// Writes the configuration for a role. It is not in force yet.
    fn configure(&mut self, replication: &Replication) -> Result<(), PostgresError> {
        if self.server.is_none() {
            self.capacity = self.needed_capacity()?;
        }
        self.configured_disk = self.disk();
        let settings = Settings {
            port: self.config.port,
            socket_dir: self.config.socket_dir.to_string_lossy().into_owned(),
            id: self.config.id.clone(),
            version: self.installation()?.version,
            memory: memory::budget(),
            disk: self.configured_disk,
            capacity: self.capacity,
            tuning: self.config.tuning.clone(),
        };
        (self.replication, self.revision) = (None, self.revision + 1);
        let text = settings.postgresql_conf(replication, self.revision);
        let is_team_server = self.config.team_version.is_some();
        Ok(self.data()?.configure(&text, &self.config.service, is_team_server)?)
    }

    /// The size of the data volume, or 0 if it cannot be read.
    fn disk(&self) -> Bytes {
        let volume = rustix::fs::statvfs(&self.config.volume);
        Bytes(volume.map_or(0, |volume| volume.f_blocks * volume.f_frsize))
    }

    /// Starts a server that has its configuration.
    async fn start(&mut self) -> Result<(), PostgresError> {
        let (installation, data) = (self.installation()?, self.data()?);
        if self.config.trust_extensions {
            extensions::trust(&installation.extensions(), self.config.team_version.is_some())?;
        }
        create_owned(&self.config.socket_dir, 0o750, data.account())?;
        // The lock of a killed server may name a process that exists: a zombie, or another one with its id.
        remove_if_there(
            &self.config.socket_dir.join(format!(".s.PGSQL.{}.lock", self.config.port)),
        )?;
        self.local = None;
        self.settings.clear();
        self.server = Some(Server::start(installation, &data).await?);
        Ok(())
    }

    async fn stop_within(&mut self, grace: Duration) {
        if let Some(server) = &mut self.server {
            server.stop(grace).await;
        }
        (self.server, self.local) = (None, None);
    }

    /// Whether the server runs. Forgets one that has ended.
    fn is_running(&mut self) -> bool {
        let has_ended = |server: &mut Server| server.exit_status().is_some();
        if self.server.as_mut().is_none_or(has_ended) {
            (self.server, self.local) = (None, None);
        }
        self.server.is_some()
    }

    async fn connect_local(&self) -> Result<Client, SqlError> {
        let socket_dir = self.config.socket_dir.to_string_lossy();
        sql::connect_local(&self.tasks, &socket_dir, self.config.port).await
    }

    /// A connection to the server, made again if it was lost.
    async fn local(&mut self) -> Result<&Client, SqlError> {
        let client = match self.local.take().filter(|client| !client.is_closed()) {
            Some(client) => client,
            None => self.connect_local().await?,
        };
        Ok(self.local.insert(client))
    }

    /// Waits until the server answers, which takes as long as its recovery.
    async fn wait_for_answer(&mut self) -> Result<(), PostgresError> {
        while self.local().await.is_err() {
            if let Some(status) = self.server.as_mut().and_then(Server::exit_status) {
                return Err(PostgresError::Ended(status));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Gives the running server a new configuration. Returns once new connections have it.
    async fn reconfigure(&mut self, replication: &Replication) -> Result<(), PostgresError> {
        self.configure(replication)?;
        if let Some(server) = &self.server {
            server.reload();
        }
        let (started, wanted) = (Instant::now(), self.revision.to_string());
        while started.elapsed() < RELOAD_TIMEOUT {
            // Only the main process decides what new connections have, so each question needs a new one.
            let client = self.connect_local().await?;
            if sql::revision(&client).await?.as_ref() == Some(&wanted) {
                self.replication = Some(replication.clone());
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(PostgresError::Reload)
    }

    /// Starts the server as a primary, or as the replica that it was, to be promoted.
    async fn start_for_leading(&mut self, wanted: &Replication) -> Result<(), PostgresError> {
        let data = self.data()?;
        if data.is_incomplete() {
            return Err(PostgresError::Incomplete);
        }
        if !data.is_usable() {
            data.initialize(self.installation()?).await?;
        }
        self.configure(wanted)?;
        self.start().await?;
        self.replication = Some(wanted.clone());
        Ok(())
    }

    /// Changes whose confirmation the primary waits for. In between it waits for nobody's, so that no connection
    /// acts on the old setting when the new one is in force.
    async fn change_sync(&mut self, wanted: &Replication) -> Result<(), PostgresError> {
        self.reconfigure(&Replication::Fenced).await?;
        sql::disconnect_replicas(self.local().await?).await?;
        let started = Instant::now();
        while !self.is_fenced().await? {
            if started.elapsed() > RELOAD_TIMEOUT {
                return Err(PostgresError::Reload);
            }
        }
        self.reconfigure(wanted).await
    }

    /// Writes something, and returns whether the write waits for a confirmation.
    async fn is_fenced(&mut self) -> Result<bool, PostgresError> {
        let probe = self.connect_local().await?;
        let pid = sql::process_id(&probe).await?;
        let local = self.local().await?;
        let waiting = async {
            loop {
                match sql::waits_for_replica(local, pid).await {
                    Ok(false) => tokio::time::sleep(POLL_INTERVAL / 4).await,
                    Ok(true) => return Ok(true),
                    Err(error) => return Err(error),
                }
            }
        };
        let fenced = tokio::select! {
            written = sql::write_nothing(&probe) => written.map(|()| false),
            waiting = waiting => waiting,
        };
        sql::terminate(local, pid).await?;
        Ok(fenced?)
    }

    /// Prepares data that a replica can start with.
    async fn prepare_copy(&mut self, upstream: &Upstream) -> Result<(), PostgresError> {
        let (installation, data) = (self.installation()?, self.data()?);
        if !data.is_usable() {
            self.approach = Approach::Copy;
        } else if !data.is_replica() && self.approach == Approach::Stream {
            self.approach = Approach::Rewind;
        }
        self.tried = self.approach;
        if self.approach == Approach::Stream {
            return Ok(());
        }
        let unreachable =
            |source| PostgresError::Upstream { host: upstream.server.host.clone(), source };
        let client = upstream.connect(&self.tasks).await.map_err(unreachable)?;
        let from_replica = sql::is_replica(&client).await.map_err(unreachable)?;
        if from_replica && installation.version < REWINDS_FROM_REPLICAS {
            (self.approach, self.tried) = (Approach::Copy, Approach::Copy);
        }
        if self.approach == Approach::Rewind {
            tracing::info!(upstream = %upstream.server.host, "rewinding writes that the upstream does not have");
            sql::ensure_slot(&client, &upstream.slot).await.map_err(unreachable)?;
            sql::checkpoint(&client).await.map_err(unreachable)?;
            match upstream.rewind(installation, &data).await {
                Ok(()) => return self.prepared(&data),
                Err(error) => {
                    tracing::warn!(error = %kit_diagnostics::with_causes(&error), "rewind failed: copying all data");
                    (self.approach, self.tried) = (Approach::Copy, Approach::Copy);
                }
            }
        }
        let size = sql::size(&client).await.map_err(unreachable)?;
        space::prepare_for_copy(&data, size)?;
        sql::ensure_slot(&client, &upstream.slot).await.map_err(unreachable)?;
        tracing::info!(upstream = %upstream.server.host, bytes = size, "copying the database");
        upstream.copy(installation, &data).await?;
        self.prepared(&data)
    }

    fn prepared(&mut self, data: &DataDirectory) -> Result<(), PostgresError> {
        self.approach = Approach::Stream;
        Ok(data.become_replica()?)
    }

    /// The settings of a replica of `upstream`. It connects without a name until its log has been compared with
    /// the upstream's.
    fn replica(
        &self,
        upstream: &Upstream,
        generation: Option<u64>,
    ) -> Result<Replication, PostgresError> {
        let name = generation.map(|generation| replica_name(&self.config.id, generation));
        let passwords = self.data()?.write_passwords(&upstream.passwords())?;
        let conninfo = upstream.conninfo(name.as_deref().unwrap_or(NAMELESS), &passwords);
        Ok(Replication::Replica { conninfo: Some(conninfo), slot: upstream.slot.clone() })
    }

    /// Whether the running replica receives the log of its upstream. The first time in a generation, it is compared
    /// with the upstream's, and the replica connects again with the name that counts.
    async fn check_source(&mut self) -> Result<bool, PostgresError> {
        let received = sql::received_timeline(self.local().await?).await?;
        let replayed = sql::replay_position(self.local().await?).await?;
        let Some(source) = &mut self.source else { return Ok(false) };
        if received.is_some() && source.joined {
            source.replay.reset();
            self.tried = Approach::Stream;
            return Ok(true);
        }
        let Some(theirs) = source.ask(&self.tasks).await else {
            source.replay.reset();
            let silent_since = *source.silent_since.get_or_insert_with(Instant::now);
            if silent_since.elapsed() > PAUSE_AFTER && !source.is_paused {
                (source.is_paused, source.joined) = (true, false);
                self.reconfigure(&Replication::unconnected()).await?;
            }
            return Ok(false);
        };
        source.silent_since = None;
        if std::mem::take(&mut source.is_paused) {
            let upstream = source.upstream.clone();
            let replica = self.replica(&upstream, None)?;
            self.reconfigure(&replica).await?;
            return Ok(false);
        }
        if received.is_some() && theirs.is_none() {
            // An upstream that receives nothing itself has no timeline to compare with. This replica follows it, but
            // gets the name that counts only once the upstream is the primary.
            source.replay.reset();
            return Ok(true);
        }
        if received.is_some() && received == theirs {
            let (upstream, generation) = (source.upstream.clone(), source.generation);
            let replica = self.replica(&upstream, Some(generation))?;
            self.reconfigure(&replica).await?;
            self.source.iter_mut().for_each(|source| source.joined = true);
            return Ok(false);
        }
        // PostgreSQL connects to its upstream only after it has replayed all the log that it has.
        let Some(replayed) = replayed else {
            source.replay.reset();
            return Ok(false);
        };
        let stalled = source.replay.stalled_for(replayed.0, Instant::now());
        if stalled > FOLLOW_TIMEOUT { Err(self.give_up()) } else { Ok(false) }
    }

    /// The state of a server that does not answer.
    async fn report_silence(&mut self) -> Result<Report, PostgresError> {
        if let Some(status) = self.server.as_mut().and_then(Server::exit_status) {
            return Err(PostgresError::Ended(status));
        }
        let segment = replay::current_segment(&self.data()?).unwrap_or(0);
        let Some(source) = &mut self.source else { return Ok(Report::default()) };
        if source.startup.stalled_for(segment, Instant::now()) > START_TIMEOUT {
            return Err(self.give_up());
        }
        // This connection keeps the slot during a long replay. A normal start must not wait for a silent upstream.
        if source.created.elapsed() > PAUSE_AFTER {
            source.ask(&self.tasks).await;
        }
        Ok(Report::default())
    }

    /// Makes the next start of the replica go about it differently.
    fn give_up(&mut self) -> PostgresError {
        self.approach = match self.tried {
            Approach::Stream => Approach::Rewind,
            Approach::Rewind | Approach::Copy => Approach::Copy,
        };
        (self.source, self.starts_in_vain) = (None, 0);
        PostgresError::Diverged
    }
}

impl Source {
    /// The timeline of the upstream, if it has one. It also gets the slot of this replica. `None` if it does not
    /// answer.
    async fn ask(&mut self, tasks: &Tasks) -> Option<Option<i32>> {
        let client = match self.client.take().filter(|client| !client.is_closed()) {
            Some(client) => client,
            None => self.upstream.connect(tasks).await.ok()?,
        };
        sql::ensure_slot(&client, &self.upstream.slot).await.ok()?;
        let timeline = sql::timeline(&client).await.ok()?;
        self.client = Some(client);
        Some(timeline)
    }
}

impl Engine for Postgres {
    type Error = PostgresError;

    fn has_data(&self) -> bool {
        self.data().is_ok_and(|data| data.is_usable())
    }

    async fn lead(&mut self, leadership: &Leadership) -> Result<(), PostgresError> {
        self.source = None;
        let Leadership { generation, sync, writable } = leadership.clone();
        self.generation = generation;
        let sync = sync.map(|id| replica_name(&id, generation));
        let wanted = Replication::Primary { sync, writable };
        if !self.is_running() {
            self.start_for_leading(&wanted).await?;
        }
        self.wait_for_answer().await?;
        if sql::is_replica(self.local().await?).await? {
            self.reconfigure(&wanted).await?;
            if !sql::promote(self.local().await?).await? {
                return Err(PostgresError::Promotion);
            }
        } else if self.replication.as_ref().is_none_or(|now| !now.has_same_sync(&wanted)) {
            self.change_sync(&wanted).await?;
        } else if self.replication.as_ref() != Some(&wanted) {
            self.reconfigure(&wanted).await?;
        }
        if self.capacity != self.needed_capacity()? {
            tracing::info!("restarting the new primary with its own connection and lock limits");
            self.stop_within(STOP_GRACE).await;
            self.start_for_leading(&wanted).await?;
            self.wait_for_answer().await?;
        }
        crate::databases::close_shared(self.local().await?).await?;
        let password = self.config.password.clone();
        let is_team_server = self.config.tuning.memory.is_some();
        Ok(sql::ensure_platform_user(self.local().await?, &password.0, is_team_server).await?)
    }

    async fn follow(&mut self, following: &Following) -> Result<(), PostgresError> {
        let Following { generation, upstream } = following.clone();
        let (password, slot) = (self.config.password.clone(), slot_name(&self.config.id));
        let upstream = Upstream { server: upstream, password, slot };
        self.generation = generation;
        let is_replica = self.is_running() && self.data()?.is_replica();
        if let Some(source) = &mut self.source
            && is_replica
            && source.upstream.server == upstream.server
        {
            source.joined &= source.generation == generation;
            source.generation = generation;
            return Ok(());
        }
        if is_replica && self.approach == Approach::Stream {
            self.configure(&self.replica(&upstream, None)?)?;
            if let Some(server) = &self.server {
                server.reload();
            }
        } else {
            self.stop_within(DEPOSED_GRACE).await;
            if self.starts_in_vain >= MAX_STARTS_IN_VAIN
                && upstream.connect(&self.tasks).await.is_ok()
            {
                return Err(self.give_up());
            }
            self.prepare_copy(&upstream).await?;
            self.configure(&self.replica(&upstream, None)?)?;
            self.start().await?;
            self.starts_in_vain += 1;
        }
        self.source = Some(Source {
            generation,
            upstream,
            client: None,
            created: Instant::now(),
            replay: Progress::default(),
            silent_since: None,
            is_paused: false,
            startup: Progress::default(),
            joined: false,
        });
        Ok(())
    }

    async fn detach(&mut self) -> Result<(), PostgresError> {
        self.source = None;
        let data = self.data()?;
        if !data.is_usable() {
            return Err(PostgresError::Incomplete);
        }
        let alone = Replication::unconnected();
        if self.is_running() && data.is_replica() {
            self.wait_for_answer().await?;
            self.reconfigure(&alone).await?;
        } else {
            self.stop_within(DEPOSED_GRACE).await;
            data.become_replica()?;
            self.configure(&alone)?;
            self.start().await?;
            self.wait_for_answer().await?;
        }
        while sql::has_receiver(self.local().await?).await? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn report(&mut self) -> Result<Report, PostgresError> {
        if self.local().await.is_err() {
            return self.report_silence().await;
        }
        self.source.iter_mut().for_each(|source| source.startup.reset());
        self.starts_in_vain = 0;
        if self.source.is_some() && self.capacity != self.needed_capacity()? {
            // After the error, the driver repeats its last operation, which starts the server.
            self.stop_within(STOP_GRACE).await;
            return Err(PostgresError::CapacityChanged);
        }
        if disk::has_grown(self.configured_disk.0, self.disk().0)
            && let Some(replication) = self.replication.clone()
        {
            self.reconfigure(&replication).await?;
        }
        if self.settings.is_empty() {
            let socket_dir = self.config.socket_dir.to_string_lossy();
            self.settings = sql::settings(&self.tasks, &socket_dir, self.config.port).await?;
        }
        let is_following = self.source.is_some() && self.check_source().await?;
        let report = sql::report(self.local().await?).await?;
        let names = report.replicas.iter();
        let replicas = names.filter_map(|(name, position)| {
            let id = replica_id(name, self.generation)?;
            Some((id.to_owned(), *position))
        });
        Ok(Report { is_following, replicas: replicas.collect(), ..report })
    }

    fn settings(&self) -> Values {
        self.settings.clone()
    }

    async fn ended(&mut self) -> PostgresError {
        match &mut self.server {
            Some(server) => server.ended().await.map_or_else(
                |error| ServerError::Start { program: "postgres".to_owned(), source: error }.into(),
                PostgresError::Ended,
            ),
            None => std::future::pending().await,
        }
    }

    async fn stop(&mut self) {
        self.stop_within(STOP_GRACE).await;
        self.source = None;
    }

    fn position_text(position: Position) -> String {
        match position {
            Position(0) => "0/00000000".to_owned(),
            Position(bytes) => format!("{:X}/{:X}", bytes >> 32, bytes & 0xFFFF_FFFF),
        }
    }

    fn parse_position(text: &str) -> Option<Position> {
        let (high, low) = text.split_once('/')?;
        let part = |digits: &str| u32::from_str_radix(digits, 16).ok().map(u64::from);
        Some(Position((part(high)? << 32) | part(low)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_have_the_form_of_the_server() {
        for (text, position) in
            [("0/17BB660", 0x17B_B660), ("0/00000000", 0), ("2/A", 0x2_0000_000A)]
        {
            assert_eq!(Postgres::parse_position(text), Some(Position(position)));
            assert_eq!(Postgres::position_text(Position(position)), text);
        }
        for text in ["", "0", "x/0", "0/100000000", "0/0/0"] {
            assert_eq!(Postgres::parse_position(text), None, "{text}");
        }
    }
}
