//! Queries of the links from apps to repositories. A link's lock also covers its deliveries and previews.

use std::time::Duration;

use controller_api::{ForgeAccess, ForgeType, Timestamp};
use kit_ids::AppId;
use kit_pg::{Json, Row};
use serde::{Deserialize, Serialize};

use super::change::Change;
use super::delegation::Principal;
use super::encryption::columns::FORGE_SETTINGS;
use super::{Db, all, execute, first, one, rows, uncached};
use crate::error::Result;

const COLUMNS: &str = "id::text AS id, app_id::text AS app_id, github_app::text AS github_app, settings, requester, \
     is_connected, pushes, handled_pushes, pushed_commit, extract(epoch FROM now() - pushed_at)::float8 AS since_push, \
     unwatched_since, skipped_base, skipped_commit, extract(epoch FROM paused_until - now())::float8 AS paused_for, \
     built_commit, created_at, \
     coalesce('cannot deploy ' || (settings ->> 'branch') || ': ' || build_error, status_error) AS last_error";

/// A repository on a forge. This is a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repository {
    pub kind: ForgeType,
    /// The forge's web URL, without a trailing slash.
    pub server: String,
    /// Such as `acme/shop`.
    pub path: String,
    /// The URL that builds fetch.
    pub fetch_url: String,
}

/// A stored format. Its `Debug` output has no secrets.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) repository: Repository,
    /// From the API, or else from the latest webhook. Unlike the path, it survives a rename.
    pub(crate) repository_id: Option<u64>,
    /// Whether a webhook has reported another path, which the API has yet to confirm.
    #[serde(default)]
    pub(crate) is_moved: bool,
    pub(crate) branch: String,
    pub(crate) preview_limit: u16,
    #[serde(default)]
    pub(crate) watch_paths: Vec<String>,
    pub(crate) access: ForgeAccess,
    pub(crate) token: Option<String>,
    pub(crate) ca: Option<String>,
    /// Empty with a GitHub App, which has one webhook for all its repositories.
    pub(crate) secret: String,
    pub(crate) webhook_id: Option<u64>,
    pub(crate) deploy_key_id: Option<u64>,
}

impl std::fmt::Debug for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Settings").field("repository", &self.repository).finish_non_exhaustive()
    }
}

pub(crate) struct Link {
    pub(crate) id: String,
    pub(crate) app: AppId,
    pub(crate) github_app: Option<String>,
    pub(crate) settings: Settings,
    pub(crate) requester: Principal,
    pub(crate) is_connected: bool,
    pub(crate) progress: Progress,
    pub(crate) created_at: Timestamp,
}

/// How far the pushes to the branch have been handled.
#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) pushes: i64,
    pub(crate) handled_pushes: i64,
    pub(crate) pushed_commit: String,
    pub(crate) since_push: Duration,
    pub(crate) built_commit: Option<String>,
    /// The commit that the latest push started from, if its webhook lists no watched file.
    pub(crate) unwatched_since: Option<String>,
    /// A deployed commit, and a later one that was skipped because it has the same watched files.
    pub(crate) skipped: Option<(String, String)>,
    /// What remains of the forge's rate limit.
    pub(crate) paused_for: Duration,
    pub(crate) last_error: Option<String>,
}

pub(crate) async fn of_app(db: &impl Db, app: &AppId) -> Result<Option<Link>> {
    let query =
        format!("SELECT {COLUMNS} FROM forge_links WHERE app_id = $1::text::uuid AND is_connected");
    first(db, &query, &[&app.as_str()], from_row).await
}

/// The link with this ID, or the links of the GitHub App with this ID.
pub(crate) async fn of_hook(db: &impl Db, id: &str) -> Result<Vec<Link>> {
    let query = format!(
        "SELECT {COLUMNS} FROM forge_links WHERE coalesce(github_app, id) = $1::text::uuid AND is_connected"
    );
    all(db, &query, &[&id], from_row).await
}

