//! Refuses limits with which no job could start.

use std::collections::BTreeMap;

use controller_api::{ProcessType, Release, limits_too_low};

use crate::error::{Error, Result};

/// Refuses a release of which no job could start. It can be stored nevertheless, since it may never be scaled up.
pub(crate) fn startable(release: &Release) -> Result<()> {
    let nothing = BTreeMap::new();
    release.processes.iter().try_for_each(|(name, process)| check(name, process, Some(&nothing)))
}

/// `current` is what the app runs, if it runs anything.
pub(crate) fn check(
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
