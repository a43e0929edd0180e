//! Rollbacks. A database's credentials belong to its attachment and not to a release, so a rollback keeps the current
//! ones. It also keeps the volumes that were added since. If that changes the earlier release, a new release is deployed
//! in its place.
//!
//! Clients roll back by deploying an earlier release, so this is a step of `POST /apps/A/deploy`. The worker's rollback
//! of a failed deployment and `PUT /apps/A/release`, which restores use, take releases as they are.

pub(crate) mod preview;

use controller_api::write_only::Values;
use controller_api::{App, Release, Rollback, VolumeReq, managed_variables};
use kit_http::ApiError;
use kit_ids::AppId;
use kit_pg::GenericClient;
use sha2::{Digest as _, Sha256};

use super::Author;
use crate::apps::switch::{self, Places};
use crate::apps::{fields, sizes, volumes};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;

/// What a client's request to deploy `target` results in. The preview shows it, and the deployment carries it out.
pub(crate) struct Plan {
    /// Empty if the app has no release.
    current: Release,
    target: Release,
    /// The target, with the current variables of the app's databases and its later volumes if this is a rollback.
    release: Release,
    /// The write-only values of `release` that get other credentials.
    values: Values,
    is_rollback: bool,
}

impl Plan {
    pub(crate) async fn new(db: &impl GenericClient, app: &App, target: Release) -> Result<Self> {
        let (id, current) = (store::apps::id(app)?, super::current_or_empty(db, app).await?);
        // The releases of system apps have the databases' own credentials, and updates manage them.
        let is_other = !app.is_system()
            && app.release.is_some()
            && app.release != target.id
            && app.id == target.app_id;
        // A release that was created from the current one has the variables that its client intends.
        let is_rollback = is_other
            && ((target.app_id == current.app_id && target.number < current.number)
                || store::deployments::has_completed_since(db, &id, &target).await?);
        let mut release = target.clone();
        let mut values = Values::new();
        if is_rollback {
            volumes::check_rollback(db, &id, &target).await?;
            super::copied_files::check_rollback(&current, &target)?;
            Box::pin(super::sqlite::check_rollback(db, app, &current, &target)).await?;
            Places { release, values, .. } = keep_databases(db, &id, &target, &current).await?;
            if keep_volumes(&mut release, &current) {
                volumes::check_kept_volumes(db, &id, &target, &release).await?;
            }
            super::resolve_references(&mut release)?;
        }
        Ok(Self { current, target, release, values, is_rollback })
    }

    /// Releases never change, but the attached databases can, and with them the variables of the result.
    fn token(&self) -> Result<String> {
        let Release { id, env, processes, .. } = &self.release;
        let state = serde_json::to_vec(&(&self.current.id, id, env, processes));
        Ok(hex::encode(Sha256::digest(state.map_err(|error| Error::internal(&error))?)))
    }

    pub(crate) fn refuse_stale(&self, token: Option<&str>) -> Result<()> {
        match token {
            Some(token) if token != self.token()? => Err(ApiError::conflict(
                "the app's release or databases have changed since the preview: review the rollback again",
            )
            .into()),
            Some(_) | None => Ok(()),
        }
    }

    pub(crate) fn record(&self, author: &Author) -> Option<Rollback> {
        self.is_rollback.then(|| Rollback { target: self.target.number, author: author.name() })
    }

    /// The release to deploy for a locked app. It is stored first if it differs from the target.
    pub(crate) async fn prepare(
        self,
        change: &mut Change<'_>,
        caller: &Caller,
        app: &App,
        author: &Author,
    ) -> Result<Release> {
        let Self { current, target, release, values, .. } = self;
        let places = Places { release, values, ..Places::default() };
        let release = places.into_release(change, &store::apps::id(app)?, &Values::new()).await?;
        if release == target {
            return Ok(target);
        }
        let description = format!("Roll back to {}", target.label());
        let release = Release { id: None, author: author.name(), description, ..release };
        check(change, caller, app, &release, [&target, &current]).await?;
        super::record(change, &store::apps::id(app)?, release, &current).await
    }
}

/// An earlier release with the current credentials of the app's databases, and those of its write-only values that change.
pub(crate) async fn keep_databases(
    db: &impl GenericClient,
    app: &AppId,
    target: &Release,
    current: &Release,
) -> Result<Places> {
    let attached = store::resources::of_app(db, app).await?;
    let kept = managed_variables::for_rollback(target, current, &attached);
    let mut places = Places::of_release(db, app, kept).await?;
    let stored = places.values.clone();
    let now = Places::of_release(db, app, current.clone()).await?;
    switch::follow_in_rollback(&mut places, target, &now, &attached);
    places.values.retain(|id, value| stored.get(id) != Some(&*value));
    Ok(places)
}

/// Adds the writable volumes that only `current` mounts. Without them, the app would not find its files, and would write
/// new ones to its temporary disk. Returns whether there are any.
fn keep_volumes(release: &mut Release, current: &Release) -> bool {
    let mut has_added = false;
    for (name, process) in &mut release.processes {
        let Some(running) = current.processes.get(name) else { continue };
        for volume in &running.volumes {
            let is_same = |other: &VolumeReq| {
                other.path == volume.path
                    || (volume.is_shared() && other.name == volume.name && other.app == volume.app)
            };
            let stores_data = !volume.delete_on_stop && !volume.read_only;
            // These depend on the links in the release's slug, or on its files.
            let belongs_to_release = super::sqlite::is_linked(volume)
                || super::copied_files::has_copies(current, volume);
            if stores_data && !belongs_to_release && !process.volumes.iter().any(is_same) {
                process.volumes.push(volume.clone());
                has_added = true;
            }
        }
    }
    has_added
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
