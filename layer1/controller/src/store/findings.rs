//! Finds the apps that run a slug in which the build has found a risk.

use controller_api::{BuildFinding, META_FINDINGS, Risk};
use kit_pg::Row;

use super::{Db, all, rows};
use crate::error::Result;

pub(crate) struct AppAtRisk {
    pub(crate) id: String,
    pub(crate) name: String,
    /// The ID of its current release.
    pub(crate) release: String,
    pub(crate) evidence: String,
}

/// Leaves out apps that have accepted the risk.
pub(crate) async fn running_with(db: &impl Db, risk: Risk) -> Result<Vec<AppAtRisk>> {
    let query = "SELECT apps.id::text AS id, apps.name, apps.release_id::text AS running, \
           artifacts.meta ->> $1::text AS findings FROM apps \
         JOIN release_artifacts AS used ON used.release_id = apps.release_id \
         JOIN artifacts ON artifacts.id = used.artifact_id \
         WHERE apps.deleted_at IS NULL AND strpos(artifacts.meta ->> $1::text, $2::text) > 0 \
           AND NOT EXISTS (SELECT 1 FROM consents WHERE consents.app_id = apps.id AND risk = $2::text)";
    let read = |row: &Row| {
        let app = AppAtRisk {
            id: rows::text(row, "id")?,
            name: rows::text(row, "name")?,
            release: rows::text(row, "running")?,
            evidence: String::new(),
        };
        Ok((app, BuildFinding::parse_list(&rows::text(row, "findings")?)))
    };
    let apps = all(db, query, params! { META_FINDINGS, risk.as_str() }, read).await?;
    let at_risk = apps.into_iter().filter_map(|(app, findings)| {
        let evidence = findings.into_iter().find(|finding| finding.risk == risk)?.evidence;
        Some(AppAtRisk { evidence, ..app })
    });
    Ok(at_risk.collect())
}
