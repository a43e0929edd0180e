//! Acts on what a build has found, when an app gets that build through a push, an unattended build or a promotion.

use controller_api::{App, Artifact, BuildFinding, Release, Risk};
use kit_pg::GenericClient;

use super::{django, sqlite};
use crate::apps::site_access;
use crate::error::Result;

/// Makes the new release safe, or refuses it. Returns notes about what was changed.
pub(super) async fn resolve(
    db: &impl GenericClient,
    app: &App,
    artifact: &Artifact,
    release: &mut Release,
) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    let findings = BuildFinding::from_build(release, artifact);
    for finding in &findings {
        if finding.risk == Risk::TemporarySqlite {
            notes.extend(sqlite::keep(db, app, finding, release).await?);
        } else if finding.risk == Risk::RepositoryKey {
            notes.extend(django::replace_key(db, app, release).await?);
        } else if finding.risk == Risk::PublicSite {
            site_access::check(db, app, finding).await?;
        }
    }
    sqlite::check_links(db, app, &findings, release).await?;
    Ok(notes)
}
