//! Volumes come and go with a release that asks for them or does not; their data goes later.

use controller_api::{Formation, Volume};
use kit_ids::ReleaseId;

use super::existing;
use super::name::{Name, parse_size};
use crate::commands::deploy;
use crate::connection::{Controller, Path};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::show_size;

pub(super) async fn add(name: &str, size: Option<&str>, context: &mut Context<'_>) -> Result<()> {
    let name = Name::parse(name)?;
    let size = size.map(parse_size).transpose()?.unwrap_or_default();
    let (controller, app) = context.controller_and_app()?;
    let data = in_use(&name, existing(&controller, &app).await?);
    let release = ask_for(&name, size, (&controller, &app), context).await?;
    context.stderr(format!("Created release {release} with the volume {name}."))?;
    if let Some(found) = data.first() {
        let own = if found.size > 0 { show_size(found.size) } else { "its host's disk".to_owned() };
        context
            .stderr(format!("It holds the files that were there before; its limit is {own}."))?;
    }
    explain(&name, &release, (&controller, &app), context).await
}

/// What nobody expects who knows volumes that are shared between hosts.
async fn explain(
    name: &Name,
    release: &ReleaseId,
    (controller, app): (&Controller, &str),
    context: &mut Context<'_>,
) -> Result<()> {
    let path = Path::of(&["apps", app, "formations", release.as_str()]);
    let formation: Option<Formation> = controller.find(path).await?;
    let counts = formation.and_then(|formation| formation.processes).unwrap_or_default();
    let Name { process_type, path } = name;
    match counts.get(process_type).copied().unwrap_or(0) {
        0 => context.stderr(format!("It is made when the first job of {process_type} starts."))?,
        1 => {}
        count => context.stderr(format!(
            "Each of the {count} jobs of {process_type} has a volume of its own at {path}: they share no files."
        ))?,
    }
    context.stderr("A volume is on the disk of one host. Its job always runs there, and no other host has a copy.")
}

async fn ask_for(
    name: &Name,
    size: i64,
    (controller, app): (&Controller, &str),
    context: &mut Context<'_>,
) -> Result<ReleaseId> {
    deploy::change(controller, app, context, |release| name.add_to(release, size)).await
}

/// The volumes of that name that jobs may get.
fn in_use(name: &Name, volumes: Vec<Volume>) -> Vec<Volume> {
    let is_one = |volume: &Volume| name.is_of(volume) && volume.decommissioned_at.is_none();
    volumes.into_iter().filter(is_one).collect()
}

pub(super) async fn remove(yes: bool, name: &str, context: &mut Context<'_>) -> Result<()> {
    let name = Name::parse(name)?;
    let (controller, app) = context.controller_and_app()?;
    let current = deploy::current(&controller, &app).await?;
    let is_asked_for = current.is_some_and(|release| name.is_in(&release));
    if !is_asked_for && in_use(&name, existing(&controller, &app).await?).is_empty() {
        return Err(Error::msg(format!(
            "{app} has no volume {name}: `flynn -a {app} volume` lists those it has"
        )));
    }
    let question = format!("Are you sure you want to remove the volume {name} with its files?");
    if !yes && !context.confirm(&question)? {
        return Ok(());
    }
    // First the release without it: when that fails, the app goes on with its files.
    if is_asked_for {
        let without = deploy::change(&controller, &app, context, |release| {
            name.remove_from(release);
            Ok(())
        });
        let without = without.await?;
        context.stderr(format!("Created release {without} without the volume {name}."))?;
    }
    let removed = controller.api().remove_volumes(&app, &name.process_type, &name.path).await?;
    match removed.iter().find_map(|volume| volume.kept_until) {
        Some(until) => context.stderr(format!(
            "Its files can be had back until {}: flynn -a {app} volume restore {name}",
            until.0.format("%Y-%m-%d %H:%M UTC")
        )),
        None => context.stderr("No job had used it yet."),
    }
}

pub(super) async fn restore(name: &str, context: &mut Context<'_>) -> Result<()> {
    let name = Name::parse(name)?;
    let (controller, app) = context.controller_and_app()?;
    let current = deploy::current(&controller, &app).await?;
    if current.is_some_and(|release| name.is_in(&release)) {
        return Err(Error::msg(format!("{app} has another volume {name} in use")));
    }
    let restored = controller.api().restore_volumes(&app, &name.process_type, &name.path).await?;
    let size = restored.iter().map(|volume| volume.size).max().unwrap_or_default();
    let release = ask_for(&name, size, (&controller, &app), context).await;
    if release.is_err() {
        context.stderr(format!(
            "Its files are there, but {app} does not use them yet. To try again: flynn -a {app} volume add {name}"
        ))?;
    }
    context.stderr(format!("Restored the volume {name} and created release {}.", release?))
}

/// As the original's command: other clients' scripts read its answer.
pub(super) async fn decommission(id: &str, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let id = id.parse().map_err(|_| Error::msg(format!("{id:?} is no id of a volume")))?;
    let volume = Volume { id: Some(id), ..Volume::default() };
    let gone = controller.api().decommission_volume(&app, &volume).await?;
    let at = gone.decommissioned_at.map(|at| at.0.format("%F %T%.6f +0000 UTC").to_string());
    let id = gone.id.map(|id| id.to_string()).unwrap_or_default();
    context.stdout(format!("volume {id} successfully decommissioned at {}", at.unwrap_or_default()))
}
