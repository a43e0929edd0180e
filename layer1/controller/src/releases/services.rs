//! The owners of service names. The router sends requests to every job registered in a service, so each name
//! belongs to one app: the one whose default route leads there (`APP-web`), else the first whose release names it.
//! It is free again once no release of that app names it.

use std::collections::BTreeMap;

use controller_api::{App, Release, free_service_name, service_name};
use kit_http::{ApiError, ErrorCode};
use kit_ids::AppId;
use kit_pg::GenericClient;
use serde_json::json;

use crate::change::Change;
use crate::error::{Error, Result};
use crate::rows;

/// The process type that a default route leads to.
const WEB: &str = "web";

/// Whether a living release of an app ($2) names the service ($1).
const IS_NAMED: &str = "EXISTS (SELECT 1 FROM releases WHERE app_id = $2::text::uuid \
     AND deleted_at IS NULL AND jsonb_path_exists(processes, \
       '$.* ? (@.service == $name || @.ports[*].service.name == $name)', \
       jsonb_build_object('name', $1::text)))";

/// Claims the services that a new release names for its app.
///
/// # Errors
/// When one of them belongs to another app. An app whose earlier releases name the service too keeps it.
pub(crate) async fn claim(change: &Change<'_>, app: &AppId, release: &Release) -> Result<()> {
    // In one order for everybody, so that two releases never wait for each other.
    for (service, process) in named_by(release) {
        let Some(owner) = other_owner(change, app, service).await? else { continue };
        if !is_named(change.tx(), app.as_str(), service).await? {
            return Err(taken(service, process, &owner));
        }
    }
    Ok(())
}

/// The service that a new app's default route leads to.
pub(crate) async fn of_new_app(db: &impl GenericClient, app: &App) -> Result<String> {
    let usual = service_name(&app.name, WEB);
    let query = "SELECT app_id::text AS app_id FROM services WHERE name = $1";
    let is_taken = match db.query_opt(query, &[&usual]).await? {
        Some(row) => is_named(db, &rows::text(&row, "app_id")?, &usual).await?,
        None => false,
    };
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

/// The name of the other app that owns the service; none when it belongs to this app from now on.
async fn other_owner(change: &Change<'_>, app: &AppId, service: &str) -> Result<Option<String>> {
    if let Some(name) = service.strip_suffix("-web") {
        let query =
            "SELECT 1 FROM apps WHERE name = $1 AND id <> $2::text::uuid AND deleted_at IS NULL";
        if change.tx().query_opt(query, &[&name, &app.as_str()]).await?.is_some() {
            return Ok(Some(name.to_owned()));
        }
    }
    let claim = "INSERT INTO services (name, app_id) VALUES ($1, $2::text::uuid) \
         ON CONFLICT (name) DO NOTHING";
    change.tx().execute(claim, &[&service, &app.as_str()]).await?;
    let owner = "SELECT app_id::text AS app_id, apps.name FROM services \
         JOIN apps ON apps.id = app_id WHERE services.name = $1 FOR UPDATE OF services";
    let row = change.tx().query_one(owner, &[&service]).await?;
    let owner = rows::text(&row, "app_id")?;
    if owner == app.as_str() {
        return Ok(None);
    }
    if is_named(change.tx(), &owner, service).await? {
        return Ok(Some(rows::text(&row, "name")?));
    }
    let take_over = "UPDATE services SET app_id = $2::text::uuid WHERE name = $1";
    change.tx().execute(take_over, &[&service, &app.as_str()]).await?;
    Ok(None)
}

/// A deleted app names no service: its releases are deleted with it.
async fn is_named(db: &impl GenericClient, app: &str, service: &str) -> Result<bool> {
    let row = db.query_one(&format!("SELECT {IS_NAMED}"), &[&service, &app]).await?;
    Ok(row.try_get(0)?)
}

fn taken(service: &str, process: &str, owner: &str) -> Error {
    let text = format!(
        "process {process:?} cannot have the service {service:?}: it belongs to app {owner:?}. \
         Rename the process or give it another service"
    );
    let detail = json!({ "field": "processes", "service": service, "app": owner });
    ApiError::new(ErrorCode::Validation, text).with_detail(detail).into()
}