/// Fails with `NotFound` if it was disconnected.
pub(crate) async fn lock(change: &Change<'_>, id: &str) -> Result<Link> {
    let query = format!(
        "SELECT {COLUMNS} FROM forge_links WHERE id = $1::text::uuid AND is_connected FOR NO KEY UPDATE"
    );
    one(change.tx(), &query, &[&id], from_row).await
}

pub(crate) async fn insert(change: &Change<'_>, link: &Link) -> Result<()> {
    let query = "INSERT INTO forge_links (id, app_id, github_app, settings, requester) \
         VALUES ($1::text::uuid, $2::text::uuid, $3::text::uuid, $4, $5)";
    let settings = FORGE_SETTINGS.encrypt(change, &link.settings)?;
    let values =
        params! { link.id, link.app.as_str(), link.github_app, settings, Json(&link.requester) };
    execute(change.tx(), query, values).await
}

/// Stores the settings and the requester. Pushes to a former branch are dropped, and so are the commits that it has had,
/// which would make a push of one of them to the new branch look late. What was skipped may be watched now.
pub(crate) async fn update(change: &Change<'_>, link: &Link) -> Result<()> {
    let query = "WITH forgotten AS (UPDATE forge_deliveries SET replaced_commit = NULL WHERE link_id = ( \
           SELECT id FROM forge_links WHERE id = $1::text::uuid AND settings ->> 'branch' <> $4)) \
         UPDATE forge_links SET settings = $2, requester = $3, build_error = NULL, status_error = NULL, \
         unwatched_since = NULL, skipped_base = NULL, paused_until = 'epoch', \
         build_id = CASE WHEN settings ->> 'branch' = $4 THEN build_id END, \
         handled_pushes = CASE WHEN settings ->> 'branch' = $4 THEN handled_pushes ELSE pushes END, \
         pushed_commit = CASE WHEN settings ->> 'branch' = $4 THEN pushed_commit ELSE '' END \
         WHERE id = $1::text::uuid";
    let settings = FORGE_SETTINGS.encrypt(change, &link.settings)?;
    let values = params! { link.id, settings, Json(&link.requester), link.settings.branch };
    execute(change.tx(), query, values).await
}

/// Stores settings that follow the forge, such as a repository's new name. The caller has locked the link.
pub(crate) async fn set_settings(change: &Change<'_>, id: &str, settings: &Settings) -> Result<()> {
    let query = "UPDATE forge_links SET settings = $2 WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { id, FORGE_SETTINGS.encrypt(change, settings)? }).await
}

/// Keeps all controllers from calling the forge's API for this time.
pub(crate) async fn pause(db: &impl Db, id: &str, time: Duration) -> Result<()> {
    let query = "UPDATE forge_links SET paused_until = now() + make_interval(secs => $2) WHERE id = $1::text::uuid";
    execute(db, query, params! { id, time.as_secs_f64() }).await
}

pub(crate) async fn disconnect(change: &Change<'_>, id: &str, settings: &Settings) -> Result<()> {
    let query = "UPDATE forge_links SET is_connected = false, settings = $2, due_at = now() WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { id, FORGE_SETTINGS.encrypt(change, settings)? }).await
}

pub(crate) async fn delete(db: &impl Db, id: &str) -> Result<()> {
    execute(db, "DELETE FROM forge_links WHERE id = $1::text::uuid", &[&id]).await
}

pub(crate) async fn record_push(
    change: &Change<'_>,
    id: &str,
    commit: &str,
    unwatched_since: Option<&str>,
) -> Result<()> {
    let query = "UPDATE forge_links SET pushes = pushes + 1, pushed_commit = $2, pushed_at = now(), \
         unwatched_since = $3 WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { id, commit, unwatched_since }).await
}

