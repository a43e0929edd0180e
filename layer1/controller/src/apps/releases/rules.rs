//! Checks of a release before it is stored.

use controller_api::{
    App, MAX_HOST_ALIASES, Release, check_variable_name, host_aliases, short_name,
};

use crate::apps::formations::limits;
use crate::apps::services::{self, namespace};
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
    Box::pin(crate::apps::variables::write_only::check(change.tx(), app, release)).await?;
    check_aliases(release, current)?;
    if !caller.is_cluster_admin() {
        let id = store::apps::id(app)?;
        for artifact in &release.artifacts {
            if !store::artifacts::is_usable_by(change.tx(), &id, artifact).await? {
                return Err(Error::invalid("an artifact does not exist"));
            }
        }
    }
    for (process_type, process) in &release.processes {
        limits::check(process_type, process, app.release.as_ref().map(|_| &current.processes))?;
    }
    namespace::check_release(change, caller, app, release, current).await?;
    cron::app_json::check(change, release, current).await?;
    services::claim(change, caller, app, release).await
}

/// Refuses invalid aliases, and too many, unless the current release already has them.
fn check_aliases(release: &Release, current: &Release) -> Result<()> {
    let (aliases, before) = (host_aliases::all(release), host_aliases::all(current));
    if aliases.len() > MAX_HOST_ALIASES.max(before.len()) {
        return Err(Error::invalid(format!(
            "a release can have at most {MAX_HOST_ALIASES} host aliases, got {}",
            aliases.len()
        )));
    }
    for (name, variable) in aliases.iter().filter(|(name, it)| before.get(*name) != Some(*it)) {
        let invalid = |why: String| Error::invalid(format!("cannot add a host alias: {why}"));
        short_name(name).map_err(|error| invalid(error.to_string()))?;
        check_variable_name(variable).map_err(invalid)?;
    }
    Ok(())
}
