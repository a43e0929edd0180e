//! One member of the replicated log. Only this module uses the Raft library: the rest of discoverd
//! proposes [`Command`]s and asks for the leader.

pub(crate) mod command;
mod contact;
mod dial;
mod election;
mod frame;
mod joining;
mod journal;
mod log;
mod machine;
mod membership;
mod network;
mod proposals;
pub(crate) mod rebuild;
mod roster;
mod rpc;
pub(crate) mod snapshot_text;
mod store;
mod types;

#[cfg(test)]
#[path = "../../tests/it/simulated_disk.rs"]
mod simulated_disk;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use discoverd_registry::{Answer, Command, Refusal};
use kit_tasks::Tasks;
use openraft::ServerState;
use openraft::error::Fatal;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, mpsc, oneshot};

use self::contact::LeaderContact;
use self::log::Log;
use self::machine::Machine;
use self::network::Network;
use self::proposals::Pending;
use self::store::Observer;
use self::types::{NodeId, Raft};
use crate::state::State;

pub use self::dial::{Dial, Direct};
pub(crate) use self::frame::MARK;
pub(crate) use self::membership::MembershipError;
pub(crate) use self::rpc::serve_peer;
pub use self::store::StoreError;
pub(crate) use self::store::{FILE, Store};

/// The timing of the log.
#[derive(Clone, Copy, Debug)]
pub struct RaftTiming {
    /// Interval of the leader's heartbeats.
    pub heartbeat: Duration,
    /// The shortest time without contact to a leader after which a member stands for election; the
    /// longest is twice that. After three times this the leader counts as lost.
    pub election: Duration,
    /// Timeout for a quorum to confirm a write.
    pub write: Duration,
    /// Number of entries after which a snapshot is taken.
    pub snapshot_after: u64,
}

impl Default for RaftTiming {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(300),
            election: Duration::from_secs(1),
            write: Duration::from_secs(30),
            snapshot_after: 5_000,
        }
    }
}

/// Number of election timeouts after which a leader counts as lost. Until then clients are
/// redirected to it.
const LOST_AFTER: u32 = 3;
/// How often conditions that depend on time are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for the library to close the store, and how often that is checked.
const RELEASE: Duration = Duration::from_secs(5);
const RELEASE_POLL: Duration = Duration::from_millis(2);

/// The leader, as far as this member knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Leadership {
    Me,
    /// The member at this address.
    Other(String),
    /// No leader is known.
    Unknown,
}

/// How old a member's data can be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Age {
    /// The member leads, so its data is current.
    Present,
    /// Its last contact with a leader was this long ago.
    Past(Duration),
    /// It had no contact with a leader since it started.
    Unknown,
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProposeError {
    /// The registry refused it.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// Another member leads, or there is no leader.
    #[error("this server is not the leader")]
    NotLeader(Leadership),
    /// It may or may not take effect: there was no quorum in time, or the disk failed.
    #[error("the write was not confirmed")]
    Unconfirmed,
    /// The store limits the size of a command.
    #[error("discoverd: the data exceeds the store's limit of {0} bytes when it is encoded")]
    TooLarge(usize),
}

/// Why a member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum RaftError {
    #[error("the store cannot be used")]
    Store(#[from] StoreError),
    /// The library refuses the log or the configuration.
    #[error("the log cannot be started")]
    Library(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl RaftError {
    fn library(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Library(Box::new(error))
    }
}

#[derive(Clone)]
pub(crate) struct Node {
    raft: Raft,
    id: NodeId,
    addr: String,
    /// Whether it had a log when it started.
    restarted: bool,
    /// The configured first voters, which may include this server.
    founders: Arc<BTreeSet<String>>,
    timing: RaftTiming,
    dialer: Arc<dyn Dial>,
    leader: Arc<LeaderContact>,
    /// Locked while the members are changed.
    changing: Arc<Mutex<()>>,
    state: Arc<State>,
    proposals: mpsc::Sender<Pending>,
    store: Observer,
}

/// The parts from which a member is started.
#[derive(Debug)]
pub(crate) struct Start<'a> {
    pub(crate) store: Store,
    pub(crate) state: Arc<State>,
    /// This member's address for others.
    pub(crate) addr: &'a str,
    /// The configured first voters, which may include this member. Only used until there is a log.
    pub(crate) peers: &'a [String],
    pub(crate) timing: RaftTiming,
    pub(crate) dialer: Arc<dyn Dial>,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node")
            .field("id", &self.id)
            .field("addr", &self.addr)
            .finish_non_exhaustive()
    }
}

impl Node {
    /// Starts the member. It continues with the log in its store, or forms or joins a cluster in
    /// the background.
    pub(crate) async fn start(tasks: &Tasks, start: Start<'_>) -> Result<Self, RaftError> {
        let Start { store, state, addr, peers, timing, dialer } = start;
        let id = store.node_id(rand::random())?;
        let restarted = store.journal().last().is_some();
        let machine = Machine::open(store.clone(), Arc::clone(&state))?;
        let disk = store.observe();
        let config = Arc::new(library_config(timing).validate().map_err(RaftError::library)?);
        let leader = Arc::default();
        let network = Network { dialer: Arc::clone(&dialer), store: store.clone() };
        let raft = Raft::new(id, config, network, Log::new(store, id), machine).await;
        let raft = raft.map_err(RaftError::library)?;
        let proposals = proposals::start(tasks, raft.clone(), timing.write);
        let (addr, founders) = (addr.to_owned(), Arc::new(peers.iter().cloned().collect()));
        let (changing, store) = (Arc::default(), disk);
        let node = Self {
            raft,
            id,
            addr,
            restarted,
            founders,
            timing,
            dialer,
            leader,
            changing,
            state,
            proposals,
            store,
        };
        node.found_alone().await?;
        node.spawn_elections(tasks);
        node.spawn_membership_task(tasks);
        Ok(node)
    }

