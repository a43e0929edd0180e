//! Adds and removes volumes by deploying a release. The data of a removed volume is deleted later.
//! Resizing needs no release.

use controller_api::{
    Release, Role, Volume, VolumeName as Name, VolumesChange, parse_volume_size as parse_size,
};
use kit_ids::ReleaseId;
use kit_units::format_size;

use super::existing;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::time;
use crate::terminal::{expand_id, is_short_id};
use crate::{app, deploy, role};

pub(super) async fn add(
    name: &str,
    size: Option<&str>,
    per_job: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let name = parse_name(name)?;
    let size = size.map(parse_size).transpose()?.unwrap_or_default();
    let (controller, app) = context.controller_and_app()?;
    let data = in_use(&name, existing(&controller, &app).await?);

    let sizes = [(name.path.clone(), size)].into();
    let request = if per_job {
        VolumesChange { per_job: sizes, ..VolumesChange::default() }
    } else {
        VolumesChange { add: sizes, ..VolumesChange::default() }
    };
    let (_, release) = change(&controller, &app, &name, &request, context).await?;
    context.stderr(format!("Created release {release} with the volume {name}."))?;

    let current = deploy::current(&controller, &app).await?.unwrap_or_default();
    if let Some(other) = other_mount(&name, &current) {
        context.stderr(format!("It has the same files as {other}."))?;
    } else if let Some(found) = data.first() {
        let limit =
            if found.size > 0 { format_size(found.size) } else { "the host's disk".to_owned() };
        context.stderr(format!("The volume keeps its files; its size limit is {limit}."))?;
    }
    context.stderr(
        "A volume is stored on one host and is not replicated. The jobs that use it run on that host.",
    )?;
    app::warn_if_preview(&controller, &app, context).await
}

pub(super) async fn resize(name: &str, size: &str, context: &mut Context<'_>) -> Result<()> {
    let (name, size) = (Name::parse(name)?, parse_size(size)?);
    let (controller, app) = context.controller_and_app()?;
    let current = deploy::current(&controller, &app).await?.unwrap_or_default();
    if let Some(request) = name.request_in(&current).filter(|request| request.is_shared()) {
        if !request.app.is_empty() {
            let (owner, volume) = (&request.app, &request.name);
            return Err(Error::msg(format!("cannot resize {name}: it belongs to another app"))
                .hint(format!("run `flynn -a {owner} volume resize --size SIZE {volume}`")));
        }
        return super::shared::resize(&request.name, size, context).await;
    }
    let Name { process_type, path } = &name;
    let shown = format_size(size);
    if in_use(&name, existing(&controller, &app).await?).is_empty() {
        // No job has created the volume yet, so its size exists only in the release.
        let resize = VolumesChange { resize: [(path.clone(), size)].into(), ..Default::default() };
        let (_, release) = change(&controller, &app, &name, &resize, context).await?;
        return context.stderr(format!("Created release {release}, in which {name} has {shown}."));
    }
    let resized = controller.resize_volumes(&app, process_type, path, size.unsigned_abs()).await;
    if resized?.iter().any(|volume| volume.needs_restart) {
        return context.stderr(format!(
            "Reserved {shown} for {name}. Its host cannot grow a mounted volume, so the next job gets the new size: \
             flynn -a {app} restart {process_type}"
        ));
    }
    context.stderr(format!("Resized {name} to {shown}."))
}

/// An image's volume may be at a path where none can be added. The controller refuses a new one there.
fn parse_name(text: &str) -> Result<Name> {
    Ok(Name::parse(text).or_else(|error| Name::split(text).ok_or(error))?)
}

/// Another place at which the release mounts the shared volume at `name`.
fn other_mount(name: &Name, release: &Release) -> Option<Name> {
    let own = name.request_in(release)?;
    let same = release
        .shared_volumes()
        .filter(|(_, other)| (&other.app, &other.name) == (&own.app, &own.name));
    same.map(|(process_type, other)| Name::new(process_type, &other.path))
        .find(|other| other != name)
}

/// Deploys a change of the volumes of the process type in `name`. Returns the release, and its name for messages.
/// If nothing changes, the command exits successfully.
pub(super) async fn change(
    controller: &Controller,
    app: &str,
    name: &Name,
    volumes: &VolumesChange,
    context: &mut Context<'_>,
) -> Result<(ReleaseId, String)> {
    let send = || controller.change_volumes(app, &name.process_type, volumes);
    let changed = deploy::request(controller, app, context, send).await?;
    if changed.unchanged {
        return Err(Error::Status(0));
    }
    let name = deploy::name(controller, &changed.release, context).await;
    Ok((changed.release, name))
}

pub(super) fn unknown(app: &str, name: impl std::fmt::Display) -> Error {
    Error::msg(format!("{app} has no volume {name}"))
        .hint(format!("list its volumes with `flynn -a {app} volume`"))
}

/// The volumes with this name that have not been decommissioned.
fn in_use(name: &Name, volumes: Vec<Volume>) -> Vec<Volume> {
    let is_usable = |volume: &Volume| name.is_of(volume) && volume.decommissioned_at.is_none();
    volumes.into_iter().filter(is_usable).collect()
}

