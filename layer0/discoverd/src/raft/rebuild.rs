//! Rebuilds the cluster from the store of one server, which becomes the only voter. This is for a
//! quorum that is lost for good. It never happens automatically: an operator names the lost voters
//! (docs/adr/0008-rebuild.md).
//!
//! The request is a file beside the store, which the next start handles before anything else. The
//! new store has a new id, so that messages for the old one are ignored, and begins with a snapshot
//! whose index is far beyond the old log. Old members that come back join as learners, and the
//! snapshot replaces their data.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;

use discoverd_registry::{LeaseConfig, LogIndex};
use futures_util::future::join_all;
use kit_clock::Clock;
use openraft::storage::RaftStateMachine as _;
use openraft::{BasicNode, CommittedLeaderId, Membership};
use serde::{Deserialize, Serialize};

use super::frame::{Request, Response};
use super::machine::Machine;
use super::membership::{HELLO_TIMEOUT, MembershipError};
use super::store::{FILE, LOGS, NewStore, Store, StoreError, begin};
use super::types::{LogId, NodeId, SnapshotMeta, StoredMembership, Vote};
use super::{Leadership, Node, RaftError, dial, snapshot_text};
use crate::state::State;

/// Name of the request's file in the data directory.
const REQUEST: &str = "rebuild.json";
/// Directory in which the new store is created.
const NEW_STORE: &str = "rebuilt";
/// Suffix of the old store's files after the rebuild.
const BACKUP_SUFFIX: &str = ".before-rebuild";

/// Distance between the new log and the old one, which other members may have continued: for
/// entries, terms and changes of the registry. With a million changes per second they would need an
/// hour to reach it.
pub(crate) const INDEX_GAP: u64 = 1 << 32;

#[derive(Debug, Serialize, Deserialize)]
struct RebuildRequest {
    /// Id of the store to rebuild, so that a request is handled only once.
    id: NodeId,
}

impl Node {
    /// Writes a request for the next start. Refused if the quorum is not lost, if an unresponsive
    /// voter was not named, or if another remaining server has a longer log.
    pub(crate) async fn request_rebuild(
        &self,
        lost: &BTreeSet<String>,
        directory: &Path,
    ) -> Result<(), MembershipError> {
        let refuse = |text: String| Err(MembershipError::Refused(text));
        if self.leadership() != Leadership::Unknown {
            return refuse("there is a leader: nothing needs to be rebuilt".to_owned());
        }
        if !self.is_founded() {
            return refuse("this server has no log: nothing can be rebuilt from it".to_owned());
        }
        let last = self.raft.data_metrics().borrow().last_log;
        let others = self.members().into_iter().filter(|(id, _)| *id != self.id);
        let asked = others.map(async |(id, addr)| {
            let request = Request::WouldVote(id, last);
            let answer = dial::ask(self.dialer.as_ref(), &addr, &request, HELLO_TIMEOUT).await;
            (addr, answer.ok())
        });
        let voters = self.peers();
        for (addr, answer) in join_all(asked).await {
            match answer {
                Some(Response::WouldVote(false)) => {
                    return refuse(format!("{addr} has a longer log: rebuild from that server"));
                }
                Some(_) if lost.contains(&addr) => {
                    return refuse(format!("{addr} is responding and is not lost"));
                }
                None if voters.contains(&addr) && !lost.contains(&addr) => {
                    return refuse(format!("{addr} is not responding and was not listed as lost"));
                }
                Some(_) | None => {}
            }
        }
        let left = voters.iter().filter(|addr| !lost.contains(*addr)).count();
        if left * 2 > voters.len() {
            return refuse(format!(
                "{left} of {} voters are left, which is a quorum",
                voters.len()
            ));
        }
        let request = serde_json::to_vec(&RebuildRequest { id: self.id });
        request
            .map_err(io::Error::from)
            .and_then(|text| kit_atomic_file::replace(&directory.join(REQUEST), &text, 0o644))
            .map_err(|error| MembershipError::Failed(error.to_string()))
    }
}

