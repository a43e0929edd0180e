//! The volumes in an app's archive: their list, and one gzip-compressed tar archive for each.

use std::collections::BTreeMap;
use std::io::Write as _;

use controller_api::{App, SavedVolume, Volume, VolumeState};
use futures_util::StreamExt as _;
use host_api::VOLUME_IDLE_TIMEOUT;
use kit_ids::{HostId, ReleaseId};

use super::Parts;
use crate::connection::{Controller, Path};
use crate::context::Context;
use crate::error::{Error, Result};

const OLD_CLUSTER: &str =
    "this cluster's version cannot transfer the files of volumes: run `flynn-host update`";

/// Adds the app's volumes. Returns a message for each one that could not be read.
pub(in crate::commands) async fn export(
    controller: &Controller,
    app: &App,
    parts: &mut Parts,
) -> Result<Vec<String>> {
    let listed = persistent(controller, &app.name).await?;
    let is_supported = listed.is_some();
    let volumes = match listed {
        Some(volumes) => volumes,
        None if app.is_system() => Vec::new(),
        None => {
            let all = controller.find(Path::of(&["apps", &app.name, "volumes"])).await?;
            let mut all: Vec<Volume> = all.unwrap_or_default();
            all.retain(|it| !it.delete_on_stop && it.decommissioned_at.is_none());
            all.retain(|it| it.state != Some(VolumeState::Destroyed));
            all
        }
    };
    let (mut list, mut failures) = (Vec::new(), Vec::new());
    for volume in volumes {
        let mut saved = SavedVolume { volume, app_name: app.name.clone(), ..Default::default() };
        saved.error = if is_supported {
            let failure = download(controller, &saved, parts).await.err();
            failure.map(|failure| kit_diagnostics::with_causes(&failure))
        } else {
            Some(OLD_CLUSTER.to_owned())
        };
        match &saved.error {
            Some(error) => failures.push(format!("{saved} is not in the export: {error}")),
            None => drop(parts.add(&saved.entry())),
        }
        list.push(saved);
    }
    if !list.is_empty() {
        parts.add_json(SavedVolume::LIST, &list)?;
    }
    Ok(failures)
}

/// None if the controller is too old.
async fn persistent(controller: &Controller, app: &str) -> Result<Option<Vec<Volume>>> {
    controller.find(Path::of(&["apps", app, "volumes", "persistent"])).await
}

async fn download(controller: &Controller, saved: &SavedVolume, parts: &Parts) -> Result<()> {
    let path = Path::of(&["apps", &saved.app_name, "volumes", saved.id(), "files"]);
    let response = controller.raw(path).await?;
    let mut chunks = std::pin::pin!(response.into_stream(Some(VOLUME_IDLE_TIMEOUT)));
    let target = parts.path(&saved.entry());
    let failed = || Error::io(format!("cannot write {}", target.display()));
    let mut file = std::fs::File::create(&target).map_err(failed())?;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(Error::about("the transfer was aborted, see the host's log"))?;
        file.write_all(&chunk).map_err(failed())?;
    }
    Ok(())
}

/// Creates the archive's volumes for an app that has no jobs yet.
pub(in crate::commands) async fn import(
    controller: &Controller,
    (app, release): (&str, &ReleaseId),
    parts: &Parts,
    context: &mut Context<'_>,
) -> Result<()> {
    let list: Vec<SavedVolume> = parts.json(SavedVolume::LIST)?.unwrap_or_default();
    let mut hosts = BTreeMap::<_, HostId>::new();
    for saved in &list {
        let (volume, entry) = (&saved.volume, saved.entry());
        let skip = "to import the app with empty volumes, use --no-volumes";
        if let Some(error) = &saved.error {
            return Err(Error::msg(format!("{saved} is not in the export ({error}); {skip}")));
        }
        if persistent(controller, app).await?.is_none() {
            return Err(Error::msg(format!("{OLD_CLUSTER}; {skip}")));
        }
        let file = tokio::fs::File::open(parts.path(&entry)).await;
        let file = file.map_err(Error::io(format!("cannot read {entry} in the archive")))?;
        let mut path = Path::of(&["apps", app, "volumes"])
            .with("release", release.as_str())
            .with("type", &volume.job_type)
            .with("path", &volume.path)
            .with("size", &volume.size.to_string());
        if let Some(host) = hosts.get(&saved.group()) {
            path = path.with("host", host.as_str());
        }
        let created = controller.upload::<Volume>(path, file).await;
        let created = created.map_err(Error::about(format!("cannot import {saved}")))?;
        hosts.extend(created.host_id.map(|host| (saved.group(), host)));
        context.stderr(format!("Imported volume {}:{}", volume.job_type, volume.path))?;
    }
    Ok(())
}
