//! Forwards requests about a database's continuous backup to its backup service.

use std::time::Duration;

use axum::extract::{Extension, Path};
use controller_api::{
    App, CONTINUOUS_BACKUP_APP, CONTINUOUS_BACKUP_KEEP_DAYS, DatabaseBackups, DatabaseEngine,
    DatabaseRestore, DatabaseRestoreRequest, RestoreDrill, ServerKind,
};
use kit_http::{ApiError, ClientError, Json, encode_component};
use kit_pg::GenericClient;

use crate::apps::releases;
use crate::apps::resources::rights::{self, Need};
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::{AdmittedTeam, JsonBody};
use crate::state::Controller;
use crate::store;
use crate::store::resources::Owned;

/// The variable of a resource that names its database.
pub(crate) const DATABASE: &str = "PGDATABASE";
/// Replaces messages that may name the backup's storage and other apps' databases.
const WITHHELD: &str = "a cluster admin can see the cause with `flynn pg backups`";

/// `GET /databases/S/backups`: for everybody who sees a database of the service.
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(service): Path<String>,
) -> Result<Json<DatabaseBackups>> {
    let url = url(&caller, &service, "backups")?;
    if caller.is_cluster_admin() {
        return forward(&caller, controller.http().get_json(&url).await);
    }
    let client = controller.client().await?;
    let apps = caller.visible(&client).await?.ids();
    let own = store::resources::list_owned(&client, None, apps).await?;
    drop(client);
    let used = Vec::from_iter(own.iter().filter_map(|owned| owned.resource.database_service()));
    // The name of a team's server is that of the shared one with a suffix.
    if used.iter().all(|server| server.split('-').next() != Some(service.as_str())) {
        caller
            .require_cluster_admin("listing the backups of an engine that your apps do not use")?;
    }
    let Json(mut backups) =
        forward::<DatabaseBackups>(&caller, controller.http().get_json(&url).await)?;
    withhold(&mut backups.problems, backups.drill.as_mut());
    backups.servers.retain(|server| used.contains(&server.name.as_str()));
    for server in &mut backups.servers {
        withhold(&mut server.problems, server.drill.as_mut());
    }
    Ok(Json(backups))
}

/// Whether the continuous backup can still restore a database to a time at which it was on this team's server. Only an
/// existing server's backup can be replayed.
pub(crate) async fn needs_server(db: &impl GenericClient, server: &App) -> Result<bool> {
    if server.database_provider() != Some(DatabaseEngine::POSTGRES.provider)
        || server.server_kind() == Some(ServerKind::Previews)
    {
        return Ok(false);
    }
    let Some(service) = optional(store::apps::find(db, CONTINUOUS_BACKUP_APP).await)? else {
        return Ok(false);
    };
    let (_, is_enabled) = store::desired::of_app(db, &service).await?;
    let (variable, default) = CONTINUOUS_BACKUP_KEEP_DAYS;
    let env = releases::current_or_empty(db, &service).await?.env;
    let days: u16 = env.get(variable).and_then(|days| days.parse().ok()).unwrap_or(default);
    let window = Duration::from_secs(u64::from(days) * 24 * 3600);
    Ok(is_enabled && store::kept_copies::has_left(db, &server.name, window).await?)
}

fn withhold(problems: &mut Vec<String>, drill: Option<&mut RestoreDrill>) {
    if !problems.is_empty() {
        *problems = vec![format!("backups are failing: {WITHHELD}")];
    }
    if let Some(error) = drill.and_then(|drill| drill.error.as_mut()) {
        WITHHELD.clone_into(error);
    }
}

/// `POST /databases/S/restores`: the caller manages both the source, which may have been removed, and the target.
pub(crate) async fn begin_restore(
    controller: Controller,
    caller: Caller,
    Path(service): Path<String>,
    Extension(AdmittedTeam(team)): Extension<AdmittedTeam>,
    JsonBody(mut request): JsonBody<DatabaseRestoreRequest>,
) -> Result<Json<DatabaseRestore>> {
    let (url, client) = (url(&caller, &service, "restores")?, controller.client().await?);
    if !caller.is_cluster_admin() {
        check_restore(&client, &caller, &service, &mut request).await?;
    } else if let Some(target) = request.into.get(DATABASE) {
        // The lookup adds the database's team to the audit entry.
        optional(find_own(&client, &caller, &service, target).await)?;
    }
    let url = url + restore_query(&client, &caller, &service, &team, &request).await?.as_str();
    drop(client);
    audit::note("database", &request.database);
    audit::note("at", request.at);
    audit::note("into", request.into.get(DATABASE));
    forward(&caller, controller.http().post_json(&url, &request).await)
}

