//! A change of the controller's state: one transaction, with its events and its audit entry.
//!
//! Events are written last, under a lock held until the commit, so that their ids are in commit order and a
//! reader that resumes after an id misses none.

use controller_api::EventType;
use kit_ids::AppId;
use kit_pg::{Client, Json, PgError, Transaction};
use serde::Serialize;

use super::audit_draft;
use super::encryption::columns::{ARTIFACT_EVENT, EVENT_DATA, JOB_EVENT};
use super::encryption::keys::ActiveKey;
use crate::error::{Error, Result};

/// Serializes the writers of events.
const EVENT_LOCK: i64 = 0x6576_656e_7473;

/// An SQL expression for the statement that takes a lock which all changes or the scheduler need. The server ends the
/// session if it then waits 5 s for the next statement, so a controller that stalls or dies does not block the others.
/// The rest of the transaction must therefore wait for nothing but the database.
pub(super) const LIMIT_IDLE_TIME: &str =
    "set_config('idle_in_transaction_session_timeout', '5s', true)";

/// An open transaction. Dropping it without [`commit`](Self::commit) rolls it back.
pub struct Change<'a> {
    tx: Transaction<'a>,
    events: Vec<NewEvent>,
    key: ActiveKey,
    is_rehearsal: bool,
}

impl std::fmt::Debug for Change<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Change").finish_non_exhaustive()
    }
}

impl AsRef<ActiveKey> for Change<'_> {
    fn as_ref(&self) -> &ActiveKey {
        &self.key
    }
}

struct NewEvent {
    app: Option<String>,
    kind: EventType,
    object_id: String,
    data: serde_json::Value,
    op: Option<&'static str>,
    unique_id: Option<String>,
}

/// A point of a change to return to.
pub(crate) struct Savepoint {
    events: usize,
}

/// Whether an event is the first about its object, for streams of creations.
#[derive(Clone, Copy, Debug)]
pub enum Op {
    Create,
    Update,
    Other,
}

impl<'a> Change<'a> {
    pub async fn begin(client: &'a mut Client) -> Result<Self, PgError> {
        let tx = client.transaction().await?;
        let key = ActiveKey::read(&tx).await?;
        Ok(Self { tx, events: Vec::new(), key, is_rehearsal: false })
    }

    /// A change that is only tried, and then dropped. It must not hold up others, so it skips every [`lock`](Self::lock).
    /// It still locks the rows that it writes: it fails with a timeout instead of waiting long for a row, and when it
    /// has to [`give_way`](Self::give_way). Its caller then repeats it.
    pub(crate) async fn rehearse(client: &'a mut Client) -> Result<Self, PgError> {
        let change = Self::begin(client).await?;
        // A deadlock fails the other transaction only if that one's check for deadlocks falls into such a wait.
        change.tx.batch_execute("SET LOCAL lock_timeout = '400ms'").await?;
        Ok(Self { is_rehearsal: true, ..change })
    }

    pub(super) fn is_rehearsal(&self) -> bool {
        self.is_rehearsal
    }

    /// Serializes the changes that lock this name, until they end.
    pub(super) async fn lock(&self, name: &str) -> Result<()> {
        if self.is_rehearsal {
            return Ok(());
        }
        let query = "SELECT pg_advisory_xact_lock(hashtextextended($1, 0))";
        super::execute(&self.tx, query, &[&name]).await
    }

    /// Fails a rehearsal if a change that holds a [`lock`](Self::lock) waits for one of its rows, directly or behind
    /// others: all changes that need that lock would wait too.
    pub(crate) async fn give_way(&self) -> Result<(), PgError> {
        let query = "WITH RECURSIVE chain (pid) AS ( \
               SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND granted AND pid <> pg_backend_pid() \
               UNION SELECT unnest(pg_blocking_pids(pid)) FROM chain) \
             SELECT 1 FROM chain WHERE pid = pg_backend_pid()";
        if self.is_rehearsal && super::optional_row(&self.tx, query, &[]).await?.is_some() {
            return Err(PgError::Timeout { what: "a concurrent change of the same objects" });
        }
        Ok(())
    }

    pub fn tx(&self) -> &Transaction<'a> {
        &self.tx
    }

    /// Savepoints do not nest.
    pub(crate) async fn savepoint(&self) -> Result<Savepoint, PgError> {
        self.give_way().await?;
        self.tx.batch_execute("SAVEPOINT change").await?;
        Ok(Savepoint { events: self.events.len() })
    }

    /// Undoes the statements and events since the savepoint.
    pub(crate) async fn roll_back_to(&mut self, savepoint: Savepoint) -> Result<(), PgError> {
        self.events.truncate(savepoint.events);
        Ok(self.tx.batch_execute("ROLLBACK TO SAVEPOINT change").await?)
    }

    /// Adds an event that is written with the commit.
    pub fn announce<T: Serialize>(
        &mut self,
        app: Option<&AppId>,
        kind: EventType,
        object_id: impl std::fmt::Display,
        op: Op,
        data: &T,
    ) -> Result<()> {
        let data = match [JOB_EVENT, ARTIFACT_EVENT, EVENT_DATA]
            .into_iter()
            .find(|it| it.is_secret_for(kind.as_str()))
        {
            Some(column) => column.encrypt(&self.key, data)?,
            None => serde_json::to_value(data).map_err(|error| Error::internal(&error))?,
        };
        let op = match op {
            Op::Create => Some("create"),
            Op::Update => Some("update"),
            Op::Other => None,
        };
        let (app, object_id) = (app.map(ToString::to_string), object_id.to_string());
        self.events.push(NewEvent { app, kind, object_id, data, op, unique_id: None });
        Ok(())
    }

    /// Gives the event added last a unique id: a second event with the same id is dropped.
    pub(crate) fn at_most_once(&mut self, unique_id: String) {
        if let Some(event) = self.events.last_mut() {
            event.unique_id = Some(unique_id);
        }
    }

    /// Writes the events and the audit entry of the current request, and commits.
    pub async fn commit(self) -> Result<(), PgError> {
        if !self.events.is_empty() {
            let lock = format!("SELECT pg_advisory_xact_lock($1), {LIMIT_IDLE_TIME}");
            super::query_rows(&self.tx, &lock, &[&EVENT_LOCK]).await?;
        }
        let insert = "INSERT INTO events (app_id, object_type, object_id, unique_id, op, data) \
             VALUES ($1::text::uuid, $2, $3, $4, $5, $6) ON CONFLICT (unique_id) DO NOTHING";
        for event in &self.events {
            let (kind, data) = (event.kind.as_str(), Json(&event.data));
            let values =
                params! { event.app, kind, event.object_id, event.unique_id, event.op, data };
            super::query_rows(&self.tx, insert, values).await?;
        }
        let app = self.events.iter().find_map(|event| event.app.as_ref()?.parse().ok());
        let pending =
            audit_draft::current().and_then(|draft| Some((draft.pending_entry(app)?, draft)));
        let Some(((entry, audience), draft)) = pending else { return Ok(self.tx.commit().await?) };
        super::audit::append(&self.tx, entry, &audience).await?;
        self.tx.commit().await?;
        draft.mark_recorded();
        Ok(())
    }
}
