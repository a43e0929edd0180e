//! The API that creates databases for apps, service `postgres-api`.

use std::sync::Arc;
use std::time::Duration;

use appliance_api::provider::{
    IDEMPOTENCY_KEY, ProvisionRequest, Provisioned, RemovedResource, ResourceUsage,
};
use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::IntoResponse;
use axum::routing::{get, post};
use kit_http::{ApiError, Json, Query, Status, finish, serve, status_router};
use kit_tasks::{Running, Tasks};
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio_postgres::Client;

use crate::databases::{self, ConnectionLimit, Database};
pub use crate::databases::{Connection, Secret};
use crate::removed;

/// The settings of the provisioner.
#[derive(Clone, Debug)]
pub struct Config {
    /// The address to listen on.
    pub listen: std::net::SocketAddr,
    /// The service name that apps get as FLYNN_POSTGRES.
    pub service: String,
    /// How the provisioner reaches the server.
    pub connection: Connection,
    /// Most connections to one app's database.
    pub app_connections: u16,
    /// How long a removed database can be restored. If zero, databases are deleted at once.
    pub keep_removed: Duration,
    /// The version shown on the status page.
    pub version: String,
}

/// How often expired removed databases are looked for.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(3600);
/// The same interval while the server does not answer.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Default, Deserialize)]
struct DeleteQuery {
    #[serde(default)]
    id: String,
    /// Deletes the data at once, without the time to restore it.
    #[serde(default)]
    now: bool,
}

#[derive(Debug)]
struct Provisioner {
    config: Config,
    tasks: Tasks,
}

/// Starts the API. It listens even if the server is not available.
pub async fn start(config: Config, tasks: &Tasks) -> std::io::Result<Running> {
    let listener = TcpListener::bind(config.listen).await?;
    let node = tasks.child("postgres-api");
    let version = config.version.clone();
    let state = Arc::new(Provisioner { config, tasks: node.clone() });
    let for_status = state.clone();
    let housekeeper = state.clone();
    node.spawn_until_stop("housekeeping", async move { housekeeper.maintain().await });
    let health = move || {
        let state = for_status.clone();
        async move { state.health().await }
    };
    let router = Router::new()
        .route("/databases", post(create).delete(delete))
        .route("/databases/removed", get(removed))
        .route("/databases/restore", post(restore))
        .route("/databases/usage", get(usage))
        .route("/databases/credentials", post(rotate_credentials))
        .route("/ping", get(ping))
        .with_state(state)
        .merge(status_router(&version, health));
    serve(&node, listener, finish(router))
}

impl Provisioner {
    async fn health(&self) -> Status {
        match databases::ping(&self.tasks, &self.config.connection).await {
            Ok(()) => Status::healthy(),
            Err(error) => Status::unhealthy(error.message),
        }
    }

    /// Limits connections of databases created without a limit, and deletes removed databases that have
    /// expired.
    async fn maintain(&self) {
        loop {
            let done = async {
                let client = self.connect().await?;
                databases::limit_connections(&client, self.config.app_connections).await?;
                removed::expire(&client, self.config.keep_removed).await
            };
            let pause = if done.await.is_ok() { MAINTENANCE_INTERVAL } else { RETRY_INTERVAL };
            tokio::time::sleep(pause).await;
        }
    }

    async fn connect(&self) -> Result<Client, ApiError> {
        databases::connect(&self.tasks, &self.config.connection).await
    }

    async fn restore(&self, id: &str) -> Result<Json<Provisioned>, ApiError> {
        let (user, name) = databases::parse_id(id)?;
        let database = removed::restore(&self.connect().await?, &user, &name).await?;
        Ok(Json(self.resource(&database)))
    }

    fn resource(&self, database: &Database) -> Provisioned {
        let Connection { host, port, .. } = &self.config.connection;
        let Database { user, password, name } = database;
        let url = format!("postgres://{user}:{}@{host}:{port}/{name}", password.0);
        let env = [
            ("FLYNN_POSTGRES", self.config.service.clone()),
            ("PGHOST", host.clone()),
            ("PGUSER", user.clone()),
            ("PGPASSWORD", password.0.clone()),
            ("PGDATABASE", name.clone()),
            ("DATABASE_URL", url),
        ];
        let env = env.map(|(name, value)| (name.to_owned(), value)).into();
        Provisioned { id: database.id(), env }
    }
}

/// Old clients send no body, or an arbitrary one.
async fn create(
    State(state): State<Arc<Provisioner>>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<Provisioned>, ApiError> {
    let request: ProvisionRequest = serde_json::from_slice(&body).unwrap_or_default();
    if let Some(id) = request.restore {
        return state.restore(&id).await;
    }
    let connection_limit = match request.platform {
        true => ConnectionLimit::Platform,
        false => ConnectionLimit::AtMost(state.config.app_connections),
    };
    let key = headers.get(IDEMPOTENCY_KEY).and_then(|key| key.to_str().ok());
    let database = key.map_or_else(Database::random, Database::of_key);
    databases::create(&state.tasks, &state.config.connection, &database, connection_limit).await?;
    Ok(Json(state.resource(&database)))
}

async fn delete(
    State(state): State<Arc<Provisioner>>,
    Query(DeleteQuery { id, now }): Query<DeleteQuery>,
) -> Result<impl IntoResponse, ApiError> {
    let (user, name) = databases::parse_id(&id)?;
    let client = state.connect().await?;
    if now || state.config.keep_removed.is_zero() {
        databases::destroy(&client, &user, &name).await
    } else {
        removed::remove(&client, &user, &name).await
    }
}

async fn removed(
    State(state): State<Arc<Provisioner>>,
) -> Result<Json<Vec<RemovedResource>>, ApiError> {
    removed::list(&state.connect().await?, state.config.keep_removed).await.map(Json)
}

#[derive(Debug, Deserialize)]
struct ResourceId {
    id: String,
}

async fn restore(
    State(state): State<Arc<Provisioner>>,
    Json(ResourceId { id }): Json<ResourceId>,
) -> Result<Json<Provisioned>, ApiError> {
    state.restore(&id).await
}

async fn usage(
    State(state): State<Arc<Provisioner>>,
    Query(ResourceId { id }): Query<ResourceId>,
) -> Result<Json<ResourceUsage>, ApiError> {
    let (_, name) = databases::parse_id(&id)?;
    databases::usage(&state.connect().await?, &name).await.map(Json)
}

/// Gives the owner a new password. Open connections stay.
async fn rotate_credentials(
    State(state): State<Arc<Provisioner>>,
    Query(ResourceId { id }): Query<ResourceId>,
) -> Result<Json<Provisioned>, ApiError> {
    let (user, name) = databases::parse_id(&id)?;
    let database = Database { user, password: Database::random_password(), name };
    databases::set_password(&state.connect().await?, &database).await?;
    Ok(Json(state.resource(&database)))
}

async fn ping(State(state): State<Arc<Provisioner>>) -> Result<impl IntoResponse, ApiError> {
    databases::ping(&state.tasks, &state.config.connection).await
}