    /// Proposes a command, and waits until it is applied on this server.
    pub(crate) async fn propose(&self, command: Command) -> Result<Answer, ProposeError> {
        let (done, answer) = oneshot::channel();
        let pending = Pending { command: command.into(), done };
        if self.proposals.send(pending).await.is_err() {
            return Err(ProposeError::Unconfirmed);
        }
        answer.await.unwrap_or(Err(ProposeError::Unconfirmed))
    }

    /// The leader, if it can be reached: unknown when it has lost its quorum or contact was lost
    /// for too long.
    pub(crate) fn leadership(&self) -> Leadership {
        let span = self.leader_timeout();
        let (state, leader) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow();
            let leader = metrics.current_leader.map(|id| {
                let node = metrics.membership_config.membership().get_node(&id);
                (id, node.map(|node| node.addr.clone()))
            });
            (metrics.state, leader)
        };
        match leader {
            Some((id, _)) if id == self.id => {
                let held = self.since_quorum().is_some_and(|since| since <= span);
                if state == ServerState::Leader && held {
                    Leadership::Me
                } else {
                    Leadership::Unknown
                }
            }
            Some((_, Some(addr))) if self.leader.silence().is_some_and(|silent| silent <= span) => {
                Leadership::Other(addr)
            }
            Some(_) | None => Leadership::Unknown,
        }
    }

    /// Time without contact after which a leader counts as lost.
    fn leader_timeout(&self) -> Duration {
        self.timing.election * LOST_AFTER
    }

    /// How old this member's data can be.
    pub(crate) fn age(&self) -> Age {
        let silent = match self.since_quorum() {
            Some(since) if since <= self.leader_timeout() => return Age::Present,
            since @ Some(_) => since.filter(|since| *since != Duration::MAX),
            None => self.leader.silence(),
        };
        silent.map_or(Age::Unknown, Age::Past)
    }

    /// The latest term that this member knows; while it leads, its own.
    pub(crate) fn term(&self) -> u64 {
        self.raft.metrics().borrow().current_term
    }

    /// Time since a quorum last confirmed that this member leads. `None` while it does not lead;
    /// zero for a single voter.
    pub(crate) fn since_quorum(&self) -> Option<Duration> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        if metrics.state != ServerState::Leader {
            return None;
        }
        if metrics.membership_config.membership().voter_ids().count() <= 1 {
            return Some(Duration::ZERO);
        }
        Some(metrics.millis_since_quorum_ack.map_or(Duration::MAX, Duration::from_millis))
    }

    /// This member's address for others.
    pub(crate) fn addr(&self) -> &str {
        &self.addr
    }

    /// Waits until this member can answer requests: it has a log, or contact with a leader.
    pub(crate) async fn ready(&self) {
        let has_log = |node: &Self| node.is_founded() && !node.peers().is_empty();
        self.until(|node| has_log(node) || node.leadership() != Leadership::Unknown).await;
    }

    /// Waits until the log has failed, because of its disk or a panic, and returns the reason.
    /// Never returns after a normal stop.
    pub(crate) async fn failed(&self) -> String {
        // These metrics change rarely; the others change with every entry.
        let mut life = self.raft.server_metrics();
        while life.changed().await.is_ok() {}
        let reason = match &self.raft.metrics().borrow().running_state {
            Err(Fatal::Stopped) => None,
            Err(failure @ (Fatal::StorageError(_) | Fatal::Panicked)) => Some(failure.to_string()),
            // After a panic there is no error here.
            Ok(()) => Some(Fatal::<NodeId>::Panicked.to_string()),
        };
        match reason {
            Some(reason) => reason,
            None => std::future::pending().await,
        }
    }

    /// Waits until `holds` returns true. Never returns after the member was stopped.
    async fn until(&self, holds: impl Fn(&Self) -> bool) {
        let mut changes = self.raft.metrics();
        loop {
            changes.borrow_and_update();
            if holds(self) {
                return;
            }
            // The condition may depend on time.
            if let Ok(Err(_)) = tokio::time::timeout(POLL_INTERVAL, changes.changed()).await {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Stops the member. Pending commands are answered as unconfirmed.
    pub(crate) async fn stop(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "cannot stop the log cleanly");
        }
        // The library's other tasks close the store a moment later.
        let released = async {
            while !self.store.is_closed() {
                tokio::time::sleep(RELEASE_POLL).await;
            }
        };
        if tokio::time::timeout(RELEASE, released).await.is_err() {
            tracing::warn!("the store is still in use");
        }
    }
}

fn library_config(timing: RaftTiming) -> openraft::Config {
    let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    openraft::Config {
        cluster_name: "discoverd".to_owned(),
        heartbeat_interval: millis(timing.heartbeat),
        // The maximum is also the time during which a voter with contact to its leader votes for no
        // other member.
        election_timeout_min: millis(timing.election).saturating_sub(1),
        election_timeout_max: millis(timing.election),
        // Elections are started in the module `election`.
        enable_elect: false,
        // A chunk must fit into a frame as text, in which a byte takes up to four characters.
        snapshot_max_chunk_size: 1 << 20,
        install_snapshot_timeout: 10_000,
        snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(timing.snapshot_after),
        max_in_snapshot_log_to_keep: timing.snapshot_after / 2,
        ..openraft::Config::default()
    }
}
