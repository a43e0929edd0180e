//! The health check and stop timeout of process types, and what they override of the image. They are part of the
//! release, so a change creates and deploys one.

use axum::extract::Path;
use controller_api::{
    App, Deployment, HealthCheck, Nanoseconds, NewHealthCheck, ProcessSettings, ProcessType, Role,
    RunSettings, RunSettingsChange, SettingError, StopTimeout,
};
use kit_http::Json;

use crate::apps::process_types;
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
pub(super) type Changed = Result<Json<Option<Deployment>>>;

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
    let types = release.processes.iter().filter(|(name, _)| process_types::is_long_running(name));
    let settings = types.map(|(name, process)| ProcessSettings {
        process_type: name.clone(),
        check: process.check().cloned(),
        restart_after: release.restart_after(name).unwrap_or_default().into(),
        stop_timeout: process.effective_stop_timeout().into(),
        run: Some(release.run_settings(name)).filter(|run| *run != RunSettings::default()),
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
    let (restart_after, check) = (check.restart_after, HealthCheck::from(check));
    change(&controller, &caller, path, &author, restart_after, |process, run| {
        run.check = None;
        process.set_check(Some(check))
    })
    .await
}

/// `DELETE /apps/A/processes/:type/check`
pub(crate) async fn delete_check(
    controller: Controller,
    caller: Caller,
    Path(path): Path<(String, String)>,
    author: Author,
) -> Changed {
    change(&controller, &caller, path, &author, None, |process, run| {
        // Without its command check, the type returns to the default check of its port, if it has one.
        let is_http = process.check().is_some_and(|check| check.kind == "http");
        if run.check.take().is_some() && !is_http { Ok(()) } else { process.set_check(None) }
    })
    .await
}

/// `PATCH /apps/A/processes/:type/run`
pub(crate) async fn patch_run(
    controller: Controller,
    caller: Caller,
    Path(path): Path<(String, String)>,
    author: Author,
    JsonBody(request): JsonBody<RunSettingsChange>,
) -> Changed {
    change(&controller, &caller, path, &author, request.restart_after, |process, run| {
        let replaces_check = request.set.check.as_ref().is_some_and(|check| !check.disable);
        if replaces_check && process.check().is_some_and(|check| check.kind == "http") {
            process.set_check(None)?;
        }
        // A build with an entrypoint has copied both settings to the arguments, which must not outlive them.
        let joined = |run: &RunSettings| {
            Some([run.entrypoint.as_deref()?, run.command.as_deref()?].concat())
        };
        let is_copy = joined(run).is_some_and(|args| args == process.args);
        request.apply(run);
        if is_copy {
            process.args = joined(run).unwrap_or_default();
        }
        run.validate()
    })
    .await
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
    change(&controller, &caller, path, &author, None, |process, _| {
        process.set_stop_timeout(Some(timeout))
    })
    .await
}

/// `DELETE /apps/A/processes/:type/stop-timeout`
pub(crate) async fn delete_stop_timeout(
    controller: Controller,
    caller: Caller,
    Path(path): Path<(String, String)>,
    author: Author,
) -> Changed {
    change(&controller, &caller, path, &author, None, |process, _| process.set_stop_timeout(None))
        .await
}

async fn change(
    controller: &Controller,
    caller: &Caller,
    (app, name): (String, String),
    author: &Author,
    restart_after: Option<Nanoseconds>,
    set: impl FnOnce(&mut ProcessType, &mut RunSettings) -> Result<(), SettingError>,
) -> Changed {
    let path = (app, name.clone());
    edit_settings(controller, caller, path, author, restart_after, |_, process, run| {
        set(process, run).map_err(|error| refusal(&name, &error))
    })
    .await
}

fn refusal(name: &str, error: &SettingError) -> Error {
    Error::invalid(format!("cannot change {name}: {error}"))
}

/// Changes a long-running process type of an app, and deploys the result.
pub(super) async fn edit_process(
    controller: &Controller,
    caller: &Caller,
    path: (String, String),
    author: &Author,
    set: impl FnOnce(&App, &mut ProcessType, &mut RunSettings) -> Result<()>,
) -> Changed {
    edit_settings(controller, caller, path, author, None, set).await
}

async fn edit_settings(
    controller: &Controller,
    caller: &Caller,
    (app, name): (String, String),
    author: &Author,
    restart_after: Option<Nanoseconds>,
    set: impl FnOnce(&App, &mut ProcessType, &mut RunSettings) -> Result<()>,
) -> Changed {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let id = store::apps::find_id(change.tx(), &app).await?;
    let mut edit = Edit::propose(&change, &id).await?;
    if edit.app.is_system() {
        let text = format!("cannot change {name} of {}: it is part of the platform", edit.app.name);
        return Err(Error::invalid(text));
    }
    let process =
        edit.release.processes.get_mut(&name).filter(|_| process_types::is_long_running(&name));
    let process =
        process.ok_or_else(|| process_types::unknown("process type", &name, &edit.base))?;
    let mut run = edit.base.run_settings(&name);
    set(&edit.app, process, &mut run)?;
    edit.release.set_run_settings(&name, &run);
    edit.release.default_restart_after(&edit.base);
    if let Some(time) = restart_after {
        if time.0 != 0 && !edit.release.has_check(&name) {
            return Err(refusal(&name, &SettingError::NoCheck));
        }
        // A negative time becomes too long, and is refused.
        let time = std::time::Duration::from_nanos(time.0.cast_unsigned());
        edit.release.set_restart_after(&name, time).map_err(|error| refusal(&name, &error))?;
    }
    if !edit.is_changed() {
        edit.confirm_unchanged(|release| {
            let process = release.processes.get(&name)?;
            let settings = (release.run_settings(&name), release.restart_after(&name));
            Some((process.ports.clone(), process.effective_stop_timeout(), settings))
        })?;
        return Ok(Json(None));
    }
    let edited = edit.deploy(&mut change, caller, author).await?;
    change.commit().await?;
    Ok(Json(Some(edited.deployment)))
}
