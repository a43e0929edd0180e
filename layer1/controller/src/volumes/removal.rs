//! Volumes that people remove by name: no new job gets them, and for some days they can be had back with all that
//! is in them. Then the scheduler has them destroyed. `updated_at` stays as it is, because the next job gets the
//! volume that was used last.

use axum::extract::{Path, State};
use controller_api::{EventType, Volume};
use kit_http::{Json, Query};
use kit_ids::AppId;
use kit_pg::Row;
use serde::Deserialize;

use super::{COLUMNS, from_row};
use crate::apps;
use crate::change::{Change, Op};
use crate::error::{Error, Result};
use crate::state::Controller;

/// How long the data of a removed volume is kept.
const KEPT_DAYS: i32 = 7;

/// Names the volumes of an app: several jobs of a type have one each.
#[derive(Debug, Deserialize)]
pub(crate) struct Name {
    #[serde(rename = "type")]
    job_type: String,
    path: String,
}

/// `DELETE /apps/A/volumes?type=T&path=P`: answers with what was removed, which may be nothing.
pub(crate) async fn remove(
    State(controller): State<Controller>,
    Path(app): Path<String>,
    Query(name): Query<Name>,
) -> Result<Json<Vec<Volume>>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = apps::find_id(change.tx(), &app).await?;
    crate::protection::data::check_volume_removal(change.tx(), &app, &name.job_type, &name.path)
        .await?;
    let query = format!(
        "UPDATE volumes SET decommissioned_at = now(), \
           kept_until = now() + make_interval(days => $4) \
         WHERE app_id = $1::text::uuid AND job_type = $2 AND path = $3 AND NOT delete_on_stop \
           AND decommissioned_at IS NULL AND state <> 'destroyed' RETURNING {COLUMNS}"
    );
    let values: [&(dyn kit_pg::ToSql + Sync); 4] =
        [&app.as_str(), &name.job_type, &name.path, &KEPT_DAYS];
    let removed = change.tx().query(&query, &values).await?;
    announce(change, &app, &removed).await
}

/// `POST /apps/A/volumes/restore?type=T&path=P`: gives back what was removed last under that name.
pub(crate) async fn restore(
    State(controller): State<Controller>,
    Path(app): Path<String>,
    Query(name): Query<Name>,
) -> Result<Json<Vec<Volume>>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = apps::find_id(change.tx(), &app).await?;
    // Once the time is over the scheduler may be destroying them.
    let query = format!(
        "UPDATE volumes SET decommissioned_at = NULL, kept_until = NULL \
         WHERE app_id = $1::text::uuid AND job_type = $2 AND path = $3 AND state <> 'destroyed' \
           AND kept_until = (SELECT max(kept_until) FROM volumes WHERE app_id = $1::text::uuid \
             AND job_type = $2 AND path = $3 AND state <> 'destroyed' AND kept_until > now()) \
         RETURNING {COLUMNS}"
    );
    let values: [&(dyn kit_pg::ToSql + Sync); 3] = [&app.as_str(), &name.job_type, &name.path];
    let restored = change.tx().query(&query, &values).await?;
    if restored.is_empty() {
        let Name { job_type, path } = name;
        let text = format!("no removed volume {path} of {job_type} is kept");
        return Err(Error::invalid(text));
    }
    announce(change, &app, &restored).await
}

async fn announce(
    mut change: Change<'_>,
    app: &AppId,
    changed: &[Row],
) -> Result<Json<Vec<Volume>>> {
    let volumes = changed.iter().map(from_row).collect::<Result<Vec<_>, _>>()?;
    for volume in &volumes {
        let id = volume.id.as_ref().ok_or(Error::NotFound)?;
        change.announce(Some(app), EventType::Volume, id, Op::Other, volume)?;
    }
    change.commit().await?;
    Ok(Json(volumes))
}
