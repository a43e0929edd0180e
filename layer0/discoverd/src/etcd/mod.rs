//! The log in an external etcd cluster, in place of the embedded Raft (docs/adr/0036-etcd.md).
//!
//! One task per server alternates between two roles. As a follower ([`follow`]) it reads and applies new entries, and
//! takes the leader key when that is free. As the leader ([`lead`]) it appends entries, each in a transaction that
//! checks the leader key and the head of the log. So a leader that was paused or replaced cannot write, whatever its
//! clock says. Any write that fails ends the term: a server that cannot write must not look like a leader, because
//! hosts and the scheduler conclude from that whether registrations are current.

mod copy;
mod follow;
mod keys;
mod lead;
mod snapshot;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use discoverd_api::{ExternalStore, StoreProblem, StoreProblemKind};
use discoverd_registry::{Answer, Command, Refusal, Snapshot};
use kit_etcd::{Client, EtcdError, Lease, Settings};
use kit_tasks::Tasks;
use parking_lot::Mutex;
use serde_json::value::RawValue;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;

use self::keys::Position;
use crate::announce::SERVICE;
use crate::raft::command::LogCommand;
use crate::raft::{Age, Leadership, ProposeError};
use crate::state::{Change, State};

pub(crate) use self::copy::FILE;

/// Maximum number of commands that wait for the next write.
const QUEUE: usize = 1024;
/// Maximum size of an entry's commands. By default, etcd accepts requests of 1.5 MiB.
const MAX_ENTRY: usize = 1 << 20;
/// How long a stopping leader waits for its lease to be revoked.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(2);

/// The settings of a server that keeps its log in etcd.
#[derive(Clone, Debug)]
pub struct EtcdConfig {
    pub settings: Settings,
    /// The ID that all servers of the cluster share. A prefix with another ID is neither read nor written.
    pub cluster: String,
    /// How long after its last contact with etcd a leader is replaced, in whole seconds.
    pub lease: Duration,
    /// Number of entries after which a snapshot is written.
    pub snapshot_after: u64,
}

impl EtcdConfig {
    pub fn new(settings: Settings, cluster: &str) -> Self {
        let (cluster, lease) = (cluster.to_owned(), Duration::from_secs(4));
        Self { settings, cluster, lease, snapshot_after: 1000 }
    }
}

/// Why a server cannot use the log. It keeps serving its copy, and tries again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Problem {
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error("the prefix in etcd belongs to another cluster, with the ID {0:?}")]
    OtherCluster(String),
    #[error("the data in etcd has format {0}, which this version cannot read")]
    Format(u64),
    #[error("etcd has lost data of discoverd: {0}")]
    Lost(String),
}

/// Why a rebuild failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RebuildError {
    #[error("discoverd: etcd has not lost data, or was rebuilt already: nothing was changed")]
    NotNeeded,
    #[error("discoverd: this server has no data to rebuild from")]
    NoData,
    #[error("discoverd: the rebuild was interrupted: try again")]
    Interrupted,
    #[error("discoverd: {0}")]
    Failed(#[from] Problem),
}

/// One server's connection to the log.
#[derive(Debug)]
pub(crate) struct Etcd {
    config: EtcdConfig,
    client: Client,
    /// This server's address for others.
    addr: String,
    /// Whether it is one of the configured first servers, which alone create the log.
    is_founder: bool,
    state: Arc<State>,
    /// The last applied entry; `None` without data. Locked while the registry changes, so that both can be copied.
    position: Mutex<Option<Position>>,
    /// Whether the data has ever been complete, which a snapshot alone is not. Also signals each new position.
    is_ready: watch::Sender<bool>,
    status: Mutex<Status>,
    /// Locked while it is written.
    copy_path: Mutex<PathBuf>,
    /// Signals that the head or the leader has changed in etcd.
    changed: Notify,
    proposals: mpsc::Sender<Pending>,
    rebuilds: mpsc::Sender<RebuildRequest>,
}

