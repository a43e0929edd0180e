//! Queries of the audit log.

use std::fmt;
use std::str::FromStr;

use chrono::{DateTime, Utc};
use controller_api::{AuditEntry, META_DATABASE_SERVER, Timestamp};
use kit_ids::AppId;
use kit_pg::{PgError, Row, Transaction};
use sha2::{Digest as _, Sha256};

use super::{Db, all, rows, uncached};
use crate::error::{Error, Result};

const COLUMNS: &str = "id, created_at, actor, address, action, request, app_id::text AS app_id, app, \
     outcome, detail, hash";

/// Refused and failed requests that are recorded per actor and hour, so that they cannot displace other entries.
const MAX_UNSUCCESSFUL: i64 = 100;

/// Deletes up to $2 of the oldest entries that are older than $1 seconds or beyond the newest five million.
pub(super) const DELETE_OLD: &str = "WITH old AS ( \
       SELECT id, hash FROM (SELECT id, hash, created_at FROM audit_entries ORDER BY id LIMIT $2) AS oldest \
       WHERE created_at < now() - make_interval(secs => $1) OR id <= (SELECT head_id - 5000000 FROM audit_chain) \
       ORDER BY id DESC LIMIT 1), \
     base AS (UPDATE audit_chain SET base_id = old.id, base_hash = old.hash FROM old \
       WHERE old.id > base_id RETURNING base_id) \
     DELETE FROM audit_entries WHERE id <= (SELECT base_id FROM base)";

#[derive(Debug)]
pub(crate) struct NewEntry {
    pub(crate) actor: String,
    pub(crate) address: String,
    pub(crate) action: String,
    pub(crate) request: String,
    pub(crate) app_id: Option<AppId>,
    /// Looked up if it is empty.
    pub(crate) app: String,
    pub(crate) outcome: String,
    /// The text of a JSON object.
    pub(crate) detail: String,
}

/// The teams whose admins see an entry. They are not part of its hash.
#[derive(Debug, Default)]
pub(crate) struct Audience {
    pub(crate) is_all_teams: bool,
    pub(crate) teams: Vec<String>,
    /// These stand for their current teams. Of the system apps, only database servers belong to a team.
    pub(crate) apps: Vec<String>,
    /// The name of a database server, which counts as one of `apps`.
    pub(crate) server: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) id: i64,
    pub(crate) created_at: DateTime<Utc>,
    pub(crate) entry: NewEntry,
    pub(crate) hash: String,
}

#[derive(Debug)]
pub(crate) struct Selection {
    /// None selects all entries, also those without an app.
    pub(crate) apps: Option<Vec<String>>,
    /// With `apps`, also the entries of these teams, except those of an earlier team with the same name.
    pub(crate) teams: Vec<String>,
    /// In any case: a whole actor, or the owner or the token of `OWNER (token NAME)` and `token NAME`.
    pub(crate) actor: Option<String>,
    pub(crate) before: i64,
    pub(crate) count: i64,
}

/// A position in the chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) id: i64,
    pub(crate) hash: String,
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.id, self.hash)
    }
}

impl FromStr for Link {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (id, hash) = text.split_once(':').ok_or(())?;
        Ok(Self { id: id.parse().map_err(drop)?, hash: hash.to_owned() })
    }
}

/// The hash of an entry. Its input is a stored format: each field is preceded by its length in bytes and a colon.
pub(crate) fn hash(previous: &str, stored: &Stored) -> String {
    let (id, time) = (stored.id.to_string(), stored.created_at.timestamp_micros().to_string());
    let entry = &stored.entry;
    let fields: [&str; 11] = [
        previous,
        &id,
        &time,
        &entry.actor,
        &entry.address,
        &entry.action,
        &entry.request,
        entry.app_id.as_ref().map_or("", |id| id.as_str()),
        &entry.app,
        &entry.outcome,
        &entry.detail,
    ];
    let mut hasher = Sha256::new();
    for field in fields {
        hasher.update(format!("{}:{field}", field.len()));
    }
    hex::encode(hasher.finalize())
}

