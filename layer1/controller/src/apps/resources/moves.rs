//! The rules of a move between database servers: who may start one, where it goes, and which variables it gets.
//! `worker::operation::moves` carries it out.

use controller_api::resource_variables::Vars;
use controller_api::{App, DatabaseEngine, OperationRequest, Resource, resource_alias};
use kit_pg::GenericClient;

use crate::apps::switch::Replacement;
use crate::error::{Error, Result, optional};
use crate::store;
use crate::store::resources::Owned;

/// The engine of a provider whose databases can be moved, and the name of its shared server.
pub(crate) fn engine(provider: &str) -> Result<(DatabaseEngine, &'static str)> {
    let found = DatabaseEngine::find(provider).and_then(|engine| Some((engine, engine.service?)));
    found.ok_or_else(|| {
        Error::invalid(format!(
            "cannot move a resource of provider {provider}: only postgres, mysql and mongodb support it"
        ))
    })
}

/// The app whose team gets the database: its owner, or `app` if that was deleted.
pub(crate) async fn owner(db: &impl GenericClient, owned: &Owned, app: &App) -> Result<App> {
    let Some(id) = &owned.owner else { return Ok(app.clone()) };
    Ok(optional(store::apps::find(db, id.as_str()).await)?.unwrap_or_else(|| app.clone()))
}

/// The checks that only a move has. The caller is known to manage the resource.
pub(super) async fn check(
    db: &impl GenericClient,
    resource: &Resource,
    request: &OperationRequest,
) -> Result<()> {
    engine(&request.provider)?;
    if request.options.locale.is_some() {
        return Err(Error::invalid(
            "a move keeps the database's locale: to change it, restore a dump into a new database",
        ));
    }
    if request.max_pause == Some(0) {
        return Err(Error::field("max_pause", "must be at least one second"));
    }
    if request.undo && !request.options.is_default() {
        let why = "cannot be combined with the options of a server: it returns to the former one";
        return Err(Error::field("undo", why));
    }
    for id in &resource.apps {
        let Some(user) = optional(store::apps::find(db, id.as_str()).await)? else { continue };
        if user.is_system() {
            return Err(Error::invalid(format!(
                "cannot move this database: {} uses it and is part of the platform",
                user.name
            )));
        }
    }
    Ok(())
}

/// The resource's variables on its new server. They are derived here, because a tenant may control a provider. `None`
/// stands for the shared server, on which a database has no host name of its own.
pub(crate) fn variables(
    provider: &str,
    resource: &Resource,
    source: Option<&str>,
    target: Option<&str>,
) -> Result<Vars> {
    let (engine, shared) = engine(provider)?;
    let alias = resource_alias(provider, &resource.external_id);
    let service = |server: Option<&str>| server.map_or(shared, |_| &alias).to_owned();
    let hosts = Replacement::of_services([(service(source), service(target))]);
    let mut env = resource.env.clone();
    for value in env.values_mut() {
        hosts.in_text(value);
    }
    env.insert(engine.marker.to_owned(), target.unwrap_or(shared).to_owned());
    Ok(env)
}
