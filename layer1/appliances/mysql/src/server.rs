//! MariaDB as an engine of the driver.

mod data;
mod ddl_log;
mod disk_guard;
mod gtid;
mod peers;
mod process;
mod relay;
mod replica;
mod session_guard;
mod settings;

use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use appliance_api::settings::{MARIADB, Values};
use appliance_driver::{Engine, Following, Leadership, Position, Report, Tuning};
use appliance_provider::Secret;
use kit_tasks::Tasks;
use kit_units::Bytes;

use self::data::Data;
use self::gtid::Gtid;
use self::peers::{Published, Shared};
use self::process::Process;
use self::replica::Source;
use crate::accounts::{self, DRIVER, SYNC};
use crate::wire::{Connection, Row, SqlError, password_hash};

const LOCALHOST: &str = "127.0.0.1";
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A change of the primary's settings that takes longer is blocked by commits that wait for the sync.
const BLOCKED_AFTER: Duration = Duration::from_secs(3);
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const NO_SUCH_THREAD: u16 = 1094;

/// The settings of a server.
#[derive(Clone, Debug)]
pub struct Config {
    /// The persistent id of the data volume.
    pub id: String,
    /// The name of the service in discoverd.
    pub service: String,
    /// The database's port. The API between servers listens two ports above it.
    pub port: u16,
    /// The data volume; the database is in its directory `db`.
    pub volume: PathBuf,
    /// The password of the platform's accounts.
    pub password: Secret,
    pub tuning: Tuning,
}

