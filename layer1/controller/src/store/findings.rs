//! Finds the apps that run a slug in which the build has found a risk.

use controller_api::{BuildFinding, META_FINDINGS, Risk};
use kit_ids::AppId;
use kit_pg::Row;

use super::{Db, Params, all, rows};
use crate::error::Result;

pub(crate) struct AppAtRisk {
    pub(crate) id: String,
    pub(crate) name: String,
    /// The ID of its current release.
    pub(crate) release: String,
    pub(crate) evidence: String,
}

const SELECT: &str = "SELECT apps.id::text AS id, apps.name, apps.release_id::text AS running, \
           artifacts.meta ->> $1::text AS findings FROM apps \
         JOIN release_artifacts AS used ON used.release_id = apps.release_id \
         JOIN artifacts ON artifacts.id = used.artifact_id \
         WHERE apps.deleted_at IS NULL AND strpos(artifacts.meta ->> $1::text, $2::text) > 0 \
           AND NOT EXISTS (SELECT 1 FROM consents WHERE consents.app_id = apps.id AND risk = $2::text)";

/// Leaves out apps that have accepted the risk.
pub(crate) async fn running_with(db: &impl Db, risk: Risk) -> Result<Vec<AppAtRisk>> {
    select(db, SELECT, params! { META_FINDINGS, risk.as_str() }, risk).await
}

/// Like [`running_with`], for one app.
pub(crate) async fn of_app(db: &impl Db, app: &AppId, risk: Risk) -> Result<Option<AppAtRisk>> {
    let query = format!("{SELECT} AND apps.id = $3::text::uuid");
    let found =
        select(db, &query, params! { META_FINDINGS, risk.as_str(), app.as_str() }, risk).await?;
    Ok(found.into_iter().next())
}

async fn select(
    db: &impl Db,
    query: &str,
    values: Params<'_>,
    risk: Risk,
) -> Result<Vec<AppAtRisk>> {
    let read = |row: &Row| {
        let app = AppAtRisk {
            id: rows::text(row, "id")?,
            name: rows::text(row, "name")?,
            release: rows::text(row, "running")?,
            evidence: String::new(),
        };
        Ok((app, BuildFinding::parse_list(&rows::text(row, "findings")?)))
    };
    let apps = all(db, query, values, read).await?;
    let at_risk = apps.into_iter().filter_map(|(app, findings)| {
        let evidence = findings.into_iter().find(|finding| finding.risk == risk)?.evidence;
        Some(AppAtRisk { evidence, ..app })
    });
    Ok(at_risk.collect())
}
