//! Queries of GitHub Apps. A pending one is not found by its ID or its team.

use controller_api::Timestamp;
use kit_pg::Row;
use serde::{Deserialize, Serialize};

use super::change::Change;
use super::encryption::columns::GITHUB_REGISTRATION;
use super::{Db, all, execute, first, one, rows};
use crate::error::Result;

const COLUMNS: &str = "id::text AS id, team, server, ca, registration, created_at";
/// Registrations that one team can have started.
const MAX_PENDING: i64 = 10;

/// GitHub's response to the conversion of a manifest, and a stored format.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Registration {
    pub(crate) id: u64,
    pub(crate) slug: String,
    /// The App's page on GitHub. Earlier versions did not store it.
    pub(crate) html_url: Option<String>,
    pub(crate) pem: String,
    pub(crate) webhook_secret: String,
}

impl std::fmt::Debug for Registration {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Registration").field("slug", &self.slug).finish_non_exhaustive()
    }
}

pub(crate) struct Stored {
    pub(crate) id: String,
    pub(crate) team: String,
    pub(crate) server: String,
    pub(crate) ca: Option<String>,
    pub(crate) registration: Registration,
    pub(crate) created_at: Timestamp,
}

pub(crate) async fn of_team(db: &impl Db, team: &str) -> Result<Vec<Stored>> {
    let query = format!(
        "SELECT {COLUMNS} FROM github_apps WHERE team = $1 AND registration IS NOT NULL ORDER BY created_at"
    );
    all(db, &query, &[&team], from_row).await
}

pub(crate) async fn find(db: &impl Db, id: &str) -> Result<Option<Stored>> {
    let query = format!(
        "SELECT {COLUMNS} FROM github_apps WHERE id = $1::text::uuid AND registration IS NOT NULL"
    );
    first(db, &query, &[&id], from_row).await
}

pub(crate) async fn insert_pending(
    change: &Change<'_>,
    id: &str,
    team: &str,
    server: &str,
    ca: Option<&str>,
    digest: &[u8],
) -> Result<()> {
    let insert = "INSERT INTO github_apps (id, team, server, ca, state_digest) VALUES ($1::text::uuid, $2, $3, $4, $5)";
    execute(change.tx(), insert, params! { id, team, server, ca, digest }).await?;
    let prune = "DELETE FROM github_apps WHERE id IN ( \
         SELECT id FROM github_apps WHERE team = $1 AND registration IS NULL ORDER BY created_at DESC OFFSET $2)";
    execute(change.tx(), prune, params! { team, MAX_PENDING }).await
}

/// The ID, server and CA of a registration that was started within GitHub's time limit.
pub(crate) async fn pending(
    db: &impl Db,
    team: &str,
    digest: &[u8],
) -> Result<Option<(String, String, Option<String>)>> {
    let query = "SELECT id::text, server, ca FROM github_apps \
         WHERE team = $1 AND state_digest = $2 AND created_at > now() - interval '1 hour'";
    first(db, query, params! { team, digest }, |row| {
        Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?))
    })
    .await
}

pub(crate) async fn register(
    change: &Change<'_>,
    id: &str,
    registration: &Registration,
) -> Result<Stored> {
    let query = format!(
        "UPDATE github_apps SET registration = $2, state_digest = NULL \
         WHERE id = $1::text::uuid AND registration IS NULL RETURNING {COLUMNS}"
    );
    let registration = GITHUB_REGISTRATION.encrypt(change, registration)?;
    one(change.tx(), &query, params! { id, registration }, from_row).await
}

pub(crate) async fn delete(change: &Change<'_>, id: &str) -> Result<()> {
    execute(change.tx(), "DELETE FROM github_apps WHERE id = $1::text::uuid", &[&id]).await
}

fn from_row(row: &Row) -> Result<Stored> {
    let registration = GITHUB_REGISTRATION.required(row)?;
    Ok(Stored {
        id: rows::text(row, "id")?,
        team: rows::text(row, "team")?,
        server: rows::text(row, "server")?,
        ca: row.try_get("ca")?,
        registration,
        created_at: rows::time(row, "created_at")?,
    })
}
