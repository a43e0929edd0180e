//! Checks of a release before it is stored, and before the first jobs of an app start.

use std::collections::BTreeMap;

use controller_api::{App, ProcessType, Release, limits_too_low};

use crate::apps::releases::{namespace, services};
use crate::apps::{cron, fields, sizes};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::request::check;
use crate::store;
use crate::store::change::Change;

/// Refuses a release with something that the caller may not use, with another app's service, with a limit of zero, or
/// with a new limit so low that no job could start. A limit that the current release has already is accepted, so that a
/// change of one process type is not refused because of another.
pub(crate) async fn check(
    change: &Change<'_>,
    caller: &Caller,
    app: &App,
    release: &Release,
    current: &Release,
) -> Result<()> {
    fields::release(caller, release, current)?;
    sizes::release(change.tx(), caller, app, release, current).await?;
    check::names::release(release, current)?;
    super::files::check(release, current)?;
    super::files::check_volumes(release)?;
    super::run_settings::check(release, current)?;
    super::run_settings::refuse_during_update(change, release, current).await?;
    Box::pin(crate::apps::variables::write_only::check(change.tx(), app, release)).await?;
    crate::apps::groups::aliases::check(release, current)?;
    if !caller.is_cluster_admin() {
        let id = store::apps::id(app)?;
        for artifact in &release.artifacts {
            if !store::artifacts::is_usable_by(change.tx(), &id, artifact).await? {
                return Err(Error::invalid("an artifact does not exist"));
            }
        }
    }
    for (process_type, process) in &release.processes {
        limits(process_type, process, app.release.as_ref().map(|_| &current.processes))?;
    }
    namespace::check_release(change, caller, app, release, current).await?;
    cron::app_json::check(change, release, current).await?;
    services::claim(change, caller, app, release).await
}

/// Refuses a release of which no job could start. It can be stored nevertheless, since it may never be scaled up.
pub(crate) fn startable(release: &Release) -> Result<()> {
    let nothing = BTreeMap::new();
    release.processes.iter().try_for_each(|(name, process)| limits(name, process, Some(&nothing)))
}

/// `current` is what the app runs, if it runs anything.
fn limits(
    process_type: &str,
    process: &ProcessType,
    current: Option<&BTreeMap<String, ProcessType>>,
) -> Result<()> {
    let before = current.and_then(|types| types.get(process_type));
    let is_new = |kind| {
        before.is_none_or(|before| before.resources.get(kind) != process.resources.get(kind))
    };
    let mut low = limits_too_low(&process.resources);
    match low.find(|low| is_new(low.kind) && (low.limit < 1 || current.is_some())) {
        Some(low) => {
            let what = format!("of type {process_type:?} could not start: {low}");
            Err(Error::field("processes", what))
        }
        None => Ok(()),
    }
}
