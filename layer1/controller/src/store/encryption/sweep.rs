//! Converts the existing rows to the active key, or to plain text.

use std::time::Duration;

use chrono::{DateTime, Utc};
use kit_envelope::MasterKey;
use kit_envelope::json::MEMBER;
use kit_envelope::text::{self, PREFIX, Stored};
use kit_pg::{Client, Row, ToSql};

use super::column::{Column, Form, Rows};
use super::columns::ALL;
use super::keys::ActiveKey;
use super::{State, status};
use crate::error::Result;
use crate::store::change::Change;
use crate::store::{Db, execute, exists, scalar};

/// The time within which every process loads a new data key.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// The age at which a data key comes into use.
const LOAD_TIME: Duration = RELOAD_INTERVAL.saturating_mul(3);
/// Rows per transaction. One can have several megabytes.
const BATCH: usize = 50;
/// The position before a table's first row.
const START: &str = "(0,0)";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Done,
    Committed,
    /// For a key to come into use, or for other transactions.
    Waiting,
}

/// Any number of sweeps may run at once, and a new one continues where an interrupted one has stopped.
///
/// A batch locks its rows and skips those that others have locked, so it loses no concurrent write and causes no
/// deadlock. A transaction that began before the active key changed can still write with the former one. The sweep is
/// therefore complete only when all of those have ended, and a later snapshot shows no row to convert.
#[derive(Debug, Default)]
pub struct Sweep {
    /// The generation, and a time at which its key was already the active one.
    seen: Option<(i64, DateTime<Utc>)>,
    /// The index in [`ALL`].
    column: usize,
    /// The `ctid` of the last converted row. It only saves reading the table from its start.
    position: Option<String>,
}

impl Sweep {
    /// Commits at most one transaction.
    pub async fn step(&mut self, client: &mut Client) -> Result<Step> {
        let status = status(&*client).await?;
        if matches!(status.state, State::Off | State::On) {
            return Ok(Step::Done);
        }
        if status.has_next_key {
            let is_active = activate(&*client, LOAD_TIME).await?;
            return Ok(if is_active { Step::Committed } else { Step::Waiting });
        }
        let since = match self.seen {
            Some((generation, since)) if generation == status.generation => since,
            Some(_) | None => scalar(&*client, "SELECT clock_timestamp()", &[]).await?,
        };
        self.seen = Some((status.generation, since));
        if self.column == 0 && self.position.is_none() && rows_left(&*client).await? == 0 {
            return finish(&*client, status.generation, since).await;
        }
        while let Some(column) = ALL.get(self.column) {
            let after = self.position.take();
            self.position = convert(client, column, after.as_deref().unwrap_or(START)).await?;
            if self.position.is_some() {
                return Ok(Step::Committed);
            }
            self.column += 1;
        }
        self.column = 0;
        finish(&*client, status.generation, since).await
    }
}

/// For tests, whose processes share their keys: encrypts under `master`, or decrypts, and returns when that is complete.
pub async fn switch_now(client: &mut Client, master: Option<&MasterKey>) -> Result<()> {
    let change = Change::begin(client).await?;
    match master {
        Some(master) => {
            super::rotate(&change, master).await?;
            super::cover_all(&change).await?;
        }
        None => super::disable(&change).await?,
    }
    activate(change.tx(), Duration::ZERO).await?;
    change.commit().await?;
    let mut sweep = Sweep::default();
    loop {
        match sweep.step(client).await? {
            Step::Done => return Ok(()),
            Step::Committed => {}
            Step::Waiting => tokio::time::sleep(RELOAD_INTERVAL / 100).await,
        }
    }
}

/// The number of values that are not stored with the active key, or in plain text if there is none.
async fn rows_left(db: &impl Db) -> Result<i64> {
    let query = count_query();
    Ok(db.query_one(&query, &[]).await?.try_get(0)?)
}

fn count_query() -> String {
    let count = |it: &Column| format!("(SELECT count(*) FROM {} WHERE {})", it.table, is_due(it));
    format!("SELECT {}", Vec::from_iter(ALL.iter().map(count)).join(" + "))
}

async fn activate(db: &impl Db, age: Duration) -> Result<bool> {
    let query = "UPDATE encryption SET data_key_id = next_data_key_id, next_data_key_id = NULL \
         WHERE next_data_key_id IN (SELECT id FROM data_keys \
           WHERE created_at <= clock_timestamp() - make_interval(secs => $1)) RETURNING 1";
    exists(db, query, &[&age.as_secs_f64()]).await
}

