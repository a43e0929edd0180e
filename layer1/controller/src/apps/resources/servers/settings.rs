//! The settings of a team's PostgreSQL or MariaDB server. They are a variable of its release, so a change is a
//! deployment, and whatever keeps the release keeps them.

use appliance_api::driver::DatabaseStatus;
use appliance_api::limits::{postgres_connections, postgres_locks, resize_command};
use appliance_api::settings::{self, AllowList, MAX_LOCKS, SettingError, VARIABLE, Values};
use axum::extract::Path;
use controller_api::{
    App, DatabaseEngine, DeploymentStatus, Release, ServerSetting, ServerSettings,
    ServerSettingsChange,
};
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;
use kit_units::Bytes;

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

/// PostgreSQL's settings that must fit a server's memory, in kB. The largest values of MariaDB's fit its smallest server.
const MEMORY_SETTINGS: [&str; 2] = ["maintenance_work_mem", "work_mem"];
/// Each of them can be the memory limit divided by this.
const MEMORY_DIVISOR: u64 = 4;
/// The estimated bytes that PostgreSQL allocates at its start for each entry of the lock table.
const LOCK_SIZE: u64 = 170;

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

    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let mut edit = Edit::propose(&change, &store::apps::id(&server)?).await?;
    apply(allowed, &wanted, &mut edit.release)?;
    if let Some(Excess { problem, most }) = excess(&edit.release, size::requested(&edit.release).0)
    {
        return Err(Error::invalid(format!(
            "{problem}: use at most {most}, or first raise the memory with `{}`",
            resize_command(&name)
        )));
    }
    audit::note("settings", &wanted);
    if edit.is_changed() {
        if edit.base.id.is_none() {
            return Err(
                ApiError::conflict("the server has not started yet: try again later").into()
            );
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

/// The settings that are too large for a memory limit.
struct Excess {
    problem: String,
    /// The largest values that fit, as arguments of `flynn pg settings set`.
    most: String,
}

/// `memory` is 0 for a server without a limit.
fn excess(release: &Release, memory: u64) -> Option<Excess> {
    let variable = release.env.get(VARIABLE).filter(|_| memory > 0)?;
    let mut checked = settings::POSTGRES.parse(Some(variable)).ok()?;
    let values = checked.values();
    let most = memory / MEMORY_DIVISOR;
    let mut found = Vec::new();
    let mut fitting = Vec::new();
    for name in MEMORY_SETTINGS {
        if checked.remove(name).is_some_and(|kilobytes| kilobytes.unsigned_abs() << 10 > most) {
            found.push(format!("{name}={}", values.get(name)?));
            fitting.push(format!("{name}={}MB", most / Bytes::mib(1).0));
        }
    }
    let problem = format!(
        "{} would exceed a quarter of the server's {} of memory",
        found.join(" and "),
        Bytes(memory).rounded()
    );
    (!found.is_empty()).then(|| Excess { problem, most: fitting.join(" ") })
}

/// Refuses a new memory limit that is too low for the settings in a server's release.
pub(super) fn check_resize(release: &Release, memory: u64) -> Result<()> {
    let Some(Excess { problem, most }) = excess(release, memory) else { return Ok(()) };
    Err(Error::invalid(format!(
        "{problem}: choose more memory, or first run `flynn pg settings set {most}`"
    )))
}

/// Refuses a memory limit in which a restarted PostgreSQL replica could not follow its primary: until the primary has
/// restarted too, the replica needs a lock table as large as the primary's.
pub(super) fn check_lock_table(release: &Release, before: u64, after: u64) -> Result<()> {
    let checked = settings::POSTGRES.parse(release.env.get(VARIABLE).map(String::as_str));
    let locks = checked.ok().and_then(|mut it| it.remove(MAX_LOCKS));
    let locks = locks.map_or(postgres_locks(before).into(), i64::unsigned_abs);
    let needed = u64::from(postgres_connections(before)) * locks * LOCK_SIZE * MEMORY_DIVISOR;
    if after >= needed.min(before / 2) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "the replicas could not start with {} of memory while the primary has {}: resize in steps, first to {}",
        Bytes(after).rounded(),
        Bytes(before).rounded(),
        Bytes::mib(needed.min(before / 2).div_ceil(1 << 20))
    )))
}

/// Gives a new server's release the settings of `source`, unless its memory is too small for them. Every value fits
/// every version.
pub(super) async fn inherit(
    db: &impl GenericClient,
    source: &App,
    release: &mut Release,
) -> Result<()> {
    let mut env = releases::current_or_empty(db, source).await?.env;
    release.env.extend(env.remove_entry(VARIABLE));
    let Some(Excess { problem, most }) = excess(release, size::requested(release).0) else {
        return Ok(());
    };
    Err(Error::invalid(format!(
        "cannot create a server with the settings of {}: {problem}. Use a server with more memory, or first run \
         `flynn pg settings set {most}` for the source database",
        source.name
    )))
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
