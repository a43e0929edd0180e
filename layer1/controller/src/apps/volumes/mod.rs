//! Records of volumes: the scheduler writes those of single jobs, `claim` those of shared volumes, and users decommission them.

pub(crate) mod claim;
pub(crate) mod declared;
pub(crate) mod files;
mod inventory;
pub(crate) mod moves;
mod removal;
pub(crate) mod requests;
mod returning;
pub(crate) mod second_job;
pub(crate) mod sharing;
pub(crate) mod size;

use axum::extract::Path;
use controller_api::{EventType, Volume, VolumeState, VolumeType};
use kit_http::Json;
use kit_ids::VolumeId;
use serde_json::Value;

use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::request::check;
use crate::state::Controller;
use crate::store;
use crate::store::change::{Change, Op};

pub(crate) use inventory::check_kept_volumes;
pub(crate) use removal::{adopt, adopt_all, check_rollback, list_orphaned, remove, restore};
pub(crate) use returning::request as request_returning;

/// `GET /volumes`
pub(crate) async fn list(controller: Controller, caller: Caller) -> Result<Json<Vec<Volume>>> {
    let client = controller.client().await?;
    let apps = caller.visible(&client).await?.ids();
    store::volumes::list(&client, apps.as_deref()).await.map(Json)
}

/// `GET /apps/A/volumes`
pub(crate) async fn list_of_app(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<Vec<Volume>>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    store::volumes::of_app(&client, &app).await.map(Json)
}

/// `GET /apps/A/volumes/:id`
pub(crate) async fn get(
    controller: Controller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<Volume>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let id: VolumeId = id.parse().map_err(|_| Error::NotFound)?;
    store::volumes::find_of(&client, app.as_str(), &id).await.map(Json)
}

/// `PUT /volumes/:id`: the id is the one in the body. Returns the body with both times.
pub(crate) async fn put(controller: Controller, Json(body): Json<Value>) -> Result<Json<Volume>> {
    let body = check::object(body)?;
    check::always_one_of(&body, "type", &check::names(VolumeType::ALL, VolumeType::as_str))?;
    check::always_one_of(&body, "state", &check::names(VolumeState::ALL, VolumeState::as_str))?;
    let volume: Volume = check::read(body)?;
    let id = volume.id.clone().ok_or_else(|| Error::field("id", "must be a UUID"))?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    if volume.state == Some(VolumeState::Destroyed) {
        crate::apps::protection::data::check_volume_unused(change.tx(), &id).await?;
    }
    let volume = store::volumes::upsert(&change, volume, &id).await?;
    change.announce(volume.app.as_ref(), EventType::Volume, &id, Op::Other, &volume)?;
    change.commit().await?;
    Ok(Json(volume))
}

/// `PUT /apps/A/volumes/:id/decommission`: no new job gets the volume.
pub(crate) async fn decommission(
    controller: Controller,
    caller: Caller,
    Path((app, _)): Path<(String, String)>,
    Json(body): Json<Value>,
) -> Result<Json<Volume>> {
    let posted: Volume = check::read(check::object(body)?)?;
    let id = posted.id.clone().ok_or_else(|| Error::field("id", "must be a UUID"))?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let app = store::apps::find_id(change.tx(), &app).await?;
    // This protects only system apps, whose volumes are hidden from everybody else.
    if caller.is_cluster_admin() {
        crate::apps::protection::data::check_volume_unused(change.tx(), &id).await?;
    }
    crate::identity::audit::note("volume", &id);
    store::volumes::decommission(&change, &app, &id).await?;
    let stored = store::volumes::find_of(change.tx(), app.as_str(), &id).await?;
    change.announce(Some(&app), EventType::Volume, &id, Op::Other, &stored)?;
    change.commit().await?;
    let (updated_at, decommissioned_at) = (stored.updated_at, stored.decommissioned_at);
    Ok(Json(Volume { updated_at, decommissioned_at, ..posted }))
}
