//! The leader: renews its lease, and appends the waiting commands in batches.

use kit_etcd::{Condition, EtcdError, Lease, Operation};
use serde_json::value::RawValue;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::follow::{POLL_INTERVAL, RETRY_DELAY};
use super::keys::{self, Entry, HEAD, Head, LEADER, Nonce};
use super::{Etcd, MAX_ENTRY, Pending, Problem, RESIGN_TIMEOUT, Role};

/// Maximum number of commands in one entry.
const BATCH: usize = 256;
/// Size of the entries after which a snapshot is written, however few they are.
const SNAPSHOT_AFTER_BYTES: usize = 8 << 20;

/// What a leader knows about etcd's keys.
#[derive(Debug)]
pub(super) struct Term {
    pub(super) lease: Lease,
    /// The value of the leader key.
    pub(super) leader: Vec<u8>,
    pub(super) head: Head,
    pub(super) stored_head: Vec<u8>,
}

/// Why a term ends.
#[derive(Debug)]
pub(super) enum End {
    /// The lease has expired, or the keys were changed.
    Deposed,
    Failed(EtcdError),
}

impl From<EtcdError> for End {
    fn from(error: EtcdError) -> Self {
        Self::Failed(error)
    }
}

impl Term {
    /// The conditions of every write.
    pub(super) fn conditions(&self) -> [Condition<'_>; 2] {
        [(LEADER, Some(&self.leader)), (HEAD, Some(&self.stored_head))]
    }
}

impl Etcd {
    /// Leads until the term ends. A write that is interrupted by this may still be executed, until the next leader
    /// has the key. This server then reads it like any other entry.
    pub(super) async fn lead(
        &self,
        term: Term,
        queue: &mut mpsc::Receiver<Pending>,
    ) -> Result<(), Problem> {
        let end = tokio::select! {
            end = self.renew(term.lease) => end,
            Err(end) = self.write(term, queue) => end,
        };
        tracing::info!(reason = ?end, "this server is no longer the leader");
        drop(timeout(RESIGN_TIMEOUT, self.resign()).await);
        match end {
            End::Deposed => Ok(()),
            End::Failed(error) => Err(error.into()),
        }
    }

    /// Stops leading, and deletes the leader key with its lease. If that fails, the lease expires.
    pub(super) async fn resign(&self) {
        let role = std::mem::take(&mut self.status.lock().role);
        if let Role::Leader(lease) = role {
            drop(self.client.revoke(lease).await);
        }
    }

    async fn renew(&self, lease: Lease) -> End {
        loop {
            let confirmed = self.status.lock().confirmed.unwrap_or_else(Instant::now);
            let attempt = || async move {
                let sent = Instant::now();
                Ok(self.client.renew(lease).await?.then_some(sent))
            };
            match timeout_at(confirmed + self.config.lease, self.until_conclusive(attempt)).await {
                Ok(Ok(Some(sent))) => self.confirm(Role::Leader(lease), sent),
                Ok(Ok(None)) | Err(_) => return End::Deposed,
                Ok(Err(error)) => return error.into(),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Only returns when the term ends.
    async fn write(&self, mut term: Term, queue: &mut mpsc::Receiver<Pending>) -> Result<(), End> {
        let mut left_over = None;
        loop {
            let first = match left_over.take() {
                Some(first) => Some(first),
                None => timeout(POLL_INTERVAL, queue.recv()).await.ok().flatten(),
            };
            let Some(first) = first else {
                // The lease survives when the keys are deleted or restored.
                self.write_as_leader(&term, &[Operation::Get(LEADER)]).await?;
                continue;
            };
            let batch;
            (batch, left_over) = fill(first, queue);
            self.append(&mut term, batch).await?;
            let Head { last, snapshot, bytes, .. } = term.head;
            if last.number - snapshot.at.number >= self.config.snapshot_after
                || bytes >= SNAPSHOT_AFTER_BYTES
            {
                self.write_snapshot(&mut term).await?;
            }
        }
    }

    async fn append(&self, term: &mut Term, batch: Vec<Pending>) -> Result<(), End> {
        let last = term.head.last.next(Nonce::random());
        let commands: Vec<&RawValue> = batch.iter().map(|pending| &*pending.text).collect();
        let entry = keys::encode(&Entry { previous: term.head.last.id, id: last.id, commands });
        let head = Head { last, bytes: term.head.bytes + entry.len(), ..term.head.clone() };
        self.advance(term, head, &[Operation::put(&keys::entry(last.number), &entry)]).await?;
        let (commands, callers): (Vec<_>, Vec<_>) =
            batch.into_iter().map(|pending| (pending.command, pending.done)).unzip();
        for (caller, result) in callers.into_iter().zip(self.apply(commands, last)) {
            // The caller may have been cancelled.
            drop(caller.send(result));
        }
        Ok(())
    }

    /// Executes the operations together with a change of the head, exactly once.
    pub(super) async fn advance(
        &self,
        term: &mut Term,
        head: Head,
        operations: &[Operation<'_>],
    ) -> Result<(), End> {
        let stored = keys::encode(&head);
        match self
            .write_as_leader(term, &[operations, &[Operation::put(HEAD, &stored)]].concat())
            .await
        {
            Err(End::Deposed) => {
                // An attempt whose response was lost makes the conditions of the next one false.
                let now = self.until_conclusive(|| self.client.get(HEAD)).await?;
                if now.as_ref() != Some(&stored) {
                    return Err(End::Deposed);
                }
            }
            result => result?,
        }
        (term.head, term.stored_head) = (head, stored);
        Ok(())
    }

    pub(super) async fn write_as_leader(
        &self,
        term: &Term,
        operations: &[Operation<'_>],
    ) -> Result<(), End> {
        let conditions = term.conditions();
        let result =
            self.until_conclusive(|| self.client.transact(&conditions, operations)).await?;
        result.map(drop).ok_or(End::Deposed)
    }

    /// Repeats a request while etcd is unavailable, for as long as a lease lasts.
    async fn until_conclusive<T, F: Future<Output = Result<T, EtcdError>>>(
        &self,
        request: impl Fn() -> F,
    ) -> Result<T, EtcdError> {
        let deadline = Instant::now() + self.config.lease;
        loop {
            match request().await {
                Err(EtcdError::Unavailable(_)) if Instant::now() < deadline => {}
                result => return result,
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Adds waiting commands up to the limits. The second result is a command that did not fit.
fn fill(first: Pending, queue: &mut mpsc::Receiver<Pending>) -> (Vec<Pending>, Option<Pending>) {
    let mut bytes = first.text.get().len();
    let mut batch = vec![first];
    while batch.len() < BATCH {
        let Ok(next) = queue.try_recv() else { break };
        bytes += next.text.get().len();
        if bytes > MAX_ENTRY {
            return (batch, Some(next));
        }
        batch.push(next);
    }
    (batch, None)
}
