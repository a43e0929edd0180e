//! Removes volumes by name. No new job gets a removed volume, and for some days it can be restored with its
//! data. Then the scheduler destroys it. `updated_at` is not changed, because the next job gets the
//! volume that was used last. The volumes of a deleted app are kept in the same way, and another app can adopt them.

use axum::extract::Path;
use controller_api::{
    App, EventType, OrphanedVolume, Release, Role, Volume, VolumeReq, VolumeState,
};
use kit_http::{ApiError, Json, Query};
use kit_ids::{AppId, VolumeId};
use kit_pg::GenericClient;
use serde::Deserialize;

use super::inventory::Inventory;
use super::moves::sealed::unseal;
use crate::apps::release_lookup;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store::change::{Change, Op};
use crate::store::volumes::Name;
use crate::store::{self, rows};

/// `DELETE /apps/A/volumes?type=T&path=P`, or `?name=N`: returns the removed volumes, which may be none.
pub(crate) async fn remove(
    controller: Controller,
    Path(app): Path<String>,
    Query(name): Query<Name>,
) -> Result<Json<Vec<Volume>>> {
    name.check()?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    if !name.name.is_empty() {
        crate::identity::audit::note("volume", &name.name);
        let app = store::apps::find(change.tx(), &app).await?;
        let removed = super::sharing::remove(&mut change, &app, &name.name).await?;
        change.commit().await?;
        return Ok(Json(removed));
    }
    let owner = store::apps::find(change.tx(), &app).await?;
    let app = store::apps::id(&owner)?;
    super::sharing::refuse_mounted(&change, &owner, &name.to_string()).await?;
    crate::apps::protection::data::check_volume_removal(
        change.tx(),
        &app,
        &name.job_type,
        &name.path,
    )
    .await?;
    crate::identity::audit::note("volume", name.to_string());
    let removed = store::volumes::remove(&change, &app, &name).await?;
    announce(change, &app, removed).await
}

/// `POST /apps/A/volumes/restore?type=T&path=P`: restores the volumes last removed under that name.
pub(crate) async fn restore(
    controller: Controller,
    Path(app): Path<String>,
    Query(name): Query<Name>,
) -> Result<Json<Vec<Volume>>> {
    name.check()?;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = store::apps::find_id(change.tx(), &app).await?;
    crate::identity::audit::note("volume", name.to_string());
    refuse_taken_name(change.tx(), &app, &name.to_string()).await?;
    let mut restored = store::volumes::restore(&change, &app, &name).await?;
    if restored.is_empty() {
        let Name { job_type, path, name } = name;
        let text = if name.is_empty() {
            format!("{job_type} has no removed volume {path} to restore")
        } else {
            format!("the app has no removed volume {name} to restore")
        };
        return Err(Error::invalid(text));
    }
    unseal(&controller, &change, &mut restored).await?;
    store::volumes::shared::release_paths(&change, &app, &restored).await?;
    announce(change, &app, restored).await
}

/// Refuses a second shared volume with this name.
pub(super) async fn refuse_taken_name(
    db: &impl GenericClient,
    app: &AppId,
    name: &str,
) -> Result<()> {
    let shared = store::volumes::shared_of(db, std::slice::from_ref(app)).await?;
    if shared.iter().all(|volume| volume.name != name) {
        return Ok(());
    }
    let text =
        format!("the app already has a volume {name}: remove it first with `flynn volume remove`");
    Err(ApiError::conflict(text).into())
}

/// `GET /apps/A/volumes/orphaned`
pub(crate) async fn list_orphaned(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
) -> Result<Json<Vec<OrphanedVolume>>> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, &app).await?;
    orphaned(&client, &caller, &app).await.map(Json)
}

/// The volumes that the caller may give to the app. Roles on a deleted app end with it, so only its team's count.
async fn orphaned(
    db: &impl GenericClient,
    caller: &Caller,
    app: &App,
) -> Result<Vec<OrphanedVolume>> {
    let is_team_admin = caller.rights.role_on_team(app.team_name()) >= Some(Role::Admin);
    if app.is_system() || !(is_team_admin || caller.is_cluster_admin()) {
        return Ok(Vec::new());
    }
    store::volumes::orphaned(db, Some(app.team_name()).filter(|_| !caller.is_cluster_admin())).await
}

#[derive(Debug, Deserialize)]
pub(crate) struct Source {
    /// The name or ID of a deleted app, or the ID of a removed volume.
    from: String,
}

