//! Validates the names of new variables. Earlier versions stored any name, and those keep working.

use std::collections::BTreeSet;

use controller_api::{Release, Variable, check_variable_name};
use kit_ids::AppId;
use kit_pg::GenericClient;

use crate::error::{Error, Result};
use crate::store;

/// Refuses an invalid name unless one of the app's releases has it. `current` is empty if the app has no release.
pub(crate) async fn check(
    db: &impl GenericClient,
    app: &AppId,
    release: &Release,
    current: &Release,
) -> Result<()> {
    let new = Variable::all(release).map(|(it, _)| it).filter(|it| it.get(current).is_none());
    let mut invalid: BTreeSet<String> = new.map(|variable| variable.name).collect();
    // `check::names` refuses control characters, one of which the database could not search for.
    invalid.retain(|name| check_variable_name(name).is_err() && !name.contains(char::is_control));
    if invalid.is_empty() {
        return Ok(());
    }
    let known = store::releases::known_variables(db, app, &Vec::from_iter(&invalid)).await?;
    let mut unknown = invalid.iter().filter(|name| !known.contains(*name));
    unknown.try_for_each(|name| check_variable_name(name).map_err(Error::invalid))
}
