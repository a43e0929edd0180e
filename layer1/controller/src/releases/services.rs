//! The owners of service names. The router sends requests to every job registered in a service, so each name
//! belongs to one app: the one whose default route points to it (`APP-web`), else the first whose release names it.
//! It is free again once no release of that app names it.

use std::collections::BTreeMap;

use controller_api::{App, Release, free_service_name, service_name};
use kit_http::{ApiError, ErrorCode};
use kit_ids::AppId;
use kit_pg::GenericClient;
use serde_json::json;

use crate::error::{Error, Result};
use crate::store;
use crate::store::change::Change;

/// The process type that a default route points to.
const WEB: &str = "web";

/// Claims the services that a new release names for its app.
///
/// # Errors
/// When one of them belongs to another app. An app whose earlier releases name the service too keeps it.
pub(crate) async fn claim(change: &Change<'_>, app: &AppId, release: &Release) -> Result<()> {
    // In one order for everybody, so that two releases never wait for each other.
    for (service, process) in named_by(release) {
        let Some(owner) = store::services::other_owner(change, app, service).await? else {
            continue;
        };
        if !store::services::is_named(change.tx(), app.as_str(), service).await? {
            return Err(taken(service, process, &owner));
        }
    }
    Ok(())
}

/// The service that a new app's default route points to.
pub(crate) async fn of_new_app(db: &impl GenericClient, app: &App) -> Result<String> {
    let usual = service_name(&app.name, WEB);
    let is_taken = store::services::is_taken(db, &usual).await?;
    Ok(if is_taken { free_service_name(&app.name, WEB) } else { usual })
}

/// The services of a release, each with a process type that names it.
fn named_by(release: &Release) -> BTreeMap<&str, &str> {
    let of_process = release.processes.iter().flat_map(|(process_type, process)| {
        let of_ports = process.ports.iter().filter_map(|port| port.service.as_ref());
        let names = of_ports.map(|service| service.name.as_str()).chain([process.service.as_str()]);
        names.map(move |name| (name, process_type.as_str()))
    });
    of_process.filter(|(name, _)| !name.is_empty()).collect()
}

fn taken(service: &str, process: &str, owner: &str) -> Error {
    let text = format!(
        "process {process:?} cannot have the service {service:?}: it belongs to app {owner:?}. \
         Rename the process or give it another service"
    );
    let detail = json!({ "field": "processes", "service": service, "app": owner });
    ApiError::new(ErrorCode::Validation, text).with_detail(detail).into()
}
