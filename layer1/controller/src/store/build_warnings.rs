//! Finds the apps that run a build which has printed a warning. Output may be encrypted, so SQL cannot search it.

use controller_api::{META_FINDINGS, Risk};
use kit_pg::Row;

use super::encryption::columns::BUILD_OUTPUT;
use super::{Db, all, rows};
use crate::error::Result;

/// How many builds' output is read at once. Each has up to a mebibyte.
const BATCH: usize = 32;

pub(crate) struct WarnedApp {
    pub(crate) id: String,
    pub(crate) name: String,
    /// The ID of the release that the build created.
    pub(crate) built: String,
    /// The ID of the app's current release, which has the same slug.
    pub(crate) current: String,
    /// Whether the app has accepted the risk.
    pub(crate) is_accepted: bool,
    /// The lines of the output that contain one of the warnings.
    pub(crate) lines: Vec<String>,
}

/// Leaves out slugs whose builder reports findings instead of warnings.
pub(crate) async fn running_with(
    db: &impl Db,
    warnings: &[&str],
    risk: Risk,
) -> Result<Vec<WarnedApp>> {
    let query = "SELECT DISTINCT ON (apps.id) apps.id::text AS id, apps.name, builds.id::text AS build, \
           builds.release_id::text AS built, apps.release_id::text AS running, \
           EXISTS (SELECT 1 FROM consents WHERE consents.app_id = apps.id AND risk = $2) AS is_accepted FROM apps \
         JOIN release_artifacts AS used ON used.release_id = apps.release_id \
         JOIN artifacts ON artifacts.id = used.artifact_id AND artifacts.meta ->> $1::text IS NULL \
           AND artifacts.meta ->> 'slugbuilder.process_types' IS NOT NULL \
         JOIN release_artifacts AS built ON built.artifact_id = used.artifact_id \
         JOIN builds ON builds.release_id = built.release_id \
         WHERE apps.deleted_at IS NULL \
         ORDER BY apps.id, builds.created_at";
    let read = |row: &Row| {
        let app = WarnedApp {
            id: rows::text(row, "id")?,
            name: rows::text(row, "name")?,
            built: rows::text(row, "built")?,
            current: rows::text(row, "running")?,
            is_accepted: row.try_get("is_accepted")?,
            lines: Vec::new(),
        };
        Ok((rows::text(row, "build")?, app))
    };
    let mut candidates = all(db, query, params! { META_FINDINGS, risk.as_str() }, read).await?;

    for batch in candidates.chunks_mut(BATCH) {
        let ids = Vec::from_iter(batch.iter().map(|(build, _)| build.as_str()));
        let query = "SELECT build_id::text AS build, text FROM build_output \
             WHERE build_id = ANY($1::text[]::uuid[]) ORDER BY position";
        let read = |row: &Row| Ok((rows::text(row, "build")?, BUILD_OUTPUT.text(row)?));
        let pieces = all(db, query, &[&ids], read).await?;
        for (id, app) in batch {
            let own = pieces.iter().filter(|(build, _)| *build == *id);
            let output = String::from_iter(own.map(|(_, text)| text.as_str()));
            let lines =
                output.lines().filter(|line| warnings.iter().any(|text| line.contains(text)));
            app.lines = lines.map(str::to_owned).collect();
        }
    }
    Ok(candidates.into_iter().map(|(_, app)| app).filter(|app| !app.lines.is_empty()).collect())
}
