//! The one place that decides whether a release may run in an app.
//!
//! A stored release has passed the checks for its author, at that time. Whoever runs it later may have fewer rights, and
//! the app may have lost what the release uses. So the four functions that put a release to work take a caller or a
//! [`Starter`], and call [`authorize`]: `deployments::start_after`, `deployments::make_current`, `scaling::submit` and
//! `JobSpec::new`. So does whatever stores a release for a later start by somebody else: a kept build and a queued run.

use controller_api::{App, Release};
use kit_pg::GenericClient;

use crate::apps::release_lookup;
use crate::apps::volumes::requests;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::store;

/// Who puts a release to work.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Starter<'a> {
    /// The sender of a request, or the author of an operation with their current rights.
    Caller(&'a Caller),
    /// A worker that continues a deployment, or starts an attempt of a run. It has no rights of its own.
    Worker,
}

pub(crate) async fn authorize(
    db: &impl GenericClient,
    starter: Starter<'_>,
    app: &App,
    release: &Release,
) -> Result<()> {
    // Any app may run the image of a database's release, without its variables and process types.
    let is_image_only = release.env.is_empty() && release.processes.is_empty();
    let caller = match starter {
        Starter::Caller(caller) => Some(caller),
        Starter::Worker => None,
    };
    if caller.is_some_and(|caller| !caller.is_cluster_admin())
        && !release_lookup::belongs_to(release, app)
        && !is_image_only
    {
        return Err(Error::NotFound);
    }
    if release.shared_volumes().all(|(_, request)| request.app.is_empty()) {
        return Ok(());
    }
    // A release that is being deployed was authorized when its deployment started.
    if caller.is_none() {
        let in_use = store::volumes::shared::releases_in_use(db, &store::apps::id(app)?).await?;
        if in_use.iter().any(|other| other.id == release.id) {
            return Ok(());
        }
    }
    let current = release_lookup::current_or_empty(db, app).await?;
    requests::check_rights(db, caller, app, release, &current).await
}
