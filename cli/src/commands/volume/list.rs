//! Lists an app's current and removed volumes.

use controller_api::{Job, OrphanedVolume, Release, Volume, VolumeName as Name, VolumeState};
use kit_terminal::Table;
use kit_units::format_size;

use super::existing;
use crate::connection::Controller;
use crate::context::Context;
use crate::deploy;
use crate::error::Result;
use crate::render::time;

/// Fills empty cells, because scripts count columns.
const NONE: &str = "-";
const REMOVED_COLUMNS: [&str; 5] = ["TYPE", "PATH", "SIZE", "HOST", "KEPT UNTIL"];

/// Lists the existing volumes, then those that the release declares but no job has created yet.
pub(super) async fn current(json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let release = deploy::current(&controller, &app).await?.unwrap_or_default();
    let mut volumes = existing(&controller, &app).await?;
    volumes.retain(|volume| volume.decommissioned_at.is_none());
    let (shared, mut volumes): (Vec<_>, Vec<_>) = volumes.into_iter().partition(Volume::is_shared);
    let declared = requested(&release).filter(|wanted| {
        let is_same =
            |known: &Volume| known.job_type == wanted.job_type && known.path == wanted.path;
        !volumes.iter().chain(&shared).any(is_same)
    });
    let unused = volumes
        .iter()
        .chain(shared.iter().filter(|volume| {
            has_default_name(volume)
                && release.shared_volumes().all(|(_, request)| request.name != volume.name)
        }))
        .map(|volume| Name { process_type: volume.job_type.clone(), path: volume.path.clone() })
        .find(|name| !name.is_in(&release));
    volumes.extend(declared.collect::<Vec<_>>());
    let mounts = shared_mounts(&controller, &release, &shared).await;
    let mut rows: Vec<_> = volumes.into_iter().map(|volume| (volume, NONE.to_owned())).collect();
    let has_names = !mounts.is_empty();
    rows.extend(mounts);
    if json {
        return context.json(&Vec::from_iter(rows.into_iter().map(|(volume, _)| volume)));
    }
    let jobs = controller.jobs(&app).await?;
    let header = ["ID", "TYPE", "PATH", "SIZE", "HOST", "IN USE BY", "SHARED AS"];
    let mut table = Table::with_header(&header[..header.len() - usize::from(!has_names)]);
    for (volume, name) in rows {
        table.row(row(&volume, &jobs, context).into_iter().chain(has_names.then_some(name)));
    }
    context.table(&table)?;
    match unused {
        Some(name) => context.stderr(format!(
            "The current release does not use {name}. To use it again: flynn -a {app} volume add {name}"
        )),
        None => Ok(()),
    }
}

/// Each mount of a shared volume with its description, and then the app's shared volumes that it does not mount.
async fn shared_mounts(
    controller: &Controller,
    release: &Release,
    own: &[Volume],
) -> Vec<(Volume, String)> {
    let mut rows: Vec<(Volume, String)> = Vec::new();
    for (process_type, process) in &release.processes {
        for request in &process.volumes {
            let (mut owner, mut theirs) = (String::new(), Vec::new());
            // The caller may have no role on the owner.
            if !request.app.is_empty() {
                let name = controller.app(&request.app).await.map(|app| app.name);
                owner = format!("{}/", name.unwrap_or_else(|_| request.app.clone()));
                theirs = controller.app_volumes(&request.app).await.unwrap_or_default();
            }
            let known = own.iter().chain(&theirs);
            let found = release
                .app_id
                .as_ref()
                .and_then(|app| request.find_shared(app, process_type, known));
            if found.is_none() && !request.is_shared() {
                continue;
            }
            let volume = found.cloned().unwrap_or_else(|| Volume {
                name: request.name.clone(),
                size: request.size,
                state: Some(VolumeState::Pending),
                ..Volume::default()
            });
            let name =
                format!("{owner}{}{}", volume.name, if request.read_only { ":ro" } else { "" });
            rows.push((
                Volume { job_type: process_type.clone(), path: request.path.clone(), ..volume },
                name,
            ));
        }
    }
    for volume in own {
        if rows.iter().all(|(mounted, _)| mounted.id != volume.id) {
            let unmounted =
                Volume { job_type: String::new(), path: String::new(), ..volume.clone() };
            rows.push((unmounted, volume.name.clone()));
        }
    }
    rows
}

fn row(volume: &Volume, jobs: &[Job], context: &Context<'_>) -> [String; 6] {
    let holders = jobs.iter().filter(|job| {
        job.state.is_some_and(|state| state.is_active())
            && volume.id.as_ref().is_some_and(|id| job.volumes.contains(id))
            && (volume.name.is_empty() || job.process_type == volume.job_type)
    });
    let holders = holders.filter_map(|job| {
        let id = job.id.as_ref()?.as_str();
        Some(if context.is_terminal() && !job.name.is_empty() { &job.name } else { id })
    });
    [
        or_none(volume.id.as_ref().map_or("", |id| context.id(id.as_str()))),
        or_none(&volume.job_type),
        or_none(&volume.path),
        size(volume),
        or_none(volume.host_id.as_ref().map_or("", |id| id.as_str())),
        or_none(&Vec::from_iter(holders).join(",")),
    ]
}

fn has_default_name(volume: &Volume) -> bool {
    Name::split(&volume.name).is_some_and(|name| name.is_of(volume))
}

fn or_none(text: &str) -> String {
    if text.is_empty() { NONE } else { text }.to_owned()
}

fn size(volume: &Volume) -> String {
    if volume.size > 0 { format_size(volume.size) } else { NONE.to_owned() }
}

/// The volumes that a release declares for single jobs.
fn requested(release: &Release) -> impl Iterator<Item = Volume> {
    release.processes.iter().flat_map(|(process_type, process)| {
        let kept = process.volumes.iter().filter(|it| !it.delete_on_stop && !it.is_shared());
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
    context.list(json, &volumes, REMOVED_COLUMNS, removed_row)
}

/// The volumes of deleted apps whose data still exists.
pub(super) async fn orphaned(json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let volumes = controller.orphaned_volumes(&app).await?;
    if json {
        return context.json(&volumes);
    }
    let mut table = Table::with_header(&[&["APP", "ID"][..], &REMOVED_COLUMNS].concat());
    for OrphanedVolume { volume, app_name } in volumes {
        let id = volume.id.as_ref().map(ToString::to_string).unwrap_or_default();
        table.row([app_name, id].into_iter().chain(removed_row(&volume)));
    }
    context.table(&table)
}

fn removed_row(volume: &Volume) -> [String; 5] {
    // A volume with a name of its own is restored by that name.
    let is_named = !volume.name.is_empty() && !has_default_name(volume);
    [
        if is_named { "(shared)".to_owned() } else { volume.job_type.clone() },
        if is_named { volume.name.clone() } else { volume.path.clone() },
        size(volume),
        volume.host_id.as_ref().map(ToString::to_string).unwrap_or_default(),
        volume.kept_until.map(time).unwrap_or_default(),
    ]
}
