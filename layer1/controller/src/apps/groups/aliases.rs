//! Changes the host aliases of a release.

use axum::extract::Path;
use controller_api::{HostAliasesChange, Release, ReleaseChange, host_aliases};
use kit_http::Json;

use super::membership;
use crate::apps::releases::edit::Edit;
use crate::apps::releases::{Author, changes};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// `PATCH /apps/A/host-aliases`
pub(crate) async fn patch(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    author: Author,
    JsonBody(HostAliasesChange { set, remove }): JsonBody<HostAliasesChange>,
) -> Result<Json<ReleaseChange>> {
    if set.is_empty() && remove.is_empty() {
        return Err(Error::invalid("the request names no host alias: use set or remove"));
    }
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    membership::check_names(&controller, change.tx(), &Vec::from_iter(set.keys().cloned())).await?;
    let id = store::apps::find_id(change.tx(), &app).await?;
    let mut edit = Edit::propose(&change, &id).await?;
    if edit.app.is_system() {
        return Err(Error::invalid("the apps of the platform cannot have host aliases"));
    }
    for name in remove {
        if !host_aliases::remove(&mut edit.release, &name) {
            return Err(Error::invalid(format!("{} has no host alias {name:?}", edit.app.name)));
        }
    }
    for (name, variable) in &set {
        check_variable(&edit.release, variable)?;
        host_aliases::set(&mut edit.release, name, variable);
    }
    let part = |release: &Release| {
        let mut aliases = host_aliases::all(release);
        aliases.retain(|name, _| set.contains_key(name));
        aliases
    };
    changes::deploy(change, edit, part, (&caller, &author), Vec::new()).await
}

/// Only this endpoint requires a value: a later release may lose the variable, for example with its database.
fn check_variable(release: &Release, variable: &str) -> Result<()> {
    let of_processes = release.processes.values().map(|process| &process.env);
    let mut values = of_processes.chain([&release.env]).filter_map(|env| env.get(variable));
    if values.any(|value| host_api::host_in(value).is_some()) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "the app has no variable {variable:?} with a host name, an address, HOST:PORT or a URL: set it with \
         `flynn env set` first"
    )))
}
