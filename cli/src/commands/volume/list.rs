//! Lists an app's current and removed volumes.

use controller_api::{Job, OrphanedVolume, Release, Volume, VolumeName as Name, VolumeState};
use kit_terminal::Table;
use kit_units::format_size;

use super::existing;
use crate::commands::deploy;
use crate::connection::optional;
use crate::context::Context;
use crate::error::Result;

/// Fills empty cells, because scripts count columns.
const NONE: &str = "-";
const REMOVED_COLUMNS: [&str; 5] = ["TYPE", "PATH", "SIZE", "HOST", "KEPT UNTIL"];

/// Lists the existing volumes, then those that the release declares but no job has created yet.
pub(super) async fn current(json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let release = deploy::current(&controller, &app).await?.unwrap_or_default();
    let mut volumes = existing(&controller, &app).await?;
    volumes.retain(|volume| volume.decommissioned_at.is_none());
    let declared = requested(&release).filter(|wanted| {
        !volumes.iter().any(|known| known.job_type == wanted.job_type && known.path == wanted.path)
    });
    let declared: Vec<Volume> = declared.collect();
    if json {
        return context.json(&[volumes, declared].concat());
    }
    let jobs = controller.jobs(&app).await?;
    let mut table = Table::with_header(&["ID", "TYPE", "PATH", "SIZE", "HOST", "IN USE BY"]);
    for volume in volumes.iter().chain(&declared) {
        table.row(row(volume, &jobs));
    }
    context.print(&table.render())?;
    let mut unused = volumes
        .iter()
        .map(|volume| Name { process_type: volume.job_type.clone(), path: volume.path.clone() });
    match unused.find(|name| !name.is_in(&release)) {
        Some(name) => context.stderr(format!(
            "The current release does not use {name}. To use it again: flynn -a {app} volume add {name}"
        )),
        None => Ok(()),
    }
}

fn row(volume: &Volume, jobs: &[Job]) -> [String; 6] {
    let or_none = |text: Option<String>| text.unwrap_or_else(|| NONE.to_owned());
    let holder = jobs.iter().find(|job| {
        job.state.is_some_and(|state| state.is_active())
            && volume.id.as_ref().is_some_and(|id| job.volumes.contains(id))
    });
    [
        or_none(volume.id.as_ref().map(ToString::to_string)),
        volume.job_type.clone(),
        volume.path.clone(),
        size(volume),
        or_none(volume.host_id.as_ref().map(ToString::to_string)),
        or_none(holder.and_then(|job| job.id.as_ref()).map(ToString::to_string)),
    ]
}

fn size(volume: &Volume) -> String {
    if volume.size > 0 { format_size(volume.size) } else { NONE.to_owned() }
}

/// The volumes that a release declares.
fn requested(release: &Release) -> impl Iterator<Item = Volume> {
    release.processes.iter().flat_map(|(process_type, process)| {
        let kept = process.volumes.iter().filter(|volume| !volume.delete_on_stop);
        kept.map(|volume| Volume {
            job_type: process_type.clone(),
            path: volume.path.clone(),
            size: volume.size,
            state: Some(VolumeState::Pending),
            ..Volume::default()
        })
    })
}

/// Removed volumes whose data still exists.
pub(super) async fn removed(json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let mut volumes = existing(&controller, &app).await?;
    volumes.retain(|volume| volume.kept_until.is_some());
    if json {
        return context.json(&volumes);
    }
    let mut table = Table::with_header(&REMOVED_COLUMNS);
    volumes.iter().for_each(|volume| table.row(removed_row(volume)));
    context.print(&table.render())
}

/// The volumes of deleted apps whose data still exists.
pub(super) async fn orphaned(json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    controller.app(&app).await?;
    let volumes = optional(controller.orphaned_volumes(&app).await)?.ok_or_else(super::too_old)?;
    if json {
        return context.json(&volumes);
    }
    let mut table = Table::with_header(&[&["APP", "ID"][..], &REMOVED_COLUMNS].concat());
    for OrphanedVolume { volume, app_name } in volumes {
        let id = volume.id.as_ref().map(ToString::to_string).unwrap_or_default();
        table.row([app_name, id].into_iter().chain(removed_row(&volume)));
    }
    context.print(&table.render())
}

fn removed_row(volume: &Volume) -> [String; 5] {
    [
        volume.job_type.clone(),
        volume.path.clone(),
        size(volume),
        volume.host_id.as_ref().map(ToString::to_string).unwrap_or_default(),
        volume
            .kept_until
            .map(|until| until.0.format("%Y-%m-%d %H:%M UTC").to_string())
            .unwrap_or_default(),
    ]
}
