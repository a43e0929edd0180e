//! The servers of a replicated database: their condition, and requests of operators. These routes need no database,
//! because they matter most while there is none.

pub(crate) mod backups;
mod servers;
pub(crate) mod spread;

use axum::extract::{Path, State};
use controller_api::DatabaseCluster;
use kit_http::{ApiError, ClientError, Json};
use serde::Deserialize;
use serde_json::{Value, json};

use self::servers::{Chain, Server};
use crate::error::{Error, Result};
use crate::state::Controller;

pub(crate) use self::servers::{api_of, persistent_id};

/// The paths below which no database is needed.
pub(crate) const PATHS: &str = "/databases/";

/// `GET /databases/S`
pub(crate) async fn get(
    State(controller): State<Controller>,
    Path(service): Path<String>,
) -> Result<Json<DatabaseCluster>> {
    Ok(Json(chain(&controller, &service).await?.describe().await))
}

#[derive(Debug, Deserialize)]
pub(crate) struct Failover {
    /// The id of the next primary; by default it is the sync.
    to: Option<String>,
}

/// `POST /databases/S/failover`: another server becomes the primary.
pub(crate) async fn fail_over(
    State(controller): State<Controller>,
    Path(service): Path<String>,
    Json(Failover { to }): Json<Failover>,
) -> Result<()> {
    let chain = chain(&controller, &service).await?;
    let primary = chain.servers.iter().find(|server| server.role == "primary");
    let primary = primary.filter(|server| server.is_registered).ok_or_else(|| {
        let message = "the database has no primary now: its sync takes over by itself, or the status says why not";
        Error::Api(ApiError::conflict(message))
    })?;
    ask(primary, "/failover", &json!({ "to": to })).await
}

#[derive(Debug, Deserialize)]
pub(crate) struct Alone {
    /// The id of the server that goes on; by default the first in the chain that answers.
    server: Option<String>,
    /// Also if it may lack acknowledged writes.
    #[serde(default)]
    accept_loss: bool,
}

/// `POST /databases/S/alone`: one server goes on without the others.
pub(crate) async fn go_on_alone(
    State(controller): State<Controller>,
    Path(service): Path<String>,
    Json(Alone { server, accept_loss }): Json<Alone>,
) -> Result<()> {
    let chain = chain(&controller, &service).await?;
    let chosen = chain.answering().await;
    let chosen = chosen.into_iter().find(|one| server.as_ref().is_none_or(|id| *id == one.id));
    let chosen = chosen
        .ok_or_else(|| Error::Api(ApiError::conflict("no such server of the database answers")))?;
    ask(chosen, "/alone", &json!({ "accept_loss": accept_loss })).await
}

async fn chain(controller: &Controller, service: &str) -> Result<Chain> {
    let unknown = || ApiError::not_found(format!("replicated database {service:?} not found"));
    let discoverd = controller.config().discoverd.as_ref().ok_or_else(unknown)?;
    let chain = Chain::read(discoverd, service).await.map_err(|error| {
        tracing::warn!(error = %kit_diagnostics::with_causes(&error), "discoverd did not answer");
        ApiError::service_unavailable("discoverd does not answer, try again")
    })?;
    Ok(chain.ok_or_else(unknown)?)
}

/// Passes a request on. What the server says is the answer.
async fn ask(server: &Server, path: &str, body: &Value) -> Result<()> {
    let failed = |error: ClientError| match error.api() {
        Some(refusal) => Error::Api(ApiError::conflict(refusal.message.clone())),
        None => {
            let text = format!(
                "the server {} does not answer: {}",
                server.instance.addr,
                kit_diagnostics::with_causes(&error)
            );
            Error::Api(ApiError::service_unavailable(text))
        }
    };
    server.post(path, body).await.map_err(failed)
}