/// Adds an entry. This locks the chain until the commit, so it must be the transaction's last step.
pub(crate) async fn append(
    tx: &Transaction<'_>,
    mut entry: NewEntry,
    audience: &Audience,
) -> Result<(), PgError> {
    if matches!(entry.outcome.as_str(), "refused" | "failed") {
        let query = "SELECT count(*) FROM audit_entries WHERE outcome IN ('refused', 'failed') \
             AND actor = $1 AND created_at > now() - interval '1 hour'";
        if tx.query_one(query, &[&entry.actor]).await?.try_get::<_, i64>(0)? >= MAX_UNSUCCESSFUL {
            return Ok(());
        }
    }
    let app_id = rows::text_of(entry.app_id.as_ref());
    // The holder of the event lock waits for this row.
    let query = format!(
        "SELECT head_id + 1, head_hash, clock_timestamp(), \
         (SELECT name FROM apps WHERE id = $1::text::uuid), {} FROM audit_chain FOR UPDATE",
        super::change::LIMIT_IDLE_TIME
    );
    let head = tx.query_one(&tx.prepare_cached(&query).await?, &[&app_id]).await?;
    if entry.app.is_empty() {
        entry.app = head.try_get::<_, Option<String>>(3)?.unwrap_or_default();
    }
    let stored =
        Stored { id: head.try_get(0)?, created_at: head.try_get(2)?, entry, hash: String::new() };
    let hash = hash(head.try_get(1)?, &stored);
    let insert = "WITH head AS (UPDATE audit_chain SET head_id = $1, head_hash = $11) \
         INSERT INTO audit_entries (id, created_at, actor, address, action, request, app_id, app, outcome, detail, hash, teams) \
         VALUES ($1, $2, $3, $4, $5, $6, $7::text::uuid, $8, $9, $10, $11, ARRAY( \
           SELECT name FROM teams WHERE $12 UNION SELECT unnest($13::text[]) \
           UNION SELECT team FROM apps WHERE (id = ANY($14::text[]::uuid[]) OR name = $16::text AND deleted_at IS NULL) \
             AND team IS NOT NULL AND (meta ? $15::text OR NOT meta @> '{\"flynn-system-app\": \"true\"}')))";
    let Stored { id, created_at, entry, .. } = stored;
    let NewEntry { actor, address, action, request, app, outcome, detail, .. } = entry;
    let values = params! {
        id, created_at, actor, address, action, request, app_id, app, outcome, detail, hash,
        audience.is_all_teams, audience.teams, audience.apps, META_DATABASE_SERVER, audience.server
    };
    Ok(tx.execute(&tx.prepare_cached(insert).await?, values).await.map(drop)?)
}

/// The selected entries, newest first.
pub(crate) async fn list(db: &impl Db, selection: &Selection) -> Result<Vec<AuditEntry>> {
    let query = format!(
        "SELECT {COLUMNS} FROM audit_entries WHERE id < $1 \
         AND ($2::text[] IS NULL OR app_id = ANY($2::text[]::uuid[]) \
           OR audit_entries.teams && $5::text[] AND EXISTS (SELECT 1 FROM teams AS team WHERE team.name = ANY($5) \
             AND team.name = ANY(audit_entries.teams) AND team.created_at <= audit_entries.created_at)) \
         AND ($3::text IS NULL OR lower(actor) IN (lower($3), 'token ' || lower($3)) \
           OR lower($3) IN (lower(substring(actor FROM '^(.*) [(]token ')), \
             lower(substring(actor FROM ' [(](token .*)[)]$')), lower(substring(actor FROM ' [(]token (.*)[)]$')))) \
         ORDER BY id DESC LIMIT $4"
    );
    let values = params! { selection.before, selection.apps, selection.actor, selection.count, selection.teams };
    uncached::all(db, &query, values, |row| {
        let Stored { id, created_at, entry, hash } = from_row(row)?;
        let NewEntry { actor, address, action, request, app_id, app, outcome, detail } = entry;
        let detail = serde_json::from_str(&detail).map_err(|error| Error::internal(&error))?;
        let created_at = Timestamp(created_at);
        Ok(AuditEntry {
            id,
            created_at,
            actor,
            address,
            action,
            request,
            app_id,
            app,
            outcome,
            detail,
            hash,
        })
    })
    .await
}

/// The IDs of the apps that had this name or ID in any entry.
pub(crate) async fn apps_named(db: &impl Db, name: &str) -> Result<Vec<String>> {
    let query = "SELECT DISTINCT app_id::text AS id FROM audit_entries \
         WHERE app_id IS NOT NULL AND (app = $1 OR app_id = $2::text::uuid)";
    all(db, query, &[&name, &rows::uuid_form(name)], |row| rows::text(row, "id")).await
}

/// Entries after an ID, the oldest first.
pub(crate) async fn after(db: &impl Db, id: i64, count: i64) -> Result<Vec<Stored>> {
    let query = format!("SELECT {COLUMNS} FROM audit_entries WHERE id > $1 ORDER BY id LIMIT $2");
    all(db, &query, &[&id, &count], from_row).await
}

/// The link before the oldest entry, and the link of the newest one.
pub(crate) async fn ends(db: &impl Db) -> Result<(Link, Link)> {
    let query = "SELECT base_id, base_hash, head_id, head_hash FROM audit_chain";
    let row = db.query_one(query, &[]).await?;
    let base = Link { id: row.try_get(0)?, hash: row.try_get(1)? };
    Ok((base, Link { id: row.try_get(2)?, hash: row.try_get(3)? }))
}

fn from_row(row: &Row) -> Result<Stored> {
    let entry = NewEntry {
        actor: rows::text(row, "actor")?,
        address: rows::text(row, "address")?,
        action: rows::text(row, "action")?,
        request: rows::text(row, "request")?,
        app_id: rows::maybe(row, "app_id")?,
        app: rows::text(row, "app")?,
        outcome: rows::text(row, "outcome")?,
        detail: rows::text(row, "detail")?,
    };
    let (id, created_at) = (row.try_get("id")?, row.try_get("created_at")?);
    Ok(Stored { id, created_at, entry, hash: rows::text(row, "hash")? })
}
