//! `flynn export`: an app with its code, settings, database and volumes as one file, or its code as a container image.

mod image;

use std::collections::BTreeMap;
use std::path::PathBuf;

use controller_api::{App, Artifact, Formation, Release, Route};

use super::archive::{self, Files, Parts, is_stored, layer_name, manifest_of};
use super::{deploy, pg};
use crate::attached::Output;
use crate::connection::{Controller, Path};
use crate::context::Context;
use crate::error::{Error, Result};

/// Export an app with its code, settings, PostgreSQL database and volumes, for flynn import on this or another cluster
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn export [-f <file>] [-q] [--no-volumes]\n\
    flynn export --oci <file> [--process <type>]")]
pub(crate) struct Args {
    /// Where to; standard output otherwise
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
    /// Leave out the files of the app's volumes
    #[arg(long, conflicts_with = "oci")]
    no_volumes: bool,
    /// Write a container image that runs without Flynn: for docker load, podman load or any registry. It has the
    /// app's environment, secrets too
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    oci: Option<PathBuf>,
    /// The process type that the image starts; the one that answers requests otherwise
    #[arg(long, value_name = "TYPE", requires = "oci")]
    process: Option<String>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    if let Some(file) = args.oci {
        return image::export(&file, args.process.as_deref(), context).await;
    }
    let (controller, name) = context.controller_and_app()?;
    let app: App = controller.get(Path::of(&["apps", &name])).await?;
    let mut parts = Parts::new()?;
    parts.add_json(archive::APP, &app)?;
    let routes: Vec<Route> = controller.get(Path::of(&["apps", &name, "routes"])).await?;
    parts.add_json(archive::ROUTES, &routes)?;
    let mut missing = Vec::new();
    if let Some(release) = deploy::current(&controller, &name).await? {
        add_release(&controller, &name, &release, &mut parts, context).await?;
        if !args.no_volumes {
            missing = archive::volumes::export(&controller, &app, &mut parts).await?;
        }
    }
    let folder = if app.name.is_empty() { &name } else { &app.name };
    let file = args.file.filter(|file| file.as_os_str() != "-");
    let failed = || Error::io("could not write the archive");
    match file.map(|file| context.environment.directory.join(file)) {
        None => parts.write(folder, context.streams.out).map_err(failed())?,
        Some(file) => {
            let mut output = Output::begin(&file)?;
            parts.write(folder, &mut output).map_err(failed())?;
            output.finish()?;
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    Err(Error::msg(format!(
        "{}\nThe rest of the app was exported. Use --no-volumes to export it without volumes.",
        missing.join("\n")
    )))
}

async fn add_release(
    controller: &Controller,
    app: &str,
    release: &Release,
    parts: &mut Parts,
    context: &mut Context<'_>,
) -> Result<()> {
    let mut exported = release.clone();
    if !pg::names::additional(&release.env).is_empty() {
        let own = controller.api().app_resources(app).await?;
        for name in pg::names::remove_additional(&mut exported.env, &own) {
            context.stderr(format!(
                "warning: {name}_URL and its database are not exported. To save it: flynn -a {app} pg dump --db {name}"
            ))?;
        }
    }
    parts.add_json(archive::RELEASE, &exported)?;
    let mut artifacts: Vec<Artifact> = Vec::new();
    for id in &release.artifacts {
        artifacts.push(controller.get(Path::of(&["artifacts", id.as_str()])).await?);
    }
    if !artifacts.is_empty() {
        parts.add_json(archive::ARTIFACTS, &artifacts)?;
    }
    add_layers(controller, &artifacts, parts, context).await?;
    let id = release.id.as_ref().map_or("", |id| id.as_str());
    let formation: Option<Formation> =
        controller.find(Path::of(&["apps", app, "formations", id])).await?;
    if let Some(formation) = formation {
        parts.add_json(archive::FORMATION, &formation)?;
    }
    if pg::has_database(release) {
        pg::dump_to(controller, app, release, parts.add(archive::POSTGRES), context).await?;
    }
    Ok(())
}

async fn add_layers(
    controller: &Controller,
    artifacts: &[Artifact],
    parts: &mut Parts,
    context: &mut Context<'_>,
) -> Result<()> {
    let mut layers = BTreeMap::new();
    for artifact in artifacts.iter().filter(|artifact| is_stored(artifact)) {
        for layer in manifest_of(artifact)?.layers() {
            layers.insert(layer.id.clone(), layer_name(artifact, &layer.id)?);
        }
    }
    if layers.is_empty() {
        return Ok(());
    }
    let files = Files::of(controller).await?;
    for (layer, name) in &layers {
        files.get_layer(name, &parts.add(&format!("{layer}.layer")), context).await?;
    }
    Ok(())
}