async fn finish(db: &impl Db, generation: i64, since: DateTime<Utc>) -> Result<Step> {
    let older = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() \
         AND backend_type = 'client backend' AND pid <> pg_backend_pid() AND xact_start < $1 LIMIT 1";
    if exists(db, older, &[&since]).await? || rows_left(db).await? > 0 {
        return Ok(Step::Waiting);
    }
    let query = "WITH done AS (UPDATE encryption SET state = CASE WHEN data_key_id IS NULL THEN 'off' ELSE 'on' END, \
           coverage = CASE WHEN data_key_id IS NULL THEN 1 ELSE coverage END, swept_generation = generation \
           WHERE generation = $1 RETURNING data_key_id) \
         DELETE FROM data_keys USING done WHERE id IS DISTINCT FROM data_key_id";
    execute(db, query, &[&generation]).await?;
    Ok(Step::Committed)
}

/// Converts one batch, and returns the position of its last row. `None` if there was none.
async fn convert(client: &mut Client, column: &Column, after: &str) -> Result<Option<String>> {
    let Column { table, name, .. } = column;
    let (key, is_due) = (key_id(column), is_due(column));
    let select = format!(
        "SELECT ctid::text AS place, {name}, {key} IS NOT NULL AS is_encrypted FROM {table} \
         WHERE ctid > $1::text::tid AND {is_due} LIMIT {BATCH} FOR NO KEY UPDATE SKIP LOCKED"
    );
    let change = Change::begin(client).await?;
    // A paused worker loses its locks.
    let settings = "SET LOCAL flynn.reencrypting = 'on'; \
         SET LOCAL idle_in_transaction_session_timeout = '60s'";
    change.tx().batch_execute(settings).await?;
    let batch = change.tx().query(&select, &[&after]).await?;
    let Some(last) = batch.last() else { return Ok(None) };
    let update = format!("UPDATE {table} SET {name} = $2 WHERE ctid = $1::text::tid");
    let update = change.tx().prepare(&update).await?;
    for row in &batch {
        let (place, value) =
            (row.try_get::<_, &str>("place")?, converted(column, change.as_ref(), row)?);
        change.tx().execute(&update, &[&place, &*value]).await?;
    }
    change.commit().await?;
    Ok(Some(last.try_get("place")?))
}

fn converted(column: &Column, key: &ActiveKey, row: &Row) -> Result<Box<dyn ToSql + Send + Sync>> {
    if matches!(column.form, Form::Json(_) | Form::Fields(_)) {
        let plain = column.document(row)?.unwrap_or_default();
        return Ok(Box::new(column.encrypt_document(key, plain)?));
    }
    let stored = column.stored_bytes(row)?.unwrap_or_default();
    let plain = match (text::parse(stored), row.try_get::<_, bool>("is_encrypted")?) {
        // Older controllers did not escape a user's text that looks like a ciphertext.
        (Stored::Encrypted(_), false) => stored.to_vec(),
        (Stored::Encrypted(_), true) | (Stored::Plain(_), _) => {
            column.maybe_bytes(row)?.unwrap_or_default()
        }
    };
    let bytes = column.encrypt_bytes(key, &plain)?;
    if matches!(column.form, Form::Bytes) {
        return Ok(Box::new(bytes));
    }
    Ok(Box::new(String::from_utf8(bytes).map_err(|_| column.damaged())?))
}

/// The SQL for the ID of a value's data key, which is null for a plain value.
fn key_id(Column { table, name, form, .. }: &Column) -> String {
    let (value, prefix) = (format!("{table}.{name}"), format!("'{PREFIX}' || data_keys.id || '$'"));
    let has_key = match form {
        Form::Text => format!("starts_with({value}, {prefix})"),
        Form::Bytes => format!("starts_with(encode({value}, 'escape'), {prefix})"),
        Form::Json(_) | Form::Fields(_) => format!(
            "jsonb_typeof({value} -> '{MEMBER}') = 'array' AND {value} -> '{MEMBER}' ->> 0 = data_keys.id"
        ),
    };
    format!("(SELECT data_keys.id FROM data_keys WHERE {has_key})")
}

/// The SQL condition for the rows to convert.
fn is_due(column: &Column) -> String {
    let empty = match column.form {
        Form::Text | Form::Bytes => "''",
        Form::Json(_) | Form::Fields(_) => "'{}', '[]', 'null'",
    };
    let rows = match column.rows {
        Rows::All => "true".to_owned(),
        Rows::With(name, values) => format!("{name} IN ('{}')", values.join("', '")),
        Rows::Without(name, values) => format!("{name} NOT IN ('{}')", values.join("', '")),
    };
    format!(
        "{rows} AND {} NOT IN ({empty}) AND {} IS DISTINCT FROM (SELECT data_key_id FROM encryption WHERE coverage >= {})",
        column.name,
        key_id(column),
        column.coverage
    )
}