/// Tells the backup service whose turn a restore takes, and which team's server had the database at that time.
pub(crate) async fn restore_query(
    db: &impl GenericClient,
    caller: &Caller,
    provider: &str,
    team: &str,
    request: &DatabaseRestoreRequest,
) -> Result<String> {
    // A team's provider can give its database the name of another team's. So the server must be that of the very
    // record on which the caller has rights.
    let source = match find_own(db, caller, provider, &request.database).await {
        found if caller.is_cluster_admin() => optional(found)?,
        found => Some(found?),
    };
    let server = match source.and_then(|source| source.resource.id) {
        Some(id) => store::resources::server_at(db, &id, request.at.0).await?,
        None => None,
    };
    let server = encode_component(&server.unwrap_or_default());
    Ok(format!("?team={}&server={server}", encode_component(team)))
}

/// `GET /databases/S/restores/:id`: the ID is the name of the target database.
pub(crate) async fn get_restore(
    controller: Controller,
    caller: Caller,
    Path((service, id)): Path<(String, String)>,
) -> Result<Json<DatabaseRestore>> {
    let url = url(&caller, &service, &format!("restores/{}", encode_component(&id)))?;
    if !caller.is_cluster_admin() {
        find_own(&controller.client().await?, &caller, &service, &id).await?;
    }
    forward(&caller, controller.http().get_json(&url).await)
}

/// Checks both ends, and replaces the target's variables with the stored ones.
async fn check_restore(
    db: &impl GenericClient,
    caller: &Caller,
    service: &str,
    request: &mut DatabaseRestoreRequest,
) -> Result<()> {
    if request.into.is_empty() {
        return caller.require_cluster_admin("a dump to the backup's storage");
    }
    let unknown = |field| Error::field(field, "does not name a database of your apps");
    let source = find_own(db, caller, service, &request.database).await;
    let source = source.map_err(|error| error.if_not_found(unknown("database")))?;
    let name = request.into.get(DATABASE).map_or("", String::as_str);
    let target = find_own(db, caller, service, name).await;
    let target = target.map_err(|error| error.if_not_found(unknown("into")))?;
    // A removed resource lacks this variable.
    if !target.resource.env.contains_key(DATABASE) {
        return Err(unknown("into"));
    }
    (request.into, request.untrusted) = (target.resource.env, true);
    rights::note_in_audit(db, &source).await
}

/// Fails unless the caller may restore the database with this name from the service's backup.
pub(crate) async fn check_source(
    db: &impl GenericClient,
    caller: &Caller,
    service: &str,
    name: &str,
) -> Result<()> {
    if !host_api::is_platform_service(&format!("{service}-backup")) {
        return Err(Error::invalid(format!("{service} has no continuous backups")));
    }
    // A cluster admin may also name a database that the controller has no record of.
    let found = optional(find_own(db, caller, service, name).await)?;
    if found.is_none() && !caller.is_cluster_admin() {
        return Err(Error::field("database", "does not name a database of your apps"));
    }
    Ok(())
}

async fn find_own(
    db: &impl GenericClient,
    caller: &Caller,
    service: &str,
    name: &str,
) -> Result<Owned> {
    if name.contains('\0') {
        return Err(Error::NotFound);
    }
    let owned = store::resources::find_database(db, service, name).await?;
    rights::require(db, caller, &owned, Need::Owner).await?;
    Ok(owned)
}

pub(crate) fn url(caller: &Caller, service: &str, path: &str) -> Result<String> {
    if !service.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        return Err(Error::NotFound);
    }
    let backup = format!("{service}-backup");
    // Any app can register under a name that is not reserved, and redirect the controller to a host's API.
    if !caller.is_cluster_admin() && !host_api::is_platform_service(&backup) {
        return Err(Error::invalid(format!("{service} has no continuous backups")));
    }
    Ok(format!("http://{backup}.discoverd/{path}"))
}

fn forward<T>(caller: &Caller, response: Result<T, ClientError>) -> Result<Json<T>> {
    response.map(Json).map_err(|error| forwarded(caller, &error).into())
}

/// The backup service's error as the caller may see it.
pub(crate) fn forwarded(caller: &Caller, error: &ClientError) -> ApiError {
    error.api().cloned().unwrap_or_else(|| {
        let cause = match caller.is_cluster_admin() {
            true => kit_diagnostics::with_causes(error),
            false => "ask a cluster admin whether continuous backups are enabled".to_owned(),
        };
        ApiError::service_unavailable(format!("the backup service is unavailable: {cause}"))
    })
}