#[derive(Debug, Default)]
struct Status {
    role: Role,
    /// When the last request was sent that confirmed the role, and that the copy is current.
    confirmed: Option<Instant>,
    problem: Option<Problem>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Role {
    #[default]
    Unknown,
    /// The leader is at this address.
    Follower(String),
    Leader(Lease),
}

/// An encoded command with the channel for its result. Dropping it leaves the command unconfirmed.
#[derive(Debug)]
struct Pending {
    command: Command,
    text: Box<RawValue>,
    done: oneshot::Sender<Result<Answer, Refusal>>,
}

type RebuildRequest = oneshot::Sender<Result<(), RebuildError>>;

impl Etcd {
    /// Loads the copy in `data_dir`, and connects in the background.
    pub(crate) fn start(
        tasks: &Tasks,
        config: EtcdConfig,
        data_dir: &Path,
        addr: &str,
        peers: &[String],
        state: Arc<State>,
    ) -> Result<Arc<Self>, crate::StartError> {
        let (proposals, queue) = mpsc::channel(QUEUE);
        let (rebuilds, requests) = mpsc::channel(1);
        let etcd = Arc::new(Self {
            client: Client::new(config.settings.clone())?,
            config,
            addr: addr.to_owned(),
            is_founder: peers.iter().any(|peer| peer == addr),
            state,
            position: Mutex::default(),
            is_ready: watch::Sender::new(false),
            status: Mutex::default(),
            copy_path: Mutex::new(data_dir.join(FILE)),
            changed: Notify::new(),
            proposals,
            rebuilds,
        });
        etcd.load_copy(data_dir)?;
        tasks.spawn_until_stop("etcd-copy", Arc::clone(&etcd).maintain_copy());
        tasks.spawn_until_stop("etcd-watch", Arc::clone(&etcd).watch());
        tasks.spawn_until_stop("etcd", Arc::clone(&etcd).run(queue, requests));
        Ok(etcd)
    }

    /// Proposes a command, and waits until it is applied on this server.
    pub(crate) async fn propose(&self, command: Command) -> Result<Answer, ProposeError> {
        let leadership = self.leadership();
        if leadership != Leadership::Me {
            return Err(ProposeError::NotLeader(leadership));
        }
        let text = serde_json::value::to_raw_value(&LogCommand::from(command.clone()));
        let text = text.map_err(|_| ProposeError::Unconfirmed)?;
        if text.get().len() > MAX_ENTRY {
            return Err(ProposeError::TooLarge(MAX_ENTRY));
        }
        let (done, result) = oneshot::channel();
        let queued = self.proposals.send(Pending { command, text, done }).await;
        queued.map_err(|_| ProposeError::Unconfirmed)?;
        Ok(result.await.map_err(|_| ProposeError::Unconfirmed)??)
    }

    pub(crate) fn leadership(&self) -> Leadership {
        let status = self.status.lock();
        let is_recent = status.confirmed.is_some_and(|at| at.elapsed() < self.config.lease);
        match &status.role {
            Role::Leader(_) if is_recent => Leadership::Me,
            Role::Follower(leader) if is_recent => Leadership::Other(leader.clone()),
            Role::Leader(_) | Role::Follower(_) | Role::Unknown => Leadership::Unknown,
        }
    }

    pub(crate) fn age(&self) -> Age {
        if self.leadership() == Leadership::Me {
            return Age::Present;
        }
        self.status.lock().confirmed.map_or(Age::Unknown, |at| Age::Past(at.elapsed()))
    }

    /// The lease of this server while it leads, which differs for each term.
    pub(crate) fn lease(&self) -> Option<Lease> {
        if let Role::Leader(lease) = self.status.lock().role { Some(lease) } else { None }
    }

    /// Time since etcd last confirmed that this server leads; `None` while it does not lead.
    pub(crate) fn since_quorum(&self) -> Option<Duration> {
        self.lease()?;
        self.status.lock().confirmed.map(|at| at.elapsed())
    }

    pub(crate) fn addr(&self) -> &str {
        &self.addr
    }

