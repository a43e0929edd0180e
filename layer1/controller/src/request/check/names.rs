//! Names that clients print in listings contain no control characters. Names that are stored already pass, because
//! clients send them back with other changes.

use std::collections::BTreeMap;

use controller_api::Release;

use crate::error::{Error, Result};

/// `current` is empty if the app has no release.
pub(crate) fn release(release: &Release, current: &Release) -> Result<()> {
    keys("env", &release.env, Some(&current.env))?;
    keys("meta", &release.meta, Some(&current.meta))?;
    keys("processes", &release.processes, Some(&current.processes))?;
    release.processes.iter().try_for_each(|(name, process)| {
        let before = current.processes.get(name);
        // `flynn scale` prints `TYPE=COUNT` separated by spaces.
        if before.is_none() && name.contains([' ', '=']) {
            let what = format!("has the invalid name {name:?}: remove its spaces and equals signs");
            return Err(Error::field("processes", what));
        }
        keys("resources", &process.resources.0, before.map(|before| &before.resources.0))?;
        keys("env", &process.env, before.map(|before| &before.env))
    })
}

/// Checks the keys of `field` that it did not have `before`.
pub(crate) fn keys<T>(
    field: &str,
    given: &BTreeMap<String, T>,
    before: Option<&BTreeMap<String, T>>,
) -> Result<()> {
    let is_new = |name: &&String| before.is_none_or(|before| !before.contains_key(*name));
    match given.keys().filter(is_new).find(|name| name.contains(char::is_control)) {
        Some(name) => {
            let what = format!("has the invalid name {name:?}: remove its control characters");
            Err(Error::field(field, what))
        }
        None => Ok(()),
    }
}
