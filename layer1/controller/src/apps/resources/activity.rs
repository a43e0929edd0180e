//! The sessions and slow queries of an app's database, and the log of its server. All three may quote its data.

use axum::extract::Path;
use controller_api::{
    App, ClosedSessions, DatabaseEngine, DatabaseSession, LogLine, Provider, Resource, Role,
    ServerKind, SessionSelection, SlowQuery,
};
use kit_http::{ApiError, ClientError, Json, Query};
use kit_pg::GenericClient;
use serde::Deserialize;

use super::rights::Need;
use super::{find_of_app, is_unsupported, provisioning};
use crate::apps::{jobs, releases};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;

const NEED: Need = Need::User(Role::Deployer);
const DEFAULT_LINES: u32 = 100;
const MAX_LINES: u32 = 1000;

/// `GET /apps/A/resources/:id/sessions`
pub(crate) async fn sessions(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<Vec<DatabaseSession>>> {
    let (_, provider, resource) = find_of_app(&controller, &caller, &app, &id, NEED).await?;
    let client = provisioning::client(&controller, &provider).await?;
    client
        .sessions(&resource.provisioned())
        .await
        .map(Json)
        .map_err(|error| failed(&provider, &error))
}

/// `POST /apps/A/resources/:id/sessions/close`
pub(crate) async fn close_sessions(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
    JsonBody(SessionSelection { session }): JsonBody<SessionSelection>,
) -> Result<Json<ClosedSessions>> {
    let (_, provider, resource) = find_of_app(&controller, &caller, &app, &id, NEED).await?;
    let client = provisioning::client(&controller, &provider).await?;
    let closed = client.close_sessions(&resource.provisioned(), session.as_deref()).await;
    let closed = closed.map_err(|error| failed(&provider, &error))?;
    if session.is_some() && closed.count == 0 {
        return Err(Error::field("session", "is not one of the database's: it may have ended"));
    }
    audit::note("sessions", closed.count);
    Ok(Json(closed))
}

/// `GET /apps/A/resources/:id/slow-queries`
pub(crate) async fn slow_queries(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<Vec<SlowQuery>>> {
    let (_, provider, resource) = find_of_app(&controller, &caller, &app, &id, NEED).await?;
    let client = provisioning::client(&controller, &provider).await?;
    client
        .slow_queries(&resource.provisioned())
        .await
        .map(Json)
        .map_err(|error| failed(&provider, &error))
}

/// A provider's error for the client. An operator's provider may lack these requests.
pub(super) fn failed(provider: &Provider, error: &ClientError) -> Error {
    if is_unsupported(error) {
        return Error::invalid(format!(
            "provider {} does not support this for the resource",
            provider.name
        ));
    }
    provisioning::forwarded(provider, error).into()
}

#[derive(Debug, Deserialize)]
pub(crate) struct LogQuery {
    lines: Option<u32>,
}

/// `GET /apps/A/resources/:id/log`
pub(crate) async fn log(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
    Query(LogQuery { lines }): Query<LogQuery>,
) -> Result<Json<Vec<LogLine>>> {
    let (_, provider, resource) = find_of_app(&controller, &caller, &app, &id, NEED).await?;
    let lines = lines.unwrap_or(DEFAULT_LINES);
    if !(1..=MAX_LINES).contains(&lines) {
        return Err(Error::field("lines", format!("must be from 1 to {MAX_LINES}")));
    }
    let client = controller.client().await?;
    let server = server_with_log(&client, &caller, &provider, &resource).await?;
    let env = releases::current_or_empty(&client, &server).await?.env;
    drop(client);
    let process = server.database_process().unwrap_or_default();
    let mut lines =
        jobs::log::tail(&controller, &store::apps::id(&server)?, process, lines).await?;
    // A server logs the statements that fail, and one of them sets its superuser's password.
    let is_password = |name: &str| name.ends_with("PASSWORD") || name.ends_with("_PWD");
    for (_, password) in env.iter().filter(|(name, value)| is_password(name) && !value.is_empty()) {
        lines.iter_mut().for_each(|line| line.msg = line.msg.replace(password, "…"));
    }
    Ok(Json(lines))
}

/// The resource's server, if the caller may see the statements of all databases on it.
async fn server_with_log(
    db: &impl GenericClient,
    caller: &Caller,
    provider: &Provider,
    resource: &Resource,
) -> Result<App> {
    let recorded =
        store::resources::server_of(db, resource.id.as_ref().ok_or(Error::NotFound)?).await?;
    // Earlier versions created the server of a Redis resource without a team.
    let own =
        resource.database_service().filter(|_| provider.name == DatabaseEngine::REDIS.provider);
    let Some(name) = recorded.as_deref().or(own) else {
        let engine = DatabaseEngine::find(&provider.name);
        return Err(Error::invalid(match engine.and_then(|it| Some((it.service?, it.command))) {
            Some((service, command)) => format!(
                "the database is on a server that all teams share: move it with `flynn {command} move`, or have a \
                 cluster admin run `flynn -a {service} log`"
            ),
            None => "this resource has no database server in the cluster".to_owned(),
        }));
    };
    let server = store::apps::find(db, name).await?;
    if !server.is_system() || server.database_process().is_none() {
        return Err(Error::NotFound);
    }
    let is_shared = server.server_kind().is_some_and(|kind| kind != ServerKind::Dedicated);
    if is_shared && caller.rights.role_on_team(server.team_name()) < Some(Role::Deployer) {
        let text = "this requires the role deployer on the server's team, because its log is about other databases too";
        return Err(ApiError::forbidden(text).into());
    }
    Ok(server)
}
