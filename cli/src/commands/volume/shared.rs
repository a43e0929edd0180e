//! Mounts, resizes, removes and restores shared volumes, which have a name.

use controller_api::{Role, SharedVolume, Volume, VolumeName, VolumesChange, check_volume_name};
use kit_units::format_size;

use super::change::{change, kept_notice, unknown};
use super::existing;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::Result;
use crate::{app, deploy, role};

pub(super) async fn add(at: &str, wanted: SharedVolume, context: &mut Context<'_>) -> Result<()> {
    let at = VolumeName::parse(at)?;
    check_volume_name(&wanted.name)?;
    let (controller, app) = context.controller_and_app()?;
    let before = existing(&controller, &app).await?;
    let (name, is_own) = (wanted.name.clone(), wanted.app.is_empty());
    let share = VolumesChange { share: [(at.path.clone(), wanted)].into(), ..Default::default() };
    let (_, release) = change(&controller, &app, &at, &share, context).await?;
    context.stderr(format!("Created release {release} with the shared volume {name} at {at}."))?;
    let is_converted = |it: &Volume| at.is_of(it) && it.decommissioned_at.is_none();
    if before.iter().any(is_converted) {
        context.stderr("The volume keeps its files.")?;
    } else if is_own && !before.iter().any(|it| it.is_shared() && it.name == name) {
        context.stderr(format!("{name} is a new volume."))?;
    }
    context.stderr(
        "It is stored on one host and is not replicated. All jobs that use it run on that host.",
    )?;
    app::warn_if_preview(&controller, &app, context).await
}

async fn exists(controller: &Controller, app: &str, name: &str) -> Result<bool> {
    Ok(existing(controller, app).await?.iter().any(|it| it.is_shared() && it.name == name))
}

pub(super) async fn resize(name: &str, size: i64, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let shown = format_size(size);
    if !exists(&controller, &app, name).await? {
        // No job has created the volume yet, so its size exists only in the release.
        let release = deploy::current(&controller, &app).await?.unwrap_or_default();
        let mount = release.shared_volumes().find(|(_, it)| it.name == name && it.app.is_empty());
        let (process_type, request) = mount.ok_or_else(|| unknown(&app, name))?;
        let at = VolumeName { process_type: process_type.to_owned(), path: request.path.clone() };
        let resize =
            VolumesChange { resize: [(at.path.clone(), size)].into(), ..Default::default() };
        let (_, release) = change(&controller, &app, &at, &resize, context).await?;
        return context.stderr(format!("Created release {release}, in which {name} has {shown}."));
    }
    let resized = controller.resize_shared_volume(&app, name, size.unsigned_abs()).await;
    if resized?.iter().any(|volume| volume.needs_restart) {
        return context.stderr(format!(
            "Reserved {shown} for {name}. Its host cannot grow a mounted volume: scale all process types that use it \
             to 0, and then up again."
        ));
    }
    context.stderr(format!("Resized {name} to {shown}."))
}

pub(super) async fn remove(yes: bool, name: &str, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    role::require(&controller, &app, Role::Admin, "removing a volume").await?;
    if !exists(&controller, &app, name).await? {
        return Err(unknown(&app, name));
    }
    let question = format!("Are you sure you want to remove the volume {name} and its files?");
    if !yes && !context.confirm(&question)? {
        return Ok(());
    }
    let removed = controller.remove_shared_volume(&app, name).await;
    context.stderr(kept_notice(&app, name, &removed?))
}

pub(super) async fn restore(
    name: &str,
    from: Option<&str>,
    context: &mut Context<'_>,
) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    controller.restore_shared_volume(&app, name, from).await?;
    context.stderr(format!(
        "Restored the volume {name}. To mount it: flynn -a {app} volume add --name {name} TYPE:PATH"
    ))
}
