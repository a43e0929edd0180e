//! Queries of the builds that a forge has yet to be told about.

use std::time::Duration;

use controller_api::{BuildState, FailureKind};
use kit_ids::AppId;

use super::change::Change;
use super::{Db, all, execute, first, rows};
use crate::error::Result;

/// The commits of one link whose pipelines are remembered.
const MAX_PIPELINES: i64 = 200;

pub(crate) struct Unreported {
    pub(crate) id: String,
    /// The name of the app that is built.
    pub(crate) app: String,
    pub(crate) is_preview: bool,
    /// Whether the app has no certificate because previews have used their budget.
    pub(crate) is_over_budget: bool,
    pub(crate) state: BuildState,
    pub(crate) failure: FailureKind,
    pub(crate) reported: Option<BuildState>,
    /// `None` while it is not known.
    pub(crate) commit: Option<String>,
    /// The ref that is built.
    pub(crate) reference: String,
}

pub(crate) async fn insert(
    change: &Change<'_>,
    link: &str,
    build: &str,
    expected: &str,
) -> Result<()> {
    let query = "INSERT INTO forge_statuses (link_id, build_id, expected_commit) \
         VALUES ($1::text::uuid, $2::text::uuid, $3)";
    execute(change.tx(), query, &[&link, &build, &expected]).await
}

/// The oldest first. Gives up on those of more than a day ago.
pub(crate) async fn list(db: &impl Db, link: &str) -> Result<Vec<Unreported>> {
    let query = "WITH expired AS ( \
           DELETE FROM forge_statuses WHERE link_id = $1::text::uuid AND created_at < now() - interval '1 day') \
         SELECT b.id::text AS id, a.name, a.id <> l.app_id AS is_preview, b.commit_id, b.source, \
           CASE WHEN a.deleted_at IS NOT NULL AND b.finished_at IS NULL THEN 'canceled' ELSE b.state END AS state, \
           coalesce(b.failure ->> 'kind', '') AS failure, s.expected_commit, s.reported_state, \
           EXISTS (SELECT 1 FROM routes JOIN managed_certificates AS managed USING (domain) \
             WHERE parent_ref = 'controller/apps/' || a.id::text AND routes.deleted_at IS NULL \
               AND managed.certificate_id IS NULL AND managed.cause = $2) AS is_over_budget \
         FROM forge_statuses s JOIN builds b ON b.id = s.build_id JOIN apps a ON a.id = b.app_id \
           JOIN forge_links l ON l.id = s.link_id \
         WHERE s.link_id = $1::text::uuid ORDER BY s.created_at";
    all(db, query, params! { link, acme::Cause::OverBudget.as_str() }, |row| {
        let state: BuildState = rows::parsed(row, "state")?;
        let expected = rows::maybe(row, "expected_commit")?.filter(|_| state.is_finished());
        Ok(Unreported {
            id: rows::text(row, "id")?,
            app: rows::text(row, "name")?,
            is_preview: row.try_get("is_preview")?,
            is_over_budget: row.try_get("is_over_budget")?,
            state,
            failure: rows::text(row, "failure")?.parse().unwrap_or_default(),
            reported: rows::maybe(row, "reported_state")?,
            commit: rows::maybe(row, "commit_id")?.or(expected),
            reference: rows::text(row, "source")?.split_once('#').unwrap_or_default().1.to_owned(),
        })
    })
    .await
}

/// The connected app whose link has queued the build, if that was longer ago than `age`.
pub(crate) async fn app_of_old_build(
    db: &impl Db,
    build: &str,
    age: Duration,
) -> Result<Option<AppId>> {
    let query = "SELECT l.app_id::text AS app_id FROM forge_statuses s JOIN forge_links l ON l.id = s.link_id \
         WHERE s.build_id = $1::text::uuid AND l.is_connected AND s.created_at < now() - make_interval(secs => $2)";
    first(db, query, params! { build, age.as_secs_f64() }, |row| rows::parsed(row, "app_id")).await
}

pub(crate) async fn record(db: &impl Db, build: &str, state: BuildState) -> Result<()> {
    if state.is_finished() {
        return execute(
            db,
            "DELETE FROM forge_statuses WHERE build_id = $1::text::uuid",
            &[&build],
        )
        .await;
    }
    let query = "UPDATE forge_statuses SET reported_state = $2 WHERE build_id = $1::text::uuid";
    execute(db, query, &[&build, &state.as_str()]).await
}

/// The GitLab pipeline that has the commit's statuses.
pub(crate) async fn pipeline(db: &impl Db, link: &str, commit: &str) -> Result<Option<i64>> {
    let query =
        "SELECT pipeline_id FROM forge_pipelines WHERE link_id = $1::text::uuid AND commit_id = $2";
    first(db, query, &[&link, &commit], |row| Ok(row.try_get(0)?)).await
}

pub(crate) async fn set_pipeline(
    db: &impl Db,
    link: &str,
    commit: &str,
    pipeline: i64,
) -> Result<()> {
    let prune = "DELETE FROM forge_pipelines WHERE link_id = $1::text::uuid AND commit_id IN ( \
         SELECT commit_id FROM forge_pipelines WHERE link_id = $1::text::uuid ORDER BY pipeline_id DESC OFFSET $2)";
    execute(db, prune, params! { link, MAX_PIPELINES }).await?;
    let upsert = "INSERT INTO forge_pipelines VALUES ($1::text::uuid, $2, $3) \
         ON CONFLICT (link_id, commit_id) DO UPDATE SET pipeline_id = $3";
    execute(db, upsert, params! { link, commit, pipeline }).await
}
