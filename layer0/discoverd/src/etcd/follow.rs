//! Reads the log, and takes the leader key when it is free. A watch only signals that there is something to read, so
//! that neither a compaction nor a broken stream can cause a gap.

use std::sync::Arc;
use std::time::Duration;

use discoverd_registry::Command;
use kit_backoff::Backoff;
use kit_etcd::{KeyValue, Operation};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::keys::{self, Entry, HEAD, Head, LEADER, LOG, Leader, Nonce, Position, SnapshotRef};
use super::lead::Term;
use super::{Etcd, Pending, Problem, RebuildRequest, Role};
use crate::raft::command::LogCommand;

/// How often etcd is read without a signal of the watch.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest and the longest delay after a failure.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);
/// Maximum number of entries in one response.
const PAGE: usize = 16;

/// The head and the leader key at one moment, as they are stored.
struct View {
    head: Option<Vec<u8>>,
    leader: Option<Vec<u8>>,
}

/// How a server's data relates to a log.
#[derive(Debug, PartialEq, Eq)]
enum Relation {
    Current,
    /// The log in etcd has entries that it has not applied.
    Behind,
    /// It has no data, or a rebuild has replaced its log.
    Outdated,
    /// It has applied entries that the log does not have.
    Diverged,
}

fn relation(own: Option<Position>, last: Position) -> Relation {
    match own {
        Some(own) if own == last => Relation::Current,
        Some(own) if own.log == last.log && own.number < last.number => Relation::Behind,
        Some(own) if own.generation >= last.generation => Relation::Diverged,
        Some(_) | None => Relation::Outdated,
    }
}

impl Etcd {
    pub(super) async fn run(
        self: Arc<Self>,
        mut queue: mpsc::Receiver<Pending>,
        mut rebuilds: mpsc::Receiver<RebuildRequest>,
    ) {
        let mut delays = Backoff::new(RETRY_DELAY, RETRY_DELAY_MAX, rand::random());
        loop {
            let result = match self.follow().await {
                Ok(Some(term)) => {
                    delays.reset();
                    self.lead(term, &mut queue).await
                }
                other => other.map(drop),
            };
            // These commands arrived as the term ended.
            while queue.try_recv().is_ok() {}
            if let Err(problem) = result {
                self.fail(problem);
                tokio::select! {
                    () = sleep(delays.next_delay()) => {}
                    Some(done) = rebuilds.recv() => drop(done.send(self.write_new_log().await)),
                }
            } else {
                delays.reset();
                // These requests arrived after a rebuild had made them needless.
                while rebuilds.try_recv().is_ok() {}
                drop(tokio::time::timeout(POLL_INTERVAL, self.changed.notified()).await);
            }
        }
    }