/// `POST /apps/A/volumes/adopt?from=APP&type=T&path=P`: takes over the volumes that a deleted app had last.
pub(crate) async fn adopt(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    Query(Source { from }): Query<Source>,
    Query(name): Query<Name>,
) -> Result<Json<Vec<Volume>>> {
    name.check()?;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let id = store::apps::find_id(change.tx(), &app).await?;
    let app = store::apps::lock(&change, &id).await?;
    let missing = || {
        Error::invalid(format!(
            "the deleted app {from} has no volume {name} that you can restore: this requires the role \
             admin on its team, and `flynn volume removed --deleted-apps` lists the volumes"
        ))
    };
    let is_wanted = |OrphanedVolume { volume, app_name }: &OrphanedVolume| {
        let ids = [rows::text_of(volume.app.as_ref()), rows::text_of(volume.id.as_ref())];
        (*app_name == from || ids.iter().flatten().any(|id| *id == from)) && name.matches(volume)
    };
    let found = orphaned(change.tx(), &caller, &app).await?.into_iter().find(is_wanted);
    // An ID also selects one of the app's own removed volumes, such as the source of a move.
    let own = store::volumes::of_app(change.tx(), &id).await?.into_iter().find(|it| {
        it.kept_until.is_some()
            && name.matches(it)
            && it.id.as_ref().is_some_and(|id| id.as_str() == from)
    });
    crate::identity::audit::add_apps(found.iter().flat_map(|it| &it.volume.app));
    let found = found.map(|it| it.volume).or(own).and_then(|it| it.id).ok_or_else(missing)?;
    refuse_taken_name(change.tx(), &id, &name.to_string()).await?;
    let types = std::slice::from_ref(&name.job_type);
    let own = store::volumes::of_types(change.tx(), &id, types).await?;
    if name.name.is_empty() && own.iter().any(|(_, own, _)| *own == name.path) {
        let text = format!(
            "{} already has a volume {name}: remove it first with `flynn volume remove`",
            app.name
        );
        return Err(ApiError::conflict(text).into());
    }
    crate::identity::audit::note("volume", name.to_string());
    crate::identity::audit::note("from", &from);
    let mut adopted = store::volumes::adopt(&change, &app, &found).await?;
    if adopted.is_empty() {
        return Err(missing());
    }
    if name.name.is_empty() {
        let siblings = store::volume_moves::restore_siblings(&change, &id, &adopted).await?;
        adopted.extend(siblings);
    }
    unseal(&controller, &change, &mut adopted).await?;
    store::volumes::shared::release_paths(&change, &id, &adopted).await?;
    announce(change, &id, adopted).await
}

/// Gives an app those of these volumes that a deleted app still has, and returns them.
pub(crate) async fn adopt_all(
    controller: &Controller,
    change: &mut Change<'_>,
    (from, app): (&AppId, &App),
    ids: &[VolumeId],
) -> Result<Vec<VolumeId>> {
    let mut adopted = Vec::new();
    for volume in store::volumes::of_app(change.tx(), from).await? {
        if let Some(id) = volume.id.filter(|id| ids.contains(id)) {
            adopted.extend(store::volumes::adopt(change, app, &id).await?);
        }
    }
    unseal(controller, change, &mut adopted).await?;
    for volume in &adopted {
        let id = volume.id.as_ref().ok_or(Error::NotFound)?;
        change.announce(app.id.as_ref(), EventType::Volume, id, Op::Other, volume)?;
    }
    Ok(adopted.into_iter().filter_map(|volume| volume.id).collect())
}

/// Refuses an earlier release's mounts of volumes that were removed and can be restored. Its jobs would get empty
/// volumes, which would then prevent the restore. Each request comes with its process type.
pub(super) async fn refuse_removed(
    db: &impl GenericClient,
    app: &AppId,
    requests: &[(&str, &VolumeReq)],
) -> Result<()> {
    let inventory = Inventory::read(db, app).await?;
    let current = store::apps::find(db, app.as_str()).await?;
    let current = release_lookup::current_or_empty(db, &current).await?;
    for &(kind, request) in requests {
        // The current release may have requested a new volume on purpose, which no job has needed yet.
        let exists = current.processes.get(kind).is_some_and(|it| it.volumes.contains(request))
            || inventory.find(kind, request).is_some()
            || inventory.own_at(kind, &request.path).next().is_some();
        let owner = inventory.peers.iter().find(|it| it.as_str() == request.owner(app));
        let Some(owner) = owner.filter(|_| !exists && !request.delete_on_stop) else { continue };
        let mut kept = store::volumes::of_app(db, owner).await?;
        kept.retain(|it| {
            it.kept_until.is_some_and(|until| until.0 > chrono::Utc::now())
                && it.state != Some(VolumeState::Destroyed)
        });
        if let Some(volume) = kept.iter().find(|volume| request.refers_to(kind, volume)) {
            let (owner, label) =
                (store::apps::find(db, owner.as_str()).await?.name, volume.label());
            return Err(Error::invalid(format!(
                "the earlier release mounts the volume {label}, which was removed: restore it first with \
                 `flynn -a {owner} volume restore {label}`"
            )));
        }
    }
    Ok(())
}

/// [`refuse_removed`] for all mounts of a release that a rollback returns to.
pub(crate) async fn check_rollback(
    db: &impl GenericClient,
    app: &AppId,
    release: &Release,
) -> Result<()> {
    let mut requests = Vec::new();
    for (kind, process) in &release.processes {
        requests.extend(process.volumes.iter().map(|request| (kind.as_str(), request)));
    }
    if requests.is_empty() { Ok(()) } else { refuse_removed(db, app, &requests).await }
}

async fn announce(
    mut change: Change<'_>,
    app: &AppId,
    volumes: Vec<Volume>,
) -> Result<Json<Vec<Volume>>> {
    for volume in &volumes {
        let id = volume.id.as_ref().ok_or(Error::NotFound)?;
        change.announce(Some(app), EventType::Volume, id, Op::Other, volume)?;
    }
    change.commit().await?;
    Ok(Json(volumes))
}
