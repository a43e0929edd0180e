//! The volumes in an app's archive: their list, and one gzip-compressed tar archive for each.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};

use controller_api::{App, SavedVolume, Volume};
use flate2::read::MultiGzDecoder;
use futures_util::StreamExt as _;
use host_api::{CopyPart, VOLUME_IDLE_TIMEOUT, VolumeSet, WarningReader};

use super::Parts;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

/// Adds the volumes of an app, or of the apps of one group, and prints their warnings. Those on one host show the same
/// instant. Returns a message for each one that cannot be read, or that changed meanwhile.
pub(crate) async fn export(
    controller: &Controller,
    apps: &mut [(&App, &mut Parts)],
    quiet: bool,
    context: &mut Context<'_>,
) -> Result<Vec<String>> {
    let (mut lists, mut by_host) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for (owner, (app, _)) in apps.iter().enumerate() {
        let volumes = list(controller, app).await?;
        for (at, saved) in volumes.iter().enumerate() {
            let member = (owner, at, saved.id().to_owned());
            by_host.entry(saved.volume.host_id.clone()).or_default().push(member);
        }
        lists.push(volumes);
    }
    let mut failures = Vec::new();
    for members in by_host.into_values() {
        let mut set = VolumeSet::new(members.iter().map(|(_, _, id)| id.clone()).collect());
        for (owner, at, id) in members.clone() {
            let (saved, parts) = (&mut lists[owner][at], &mut *apps[owner].1);
            match download(controller, saved, &set.part(&id), parts).await {
                Ok(trailer) => saved.read_trailer(trailer),
                Err(error) => saved.error = Some(error.description()),
            }
            context.warn(saved.describe_warnings())?;
            match &saved.error {
                Some(error) => {
                    set.note_failure(&id);
                    failures.push(format!("{saved} is not in the export: {error}"));
                }
                None => drop(parts.add(&saved.entry())),
            }
            failures
                .extend(saved.inconsistency().map(|text| format!("{text}; it is in the export")));
        }
        let volumes = members.iter().map(|(owner, at, _)| &lists[*owner][*at]);
        if let Some(text) = SavedVolume::describe_snapshot(volumes).filter(|_| !quiet) {
            context.stderr(text)?;
        }
    }
    for ((_, parts), list) in apps.iter_mut().zip(lists).filter(|(_, list)| !list.is_empty()) {
        parts.add_json(SavedVolume::LIST, &list)?;
    }
    Ok(failures)
}

/// The app's volumes that belong in an export.
async fn list(controller: &Controller, app: &App) -> Result<Vec<SavedVolume>> {
    let volumes = controller.persistent_volumes(&app.name).await?;
    // An import puts them on one host, because a process type may have both kinds.
    let shared_in = if volumes.iter().any(Volume::is_shared) { app.name.as_str() } else { "" };
    let (app_name, shared_in) = (app.name.clone(), shared_in.to_owned());
    let common = SavedVolume { app_name, shared_in, ..Default::default() };
    Ok(volumes.into_iter().map(|volume| SavedVolume { volume, ..common.clone() }).collect())
}

/// Returns the end of the archive, which has its warnings.
async fn download(
    controller: &Controller,
    saved: &SavedVolume,
    part: &CopyPart,
    parts: &Parts,
) -> Result<WarningReader> {
    let response = controller.download_volume_part(&saved.app_name, saved.id(), part).await?;
    let mut chunks = std::pin::pin!(response.into_stream(Some(VOLUME_IDLE_TIMEOUT)));
    let target = parts.path(&saved.entry());
    let failed = || Error::io(format!("cannot write {}", target.display()));
    let mut file = File::create(&target).map_err(failed())?;
    let mut warnings = WarningReader::default();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(Error::about("the transfer was aborted, see the host's log"))?;
        warnings.push(&chunk);
        file.write_all(&chunk).map_err(failed())?;
    }
    // A proxy may end an aborted response without an error, so verify gzip's checksum.
    let verified = File::open(&target)
        .and_then(|file| io::copy(&mut MultiGzDecoder::new(file), &mut io::sink()));
    verified.map(|_| warnings).map_err(Error::io("the downloaded archive is truncated or corrupt"))
}
