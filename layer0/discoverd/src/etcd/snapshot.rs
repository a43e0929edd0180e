//! Snapshots in etcd: they bound the log, and a rebuild starts a new log with one. Old entries are deleted, but never
//! compacted, because a compaction affects all users of etcd.

use discoverd_registry::{LogIndex, Snapshot};
use kit_etcd::Operation;

use super::keys::{self, HEAD, Head, LEADER, LOG, Leader, Nonce, Position, SNAPSHOTS, SnapshotRef};
use super::lead::{End, Term};
use super::{Etcd, Problem, RebuildError};
use crate::raft::rebuild::INDEX_GAP;
use crate::raft::snapshot_text;

/// The size of a part.
const PART: usize = 512 << 10;

/// Encodes the registry for a snapshot at this position.
fn split(snapshot: Snapshot, at: Position) -> (SnapshotRef, Vec<u8>) {
    let text = snapshot_text::encode(snapshot).expect("a snapshot has only string keys");
    (SnapshotRef { at, name: Nonce::random(), parts: text.len().div_ceil(PART) }, text)
}

/// Deletes all snapshots outside of this range, including unfinished ones.
fn delete_others((from, to): &(String, String)) -> [Operation<'_>; 2] {
    [
        Operation::DeleteRange { from: SNAPSHOTS.0, to: from },
        Operation::DeleteRange { from: to, to: SNAPSHOTS.1 },
    ]
}

impl Etcd {
    /// Replaces the snapshot. The entries since the previous one are kept for servers that lag a little.
    pub(super) async fn write_snapshot(&self, term: &mut Term) -> Result<(), End> {
        let (snapshot, text) = split(self.state.snapshot(), term.head.last);
        for (number, part) in text.chunks(PART).enumerate() {
            self.write_as_leader(term, &[Operation::put(&snapshot.part(number), part)]).await?;
        }
        let (range, kept) = (snapshot.range(), keys::entry(term.head.snapshot.at.number + 1));
        let [before, after] = delete_others(&range);
        let deletions = [before, after, Operation::DeleteRange { from: LOG.0, to: &kept }];
        self.advance(term, Head::new(&self.config.cluster, snapshot), &deletions).await
    }

    /// Replaces this server's data. It does nothing if the leader replaces the snapshot meanwhile.
    pub(super) async fn load_snapshot(&self, snapshot: SnapshotRef) -> Result<(), Problem> {
        let mut text = Vec::new();
        for key in (0..snapshot.parts).map(|number| snapshot.part(number)) {
            let [head, part] =
                self.client.execute([Operation::Get(HEAD), Operation::Get(&key)]).await?;
            let head = keys::value(head).map(|text| Head::parse(&text, &self.config.cluster));
            if head.transpose()?.is_none_or(|head| head.snapshot != snapshot) {
                return Ok(());
            }
            let missing = || Problem::Lost(format!("key {key} is missing"));
            text.extend(keys::value(part).ok_or_else(missing)?);
        }
        let registry = match snapshot.parts {
            0 => Snapshot::default(),
            _ => snapshot_text::decode(&text)
                .map_err(|error| Problem::Lost(format!("the snapshot is damaged: {error}")))?,
        };
        self.replace(registry, snapshot.at);
        Ok(())
    }

    /// Replaces all keys with a log of the next generation, which starts with this server's data. All servers load it,
    /// including this one.
    pub(super) async fn write_new_log(&self) -> Result<(), RebuildError> {
        if !matches!(self.status.lock().problem, Some(Problem::Lost(_))) {
            return Err(RebuildError::NotNeeded);
        }
        let own = self.position().ok_or(RebuildError::NoData)?;
        let failed = |error| RebuildError::Failed(Problem::Etcd(error));
        let read = self.client.execute([Operation::Get(HEAD), Operation::Get(LEADER)]).await;
        let [stored, leader] = read.map_err(failed)?.map(keys::value);
        // A leader has all data, whatever this server cannot read.
        if leader.is_some_and(|it| matches!(keys::decode(LEADER, &it), Ok(Leader::Server { .. }))) {
            return Err(RebuildError::NotNeeded);
        }
        match stored.as_deref().map(|text| Head::parse(text, &self.config.cluster)) {
            Some(Err(problem @ (Problem::OtherCluster(_) | Problem::Format(_)))) => {
                return Err(problem.into());
            }
            // Another server was faster.
            Some(Ok(head)) if head.last.generation > own.generation => {
                return Err(RebuildError::NotNeeded);
            }
            Some(_) | None => {}
        }
        let mut registry = self.state.snapshot();
        // Clients may have seen later indexes than this server.
        registry.applied = LogIndex(registry.applied.0 + INDEX_GAP);
        let (snapshot, text) = split(registry, Position::start(own.generation + 1));
        let unchanged = [(HEAD, stored.as_deref())];
        for (number, part) in text.chunks(PART).enumerate() {
            let key = snapshot.part(number);
            let written = self.client.transact(&unchanged, &[Operation::put(&key, part)]).await;
            written.map_err(failed)?.ok_or(RebuildError::Interrupted)?;
        }
        let (range, head) =
            (snapshot.range(), keys::encode(&Head::new(&self.config.cluster, snapshot)));
        let [before, after] = delete_others(&range);
        let log = Operation::DeleteRange { from: LOG.0, to: LOG.1 };
        let all = [before, after, log, Operation::Delete(LEADER), Operation::put(HEAD, &head)];
        let written = self.client.transact(&unchanged, &all).await;
        written.map_err(failed)?.ok_or(RebuildError::Interrupted)?;
        tracing::warn!("replaced the data in etcd with this server's copy");
        Ok(())
    }
}
