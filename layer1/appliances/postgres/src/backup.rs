//! Continuous backup of all databases, and restores at a point in time: the service `postgres-backup`.
//!
//! It is a client of each server's primary and keeps no state but the files in its storage. So the database servers need no
//! settings for it, and never wait for it.

mod archiver;
mod catalog;
mod context;
mod dumps;
mod encryption;
mod past_server;
mod recovery;
mod replay_job;
mod schedule;
mod servers;
mod teams;

use std::sync::Arc;

use appliance_api::{DatabaseBackups, DatabaseRestore, DatabaseRestoreRequest, Timestamp};
use axum::Router;
use axum::extract::{Extension, Path, State};
use axum::routing::{get, post};
use kit_diagnostics::with_causes;
use kit_http::{ApiError, Json, Query, finish, serve};
use kit_tasks::{Running, Tasks};
use serde::Deserialize;
use tokio::net::TcpListener;

use self::context::Context;
pub use self::context::{BackupError, Config};
pub use self::replay_job::serve as serve_replay;
use self::servers::Servers;
use self::teams::Teams;
use crate::databases::{Connection, Secret};

/// How many restores may wait, and how many results are kept.
const RESTORES: usize = 16;

#[derive(Debug, Deserialize)]
struct Requester {
    #[serde(default)]
    team: String,
    /// The server that had the database. By default it is the platform's.
    #[serde(default)]
    server: String,
}

/// Starts the service. It listens even if the database or the storage is not available, and reports that.
pub async fn start(config: Config, tasks: &Tasks) -> Result<Running, BackupError> {
    let listener = TcpListener::bind(config.listen).await?;
    let node = tasks.child("postgres-backup");
    let platform = Arc::new(Context::new(config, None, node.clone())?);
    spawn_tasks(&platform);
    let servers = Arc::new(Servers::new(platform));
    node.spawn_until_stop("servers", servers.clone().run());
    let router = Router::new()
        .route("/backups", get(backups))
        .route("/restores", post(begin_restore))
        .route("/restores/{id}", get(restore))
        .layer(Extension(Teams::new()))
        .with_state(servers);
    let Running { addrs, .. } = serve(&node, listener, finish(router))?;
    Ok(Running { addrs, tasks: node })
}

/// Starts the backup of one server.
fn spawn_tasks(context: &Arc<Context>) {
    context.tasks.spawn("archiver", archiver::run(context.clone()));
    context.tasks.spawn_until_stop("schedule", schedule::run(context.clone()));
}

async fn backups(State(servers): State<Arc<Servers>>) -> Json<DatabaseBackups> {
    let (context, teams) = (&servers.platform, servers.describe());
    let catalog = context.catalog().await;
    let mut problems = context.problems();
    problems.extend(catalog.as_ref().err().map(|error| with_causes(error)));
    let status = context.status.lock();
    let (bases, wal_bytes) = catalog.map(|_| status.stored.clone()).unwrap_or_default();
    Json(DatabaseBackups {
        bases,
        wal_bytes,
        archived_until: context.archived_until.borrow().map(Timestamp),
        drill: status.drill.clone(),
        problems,
        encrypted: !context.config.keys.is_empty(),
        servers: teams,
    })
}

/// The server that had the database, and the connection to the server that gets the data.
async fn find_ends(
    servers: &Servers,
    source: &str,
    request: &DatabaseRestoreRequest,
) -> Result<(Arc<Context>, Connection), ApiError> {
    let unavailable = |error: BackupError| ApiError::service_unavailable(with_causes(&error));
    let source = servers.find(source).await.map_err(unavailable)?.ok_or_else(|| {
        let text = "has no continuous backup: its server was deleted, or is for previews";
        ApiError::validation("database", text)
    })?;
    let name = request.into.get("FLYNN_POSTGRES").map_or("", String::as_str);
    let target = match servers.find(name).await.map_err(unavailable)? {
        Some(target) => target.config.connection.clone(),
        // A server for previews is not backed up, so only the database's owner can log in there.
        None => Connection {
            host: format!("leader.{name}.discoverd"),
            password: Secret(String::new()),
            ..servers.platform.config.connection.clone()
        },
    };
    Ok((source, target))
}

/// A repeated request starts nothing twice. Without a database to restore into, the dump is stored as a file.
async fn begin_restore(
    State(servers): State<Arc<Servers>>,
    Extension(teams): Extension<Teams>,
    Query(Requester { team, server }): Query<Requester>,
    Json(request): Json<DatabaseRestoreRequest>,
) -> Result<Json<DatabaseRestore>, ApiError> {
    let context = &servers.platform;
    let id = if request.into.is_empty() {
        let name = dumps::name(&request.database, chrono::Utc::now());
        let invalid = || ApiError::validation("database", "is not a valid database name");
        context.stored_name(&name.ok_or_else(invalid)?)
    } else {
        let id = request.into.get("PGDATABASE").cloned();
        id.ok_or_else(|| ApiError::validation("into", "does not name a database"))?
    };
    let (source, target) = find_ends(&servers, &server, &request).await?;
    let restores = &mut context.status.lock().restores;
    if let Some(known) = restores.iter().find(|restore| restore.id == id) {
        return Ok(Json(known.clone()));
    }
    let (owned, own_id) = (context.clone(), id.clone());
    let restore = teams.admit(team, async move {
        let id = own_id;
        let result = if request.into.is_empty() {
            let name = id.trim_end_matches(catalog::ENCRYPTED);
            recovery::store_dump(&source, &owned, &request, name)
                .await
                .map(|()| (Vec::new(), Vec::new()))
        } else {
            recovery::restore(&source, &target, &request).await
        };
        let error = result.as_ref().err().map(|error| with_causes(error));
        tracing::info!(database = %request.database, into = %id, error, "restore finished");
        let restores = &mut owned.status.lock().restores;
        if let Some(restore) = restores.iter_mut().find(|restore| restore.id == id) {
            (restore.is_finished, restore.error) = (true, error);
            (restore.warnings, restore.omitted) = result.unwrap_or_default();
        }
    })?;
    if restores.len() >= RESTORES {
        let oldest = restores.iter().position(|restore| restore.is_finished);
        let busy = || {
            ApiError::conflict(format!("{RESTORES} restores are already queued: try again later"))
        };
        restores.remove(oldest.ok_or_else(busy)?);
    }
    let begun = DatabaseRestore {
        id,
        is_finished: false,
        error: None,
        warnings: Vec::new(),
        omitted: Vec::new(),
    };
    restores.push(begun.clone());
    context.tasks.spawn_until_stop("restore", restore);
    Ok(Json(begun))
}

async fn restore(
    State(servers): State<Arc<Servers>>,
    Path(id): Path<String>,
) -> Result<Json<DatabaseRestore>, ApiError> {
    let status = servers.platform.status.lock();
    let found = status.restores.iter().find(|restore| restore.id == id).cloned();
    let lost =
        || ApiError::conflict("the backup service was restarted during the restore: try again");
    found.map(Json).ok_or_else(lost)
}
