//! The health check and stop timeout of process types. They are part of the release, so a change creates and deploys
//! one.

use axum::extract::Path;
use controller_api::{
    Deployment, HealthCheck, NewHealthCheck, ProcessSettings, ProcessType, Role, SettingError,
    StopTimeout,
};
use kit_http::Json;

use crate::apps::releases::Author;
use crate::apps::releases::edit::Edit;
use crate::apps::{redact, releases};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// `null` if nothing changes.
type Changed = Result<Json<Option<Deployment>>>;

/// `GET /apps/A/processes`
pub(crate) async fn list(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
) -> Result<Json<Vec<ProcessSettings>>> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, &app).await?;
    let mut release = releases::current_or_empty(&client, &app).await?;
    if !caller.can(&app, Role::Deployer) {
        redact::release(&mut release);
    }
    let types = release.processes.iter().filter(|(name, _)| super::is_long_running(name));
    let settings = types.map(|(name, process)| ProcessSettings {
        process_type: name.clone(),
        check: process.check().cloned(),
        stop_timeout: process.effective_stop_timeout().into(),
    });
    Ok(Json(settings.collect()))
}

/// `PUT /apps/A/processes/:type/check`
pub(crate) async fn put_check(
    controller: Controller,
    caller: Caller,
    Path(path): Path<(String, String)>,
    author: Author,
    JsonBody(check): JsonBody<NewHealthCheck>,
) -> Changed {
    let check = HealthCheck::from(check);
    change(&controller, &caller, path, &author, |process| process.set_check(Some(check))).await
}

/// `DELETE /apps/A/processes/:type/check`
pub(crate) async fn delete_check(
    controller: Controller,
    caller: Caller,
    Path(path): Path<(String, String)>,
    author: Author,
) -> Changed {
    change(&controller, &caller, path, &author, |process| process.set_check(None)).await
}

/// `PUT /apps/A/processes/:type/stop-timeout`
pub(crate) async fn put_stop_timeout(
    controller: Controller,
    caller: Caller,
    Path(path): Path<(String, String)>,
    author: Author,
    JsonBody(StopTimeout { stop_timeout }): JsonBody<StopTimeout>,
) -> Changed {
    let timeout = stop_timeout.duration();
    change(&controller, &caller, path, &author, |process| process.set_stop_timeout(Some(timeout)))
        .await
}

/// `DELETE /apps/A/processes/:type/stop-timeout`
pub(crate) async fn delete_stop_timeout(
    controller: Controller,
    caller: Caller,
    Path(path): Path<(String, String)>,
    author: Author,
) -> Changed {
    change(&controller, &caller, path, &author, |process| process.set_stop_timeout(None)).await
}

async fn change(
    controller: &Controller,
    caller: &Caller,
    (app, name): (String, String),
    author: &Author,
    set: impl FnOnce(&mut ProcessType) -> Result<(), SettingError>,
) -> Changed {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let id = store::apps::find_id(change.tx(), &app).await?;
    let mut edit = Edit::begin(&change, &id).await?;
    if edit.app.is_system() {
        let text = format!("cannot change {name} of {}: it is part of the platform", edit.app.name);
        return Err(Error::invalid(text));
    }
    let process = edit.release.processes.get_mut(&name).filter(|_| super::is_long_running(&name));
    let process = process.ok_or_else(|| super::unknown("process type", &name, &edit.base))?;
    set(process).map_err(|error| Error::invalid(format!("cannot change {name}: {error}")))?;
    if !edit.is_changed() {
        return Ok(Json(None));
    }
    let edited = edit.deploy(&mut change, caller, author).await?;
    change.commit().await?;
    Ok(Json(Some(edited.deployment)))
}