/// Records that the first `pushes` pushes need no further build. `build` is the one that was queued for them.
pub(crate) async fn record_build(
    change: &Change<'_>,
    id: &str,
    pushes: i64,
    commit: Option<&str>,
    build: Option<&str>,
) -> Result<()> {
    let query = "UPDATE forge_links SET handled_pushes = greatest(handled_pushes, $2), built_commit = $3, \
         build_id = coalesce($4::text::uuid, build_id), build_error = NULL WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { id, pushes, commit, build }).await
}

pub(crate) async fn set_build_error(db: &impl Db, id: &str, error: &str) -> Result<()> {
    execute(db, "UPDATE forge_links SET build_error = $2 WHERE id = $1::text::uuid", &[&id, &error])
        .await
}

pub(crate) async fn set_status_error(db: &impl Db, id: &str, error: Option<&str>) -> Result<()> {
    execute(
        db,
        "UPDATE forge_links SET status_error = $2 WHERE id = $1::text::uuid",
        params! { id, error },
    )
    .await
}

/// Makes the link due, also if it is claimed at the moment.
pub(crate) async fn wake(change: &Change<'_>, id: &str) -> Result<()> {
    execute(change.tx(), "UPDATE forge_links SET due_at = now() WHERE id = $1::text::uuid", &[&id])
        .await
}

/// Claims a link that is due, whose claim has expired, or whose app was deleted. Also returns the app's team.
pub(crate) async fn claim(
    db: &impl Db,
    lease: Duration,
    busy_teams: &[String],
) -> Result<Option<(Link, String)>> {
    let query = format!(
        "UPDATE forge_links SET due_at = 'infinity', claimed_until = now() + make_interval(secs => $1) \
         WHERE id = (SELECT l.id FROM forge_links l JOIN apps a ON a.id = l.app_id \
           WHERE (l.claimed_until < now() OR (l.claimed_until IS NULL \
             AND (l.due_at <= now() OR (l.is_connected AND a.deleted_at IS NOT NULL)))) \
             AND coalesce(a.team, '') <> ALL($2) \
           ORDER BY l.due_at LIMIT 1 FOR NO KEY UPDATE OF l SKIP LOCKED) \
         RETURNING {COLUMNS}, (SELECT coalesce(team, '') FROM apps WHERE apps.id = app_id) AS team"
    );
    let read = |row: &Row| Ok((from_row(row)?, rows::text(row, "team")?));
    uncached::first(db, &query, &[&lease.as_secs_f64(), &busy_teams], read).await
}

pub(crate) async fn release(db: &impl Db, id: &str, next: Duration) -> Result<()> {
    let query = "UPDATE forge_links SET claimed_until = NULL, \
         due_at = least(due_at, now() + make_interval(secs => $2)) WHERE id = $1::text::uuid";
    execute(db, query, params! { id, next.as_secs_f64() }).await
}

fn from_row(row: &Row) -> Result<Link> {
    let (settings, Json(requester)) = (FORGE_SETTINGS.required(row)?, row.try_get("requester")?);
    Ok(Link {
        id: rows::text(row, "id")?,
        app: rows::parsed(row, "app_id")?,
        github_app: row.try_get("github_app")?,
        settings,
        requester,
        is_connected: row.try_get("is_connected")?,
        progress: Progress {
            pushes: row.try_get("pushes")?,
            handled_pushes: row.try_get("handled_pushes")?,
            pushed_commit: rows::text(row, "pushed_commit")?,
            since_push: Duration::try_from_secs_f64(row.try_get("since_push")?).unwrap_or_default(),
            built_commit: row.try_get("built_commit")?,
            unwatched_since: row.try_get("unwatched_since")?,
            skipped: rows::maybe(row, "skipped_base")?.zip(rows::maybe(row, "skipped_commit")?),
            paused_for: Duration::try_from_secs_f64(row.try_get("paused_for")?).unwrap_or_default(),
            last_error: row.try_get("last_error")?,
        },
        created_at: rows::time(row, "created_at")?,
    })
}
