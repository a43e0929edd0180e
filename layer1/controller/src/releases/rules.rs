//! Checks of a release before it is stored, and before the first jobs of an app start.

use std::collections::BTreeMap;

use controller_api::{ProcessType, Release, limits_too_low};
use kit_ids::AppId;

use crate::error::{Error, Result};
use crate::releases::services;
use crate::store;
use crate::store::change::Change;

/// Refuses a release with a limit of zero, with another app's service, or with a new limit so low that no job could
/// start. A limit that the current release has already is accepted, so that a change of one process type is not
/// refused because of another.
pub(crate) async fn check(change: &Change<'_>, app: &AppId, release: &Release) -> Result<()> {
    let current = store::apps::find(change.tx(), app.as_str()).await?.release;
    let current = match &current {
        Some(id) => Some(store::releases::find_any(change.tx(), id.as_str()).await?.processes),
        None => None,
    };
    for (process_type, process) in &release.processes {
        limits(process_type, process, current.as_ref())?;
    }
    services::claim(change, app, release).await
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
