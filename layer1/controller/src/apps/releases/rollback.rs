//! Rollbacks. A database's variables belong to its attachment and not to a release, so a rollback keeps the current
//! ones. If that changes the earlier release, a new release is deployed in its place.
//!
//! Clients roll back by deploying an earlier release, so this is a step of `POST /apps/A/deploy`. The worker's rollback
//! of a failed deployment and `PUT /apps/A/release`, which restores use, take releases as they are.

use controller_api::{App, Release, managed_variables};

use super::Author;
use crate::error::Result;
use crate::store;
use crate::store::change::Change;

/// The release to deploy when a client requests `target` for a locked app.
pub(crate) async fn prepare(
    change: &mut Change<'_>,
    app: &App,
    target: Release,
    author: &Author,
) -> Result<Release> {
    // The releases of system apps have the databases' own credentials, and updates manage them.
    if app.is_system()
        || app.release.is_none()
        || app.release == target.id
        || app.id != target.app_id
    {
        return Ok(target);
    }
    let (id, current) = (store::apps::id(app)?, super::current_or_empty(change.tx(), app).await?);
    // A release that was created from the current one has the variables that its client intends.
    let is_earlier = (target.app_id == current.app_id && target.number < current.number)
        || store::deployments::has_completed_since(change.tx(), &id, &target).await?;
    if !is_earlier {
        return Ok(target);
    }
    let attached = store::resources::of_app(change.tx(), &id).await?;
    let mut release = managed_variables::for_rollback(&target, &current, &attached);
    super::resolve_references(&mut release)?;
    if release == target {
        return Ok(target);
    }
    let description = format!("Roll back to {}", target.label());
    let release = Release { id: None, author: author.name(), description, ..release };
    // The target has passed the checks of new releases, and a deployer may return to it even if it would not today.
    super::record(change, &id, release, &current).await
}
