//! What the tasks that back up one server share: settings, status, and access to primary and disk.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use appliance_api::{BaseBackup, DatabaseRestore, RestoreDrill, Timestamp};
use chrono::{DateTime, Utc};
use controller_api::TeamServer;
use kit_backup::age::Identity;
use kit_shares::Queue;
use kit_storage::{Storage, StorageError};
use kit_tasks::Tasks;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_postgres::Client;

use super::catalog::{Catalog, Segment};
use crate::data::{create_owned, remove_tree_if_there};
use crate::databases::Connection;
use crate::disk_guard::{CHECK_INTERVAL, Space};
use crate::server::{Installation, Program, ServerError};
use crate::sql::{self, SqlError};
use crate::{Account, AccountError};

/// The directory with WAL that was received and is not stored yet.
pub(super) const SPOOL: &str = "spool";
/// How long the archive may take to get what the primary has written.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a base backup, restore or drill of a team's server may take, during which it occupies a shared slot.
pub(super) const WORK_TIMEOUT: Duration = Duration::from_secs(12 * 3600);

/// The settings of the backup service.
#[derive(Debug)]
pub struct Config {
    pub listen: SocketAddr,
    /// How the service reaches the primary.
    pub connection: Connection,
    /// It lists the servers of teams and runs their replays. Without it, only the platform's server is backed up.
    pub controller: Option<controller_api::Client>,
    pub storage: Storage,
    /// The first key encrypts new files, and all decrypt. Without any, files are stored in plaintext.
    pub keys: Vec<Identity>,
    /// A directory with room for a copy of all databases.
    pub work_dir: PathBuf,
    /// How far back databases can be restored.
    pub keep: Duration,
    /// The time between two base backups.
    pub base_interval: Duration,
    /// The time between two uploads of the newest WAL: writes that are younger may be missing in the storage.
    pub archive_interval: Duration,
}

/// Why a backup or a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Server(#[from] ServerError),
    #[error(transparent)]
    Account(#[from] AccountError),
    #[error("the database is not responding")]
    Sql(#[from] SqlError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(
        "the backups in this storage are encrypted: run `flynn pg backups enable` with --key-file, or with another \
         directory or prefix"
    )]
    NoKey,
    #[error(
        "cannot decrypt {file}: {reason}. The file given to `flynn pg backups enable --key-file` must contain every \
         key that the stored backups were encrypted with"
    )]
    Decrypt { file: String, reason: String },
    #[error("cannot stream WAL from the primary")]
    NoStream,
    #[error("the newest writes are not archived yet: see `flynn pg backups` for the cause")]
    NotArchived,
    #[error("not enough disk space on the backup service's host for a copy of all databases")]
    DiskFull,
    #[error("no backup reaches back to {0}: `flynn pg backups` lists them")]
    TooEarly(DateTime<Utc>),
    #[error("{0} is in the future")]
    Future(DateTime<Utc>),
    #[error(
        "the backup cannot be replayed up to {0}: WAL is missing or damaged. `flynn -a postgres-backup log` shows the \
         time of the last recoverable transaction"
    )]
    Replay(DateTime<Utc>),
    #[error("the database did not exist at {0}, or had been removed")]
    NoDatabase(DateTime<Utc>),
    #[error(transparent)]
    Load(#[from] crate::load::LoadError),
    #[error("{0}. To get the dump as a file, run `flynn pg backups dump TIME`")]
    Incomplete(String),
    #[error("{0}")]
    Reported(String),
    #[error("a request to the controller failed")]
    Controller(#[from] kit_http::ClientError),
    #[error(
        "the job that replays the backup failed: {0}. A cluster admin can see its log with `flynn -a postgres-backup log`"
    )]
    Job(String),
    #[error("timed out after {} hours", WORK_TIMEOUT.as_secs() / 3600)]
    Timeout,
}

/// What distinguishes a team's server from the platform's.
#[derive(Debug)]
pub(super) struct Owner {
    pub(super) controller: controller_api::Client,
    pub(super) server: TeamServer,
    /// Limits how many servers of teams have a copy on the disk.
    pub(super) slots: Queue,
}

#[derive(Debug)]
pub(super) struct Context {
    pub(super) config: Config,
    /// `None` for the platform's server.
    pub(super) owner: Option<Owner>,
    pub(super) tasks: Tasks,
    pub(super) account: Account,
    pub(super) installation: Installation,
    pub(super) status: Mutex<Status>,
    /// Every write before this time, by the primary's clock, is in the storage.
    pub(super) archived_until: watch::Sender<Option<DateTime<Utc>>>,
    /// Asks the archiver for an upload before its time.
    pub(super) archive_now: Notify,
    /// Tells that WAL is archived again after an interruption, which may have left a gap.
    pub(super) resumed: Notify,
    /// Held by whoever has a copy of all databases on the disk, or deletes files that such a copy needs.
    pub(super) workspace: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
pub(super) struct Status {
    /// The last error of each task that has not succeeded since.
    pub(super) problems: BTreeMap<&'static str, String>,
    pub(super) drill: Option<RestoreDrill>,
    /// The base backups and the size of the WAL archive when the storage was last checked.
    pub(super) stored: (Vec<BaseBackup>, u64),
    /// The platform's server has the restores of all servers.
    pub(super) restores: Vec<DatabaseRestore>,
}

/// Where the primary's WAL ends.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub(super) segment: Segment,
    pub(super) time: DateTime<Utc>,
}

