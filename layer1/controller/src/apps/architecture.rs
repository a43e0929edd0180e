//! Releases that were built for another CPU architecture, which a restore or an import leaves current.
//!
//! The scheduler keeps their jobs pending. Their configuration can still change, because the next build may need that,
//! but nothing else deploys them.

use controller_api::{App, Architecture, ArchitectureMismatch, Artifact, Release, ScaleRequest};
use kit_pg::GenericClient;

use crate::apps::formations::scaling::{self, Kind};
use crate::apps::release_lookup;
use crate::error::{Error, Result};
use crate::store::change::Change;
use crate::store::desired::DesiredCounts;
use crate::store::scale_requests::ScaleOrigin;
use crate::store::{self, rows};

/// Fails if these images cannot run on the cluster's hosts.
pub(crate) fn check_artifacts(artifacts: &[Artifact]) -> Result<()> {
    match ArchitectureMismatch::find(artifacts, Architecture::NATIVE) {
        Some(mismatch) => Err(Error::invalid(mismatch.to_string())),
        None => Ok(()),
    }
}

/// Fails if a stored release cannot run on the cluster's hosts.
pub(crate) async fn check_release(db: &impl GenericClient, release: &Release) -> Result<()> {
    check_artifacts(&artifacts(db, release).await?)
}

/// Whether a deployment of `release` starts jobs. One that cannot is refused, unless it keeps the current images.
pub(crate) async fn can_start(
    db: &impl GenericClient,
    app: &App,
    release: &Release,
) -> Result<bool> {
    let artifacts = artifacts(db, release).await?;
    let Some(mismatch) = ArchitectureMismatch::find(&artifacts, Architecture::NATIVE) else {
        return Ok(true);
    };
    if release_lookup::current_or_empty(db, app).await?.artifacts == release.artifacts {
        return Ok(false);
    }
    Err(Error::invalid(mismatch.to_string()))
}

/// Moves the counts from the formation of `app`'s release to that of `release`, so that the next build gets them.
pub(crate) async fn move_counts(
    change: &mut Change<'_>,
    app: &App,
    release: &Release,
    wanted: &DesiredCounts,
) -> Result<()> {
    let (id, old) =
        (store::apps::id(app)?, release_lookup::current_or_empty(change.tx(), app).await?);
    let old_id = rows::text_of(old.id.as_ref()).unwrap_or_default();
    if let Some(formation) = store::formations::find(change.tx(), &id, &old_id).await? {
        let zero = scaling::to_zero(formation);
        scaling::add_in(change, &id, &old, zero, Kind::Scale, ScaleOrigin::User).await?;
    }
    let DesiredCounts { mut processes, mut tags } = wanted.clone();
    processes.retain(|name, _| release.processes.contains_key(name));
    tags.retain(|name, _| release.processes.contains_key(name));
    let request = ScaleRequest::pending(Some(processes), Some(tags));
    scaling::add_in(change, &id, release, request, Kind::Scale, ScaleOrigin::User).await.map(drop)
}

async fn artifacts(db: &impl GenericClient, release: &Release) -> Result<Vec<Artifact>> {
    match &release.id {
        Some(id) => store::artifacts::of_release(db, id.as_str()).await,
        None => Ok(Vec::new()),
    }
}
