//! Keeps shared volumes while releases mount them: it guards their removal, and their owner's deletion.

use std::collections::BTreeMap;

use controller_api::{App, EventType, SavedVolume, Volume, VolumeReq};
use kit_http::ApiError;
use kit_ids::AppId;
use kit_pg::GenericClient;

use crate::error::{Error, Result};
use crate::store;
use crate::store::change::{Change, Op};
use crate::store::volumes::Name;

/// A request for a volume in a release that is in use.
struct Mount {
    app: AppId,
    process_type: String,
    request: VolumeReq,
}

impl Mount {
    fn owner(&self) -> &str {
        self.request.owner(&self.app)
    }

    fn is_of(&self, volume: &Volume) -> bool {
        self.request.find_shared(&self.app, &self.process_type, [volume]).is_some()
    }

    /// The error for an action that has to wait until this mount is removed.
    async fn refuse<T>(&self, db: &impl GenericClient, action: &str) -> Result<T> {
        let app = store::apps::find(db, self.app.as_str()).await?.name;
        let at = format!("{}:{}", self.process_type, self.request.path);
        let text = format!(
            "cannot {action}: {app} mounts the shared volume {} at {at}. Unmount it first: \
             `flynn -a {app} volume remove {at}`",
            self.request.name
        );
        Err(ApiError::conflict(text).into())
    }
}

/// The mounts of an app and of the members of its group.
async fn mounts_near(db: &impl GenericClient, app: &AppId) -> Result<Vec<Mount>> {
    let mut mounts = Vec::new();
    for app in store::volumes::shared::peers(db, app).await? {
        for release in store::volumes::shared::releases_in_use(db, &app).await? {
            for (process_type, process) in release.processes {
                mounts.extend(process.volumes.into_iter().map(|request| Mount {
                    app: app.clone(),
                    process_type: process_type.clone(),
                    request,
                }));
            }
        }
    }
    Ok(mounts)
}

/// Removes a shared volume that nothing mounts. It can be restored for some days. Returns it, if it exists.
pub(crate) async fn remove(
    change: &mut Change<'_>,
    owner: &App,
    name: &str,
) -> Result<Vec<Volume>> {
    let id = store::apps::id(owner)?;
    refuse_mounted(change, owner, name).await?;
    let name = Name { name: name.to_owned(), ..Name::default() };
    let removed = store::volumes::remove(change, &id, &name).await?;
    for volume in &removed {
        let volume_id = volume.id.as_ref().ok_or(Error::NotFound)?;
        change.announce(Some(&id), EventType::Volume, volume_id, Op::Other, volume)?;
    }
    Ok(removed)
}

/// Refuses to remove the shared volume with this name while a release mounts it.
pub(super) async fn refuse_mounted(change: &Change<'_>, owner: &App, name: &str) -> Result<()> {
    let id = store::apps::id(owner)?;
    store::apps::lock(change, &id).await?;
    let volumes = store::volumes::shared_of(change.tx(), std::slice::from_ref(&id)).await?;
    let Some(volume) = volumes.iter().find(|it| it.name == name) else { return Ok(()) };
    let mounts = mounts_near(change.tx(), &id).await?;
    let Some(mut mount) = mounts.into_iter().find(|mount| mount.is_of(volume)) else {
        return Ok(());
    };
    name.clone_into(&mut mount.request.name);
    mount.refuse(change.tx(), &format!("remove the volume {name}")).await
}

/// Refuses `action` if the app mounts another app's volume, or another app mounts one of its volumes.
pub(crate) async fn check_leave(db: &impl GenericClient, app: &App, action: &str) -> Result<()> {
    let id = store::apps::id(app)?;
    let crosses = |mount: &&Mount| (mount.app == id) != (mount.owner() == id.as_str());
    match mounts_near(db, &id).await?.iter().find(crosses) {
        Some(mount) => mount.refuse(db, action).await,
        None => Ok(()),
    }
}

/// Refuses to delete an app whose volume another app mounts, unless that is deleted `with` it.
pub(crate) async fn check_deletion(
    db: &impl GenericClient,
    app: &App,
    with: &[AppId],
) -> Result<()> {
    let id = store::apps::id(app)?;
    let depends =
        |it: &&Mount| it.owner() == id.as_str() && it.app != id && !with.contains(&it.app);
    match mounts_near(db, &id).await?.iter().find(depends) {
        Some(mount) => mount.refuse(db, &format!("delete {}", app.name)).await,
        None => Ok(()),
    }
}

/// Marks the volumes of a backup that a restore must put on one host: the shared volumes of a group, and the other
/// volumes of the process types that mount them. Shared volumes get the tags of those types.
pub(crate) async fn mark_for_restore(
    db: &impl GenericClient,
    list: &mut [SavedVolume],
) -> Result<()> {
    let owners =
        list.iter().filter(|it| it.volume.is_shared()).filter_map(|it| it.volume.app.clone());
    let mut groups = BTreeMap::new();
    for owner in owners.collect::<Vec<_>>() {
        let peers = store::volumes::shared::peers(db, &owner).await?;
        groups.extend(peers.first().cloned().map(|first| (first, peers)));
    }
    for (first, peers) in groups {
        let of_peers =
            |it: &&mut SavedVolume| it.volume.app.as_ref().is_some_and(|app| peers.contains(app));
        let mut members: Vec<&mut SavedVolume> = list.iter_mut().filter(of_peers).collect();
        for mount in mounts_near(db, &first).await? {
            let Some(shared) = members.iter_mut().find(|it| mount.is_of(&it.volume)) else {
                continue;
            };
            let app = store::apps::find(db, mount.app.as_str()).await?;
            let (mut wanted, _) = store::desired::of_app(db, &app).await?;
            shared.tags.extend(wanted.tags.remove(&mount.process_type).unwrap_or_default());
            for saved in &mut members {
                if saved.volume.app == app.id && saved.volume.job_type == mount.process_type {
                    saved.shared_in = first.to_string();
                }
            }
        }
        for saved in members.into_iter().filter(|it| it.volume.is_shared()) {
            saved.shared_in = first.to_string();
        }
    }
    Ok(())
}
