//! Deletes inactive releases created by pushes beyond the number that an app keeps, and images that never got a
//! release.

use std::collections::BTreeSet;

use controller_api::{
    AppGarbageCollection, AppGarbageCollectionEvent, EventType, META_GC_MAX_INACTIVE, Release,
};
use kit_ids::{AppId, ReleaseId};
use kit_pg::GenericClient;

use super::Worker;
use crate::apps::releases;
use crate::error::{Result, optional};
use crate::store;
use crate::store::change::{Change, Op};
use crate::store::queue::Claim;

const META_GIT: &str = "git";

/// Deletes an app's surplus releases. Skips any that cannot be deleted.
pub(super) async fn collect(worker: &Worker, claim: &Claim, app: &AppId) -> Result<()> {
    let mut client = worker.client().await?;
    let Some(app) = optional(store::apps::find(&client, app.as_str()).await)? else {
        // The app was deleted with all its releases.
        let change = Change::begin(&mut client).await?;
        claim.finish(&change).await?;
        return Ok(change.commit().await?);
    };
    let id = store::apps::id(&app)?;
    let mut deleted = Vec::new();
    if let Some(kept) = app.meta.get(META_GC_MAX_INACTIVE).and_then(|text| text.parse().ok()) {
        for release in surplus(&client, &id, kept).await? {
            match releases::deletion::delete_from(&mut client, &app, &release).await {
                Ok(()) => deleted.extend(release.id),
                Err(error) => {
                    tracing::info!(app = %app.name, release = ?release.id, ?error, "cannot delete an inactive release");
                }
            }
        }
    }
    let mut change = Change::begin(&mut client).await?;
    claim.finish(&change).await?;
    announce(&mut change, &id, deleted)?;
    Ok(change.commit().await?)
}

/// Deletes images without a release at regular intervals.
pub(super) async fn keep_collecting_images(worker: Worker) {
    loop {
        let collected = async {
            let mut client = worker.client().await?;
            releases::deletion::delete_unreleased(&mut client, worker.0.config.unreleased).await
        };
        match collected.await {
            Ok(0) => {}
            Ok(count) => tracing::info!(count, "images without a release were deleted"),
            Err(error) => {
                tracing::warn!(?error, "cannot delete images without a release, retrying later")
            }
        }
        tokio::time::sleep(worker.0.config.collection).await;
    }
}

fn announce(change: &mut Change<'_>, app: &AppId, deleted: Vec<ReleaseId>) -> Result<()> {
    let collection = AppGarbageCollection {
        app_id: Some(app.clone()),
        deleted_releases: (!deleted.is_empty()).then_some(deleted),
    };
    let event = AppGarbageCollectionEvent {
        app_garbage_collection: Some(collection),
        error: String::new(),
    };
    change.announce(Some(app), EventType::AppGarbageCollection, app, Op::Other, &event)
}

/// Inactive releases created by a push that are older than the newest `kept` distinct slugs. The one
/// that an app would be rolled back to stays, however many failed after it, and so do its kept build and an unfinished push.
async fn surplus(db: &impl GenericClient, app: &AppId, kept: usize) -> Result<Vec<Release>> {
    // In the order in which a push advances, so that a release is found in one of its states.
    let releases = store::releases::of_app(db, app).await?;
    let awaited = store::deployments::awaited_release(db, app).await?;
    let mut active: BTreeSet<ReleaseId> = store::formations::of_app(db, app)
        .await?
        .into_iter()
        .filter(|formation| formation.processes.iter().flatten().any(|(_, count)| *count > 0))
        .filter_map(|formation| formation.release)
        .collect();
    if let Some(build) = store::kept_builds::find(db, app).await? {
        active.extend(build.base.into_iter().chain([build.release]));
    }
    let current = store::apps::find(db, app.as_str()).await?.release;
    let served = store::releases::that_served(db, app).await?.into_iter().map(|release| release.id);
    let previous = served.into_iter().find(|id| *id != current).flatten();
    let mut slugs = BTreeSet::new();
    let mut surplus = Vec::new();
    for release in releases {
        let is_active = release.id.as_ref().is_none_or(|id| active.contains(id));
        let is_git = release.meta.get(META_GIT).is_some_and(|text| text == "true");
        if is_active || release.id == current || !is_git {
            continue;
        }
        let id = release.id.as_ref().map_or("", |id| id.as_str());
        // The slug is the image above the one that runs it.
        let Some(slug) = store::artifacts::of_release(db, id).await?.into_iter().nth(1) else {
            continue;
        };
        if slugs.len() >= kept && release.id != previous && release.id != awaited {
            surplus.push(release);
        } else {
            slugs.insert(slug.uri);
        }
    }
    Ok(surplus)
}