    pub(super) async fn watch(self: Arc<Self>) {
        loop {
            if let Err(error) = self.client.watch(HEAD, LEADER, || self.changed.notify_one()).await
            {
                tracing::debug!(%error, "the watch of etcd has ended");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Applies all entries, and returns a term if this server has become the leader.
    async fn follow(&self) -> Result<Option<Term>, Problem> {
        // The last attempt may have timed out because its entries were large.
        let mut limit = if self.status.lock().problem.is_some() { 1 } else { PAGE };
        loop {
            let (own, sent) = (self.position(), Instant::now());
            let from = keys::entry(own.map_or(0, |own| own.number) + 1);
            let page = Operation::List { from: &from, to: LOG.1, limit };
            limit = PAGE.min(limit * 2);
            let reads = [Operation::Get(HEAD), Operation::Get(LEADER), page];
            let [head, leader, entries] = self.client.execute(reads).await?;
            let view = View { head: keys::value(head), leader: keys::value(leader) };
            let head = view.head.as_deref().map(|text| Head::parse(text, &self.config.cluster));
            let Some(head) = head.transpose()? else {
                if own.is_some() || view.leader.is_some() {
                    return Err(self.halt(&view, "its keys were deleted").await);
                }
                if !self.is_founder {
                    return Err(Problem::Lost("its keys do not exist".to_owned()));
                }
                self.create_log().await?;
                continue;
            };
            let is_next = entries.first().is_some_and(|entry| entry.key == from);
            let is_related = match (relation(own, head.last), own) {
                (Relation::Current, _) => true,
                (Relation::Diverged, _) => false,
                (Relation::Behind, Some(own)) if is_next => {
                    self.apply_page(own, &entries, &head)?
                }
                (Relation::Behind, Some(own)) if head.snapshot.at.number <= own.number => {
                    return Err(Problem::Lost(format!("key {from} is missing")));
                }
                (Relation::Behind | Relation::Outdated, _) => {
                    self.load_snapshot(head.snapshot).await?;
                    true
                }
            };
            if !is_related {
                return Err(self.halt(&view, "it was restored to an earlier state").await);
            }
            if self.position() != Some(head.last) {
                continue;
            }
            self.set_ready();
            return match view
                .leader
                .as_deref()
                .map(|text| keys::decode(LEADER, text))
                .transpose()?
            {
                Some(Leader::Halted { by }) => {
                    Err(Problem::Lost(format!("the server at {by} has newer data")))
                }
                Some(Leader::Server { addr, .. }) if addr != self.addr => {
                    self.confirm(Role::Follower(addr), sent);
                    Ok(None)
                }
                // A key with this server's address is from an earlier term or process.
                Some(Leader::Server { .. }) | None => self.campaign(head, &view).await,
            };
        }
    }

    /// Applies consecutive entries; false if they do not continue this server's log.
    fn apply_page(
        &self,
        mut own: Position,
        page: &[KeyValue],
        head: &Head,
    ) -> Result<bool, Problem> {
        for KeyValue { key, value } in page {
            if own.number == head.last.number || *key != keys::entry(own.number + 1) {
                break;
            }
            let entry: Entry<LogCommand> = keys::decode(key, value)?;
            if entry.previous != own.id {
                return Ok(false);
            }
            own = own.next(entry.id);
            self.apply(entry.commands.iter().map(Command::from).collect(), own);
        }
        Ok(true)
    }

    /// Claims an unused prefix, unless another server does so first.
    async fn create_log(&self) -> Result<(), Problem> {
        let empty = SnapshotRef { at: Position::start(0), name: Nonce::random(), parts: 0 };
        let head = keys::encode(&Head::new(&self.config.cluster, empty));
        self.client
            .transact(&[(HEAD, None), (LEADER, None)], &[Operation::put(HEAD, &head)])
            .await?;
        Ok(())
    }

    /// Keeps all servers from leading. One that was down meanwhile cannot tell that etcd has lost data, and would
    /// continue from the old state.
    async fn halt(&self, view: &View, reason: &str) -> Problem {
        let leader = view.leader.as_deref().and_then(|text| keys::decode(LEADER, text).ok());
        if !matches!(leader, Some(Leader::Halted { .. })) {
            let halted = keys::encode(&Leader::Halted { by: self.addr.clone() });
            let (unchanged, put) =
                ([(HEAD, view.head.as_deref())], [Operation::put(LEADER, &halted)]);
            if let Err(error) = self.client.transact(&unchanged, &put).await {
                tracing::debug!(%error, "cannot halt the other servers, trying again");
            }
        }
        Problem::Lost(reason.to_owned())
    }

    async fn campaign(&self, head: Head, view: &View) -> Result<Option<Term>, Problem> {
        self.status.lock().role = Role::Unknown;
        let sent = Instant::now();
        let lease = self.client.grant(self.config.lease).await?;
        let leader =
            keys::encode(&Leader::Server { addr: self.addr.clone(), term: Nonce::random() });
        let unchanged = [(HEAD, view.head.as_deref()), (LEADER, view.leader.as_deref())];
        let put = [Operation::Put { key: LEADER, value: &leader, lease: Some(lease) }];
        let result = self.client.transact(&unchanged, &put).await;
        if let (Ok(Some(_)), Some(stored_head)) = (&result, view.head.clone()) {
            self.confirm(Role::Leader(lease), sent);
            return Ok(Some(Term { lease, leader, head, stored_head }));
        }
        // If this fails, the lease expires.
        drop(self.client.revoke(lease).await);
        result?;
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rebuilt_log_replaces_data_that_it_lacks() {
        let start = Position::start(1);
        let own = start.next(Nonce::random());
        for (last, want) in [
            (own, Relation::Current),
            (own.next(Nonce::random()), Relation::Behind),
            (start, Relation::Diverged),
            (start.next(Nonce::random()), Relation::Diverged),
            (Position { number: 9, ..Position::start(1) }, Relation::Diverged),
            (Position { number: 9, ..Position::start(0) }, Relation::Diverged),
            (Position::start(2), Relation::Outdated),
        ] {
            assert_eq!(relation(Some(own), last), want, "{last:?}");
            assert_eq!(relation(None, last), Relation::Outdated);
        }
    }
}