/// Handles a request, if there is one. `addr` is the address of the only voter.
pub(crate) async fn run_if_requested(
    directory: &Path,
    addr: &str,
    clock: Arc<dyn Clock>,
    leases: LeaseConfig,
) -> Result<(), RaftError> {
    let request = directory.join(REQUEST);
    let asked: RebuildRequest = match fs::read(&request) {
        Ok(text) => serde_json::from_slice(&text)
            .map_err(|source| StoreError::Unreadable { what: REQUEST, source })?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(failed(directory)(error).into()),
    };
    let new_store = directory.join(NEW_STORE);
    let store = Store::open(directory)?;
    if store.node_id(rand::random())? == asked.id {
        match fs::remove_dir_all(&new_store) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(failed(directory)(error).into());
            }
            Ok(()) | Err(_) => {}
        }
        tracing::warn!(%addr, "rebuilding: starting a new cluster from this server's data");
        fs::create_dir(&new_store).map_err(failed(directory))?;
        rebuild(store, &new_store, addr, State::new(clock, leases)).await?;
        replace(directory).map_err(failed(directory))?;
    }
    fs::remove_file(&request).map_err(failed(directory))?;
    Ok(())
}

/// Creates a store in `new_store` with the data of `store`. Entries that may or may not be committed
/// are included.
async fn rebuild(
    store: Store,
    new_store: &Path,
    addr: &str,
    state: State,
) -> Result<(), RaftError> {
    let state = Arc::new(state);
    let mut machine = Machine::open(store.clone(), Arc::clone(&state))?;
    let (applied, _) = machine.applied_state().await.map_err(RaftError::library)?;
    let rest = store.journal().entries(&(applied.map_or(0, |id| id.index + 1)..))?;
    let last = rest.last().map(|entry| entry.log_id).or(applied);
    machine.apply(rest).await.map_err(RaftError::library)?;

    let id = rand::random();
    let voted = store.vote()?.map_or(0, |vote| vote.leader_id.term);
    let term = voted.max(last.map_or(0, |id| id.leader_id.term)) + INDEX_GAP;
    let at =
        LogId::new(CommittedLeaderId::new(term, id), last.map_or(0, |id| id.index) + INDEX_GAP);
    let nodes = BTreeMap::from([(id, BasicNode::new(addr))]);
    let membership = Membership::new(vec![BTreeSet::from([id])], nodes);
    let meta = SnapshotMeta {
        last_log_id: Some(at),
        last_membership: StoredMembership::new(Some(at), membership),
        snapshot_id: format!("rebuilt-{term}-{}", at.index),
    };
    let mut snapshot = state.snapshot();
    snapshot.applied = LogIndex(snapshot.applied.0 + INDEX_GAP);
    let data = snapshot_text::encode(snapshot)
        .map_err(|source| StoreError::Unreadable { what: "snapshot", source })?;
    let vote = Vote::new(term, id);
    Ok(begin(new_store, NewStore { id, vote, snapshot: (&meta, data), purged: at })?)
}

/// Replaces the old store atomically, and keeps a copy of it.
fn replace(directory: &Path) -> io::Result<()> {
    for name in LOGS.into_iter().chain([FILE]) {
        let kept = directory.join(format!("{name}{BACKUP_SUFFIX}"));
        fs::copy(directory.join(name), &kept)?;
        File::open(kept)?.sync_all()?;
    }
    fs::rename(directory.join(NEW_STORE).join(FILE), directory.join(FILE))?;
    fs::remove_dir(directory.join(NEW_STORE))?;
    File::open(directory)?.sync_all()
}

fn failed(directory: &Path) -> impl Fn(io::Error) -> StoreError {
    let path = directory.display().to_string();
    move |source| StoreError::Directory { path: path.clone(), source }
}
