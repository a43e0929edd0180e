//! Which app names and service names are open to callers who are not cluster admins.
//!
//! Whoever is registered in a service gets its requests. A job is registered in the services that its release names.
//! Through its host's proxy it can also register itself in `APP` and `APP-TYPE`: always if its process type has
//! `register`, and otherwise while the service is empty. These names can run together, as those of the app `shop` with
//! the type `api-web` and of the app `shop-api` with the type `web` do. So no app gets to use a service that another one
//! can register in, and no app becomes able to register in a service that another one uses.

use controller_api::{App, Release, service_name};
use host_api::is_platform_service;
use kit_http::ApiError;

use crate::apps::services::{self, WEB};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::store::change::Change;
use crate::store::{self, rows};

/// Besides the platform's services: its other apps, and the names that its services and commands start with.
const RESERVED_APPS: [&str; 4] = ["flynn", "mysql", "router", "scheduler"];

/// Whether a service is named after the app, by its current name or a former one.
pub fn contains(app: &App, service: &str) -> bool {
    own_prefix(app, service).is_some() && !is_platform_service(service)
}

/// The length of the app's longest name that the service is named after. `APP--TYPE` belongs to exactly that app.
pub(super) fn own_prefix(app: &App, service: &str) -> Option<usize> {
    let is_named_after = |name: &&str| match service.split_once("--") {
        Some((owner, _)) => owner == *name,
        None => service.strip_prefix(name).is_some_and(|it| it.is_empty() || it.starts_with('-')),
    };
    app.names().filter(is_named_after).map(str::len).max()
}

/// Checks the name that an app has just been given.
pub(crate) async fn check_app_name(change: &Change<'_>, caller: &Caller, app: &App) -> Result<()> {
    if caller.is_cluster_admin() {
        return Ok(());
    }
    let (id, name) = (store::apps::id(app)?, app.name.as_str());
    // Requests accept an app's ID in place of its name.
    if is_platform_service(name) || RESERVED_APPS.contains(&name) || rows::uuid_form(name).is_some()
    {
        return caller.require_cluster_admin(&format!("the reserved app name {name:?}"));
    }
    store::services::lock_names(change).await?;
    let mut services = vec![(name.to_owned(), true), (service_name(name, WEB), !app.private)];
    // Any of its releases can be rolled back to.
    for (process, register) in store::services::process_types(change.tx(), &id).await? {
        services.extend(of_process(name, &process, register).map(|service| (service, register)));
    }
    for (service, is_used) in services {
        if !is_free(change, app, &service, is_used).await? {
            let text = format!(
                "the name {name:?} is not available: its service {service:?} belongs to another app. Choose another name"
            );
            return Err(ApiError::conflict(text).into());
        }
    }
    Ok(())
}

/// Checks the service names of a new release. `services::claim` then decides who owns those that it names.
pub(crate) async fn check_release(
    change: &Change<'_>,
    caller: &Caller,
    app: &App,
    release: &Release,
    current: &Release,
) -> Result<()> {
    if caller.is_cluster_admin() {
        return Ok(());
    }
    let id = store::apps::id(app)?;
    store::services::lock_names(change).await?;
    for service in services::named_by(release).into_keys().filter(|name| !contains(app, name)) {
        // A cluster admin may have given the app a service of another name.
        if is_platform_service(service)
            || !store::services::is_named(change.tx(), id.as_str(), service).await?
        {
            let what = format!("the service {service:?}, which is not named {}-*,", app.name);
            return caller.require_cluster_admin(&what);
        }
    }
    for (name, process) in &release.processes {
        let register = process.register;
        if current.processes.get(name).is_some_and(|before| before.register || !register) {
            continue;
        }
        let own = register.then(|| app.name.clone());
        for service in of_process(&app.name, name, register).into_iter().chain(own) {
            if !is_free(change, app, &service, register).await? {
                let what = format!(
                    "cannot include the type {name:?}: its jobs could register in the service {service:?}, which \
                     belongs to another app. Rename the process type"
                );
                return Err(Error::field("processes", what));
            }
        }
    }
    Ok(())
}

/// The service that the jobs of a process type can register in. Without `register`, hosts refuse types that end in
/// `-web`, and the service of `web` is checked with the app's name.
fn of_process(app: &str, process: &str, register: bool) -> Option<String> {
    let is_web = process == WEB || process.ends_with("-web");
    (register || !is_web).then(|| service_name(app, process))
}

/// Whether the app's jobs may become able to register in a service. Two apps can share one that neither of them uses.
async fn is_free(change: &Change<'_>, app: &App, service: &str, is_used: bool) -> Result<bool> {
    let (db, id) = (change.tx(), store::apps::id(app)?);
    if !contains(app, service) {
        return Ok(false);
    }
    if store::services::is_named(db, id.as_str(), service).await? {
        return Ok(true);
    }
    let neighbors = store::services::neighbors(db, &id, service).await?;
    let is_shared = neighbors.iter().any(|other| other.uses || (is_used && other.can_register));
    Ok(!is_shared
        && !store::services::is_taken(db, service).await?
        && !store::sharing::is_routed_by_other(db, &id, service).await?)
}
