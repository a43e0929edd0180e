//! Turns an app's router lines on and off. Routers receive the setting with each HTTP route.

use axum::extract::Path;
use controller_api::RouterLog;
use kit_http::{Json, Query};
use kit_ids::AppId;

use super::routers::{self, Wait};
use crate::error::Result;
use crate::identity::audit;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// `GET /apps/A/log/router`
pub(crate) async fn get(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<RouterLog>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let enabled = store::logs::has_router_log(&client, &app).await?;
    Ok(Json(RouterLog { enabled, unconfirmed: Vec::new() }))
}

/// `PUT /apps/A/log/router`: responds when the routers have applied the change, or the wait is over.
pub(crate) async fn put(
    controller: Controller,
    Path(app): Path<String>,
    Query(wait): Query<Wait>,
    JsonBody(RouterLog { enabled, .. }): JsonBody<RouterLog>,
) -> Result<Json<RouterLog>> {
    let app = store::apps::find_id(&controller.client().await?, &app).await?;
    let timeout = wait.timeout()?;
    save(&controller, &app, enabled).await?;
    // The change is stored, so this is not an error of the request.
    let unconfirmed = routers::wait(&controller, &app, timeout)
        .await
        .unwrap_or_else(|error| vec![format!("cannot check the routers: {}", error.message())]);
    Ok(Json(RouterLog { enabled, unconfirmed }))
}

async fn save(controller: &Controller, app: &AppId, enabled: bool) -> Result<()> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    // A route that is added at the same time is either announced here, or sees the new state.
    store::routes::lock(&change).await?;
    store::logs::set_router_log(&change, app, enabled).await?;
    store::routes::announce_app(&mut change, app).await?;
    audit::note("enabled", enabled);
    change.commit().await?;
    Ok(())
}