    /// This server and the registered ones, the oldest first. Each of them can become the leader.
    pub(crate) fn servers(&self, limit: usize) -> BTreeSet<String> {
        self.state.read(|registry| {
            let others = registry.instances(SERVICE).map(|server| &server.registration.addr);
            let others = others.filter(|addr| **addr != self.addr);
            std::iter::once(&self.addr).chain(others).take(limit).cloned().collect()
        })
    }

    pub(crate) fn report(&self) -> ExternalStore {
        let problem = self.status.lock().problem.as_ref().map(|problem| {
            let kind = match problem {
                Problem::Etcd(EtcdError::Unavailable(_)) => StoreProblemKind::Unavailable,
                Problem::Etcd(EtcdError::Full) => StoreProblemKind::Full,
                Problem::Etcd(EtcdError::Refused(_)) => StoreProblemKind::Refused,
                Problem::OtherCluster(_) | Problem::Format(_) => StoreProblemKind::Foreign,
                Problem::Lost(_) => StoreProblemKind::Lost,
            };
            StoreProblem { kind, message: problem.to_string() }
        });
        let (url, index) = (self.config.settings.to_string(), self.state.applied().0);
        ExternalStore { url, index, problem }
    }

    /// Waits until this server has data: its copy from the last run, or all of the log.
    pub(crate) async fn ready(&self) {
        // `self` has the sender, so this cannot fail.
        drop(self.is_ready.subscribe().wait_for(|is_ready| *is_ready).await);
    }

    /// Replaces the log with this server's data, if etcd has lost data.
    pub(crate) async fn rebuild(&self) -> Result<(), RebuildError> {
        if !matches!(self.status.lock().problem, Some(Problem::Lost(_))) {
            return Err(RebuildError::NotNeeded);
        }
        let (done, result) = oneshot::channel();
        self.rebuilds.send(done).await.map_err(|_| RebuildError::Interrupted)?;
        result.await.map_err(|_| RebuildError::Interrupted)?
    }

    /// Lets another server lead at once, and saves the copy. The tasks must have stopped.
    pub(crate) async fn stop(self: &Arc<Self>) {
        drop(tokio::time::timeout(RESIGN_TIMEOUT, self.resign()).await);
        if let Err(error) = self.save_copy().await {
            tracing::warn!(%error, "cannot save the copy of the registry");
        }
    }

    fn set_ready(&self) {
        self.is_ready.send_if_modified(|is_ready| !std::mem::replace(is_ready, true));
    }

    fn position(&self) -> Option<Position> {
        *self.position.lock()
    }

    /// Applies the entry at `position`, and returns the results of its commands.
    fn apply(&self, commands: Vec<Command>, position: Position) -> Vec<Result<Answer, Refusal>> {
        let mut locked = self.position.lock();
        let results = self.state.apply(vec![Change::Commands(commands)]);
        *locked = Some(position);
        drop(locked);
        self.is_ready.send_modify(|_| {});
        results.into_iter().flatten().collect()
    }

    fn replace(&self, snapshot: Snapshot, position: Position) {
        let mut locked = self.position.lock();
        self.state.replace(snapshot);
        *locked = Some(position);
        drop(locked);
        self.is_ready.send_modify(|_| {});
    }

    /// Records what a request that was sent at this time has confirmed.
    fn confirm(&self, role: Role, sent: Instant) {
        let mut status = self.status.lock();
        let now = Status { role, confirmed: Some(sent), problem: None };
        let before = std::mem::replace(&mut *status, now);
        if before.problem.is_some() {
            tracing::info!("etcd is usable again");
        }
        if before.role != status.role {
            tracing::info!(role = ?status.role, "this server's role has changed");
        }
    }

    fn fail(&self, problem: Problem) {
        let mut status = self.status.lock();
        if status.problem.as_ref() != Some(&problem) {
            tracing::error!(%problem, "cannot use etcd: reads continue from this server's copy");
        }
        // While etcd elects its own leader, that of discoverd stays.
        if !matches!(problem, Problem::Etcd(EtcdError::Unavailable(_))) {
            status.role = Role::Unknown;
        }
        status.problem = Some(problem);
    }
}