impl Context {
    pub(super) fn new(
        config: Config,
        owner: Option<Owner>,
        tasks: Tasks,
    ) -> Result<Self, BackupError> {
        let context = Self {
            config,
            owner,
            tasks,
            account: Account::named("postgres")?,
            installation: Installation::newest()?,
            status: Mutex::default(),
            archived_until: watch::Sender::new(None),
            archive_now: Notify::new(),
            resumed: Notify::new(),
            workspace: tokio::sync::Mutex::default(),
        };
        context.empty_dir(SPOOL)?;
        Ok(context)
    }

    pub(super) async fn catalog(&self) -> Result<Catalog, BackupError> {
        let catalog = Catalog::new(self.config.storage.list().await?);
        let bases = catalog.bases().iter().map(|(base, bytes)| BaseBackup {
            finished_at: Timestamp(base.finished),
            bytes: *bytes,
        });
        self.status.lock().stored = (bases.collect(), catalog.wal_bytes());
        Ok(catalog)
    }

    /// The current errors, each with its task.
    pub(super) fn problems(&self) -> Vec<String> {
        self.status.lock().problems.iter().map(|(task, why)| format!("{task}: {why}")).collect()
    }

    /// Keeps the outcome of a task for the status, and logs a new error.
    pub(super) fn report(&self, task: &'static str, outcome: &Result<(), BackupError>) {
        let problems = &mut self.status.lock().problems;
        let before = problems.remove(task);
        if let Err(error) = outcome {
            let error = kit_diagnostics::with_causes(error);
            if before.as_ref() != Some(&error) {
                let server = self.owner.as_ref().map(|owner| owner.server.name.as_str());
                tracing::error!(server, task, error, "failed, trying again");
            }
            problems.insert(task, error);
        }
    }

    pub(super) async fn connect(&self, tasks: &Tasks) -> Result<Client, SqlError> {
        let Connection { host, port, user, password } = &self.config.connection;
        let mut config = tokio_postgres::Config::new();
        config.host(host).port(*port).user(user).password(&password.0);
        config.dbname("postgres").application_name("flynn-backup");
        sql::connect(tasks, config).await
    }

    pub(super) async fn head(&self) -> Result<Head, BackupError> {
        let question = "SELECT system_identifier, pg_walfile_name(pg_current_wal_lsn()), now() \
                        FROM pg_control_system()";
        let client = self.connect(&self.tasks).await?;
        let row = sql::with_timeout(client.query_one(question, &[])).await?;
        let segment = Segment::parse(row.get::<_, i64>(0).cast_unsigned(), row.get(1));
        Ok(Head { segment: segment.ok_or(BackupError::NoStream)?, time: row.get(2) })
    }

    /// One of PostgreSQL's programs as a client of the primary.
    pub(super) fn client(&self, name: &str) -> Program {
        let Connection { host, port, user, password } = &self.config.connection;
        let program = self.installation.command(name, self.account).args(["--no-password"]);
        let program = program.env("PGHOST", host).env("PGPORT", &port.to_string());
        program.env("PGUSER", user).env("PGPASSWORD", &password.0).env("PGCONNECT_TIMEOUT", "10")
    }

    /// Waits until every write before `time` is in the storage.
    pub(super) async fn wait_for_archive(&self, time: DateTime<Utc>) -> Result<(), BackupError> {
        let mut archived = self.archived_until.subscribe();
        self.archive_now.notify_one();
        let reached = archived.wait_for(|until| *until > Some(time));
        let reached = tokio::time::timeout(ARCHIVE_TIMEOUT, reached).await;
        reached.map(drop).map_err(|_| BackupError::NotArchived)
    }

    pub(super) fn empty_dir(&self, name: &str) -> Result<PathBuf, ServerError> {
        let dir = self.config.work_dir.join(name);
        remove_tree_if_there(&dir)?;
        create_owned(&dir, 0o700, self.account)?;
        Ok(dir)
    }

    /// Runs `work` with an empty directory. It is ended before it fills the disk, which a database server may share.
    pub(super) async fn in_workspace<T, F: Future<Output = Result<T, BackupError>>>(
        &self,
        work: impl FnOnce(PathBuf) -> F,
    ) -> Result<T, BackupError> {
        let _slot = match &self.owner {
            Some(owner) => Some(owner.slots.take(&owner.server.team).await),
            None => None,
        };
        let _alone = self.workspace.lock().await;
        let dir = self.empty_dir("work")?;
        let filled = async {
            while Space::of(&dir)? == Space::Enough {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            Err(BackupError::DiskFull)
        };
        let done = tokio::select! {
            done = work(dir.clone()) => done,
            filled = filled => filled,
            () = tokio::time::sleep(WORK_TIMEOUT), if self.owner.is_some() => Err(BackupError::Timeout),
        };
        if let Err(error) = tokio::fs::remove_dir_all(&dir).await {
            tracing::warn!(%error, "cannot remove a copy of the databases; the next one replaces it");
        }
        done
    }
}
