//! The owners of service names. The router sends requests to every job registered in a service, so each name
//! belongs to one app: the one whose default route points to it (`APP-web`), else the first whose release names it.
//! It is free again once no release of that app names it.
//!
//! A renamed app keeps its services. Clients derive service names from the current name, so those are translated.

pub(crate) mod namespace;

use std::collections::BTreeMap;

use controller_api::{App, ProcessType, Release, free_service_name, service_name};
use kit_http::{ApiError, ErrorCode};
use kit_ids::AppId;
use kit_pg::GenericClient;
use serde_json::json;

use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;

/// The process type that a default route points to.
const WEB: &str = "web";

/// Claims the services that a new release names for its app.
///
/// # Errors
/// When one of them belongs to another app. An app whose earlier releases name the service too keeps it.
pub(crate) async fn claim(
    change: &Change<'_>,
    caller: &Caller,
    app: &App,
    release: &Release,
) -> Result<()> {
    let id = store::apps::id(app)?;
    // In one order for everybody, so that two releases never wait for each other.
    for (service, process) in named_by(release) {
        let Some(owner) = other_owner(change, caller, app, service).await? else {
            continue;
        };
        if !store::services::is_named(change.tx(), id.as_str(), service).await? {
            return Err(taken(service, process, caller.is_cluster_admin().then_some(&owner)));
        }
    }
    Ok(())
}

/// The name of another app that owns the service or could take its requests. Without one, the service is claimed.
pub(super) async fn other_owner(
    change: &Change<'_>,
    caller: &Caller,
    app: &App,
    service: &str,
) -> Result<Option<String>> {
    let is_admin = caller.is_cluster_admin();
    if !is_admin {
        store::services::lock_names(change).await?;
    }
    match rival(change.tx(), app, service, is_admin).await? {
        None => store::services::other_owner(change, &store::apps::id(app)?, service).await,
        found => Ok(found),
    }
}

/// Whether a service is named after the app, and is either its own or of no concern to another app.
pub(crate) async fn is_available_to(
    db: &impl GenericClient,
    app: &App,
    service: &str,
) -> Result<bool> {
    let id = store::apps::id(app)?;
    Ok(namespace::contains(app, service)
        && (store::services::is_named(db, id.as_str(), service).await?
            || !store::services::is_taken(db, service).await?
                && rival(db, app, service, false).await?.is_none()))
}

/// The name of an app whose jobs can register in the service (`namespace`), or whose name is closer to it. Within a
/// team, this does not apply to a cluster admin, nor to the service that the default route points to.
async fn rival(
    db: &impl GenericClient,
    app: &App,
    service: &str,
    is_admin: bool,
) -> Result<Option<String>> {
    let is_trusted = is_admin || service == service_name(&app.name, WEB);
    let own = namespace::own_prefix(app, service).unwrap_or(0);
    let neighbors = store::services::neighbors(db, &store::apps::id(app)?, service).await?;
    let rival = neighbors.into_iter().find(|other| {
        let overlaps = other.uses || other.can_register || (!is_admin && other.prefix > own);
        overlaps && !(is_trusted && other.team == app.team_name())
    });
    Ok(rival.map(|other| other.name))
}

/// The service that a new app's default route points to.
pub(crate) async fn of_new_app(db: &impl GenericClient, app: &App) -> Result<String> {
    let usual = service_name(&app.name, WEB);
    let is_taken = store::services::is_taken(db, &usual).await?
        || store::sharing::is_routed_by_other(db, &store::apps::id(app)?, &usual).await?;
    let is_taken = is_taken || rival(db, app, &usual, true).await?.is_some();
    Ok(if is_taken { free_service_name(&app.name, WEB) } else { usual })
}

/// Translates the service names in a new release of a renamed app.
pub(crate) async fn keep_names(
    db: &impl GenericClient,
    app: &AppId,
    release: &mut Release,
) -> Result<()> {
    let app = store::apps::find(db, app.as_str()).await?;
    for process in release.processes.values_mut() {
        let of_ports = process.ports.iter_mut().filter_map(|port| port.service.as_mut());
        let mut names: Vec<_> = of_ports.map(|service| &mut service.name).collect();
        names.push(&mut process.service);
        for service in names {
            keep_name(db, &app, service).await?;
        }
    }
    Ok(())
}

/// Replaces `NAME-TYPE` with the service of that process type, if the app got one under a former name: one that a
/// release names or, before the type's first deployment, one that a route points to.
pub(crate) async fn keep_name(
    db: &impl GenericClient,
    app: &App,
    service: &mut String,
) -> Result<()> {
    let rest = service.strip_prefix(&format!("{}-", app.name));
    let Some(rest) = rest.filter(|_| !app.former_names.is_empty()) else { return Ok(()) };
    let (id, process) = (store::apps::id(app)?, rest.trim_start_matches('-'));
    // A route may point to another app's service on purpose.
    if store::services::is_named(db, id.as_str(), service).await?
        || (process != WEB && store::services::is_taken(db, service).await?)
    {
        return Ok(());
    }
    let routes = store::routes::of_app(db, &id).await?;
    for name in &app.former_names {
        for old in [service_name(name, process), free_service_name(name, process)] {
            let is_routed = routes.iter().any(|route| route.service == old);
            if store::services::is_named(db, id.as_str(), &old).await?
                || (is_routed && !store::services::is_taken(db, &old).await?)
            {
                *service = old;
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Gives a service of the app `old`, under any of its names, to the app named `new`. One name may be a prefix of another,
/// so the longest counts.
pub(crate) fn rename(service: &mut String, old: &App, new: &str) {
    let rests = old.names().filter_map(|name| service.strip_prefix(name)?.strip_prefix('-'));
    if let Some(rest) = rests.min_by_key(|rest| rest.len()) {
        *service = format!("{new}-{rest}");
    }
}

/// [`rename`] for all services of a process type.
pub(crate) fn rename_all(process: &mut ProcessType, old: &App, new: &str) {
    rename(&mut process.service, old, new);
    for service in process.ports.iter_mut().filter_map(|port| port.service.as_mut()) {
        rename(&mut service.name, old, new);
    }
}

/// The services of a release, each with a process type that names it.
pub(crate) fn named_by(release: &Release) -> BTreeMap<&str, &str> {
    let of_process = release.processes.iter().flat_map(|(process_type, process)| {
        let of_ports = process.ports.iter().filter_map(|port| port.service.as_ref());
        let names = of_ports.map(|service| service.name.as_str()).chain([process.service.as_str()]);
        names.map(move |name| (name, process_type.as_str()))
    });
    of_process.filter(|(name, _)| !name.is_empty()).collect()
}

/// `owner` is `None` if the caller may not learn its name.
fn taken(service: &str, process: &str, owner: Option<&String>) -> Error {
    let app = owner.map_or_else(|| "another app".to_owned(), |name| format!("app {name:?}"));
    let text = format!(
        "process {process:?} cannot have the service {service:?}: it belongs to {app}. \
         Rename the process or give it another service"
    );
    let detail = json!({ "field": "processes", "service": service, "app": owner });
    ApiError::new(ErrorCode::Validation, text).with_detail(detail).into()
}
