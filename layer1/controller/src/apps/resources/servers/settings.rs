//! The settings of a team's PostgreSQL or MariaDB server. They are a variable of its release, so a change is a
//! deployment, and whatever keeps the release keeps them.

use appliance_api::driver::DatabaseStatus;
use appliance_api::settings::{self, AllowList, SettingError, VARIABLE, Values};
use axum::extract::Path;
use controller_api::{
    App, DatabaseEngine, DeploymentStatus, Release, ServerSetting, ServerSettings,
    ServerSettingsChange,
};
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;

use super::{endpoints, size};
use crate::apps::releases::Author;
use crate::apps::releases::edit::Edit;
use crate::apps::{databases, protection, releases};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// `GET /database-servers/:name/settings`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<ServerSettings>> {
    refuse_shared(&name)?;
    let server = endpoints::find(&controller.client().await?, &caller, &name).await?;
    describe(&controller, &server).await.map(Json)
}

/// `PATCH /database-servers/:name/settings`: returns the new settings, and restarts the replicas with them.
pub(crate) async fn change(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
    author: Author,
    JsonBody(wanted): JsonBody<ServerSettingsChange>,
) -> Result<Json<ServerSettings>> {
    refuse_shared(&name)?;
    let server = endpoints::find_own(&controller.client().await?, &caller, &name).await?;
    let allowed = allow_list(&server)?;
    let replicas = databases::statuses(controller.config().discoverd.as_ref(), &name).await;

    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let mut edit = Edit::propose(&change, &store::apps::id(&server)?).await?;
    apply(allowed, &wanted, &mut edit.release)?;
    audit::note("settings", &wanted);
    if edit.is_changed() {
        if edit.base.id.is_none() {
            return Err(
                ApiError::conflict("the server has not started yet: try again later").into()
            );
        }
        if replicas.iter().any(|replica| replica.running && replica.settings.is_empty()) {
            let text = "the server runs an earlier version, which has no settings: a cluster admin must finish the update";
            return Err(ApiError::conflict(text).into());
        }
        for id in store::team_servers::resources(change.tx(), &name).await? {
            let resource = store::resources::find(change.tx(), &id).await?.resource;
            protection::data::refuse_during_move(change.tx(), &resource).await?;
        }
        Box::pin(edit.deploy(&mut change, &Caller::platform(), &author)).await?;
    } else {
        edit.confirm_unchanged(stored)?;
    }
    change.commit().await?;
    drop(client);
    describe(&controller, &server).await.map(Json)
}

fn refuse_shared(name: &str) -> Result<()> {
    let mut engines =
        [(DatabaseEngine::POSTGRES, "pg"), (DatabaseEngine::MYSQL, "mysql")].into_iter();
    let Some((_, command)) = engines.find(|(engine, _)| engine.service == Some(name)) else {
        return Ok(());
    };
    Err(Error::invalid(format!(
        "all teams share the server {name}, so its settings are fixed: move the database to its team's server with \
         `flynn {command} move`"
    )))
}

fn allow_list(server: &App) -> Result<AllowList> {
    match server.database_provider() {
        Some(name) if name == DatabaseEngine::POSTGRES.provider => Ok(settings::POSTGRES),
        Some(name) if name == DatabaseEngine::MYSQL.provider => Ok(settings::MARIADB),
        _ => Err(Error::invalid("only PostgreSQL and MySQL servers have these settings")),
    }
}

fn apply(allowed: AllowList, wanted: &ServerSettingsChange, release: &mut Release) -> Result<()> {
    let invalid = |error: SettingError| Error::invalid(error.to_string());
    let mut checked =
        allowed.parse(release.env.get(VARIABLE).map(String::as_str)).map_err(invalid)?;
    for name in &wanted.unset {
        let name = allowed.find(name).map_err(invalid)?.name;
        if wanted.set.keys().any(|other| other.eq_ignore_ascii_case(name)) {
            return Err(Error::invalid(format!("cannot both set and unset {name}")));
        }
        checked.remove(name);
    }
    for (name, value) in &wanted.set {
        checked.set(allowed.find(name).map_err(invalid)?, value).map_err(invalid)?;
    }
    match checked.variable() {
        Some(text) => release.env.insert(VARIABLE.to_owned(), text),
        None => release.env.remove(VARIABLE),
    };
    Ok(())
}

fn stored(release: &Release) -> Values {
    release.env.get(VARIABLE).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// Gives a new server's release the settings of `source`. Every value fits every version and memory limit.
pub(super) async fn inherit(
    db: &impl GenericClient,
    source: &App,
    release: &mut Release,
) -> Result<()> {
    let mut env = releases::current_or_empty(db, source).await?.env;
    release.env.extend(env.remove_entry(VARIABLE));
    Ok(())
}

async fn describe(controller: &Controller, server: &App) -> Result<ServerSettings> {
    let allowed = allow_list(server)?;
    let id = store::apps::id(server)?;
    let db = controller.client().await?;
    let latest = store::deployments::of_app(&db, &id).await?.into_iter().next().unwrap_or_default();
    // The app is read again, so that it has the release of a deployment that has just finished.
    let server = store::apps::find_any(&db, id.as_str()).await?;
    let mut values = stored(&releases::current_or_empty(&db, &server).await?);
    let is_restarting = latest.id.is_some() && latest.finished_at.is_none();
    let mut failure = None;
    if let (Some(deployment), Some(release)) = (&latest.id, &latest.new_release) {
        let deployed = stored(&store::releases::find_any(&db, release.as_str()).await?);
        if is_restarting {
            values = deployed;
        } else if latest.status == Some(DeploymentStatus::Failed) && deployed != values {
            let (_, progress) = store::deployments::find(&db, deployment).await?;
            failure = Some(progress.failure.unwrap_or_else(|| "the restart failed".to_owned()));
        }
    }
    let expected = size::of_server(&db, &server).await?.replicas as usize;
    drop(db);

    let replicas = databases::statuses(controller.config().discoverd.as_ref(), &server.name).await;
    let has_values = |replica: &&DatabaseStatus| {
        replica.running
            && values.iter().all(|(name, value)| replica.settings.get(name) == Some(value))
    };
    let is_applied =
        !is_restarting && replicas.iter().filter(has_values).count() >= expected.max(1);
    // A team may control its server, so only the values that parse are passed on.
    let reported = replicas.iter().filter(|replica| replica.read_write).flat_map(|it| &it.settings);
    let mut current = allowed.read(reported.map(|(name, value)| (name.as_str(), value.as_str())));
    let settings = allowed.0.iter().map(|setting| ServerSetting {
        name: setting.name.to_owned(),
        description: setting.description.to_owned(),
        allowed: setting.allowed(),
        value: values.remove(setting.name),
        current: current.remove(setting.name),
    });
    Ok(ServerSettings { settings: settings.collect(), is_restarting, is_applied, failure })
}
