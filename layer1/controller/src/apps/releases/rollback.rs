//! Rollbacks. A database's variables belong to its attachment and not to a release, so a rollback keeps the current
//! ones. If that changes the earlier release, a new release is deployed in its place.
//!
//! Clients roll back by deploying an earlier release, so this is a step of `POST /apps/A/deploy`. The worker's rollback
//! of a failed deployment and `PUT /apps/A/release`, which restores use, take releases as they are.

use controller_api::{App, Release, managed_variables};

use super::Author;
use crate::apps::{fields, sizes};
use crate::error::Result;
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;

/// The release to deploy when a client requests `target` for a locked app.
pub(crate) async fn prepare(
    change: &mut Change<'_>,
    caller: &Caller,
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
    check(change, caller, app, &release, [&target, &current]).await?;
    super::record(change, &id, release, &current).await
}

/// Checks only what the variables from `current` add: a deployer may return to a target that today's rules would refuse.
async fn check(
    change: &Change<'_>,
    caller: &Caller,
    app: &App,
    release: &Release,
    [target, current]: [&Release; 2],
) -> Result<()> {
    // Variables can run code, so those that a deployer may have chosen must not get the target's access to the host.
    if fields::release(caller, &Release { id: None, ..current.clone() }, current).is_ok() {
        fields::release(caller, release, target)?;
    }
    if sizes::release(change.tx(), caller, app, release, target).await.is_err() {
        sizes::release(change.tx(), caller, app, release, current).await?;
    }
    Ok(())
}
