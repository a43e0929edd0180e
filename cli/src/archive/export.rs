//! Collects an app into an archive, and writes the archive.

use std::collections::BTreeMap;
use std::path::PathBuf;

use controller_api::{App, Artifact, Drain, Release, Role, Route, export as format};
use serde_json::Value;

use super::{Parts, download, manifest_of, resources, routes};
use crate::attached::Output;
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::lossless::Lossless;
use crate::role;

/// Everything of an app but its volumes. `databases` has the variables of those that are exported already.
pub(crate) async fn collect(
    controller: &Controller,
    name: &str,
    databases: &mut Vec<BTreeMap<String, String>>,
    quiet: bool,
    context: &mut Context<'_>,
) -> Result<(App, Parts)> {
    let mut app: Lossless<App> = controller.app_as(name).await?;
    role::require(controller, name, Role::Deployer, "an export").await?;
    // Only a cluster admin may set it.
    app.value.meta.remove(controller_api::META_CREATED_FROM);
    let mut parts = Parts::new()?;
    parts.add_json(format::APP, &app)?;
    let app = app.value;
    let mut routes: Value = controller.app_routes_as(name).await?;
    routes::remove_shared_keys(&mut routes);
    parts.add_json(format::ROUTES, &routes)?;
    for route in serde_json::from_value::<Vec<Route>>(routes).unwrap_or_default() {
        routes::warn_of_missing_secrets(&route, context)?;
    }
    if let Some(page) = controller.maintenance(name).await?.page {
        parts.add_json(format::MAINTENANCE_PAGE, &page)?;
    }
    let schedules = controller.schedules(name).await?.into_iter();
    let added: Vec<_> = schedules.filter(|it| !it.from_app_json).map(|it| it.settings).collect();
    if !added.is_empty() {
        parts.add_json(format::SCHEDULES, &added)?;
    }
    let scaled = controller.scaling(name).await?.processes;
    let policies = BTreeMap::from_iter(scaled.into_iter().map(|it| (it.process_type, it.policy)));
    if !policies.is_empty() {
        parts.add_json(format::SCALING, &policies)?;
    }
    let mut consents = controller.consents(name).await?;
    consents.retain(|consent| !consent.risk.is_single_use());
    if !consents.is_empty() {
        parts.add_json(format::CONSENTS, &consents)?;
    }
    add_drains(controller, name, &mut parts, context).await?;
    let release: Option<Lossless<Release>> = optional(controller.app_release_as(name).await)?;
    if let Some(mut release) = release {
        let write_only = leave_out_write_only(&mut release.value, context)?;
        if !write_only.is_empty() {
            parts.add_json(format::WRITE_ONLY, &write_only)?;
        }
        add_release(controller, name, &release, &mut parts).await?;
        let (app_of, env) = ((controller, name), &release.value.env);
        resources::export(app_of, env, databases, &mut parts, quiet, context).await?;
    }
    Ok((app, parts))
}

/// Only the app's admins can list its drains, and nobody gets their secrets.
async fn add_drains(
    controller: &Controller,
    app: &str,
    parts: &mut Parts,
    context: &mut Context<'_>,
) -> Result<()> {
    let drains = match controller.drains(Some(app)).await {
        Err(error) if error.api_code() == Some(kit_http::ErrorCode::Forbidden) => {
            return context.stderr(format!(
                "warning: the export lacks any drains of {app}: listing them requires the role admin"
            ));
        }
        listed => listed?,
    };
    let settings = |Drain { url, format, header_names, has_ca, .. }| serde_json::json!({"url": url, "format": format, "header_names": header_names, "has_ca": has_ca});
    match drains.is_empty() {
        true => Ok(()),
        false => parts.add_json(format::DRAINS, &Vec::from_iter(drains.into_iter().map(settings))),
    }
}

pub(crate) fn write(
    parts: &Parts,
    directory: &str,
    file: Option<PathBuf>,
    context: &mut Context<'_>,
) -> Result<()> {
    let file = file.filter(|file| file.as_os_str() != "-");
    let failed = || Error::io("cannot write the archive");
    let Some(file) = file.map(|file| context.environment.directory.join(file)) else {
        return parts.write(directory, context.streams.out).map_err(failed());
    };
    let mut output = Output::begin_private(&file)?;
    parts.write(directory, &mut output).map_err(failed())?;
    output.finish()
}

/// Fails if the export of an app or project has problems with volumes.
pub(crate) fn check_volumes(problems: &[String], what: &str) -> Result<()> {
    if problems.is_empty() {
        return Ok(());
    }
    let message = format!("{}\nThe rest of the {what} was exported.", problems.join("\n"));
    Err(Error::msg(message).hint(format!("use --no-volumes to export the {what} without volumes")))
}

/// A placeholder is of no use outside its app. Returns the names of the variables.
pub(crate) fn leave_out_write_only(
    release: &mut Release,
    context: &mut Context<'_>,
) -> Result<Vec<String>> {
    let names = controller_api::write_only::unset_all(release);
    if !names.is_empty() {
        context.stderr(format!(
            "warning: the export leaves out write-only variables and references to them: {}",
            names.join(", ")
        ))?;
    }
    Ok(names)
}

async fn add_release(
    controller: &Controller,
    app: &str,
    exported: &Lossless<Release>,
    parts: &mut Parts,
) -> Result<()> {
    let release = &exported.value;
    parts.add_json(format::RELEASE, exported)?;
    let mut artifacts: Vec<Lossless<Artifact>> = Vec::new();
    for id in &release.artifacts {
        artifacts.push(controller.artifact_as(id.as_str()).await?);
    }
    if !artifacts.is_empty() {
        parts.add_json(format::ARTIFACTS, &artifacts)?;
    }
    add_layers(controller, app, &artifacts, parts).await?;
    let id = release.id.as_ref().map_or("", |id| id.as_str());
    let formation: Option<Value> = optional(controller.formation_as(app, id).await)?;
    if let Some(formation) = formation {
        parts.add_json(format::FORMATION, &formation)?;
    }
    Ok(())
}

async fn add_layers(
    controller: &Controller,
    app: &str,
    artifacts: &[Lossless<Artifact>],
    parts: &mut Parts,
) -> Result<()> {
    for artifact in artifacts.iter().map(|it| &it.value).filter(|artifact| artifact.is_stored()) {
        for layer in manifest_of(artifact)?.layers() {
            let name = format::layer_member(layer);
            if !parts.has(&name) {
                download(controller, app, artifact, layer, &parts.add(&name)).await?;
            }
        }
    }
    Ok(())
}
