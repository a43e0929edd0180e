//! The health check and stop timeout of process types. They are part of the release, so a change creates and deploys
//! one.

use axum::extract::Path;
use controller_api::{
    App, Deployment, HealthCheck, ProcessCounts, ProcessSettings, ProcessType, Release, Role,
    SettingError, StopTimeout,
};
use kit_http::Json;
use kit_pg::GenericClient;
use serde_json::Value;

use crate::apps::releases::Author;
use crate::apps::{deployments, redact, releases};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::request::check;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// The members of a health check that a request may set.
const CHECK_FIELDS: [&str; 7] =
    ["type", "path", "host", "status", "match", "interval", "threshold"];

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
    let mut release = current(&client, &app).await?;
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
    Json(body): Json<Value>,
) -> Changed {
    let body = check::object(body)?;
    if let Some(field) = body.keys().find(|field| !CHECK_FIELDS.contains(&field.as_str())) {
        let known = CHECK_FIELDS.join(", ");
        return Err(Error::field(field, format!("is not supported: expected one of {known}")));
    }
    let check: HealthCheck = check::read(body)?;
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
    Json(body): Json<Value>,
) -> Changed {
    let body = check::object(body)?;
    check::required(&body, "stop_timeout")?;
    let timeout = check::read::<StopTimeout>(body)?.stop_timeout.duration();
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
    edit: impl FnOnce(&mut ProcessType) -> Result<(), SettingError>,
) -> Changed {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let id = store::apps::find_id(change.tx(), &app).await?;
    let app = store::apps::lock(&change, &id).await?;
    if app.is_system() {
        let text = format!("cannot change {name} of {}: it is part of the platform", app.name);
        return Err(Error::invalid(text));
    }
    check::fields::strategy(caller, app.strategy)?;
    store::deployments::refuse_concurrent(&change, &app).await?;
    let old = current(change.tx(), &app).await?;
    let mut new = old.clone();
    let process = new.processes.get_mut(&name).filter(|_| super::is_long_running(&name));
    let process = process.ok_or_else(|| super::unknown("process type", &name, &old))?;
    edit(process).map_err(|error| Error::invalid(format!("cannot change {name}: {error}")))?;
    if new == old {
        return Ok(Json(None));
    }
    let new = Release { id: None, app_id: Some(id.clone()), ..new };
    let new = releases::create_in(&mut change, caller, &id, new, author).await?;
    let deployment = deployments::start(&mut change, &app, &new, ProcessCounts::new()).await?;
    change.commit().await?;
    Ok(Json(Some(deployment)))
}

/// The app's current release, or an empty one.
async fn current(db: &impl GenericClient, app: &App) -> Result<Release> {
    match &app.release {
        Some(id) => store::releases::find_any(db, id.as_str()).await,
        None => Ok(Release::default()),
    }
}