/// Why the server does not run, or not in its role.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action}")]
    Io { action: &'static str, source: io::Error },
    #[error("cannot create the server's certificate")]
    Certificate(#[from] kit_tls::TlsError),
    #[error("a statement of the driver failed")]
    Sql(#[from] SqlError),
    #[error("a request to the upstream failed")]
    Upstream(#[from] kit_http::ClientError),
    #[error("{0}")]
    Tool(String),
    #[error("the server exited: {0}")]
    Exited(ExitStatus),
    #[error("unexpected replication position {0:?}")]
    Gtid(String),
    #[error("the volume has no complete copy of the data: it must be copied from another server")]
    Incomplete,
    #[error(
        "the database {0} was dropped and created again during the copy: the replica will retry"
    )]
    Recreated(String),
    #[error("the replica cannot apply a transaction: {0}")]
    Apply(String),
    #[error("the replica stopped receiving transactions: {0}")]
    Receive(String),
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
}

fn cannot(action: &'static str) -> impl Fn(io::Error) -> Error {
    move |source| Error::Io { action, source }
}

/// A MariaDB server on a data volume.
///
/// MariaDB's semi-synchronous replication needs help in four places to keep acknowledged writes.
///
/// - Any replica's confirmation counts. So replicas confirm only through one account, whose password is derived from
///   the sync's id and the generation. The primary changes it and closes its sessions before it has a new sync.
/// - A commit that waits for the sync succeeds when its session is killed or the server shuts down, and so do the other
///   commits of its group. So a primary that is blocked by such commits, or deposed, gets SIGKILL.
/// - A replica confirms what is in its relay log, but discards that log when replication is started again. So the
///   relay log is always applied first, also after a crash.
/// - A sync that reconnects does not confirm what it received before. So its driver does that.
#[derive(Debug)]
pub struct Mariadb {
    config: Config,
    data: Data,
    shared: Arc<Shared>,
    process: Option<Process>,
    /// What is known of the running process.
    session: Session,
    generation: u64,
    source: Option<Source>,
    /// Whether the next `follow` replaces the data.
    needs_copy: bool,
    /// How often in a row the server could not be made a replica.
    failures: u32,
}

#[derive(Debug, Default)]
struct Session {
    connection: Option<Connection>,
    /// Whether the process was started to turn a primary into a replica.
    is_demoted: bool,
    /// Whether it has no replication threads and no relay log.
    is_drained: bool,
    /// As the primary: the password of the sync, if it has one. `None` while that changes.
    admitted: Option<Option<String>>,
    /// As a replica: the generation in which it connected to its upstream, and whether as the sync.
    link: Option<(u64, bool)>,
    /// The size of the volume for which its limits were last set.
    disk: u64,
    /// Its settings that a team can change, once they were read.
    settings: Values,
}

impl Mariadb {
    /// A server that is not running yet. Its API for other servers and its guards are tasks of `tasks`.
    pub fn new(config: Config, tasks: &Tasks) -> io::Result<Self> {
        let data = Data::new(&config.volume);
        let shared = peers::serve(&config, &data, tasks)?;
        tasks.spawn_until_stop("disk guard", disk_guard::run(config.clone(), data.clone()));
        tasks.spawn_until_stop("session guard", session_guard::run(config.clone(), data.clone()));
        Ok(Self {
            config,
            data,
            shared,
            process: None,
            session: Session::default(),
            generation: 0,
            source: None,
            needs_copy: false,
            failures: 0,
        })
    }

    /// Starts the server unless it runs, and waits until it accepts connections. It starts read-only.
    async fn run(&mut self, demote: bool) -> Result<(), Error> {
        if self.process.as_mut().is_some_and(Process::is_ending) {
            self.kill().await;
        }
        if self.process.is_none() {
            if !self.data.is_usable() {
                return Err(Error::Incomplete);
            }
            self.session.disk = self.data.disk()?.1;
            self.data.configure(&self.config, demote)?;
            self.process = Some(Process::start(&self.data, demote)?);
            self.session.is_demoted = demote;
        }
        while self.session.connection.is_none() {
            if let Some(status) = self.process.as_mut().and_then(Process::exit_status) {
                return Err(Error::Exited(status));
            }
            self.session.connection = self.connect().await.ok();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn kill(&mut self) {
        self.shared.publish(None);
        if let Some(process) = &mut self.process {
            process.kill().await;
        }
        (self.process, self.session) = (None, Session::default());
    }

    /// Earlier sessions are closed, because the statement of a dropped call must not take effect later.
    async fn connect(&self) -> Result<Connection, SqlError> {
        let Config { port, password, .. } = &self.config;
        let mut connection = Connection::open(LOCALHOST, *port, DRIVER, &password.0).await?;
        connection.execute("SET sql_log_bin = 0").await?;
        close_sessions(&mut connection, DRIVER).await?;
        Ok(connection)
    }

    async fn connection(&mut self) -> Result<Connection, SqlError> {
        match self.session.connection.take() {
            Some(connection) => Ok(connection),
            None => self.connect().await,
        }
    }

    async fn query(&mut self, sql: &str) -> Result<Vec<Row>, SqlError> {
        let mut connection = self.connection().await?;
        let rows = connection.query(sql).await?;
        self.session.connection = Some(connection);
        Ok(rows)
    }

    /// A query that returns at once unless the server hangs, which must lead to a failover.
    async fn read(&mut self, sql: &str) -> Result<Vec<Row>, SqlError> {
        let rows = tokio::time::timeout(READ_TIMEOUT, self.query(sql)).await;
        rows.map_err(|_| SqlError::Timeout(READ_TIMEOUT))?
    }

    async fn row(&mut self, sql: &str) -> Result<Row, SqlError> {
        Ok(self.read(sql).await?.into_iter().next().unwrap_or_default())
    }

    /// The last transaction in the data.
    async fn position(&mut self) -> Result<Gtid, Error> {
        let row = self.row("SELECT @@gtid_binlog_pos, @@gtid_slave_pos").await?;
        Ok(Gtid::parse(row.at(1))?.max(Gtid::parse(row.at(0))?))
    }

    async fn apply(&mut self, leadership: &Leadership) -> Result<(), Error> {
        let Leadership { generation, sync, writable } = leadership;
        let password =
            |id: &String| accounts::sync_password(&self.config.password, id, *generation);
        let password = sync.as_ref().map(password);
        if self.session.admitted.as_ref() != Some(&password) {
            self.session.admitted = None;
            let mut connection = self.connection().await?;
            let access = password.as_ref().map_or("ACCOUNT LOCK".to_owned(), |password| {
                format!("IDENTIFIED BY PASSWORD '{}' ACCOUNT UNLOCK", password_hash(password))
            });
            connection.execute(format!("ALTER USER {SYNC} {access}")).await?;
            close_sessions(&mut connection, SYNC).await?;
            let waits = sync.is_some();
            connection
                .execute(format!("SET GLOBAL rpl_semi_sync_master_enabled = {waits}"))
                .await?;
            (self.session.connection, self.session.admitted) = (Some(connection), Some(password));
        }
        self.query(&format!("SET GLOBAL read_only = {}", !writable)).await?;
        // The provider starts the scheduler again. Meanwhile, an event that runs once would fail and be dropped.
        if !writable {
            self.query("SET GLOBAL event_scheduler = OFF").await?;
        }
        Ok(())
    }
}

/// Closes the other sessions of an account and waits until they are gone.
async fn close_sessions(connection: &mut Connection, user: &str) -> Result<(), SqlError> {
    let list = format!(
        "SELECT id FROM information_schema.processlist WHERE user = '{user}' AND id <> CONNECTION_ID()"
    );
    loop {
        let sessions = connection.query(&list).await?;
        if sessions.is_empty() {
            return Ok(());
        }
        for session in sessions {
            match connection.execute(format!("KILL {}", session.at(0))).await {
                Err(error) if error.code() != Some(NO_SUCH_THREAD) => return Err(error),
                _ => {}
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl Engine for Mariadb {
    type Error = Error;

    const POSITION_UNIT: &'static str = "transactions";
    const COMMAND: &'static str = "mysql";

    fn has_data(&self) -> bool {
        self.data.is_usable()
    }

    async fn lead(&mut self, leadership: &Leadership) -> Result<(), Error> {
        self.shared.publish(None);
        (self.source, self.needs_copy, self.generation) = (None, false, leadership.generation);
        if self.data.is_new() {
            self.data.initialize().await?;
        }
        loop {
            self.run(false).await?;
            self.drain().await?;
            self.session.is_demoted = false;
            self.data.mark_primary(true)?;
            if let Ok(applied) = tokio::time::timeout(BLOCKED_AFTER, self.apply(leadership)).await {
                applied?;
                break;
            }
            tracing::warn!("restarting the server to fail the commits that wait for a replica");
            self.kill().await;
        }
        let (generation, sync) = (self.generation, leadership.sync.clone());
        self.shared.publish(Some(Published { generation, is_primary: true, sync, position: 0 }));
        Ok(())
    }

    async fn follow(&mut self, following: &Following) -> Result<(), Error> {
        self.start_following(following).await
    }

    async fn detach(&mut self) -> Result<(), Error> {
        (self.source, self.session.link, self.needs_copy) = (None, None, false);
        self.run_as_replica().await
    }

    async fn report(&mut self) -> Result<Report, Error> {
        let position = self.position().await?.sequence;
        self.shared.set_position(position);
        let is_following = self.check_link(position).await?;
        let (_, size) = self.data.disk()?;
        if appliance_driver::disk::has_grown(self.session.disk, size) {
            self.session.disk = size;
            for limit in settings::disk_limits(size) {
                self.read(&format!("SET GLOBAL {limit}")).await?;
            }
        }
        if self.session.settings.is_empty() {
            let rows = self.read("SHOW GLOBAL VARIABLES").await?;
            self.session.settings = MARIADB.read(rows.iter().map(|row| (row.at(0), row.at(1))));
        }
        let settings = self.row("SELECT @@read_only").await?;
        let connected = self.read("SHOW SLAVE HOSTS").await?;
        let connected: Vec<u32> =
            connected.iter().filter_map(|row| row.at(0).parse().ok()).collect();
        Ok(Report {
            is_answering: true,
            position: Position(position),
            is_following,
            is_writable: matches!(settings.at(0), "0" | "OFF"),
            has_account: true,
            replicas: self.shared.replicas(self.generation, &connected),
        })
    }

    fn settings(&self) -> Values {
        self.session.settings.clone()
    }

    async fn ended(&mut self) -> Error {
        let Some(process) = &mut self.process else { return std::future::pending().await };
        let status = process.wait().await;
        self.shared.publish(None);
        status.map_or_else(cannot("wait for the server"), Error::Exited)
    }

    async fn stop(&mut self) {
        self.shared.publish(None);
        self.source = None;
        let mut is_safe = !self.data.is_primary() || self.session.admitted == Some(None);
        if !is_safe && self.process.is_some() {
            // This returns once no commit waits for the sync, and prevents further ones.
            let read_only = self.query("SET GLOBAL read_only = 1");
            is_safe = matches!(tokio::time::timeout(BLOCKED_AFTER, read_only).await, Ok(Ok(_)));
        }
        if let Some(process) = self.process.as_mut().filter(|_| is_safe) {
            process.terminate().await;
        }
        self.kill().await;
    }

    fn position_text(position: Position) -> String {
        position.0.to_string()
    }

    fn parse_position(text: &str) -> Option<Position> {
        text.parse().ok().map(Position)
    }
}
