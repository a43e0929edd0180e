//! Removes volumes by name. No new job gets a removed volume, and for some days it can be restored with its
//! data. Then the scheduler destroys it. `updated_at` is not changed, because the next job gets the
//! volume that was used last.

use axum::extract::Path;
use controller_api::{EventType, Volume};
use kit_http::{Json, Query};
use kit_ids::AppId;

use crate::error::{Error, Result};
use crate::state::Controller;
use crate::store;
use crate::store::change::{Change, Op};
use crate::store::volumes::Name;

/// `DELETE /apps/A/volumes?type=T&path=P`: returns the removed volumes, which may be none.
pub(crate) async fn remove(
    controller: Controller,
    Path(app): Path<String>,
    Query(name): Query<Name>,
) -> Result<Json<Vec<Volume>>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = store::apps::find_id(change.tx(), &app).await?;
    crate::protection::data::check_volume_removal(change.tx(), &app, &name.job_type, &name.path)
        .await?;
    crate::audit::note("volume", format!("{}:{}", name.job_type, name.path));
    let removed = store::volumes::remove(&change, &app, &name).await?;
    announce(change, &app, removed).await
}

/// `POST /apps/A/volumes/restore?type=T&path=P`: restores the volumes last removed under that name.
pub(crate) async fn restore(
    controller: Controller,
    Path(app): Path<String>,
    Query(name): Query<Name>,
) -> Result<Json<Vec<Volume>>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = store::apps::find_id(change.tx(), &app).await?;
    crate::audit::note("volume", format!("{}:{}", name.job_type, name.path));
    let restored = store::volumes::restore(&change, &app, &name).await?;
    if restored.is_empty() {
        let Name { job_type, path } = name;
        let text = format!("{job_type} has no removed volume {path} to restore");
        return Err(Error::invalid(text));
    }
    announce(change, &app, restored).await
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