pub(super) async fn remove(yes: bool, name: &str, context: &mut Context<'_>) -> Result<()> {
    let name = parse_name(name)?;
    let (controller, app) = context.controller_and_app()?;
    let current = deploy::current(&controller, &app).await?.unwrap_or_default();
    let remove = VolumesChange { remove: vec![name.path.clone()], ..Default::default() };
    let shared = name.request_in(&current).filter(|request| request.is_shared());
    // A volume without a name of its own is removed with its last mount, and is called after its first.
    let is_last = other_mount(&name, &current).is_none();
    let unnamed = shared.filter(|request| is_last && request.app.is_empty());
    let unnamed = unnamed.and_then(|request| Name::split(&request.name));
    if let Some(request) = shared.filter(|_| unnamed.is_none()) {
        let (_, without) = change(&controller, &app, &name, &remove, context).await?;
        let (owner, volume) =
            (if request.app.is_empty() { &app } else { &request.app }, &request.name);
        return context.stderr(format!(
            "Created release {without} without {name}. The shared volume keeps its files. To remove them: \
             flynn -a {owner} volume remove {volume}"
        ));
    }
    role::require(&controller, &app, Role::Admin, "removing a volume").await?;
    let stored = unnamed.unwrap_or_else(|| name.clone());
    let is_in_release = name.is_in(&current);
    let data = in_use(&stored, existing(&controller, &app).await?);
    let named = data.iter().find(|volume| volume.label() != stored.to_string());
    if let Some(volume) = named.filter(|_| !is_in_release) {
        return Err(Error::msg(format!(
            "cannot remove {name}: it has become the shared volume {}",
            volume.name
        ))
        .hint(format!("run `flynn -a {app} volume remove {}`", volume.name)));
    }
    if !is_in_release && data.is_empty() {
        return Err(unknown(&app, &name));
    }
    let question = format!("Are you sure you want to remove the volume {name} and its files?");
    if !yes && !context.confirm(&question)? {
        return Ok(());
    }
    // Deploy first: if that fails, the app keeps running with its files.
    if is_in_release {
        let (_, without) = change(&controller, &app, &name, &remove, context).await?;
        context.stderr(format!("Created release {without} without the volume {name}."))?;
    }
    let removed = controller.remove_volumes(&app, &stored.process_type, &stored.path).await?;
    match named {
        Some(kept) => context.stderr(format!("Its files stay in the shared volume {}.", kept.name)),
        None => context.stderr(kept_notice(&app, &stored, &removed)),
    }
}

pub(super) fn kept_notice(app: &str, name: impl std::fmt::Display, removed: &[Volume]) -> String {
    match removed.iter().find_map(|volume| volume.kept_until) {
        Some(until) => format!(
            "You can restore it until {}: flynn -a {app} volume restore {name}",
            time(until)
        ),
        None => "The volume was never used, so there were no files.".to_owned(),
    }
}

pub(super) async fn restore(
    name: &str,
    from: Option<&str>,
    context: &mut Context<'_>,
) -> Result<()> {
    let name = Name::parse(name)?;
    let (controller, app) = context.controller_and_app()?;
    let current = deploy::current(&controller, &app).await?;
    if current.is_some_and(|release| name.is_in(&release)) {
        return Err(Error::msg(format!(
            "cannot restore {name}: {app} already uses another volume at that path"
        )));
    }
    let Name { process_type, path } = &name;
    let restored = match from {
        None => controller.restore_volumes(&app, process_type, path).await?,
        Some(from) => controller.adopt_volumes(&app, from, process_type, path).await?,
    };
    let size = restored.iter().map(|volume| volume.size).max().unwrap_or_default();
    let attach =
        VolumesChange { attach: [(path.clone(), size)].into(), ..VolumesChange::default() };
    let release = change(&controller, &app, &name, &attach, context).await;
    if release.is_err() {
        context.stderr(format!(
            "The files were restored, but {app} does not use them yet. To try again: flynn -a {app} volume add {name}"
        ))?;
    }
    context.stderr(format!("Restored the volume {name} and created release {}.", release?.1))
}

/// The output matches the original client's, because scripts parse it.
pub(super) async fn decommission(id: &str, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let id = if is_short_id(id) {
        let all = existing(&controller, &app).await?;
        expand_id("volume", id, all.into_iter().filter_map(|volume| volume.id))?
    } else {
        id.parse().map_err(|_| Error::msg(format!("invalid volume ID {id:?}")))?
    };
    let volume = Volume { id: Some(id), ..Volume::default() };
    let volume = controller.decommission_volume(&app, &volume).await?;
    let at = volume.decommissioned_at.map(|at| at.0.format("%F %T%.6f +0000 UTC").to_string());
    let id = volume.id.map(|id| id.to_string()).unwrap_or_default();
    context.stdout(format!("volume {id} successfully decommissioned at {}", at.unwrap_or_default()))
}
