//! The servers of a replicated database: their condition, and requests of operators. These routes need no database,
//! because they matter most while there is none.

pub(crate) mod clients;
mod empty;
pub(crate) mod servers;
pub(crate) mod spread;

use appliance_api::driver::{AloneRequest, DatabaseStatus, FailoverRequest};
use axum::extract::Path;
use controller_api::{DatabaseCluster, DatabaseServer, Resource};
use kit_http::{ApiError, ClientError, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::servers::{Chain, Server};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::request::JsonBody;
use crate::state::Controller;

/// The process type that serves the provider's API.
pub(crate) const API_PROCESS: &str = "web";

pub(crate) use self::servers::{api_of, persistent_id};

/// The paths below which no database is needed.
pub(crate) const PATHS: &str = "/databases/";

/// `GET /databases/S`
pub(crate) async fn get(
    controller: Controller,
    Path(service): Path<String>,
) -> Result<Json<DatabaseCluster>> {
    Ok(Json(chain(&controller, &service).await?.describe().await))
}

/// `POST /databases/S/failover`: another server becomes the primary.
pub(crate) async fn fail_over(
    controller: Controller,
    Path(service): Path<String>,
    JsonBody(request): JsonBody<FailoverRequest>,
) -> Result<()> {
    let chain = chain(&controller, &service).await?;
    forward(&service, primary(&chain)?, "/failover", &request).await
}

/// The address of the primary. Fails for a service that is not a database.
pub(crate) async fn primary_address(controller: &Controller, service: &str) -> Result<String> {
    Ok(primary(&chain(controller, service).await?)?.instance.addr.clone())
}

fn primary(chain: &Chain) -> Result<&Server> {
    let primary = chain.servers.iter().find(|server| server.role == "primary");
    primary.filter(|server| server.is_registered).ok_or_else(|| {
        let message = "the database has no primary: a replica takes over automatically; if none does, check the database's status";
        Error::Api(ApiError::conflict(message))
    })
}

/// A request to continue without the other servers.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(rename = "AloneRequest")]
pub(crate) struct Alone {
    /// The id of the server that continues; by default the first reachable one in the chain that has data.
    server: Option<String>,
    /// Also if it may lack acknowledged writes.
    #[serde(default)]
    accept_loss: bool,
}

/// `POST /databases/S/alone`: one server continues without the others.
pub(crate) async fn continue_alone(
    controller: Controller,
    Path(service): Path<String>,
    JsonBody(Alone { server, accept_loss }): JsonBody<Alone>,
) -> Result<()> {
    let chain = chain(&controller, &service).await?;
    let mut candidates = chain.reachable().await;
    candidates.retain(|(one, _)| server.as_ref().is_none_or(|id| *id == one.id));
    let chosen = candidates.iter().min_by_key(|(_, status)| empty::is_empty(status));
    let (chosen, status) = chosen.ok_or_else(|| {
        let message = "no matching database server is reachable: start its host. If its data is lost for good, \
                       decommission its volume, so that an empty server starts";
        Error::Api(ApiError::conflict(message))
    })?;
    if empty::is_empty(status) {
        empty::check_no_data_exists(&controller, &service, &chain, chosen).await?;
    }
    audit::note("server", &chosen.id);
    audit::note("accept_loss", accept_loss);
    forward(&service, chosen, "/alone", &AloneRequest { accept_loss }).await
}

/// The hosts of a database's servers, the primary's first; none if they are unknown.
pub(crate) async fn hosts(controller: &Controller, service: &str) -> Vec<String> {
    let servers = chain(controller, service).await.map(|chain| chain.servers).unwrap_or_default();
    let current = servers.iter().filter(|server| server.role != "deposed");
    current.map(Server::host).filter(|host| !host.is_empty()).collect()
}

/// The servers of a resource with their status; none if they are unknown.
pub(crate) async fn describe_servers(
    controller: &Controller,
    resource: &Resource,
) -> Vec<DatabaseServer> {
    let Some(service) = resource.database_service() else { return Vec::new() };
    let Ok(chain) = chain(controller, service).await else { return Vec::new() };
    chain.describe().await.servers
}

/// The status of a replicated database; none if it is unknown.
pub(crate) async fn describe(
    discoverd: &discoverd_api::Client,
    service: &str,
) -> Option<DatabaseCluster> {
    Some(Chain::read(discoverd, service).await.ok()??.describe().await)
}

/// What the servers of a database that respond report about themselves.
pub(crate) async fn statuses(
    discoverd: Option<&discoverd_api::Client>,
    service: &str,
) -> Vec<DatabaseStatus> {
    let Some(discoverd) = discoverd else { return Vec::new() };
    let Ok(Some(chain)) = Chain::read(discoverd, service).await else { return Vec::new() };
    chain.reachable().await.into_iter().map(|(_, status)| status.database).collect()
}

/// The status of a replicated database if it has had a failover. The servers of others are not queried.
pub(crate) async fn after_failover(
    discoverd: &discoverd_api::Client,
    service: &str,
) -> Result<Option<DatabaseCluster>, discoverd_api::DiscoverdError> {
    match Chain::read(discoverd, service).await?.filter(Chain::has_failed_over) {
        Some(chain) => Ok(Some(chain.describe().await)),
        None => Ok(None),
    }
}

async fn chain(controller: &Controller, service: &str) -> Result<Chain> {
    let unknown = || {
        ApiError::not_found(format!("replicated database {service:?} not found"))
            .with_missing_kind("database")
    };
    let discoverd = controller.config().discoverd.as_ref().ok_or_else(unknown)?;
    let chain = Chain::read(discoverd, service).await.map_err(|error| {
        tracing::warn!(error = %kit_diagnostics::with_causes(&error), "cannot query discoverd");
        ApiError::service_unavailable("discoverd is unavailable, try again")
    })?;
    Ok(chain.ok_or_else(unknown)?)
}

/// Forwards a request and returns the server's result.
async fn forward(service: &str, server: &Server, path: &str, body: &impl Serialize) -> Result<()> {
    audit::set_server(service);
    let failed = |error: ClientError| match error.api() {
        Some(refusal) => Error::Api(ApiError::conflict(refusal.message.clone())),
        None => {
            let text = format!(
                "cannot reach the database server {}: {}",
                server.instance.addr,
                kit_diagnostics::with_causes(&error)
            );
            Error::Api(ApiError::service_unavailable(text))
        }
    };
    server.post(path, body).await.map_err(failed)
}
