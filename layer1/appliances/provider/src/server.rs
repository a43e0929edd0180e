//! The routes of the provider API, and the expiry of removed resources.

mod moves;
mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use appliance_api::Timestamp;
use appliance_api::provider::{
    ClosedSessions, DatabaseLogin, DatabaseSession, IDEMPOTENCY_KEY, LoginRequest,
    ProvisionRequest, RESOURCE_ENV, RecreateRequest, SessionSelection, SlowQuery, SpaceRequest,
};
use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use axum::routing::{get, post};
use kit_http::{Json, Query, Status, finish, serve, status_router};
use kit_tasks::{Running, Tasks};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};

use crate::spool::Spool;
use crate::transfer::{Sink, disconnected, respond};
use crate::unpack::unpack;
use crate::{
    ApiError, Config, Creation, Database, Description, Output, Progress, Provider, Provisioned,
    RemovedResource, ResourceUsage, Result, Secret, space,
};

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(3600);
/// The same interval while the servers are unavailable.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

struct Server<P> {
    provider: P,
    config: Config,
    tasks: Tasks,
    /// The ids of the resources that a request is changing.
    busy: Arc<Mutex<BTreeSet<String>>>,
    /// The latest fencing token of each resource that was moved. A restart invalidates them all.
    fences: watch::Sender<BTreeMap<String, String>>,
}

type Shared<P> = State<Arc<Server<P>>>;

/// Starts the API. It listens even while the database servers are unavailable.
pub async fn start<P: Provider>(
    provider: P,
    config: Config,
    tasks: &Tasks,
) -> std::io::Result<Running> {
    let listener = TcpListener::bind(config.listen).await?;
    let (tasks, version) = (tasks.child("provider"), config.version.clone());
    let server = Arc::new(Server {
        provider,
        config,
        tasks: tasks.clone(),
        busy: Arc::default(),
        fences: watch::Sender::default(),
    });
    tasks.spawn_until_stop("maintenance", server.clone().maintain());
    let checked = server.clone();
    let health = move || {
        let server = checked.clone();
        async move {
            let ready = server.provider.ready().await;
            ready.map_or_else(|error| Status::unhealthy(error.message), |()| Status::healthy())
        }
    };
    let below = Router::new()
        .route("/", post(create::<P>).delete(delete::<P>))
        .route("/description", get(describe::<P>))
        .route("/prepare", post(prepare::<P>))
        .route("/ready", get(ready::<P>))
        .route("/recreate", post(recreate::<P>))
        .route("/removed", get(removed::<P>))
        .route("/purge", post(purge::<P>))
        .route("/restore", post(undo_removal::<P>))
        .route("/usage", get(usage::<P>))
        .route("/space", post(check_space::<P>))
        .route("/sessions", get(sessions::<P>))
        .route("/sessions/close", post(close_sessions::<P>))
        .route("/slow-queries", get(slow_queries::<P>))
        .route("/login", post(login::<P>))
        .route("/credentials", post(rotate::<P>))
        .route("/dump", get(dump::<P>).put(restore::<P>))
        .route("/load", post(load::<P, false>))
        .route("/load/clean", post(load::<P, true>))
        .route("/copy", post(copy::<P>))
        .route("/source/inspect", post(source::inspect::<P>))
        .route("/source/copy", post(source::copy::<P>))
        .route("/source/copied", post(source::is_copied::<P>))
        .route("/fence", post(moves::set_fence::<P>))
        .route("/move", post(moves::step::<P>))
        .route("/stream/{mode}", get(moves::export::<P>).put(moves::import::<P>))
        .route("/reset", post(reset::<P>));
    let router = Router::new()
        .nest(P::PATH, below)
        .route("/ping", get(ready::<P>))
        .with_state(server)
        .merge(status_router(&version, health));
    serve(&tasks, listener, finish(router))
}

/// Marks a resource as busy until it is dropped.
struct Claim {
    busy: Arc<Mutex<BTreeSet<String>>>,
    id: String,
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.busy.lock().remove(&self.id);
    }
}

impl<P: Provider> Server<P> {
    fn claim(&self, id: &str, fence: Option<String>) -> Result<Claim> {
        let fences = self.fences.borrow();
        if fence.is_some_and(|fence| fences.get(id) != Some(&fence)) {
            return Err(moves::fenced());
        }
        if !self.busy.lock().insert(id.to_owned()) {
            return Err(ApiError::conflict(
                "another restore or change of this resource is running: try again when it has finished",
            ));
        }
        Ok(Claim { busy: self.busy.clone(), id: id.to_owned() })
    }

    /// Runs one change of a resource at a time, to its end even if the client disconnects.
    async fn change<T: Send + 'static, F>(
        self: &Arc<Self>,
        id: &str,
        fence: Option<String>,
        work: impl FnOnce(Arc<Self>) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let claim = self.claim(id, fence)?;
        detached(&self.tasks, Some(claim), work(self.clone())).await
    }

    async fn check_space(&self, bytes: u64) -> Result<()> {
        space::check(self.provider.usable_space(), bytes).await
    }

    async fn wait_until_exhausted(&self) -> ApiError {
        space::wait_until_exhausted(|| self.provider.usable_space()).await
    }

    /// The engine's restore is aborted instead of dropped, because it must finish a swap and delete staged data.
    async fn restore(
        &self,
        resource: &Provisioned,
        dump: &Path,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        self.check_space(0).await?;
        progress.set("restoring");
        let mut restore = pin!(self.provider.restore(resource, dump, progress));
        tokio::select! {
            result = &mut restore => return result,
            error = self.wait_until_exhausted() => progress.abort(error),
        }
        restore.await
    }

    async fn removed(&self) -> Result<Vec<RemovedResource>> {
        let mut all = self.provider.removed().await?;
        for resource in &mut all {
            let until = |at: Timestamp| Timestamp(at.0 + self.config.keep_removed);
            resource.destroyed_at = resource.removed_at.map(until);
        }
        all.sort_by_key(|resource| std::cmp::Reverse(resource.removed_at));
        Ok(all)
    }

    async fn is_removed(&self, id: &str) -> Result<bool> {
        Ok(self.provider.removed().await?.iter().any(|resource| resource.id == id))
    }

    async fn undo_removal(
        self: Arc<Self>,
        id: String,
        fence: Option<String>,
    ) -> Result<Provisioned> {
        let claimed = id.clone();
        let undone = self.change(&claimed, fence, |server| async move {
            if !server.is_removed(&id).await? {
                let text = "there is no removed database with this id: it was already restored or destroyed";
                return Err(ApiError::validation("restore", text));
            }
            server.provider.undo_removal(&id, Secret::random()).await
        });
        undone.await
    }

    async fn maintain(self: Arc<Self>) {
        loop {
            let done = self.provider.maintain().await.and(self.expire().await);
            if let Err(error) = &done {
                tracing::info!(error = %error.message, "maintenance failed, retrying later");
            }
            tokio::time::sleep(if done.is_ok() { MAINTENANCE_INTERVAL } else { RETRY_INTERVAL })
                .await;
        }
    }

    async fn expire(&self) -> Result<()> {
        let mut result = Ok(());
        for RemovedResource { id, destroyed_at, .. } in self.removed().await? {
            if destroyed_at.is_none_or(|at| at.0 > chrono::Utc::now()) {
                continue;
            }
            let _claim = self.claim(&id, None)?;
            // Its removal may have been undone since it was listed.
            if self.is_removed(&id).await? {
                tracing::info!(%id, "destroying a removed resource after its retention period");
                result = self.provider.destroy(&id).await.and(result);
            }
        }
        result
    }
}

async fn detached<T: Send + 'static>(
    tasks: &Tasks,
    claim: Option<Claim>,
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let (reply, response) = oneshot::channel();
    tasks.spawn("request", async move {
        let result = work.await;
        // The client's next request must find the resource free.
        drop(claim);
        drop(reply.send(result));
    });
    response.await.map_err(|_| ApiError::service_unavailable("the provider is shutting down"))?
}

#[derive(Debug, Deserialize)]
struct Selection {
    #[serde(default)]
    id: String,
    /// Destroys the data at once.
    #[serde(default)]
    now: bool,
    /// The fencing token of the worker that moves the resource.
    fence: Option<String>,
    /// The dump is for deduplication.
    #[serde(default)]
    uncompressed: bool,
    /// A restore must create every object of its dump.
    #[serde(default)]
    complete: bool,
}

/// The resource that a request is about.
struct Target(Provisioned);

impl<S: Send + Sync> FromRequestParts<S> for Target {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let Query(Selection { id, .. }) = Query::from_request_parts(parts, state).await?;
        let env = parts.headers.get(RESOURCE_ENV).map(HeaderValue::as_bytes);
        let resource = Provisioned::from_request(id, env);
        resource.map(Self).ok_or_else(|| ApiError::validation(RESOURCE_ENV, "is invalid"))
    }
}

async fn describe<P: Provider>(State(server): Shared<P>) -> Json<Description> {
    Json(server.provider.describe())
}

async fn prepare<P: Provider>(State(server): Shared<P>) -> Result<()> {
    let tasks = server.tasks.clone();
    detached(&tasks, None, async move { server.provider.prepare().await }).await
}

async fn ready<P: Provider>(State(server): Shared<P>) -> Result<()> {
    server.provider.ready().await
}

/// A body that is missing or is not a [`ProvisionRequest`] selects the defaults.
async fn create<P: Provider>(
    State(server): Shared<P>,
    Query(Selection { fence, .. }): Query<Selection>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<Provisioned>> {
    let request: ProvisionRequest = serde_json::from_slice(&body).unwrap_or_default();
    if let Some(id) = request.restore {
        return server.undo_removal(id, fence).await.map(Json);
    }
    let key = headers.get(IDEMPOTENCY_KEY).and_then(|key| key.to_str().ok());
    let database = key.map_or_else(Database::random, Database::from_key);
    let id = database.id();
    let ProvisionRequest { platform, servers, limits_of, locale, team, memory, .. } = request;
    if locale.is_some() && !P::HAS_LOCALES {
        return Err(ApiError::validation("locale", "is supported only for PostgreSQL"));
    }
    let servers = servers.max(1);
    let creation = Creation { database, platform, servers, limits_of, team, memory, locale };
    server
        .change(&id, None, |server| async move { server.provider.create(&creation).await })
        .await
        .map(Json)
}

async fn recreate<P: Provider>(
    State(server): Shared<P>,
    Query(Selection { fence, .. }): Query<Selection>,
    Json(RecreateRequest { resource, servers }): Json<RecreateRequest>,
) -> Result<()> {
    let id = resource.id.clone();
    server
        .change(&id, fence, |server| async move {
            server.provider.recreate(&resource, servers.max(1)).await
        })
        .await
}

async fn delete<P: Provider>(
    State(server): Shared<P>,
    Query(Selection { id, now, fence, .. }): Query<Selection>,
) -> Result<()> {
    let claimed = id.clone();
    let deleted = server.change(&claimed, fence, |server| async move {
        if now || server.config.keep_removed.is_zero() {
            server.provider.destroy(&id).await
        } else {
            server.provider.remove(&id).await
        }
    });
    deleted.await
}

async fn removed<P: Provider>(State(server): Shared<P>) -> Result<Json<Vec<RemovedResource>>> {
    server.removed().await.map(Json)
}

async fn purge<P: Provider>(
    State(server): Shared<P>,
    Query(Selection { id, .. }): Query<Selection>,
) -> Result<()> {
    let claimed = id.clone();
    let purged = server.change(&claimed, None, |server| async move {
        if !server.is_removed(&id).await? {
            return Err(ApiError::conflict(
                "there is no removed database with this id: it is in use, or was already destroyed",
            ));
        }
        server.provider.destroy(&id).await
    });
    purged.await
}

async fn undo_removal<P: Provider>(
    State(server): Shared<P>,
    Json(Selection { id, .. }): Json<Selection>,
) -> Result<Json<Provisioned>> {
    server.undo_removal(id, None).await.map(Json)
}

async fn usage<P: Provider>(
    State(server): Shared<P>,
    Target(resource): Target,
) -> Result<Json<ResourceUsage>> {
    let usage = server.provider.usage(&resource).await?;
    Ok(Json(ResourceUsage { engine: server.provider.describe().engine, ..usage }))
}

async fn check_space<P: Provider>(
    State(server): Shared<P>,
    Json(SpaceRequest { bytes }): Json<SpaceRequest>,
) -> Result<()> {
    server.check_space(bytes).await
}

async fn sessions<P: Provider>(
    State(server): Shared<P>,
    Target(resource): Target,
) -> Result<Json<Vec<DatabaseSession>>> {
    server.provider.sessions(&resource).await.map(Json)
}

async fn close_sessions<P: Provider>(
    State(server): Shared<P>,
    Target(resource): Target,
    Json(SessionSelection { session }): Json<SessionSelection>,
) -> Result<Json<ClosedSessions>> {
    let count = server.provider.close_sessions(&resource, session.as_deref()).await?;
    Ok(Json(ClosedSessions { count }))
}

async fn slow_queries<P: Provider>(
    State(server): Shared<P>,
    Target(resource): Target,
) -> Result<Json<Vec<SlowQuery>>> {
    server.provider.slow_queries(&resource).await.map(Json)
}

async fn login<P: Provider>(
    State(server): Shared<P>,
    Query(Selection { fence, .. }): Query<Selection>,
    Target(resource): Target,
    Json(request): Json<LoginRequest>,
) -> Result<Json<Option<DatabaseLogin>>> {
    if request == LoginRequest::GetReadOnly {
        return server.provider.login(&resource, request).await.map(Json);
    }
    let id = resource.id.clone();
    server
        .change(&id, fence, |server| async move { server.provider.login(&resource, request).await })
        .await
        .map(Json)
}

async fn rotate<P: Provider>(
    State(server): Shared<P>,
    Target(resource): Target,
) -> Result<Json<Provisioned>> {
    let id = resource.id.clone();
    server
        .change(&id, None, |server| async move {
            server.provider.rotate(&resource, Secret::random()).await
        })
        .await
        .map(Json)
}

async fn dump<P: Provider>(
    State(server): Shared<P>,
    Query(Selection { uncompressed, .. }): Query<Selection>,
    Target(resource): Target,
) -> Response {
    respond(&server.tasks.clone(), |frames, _| async move {
        let mut output = Output::new(Sink::Client(frames.clone()));
        output.is_uncompressed = uncompressed;
        tokio::select! {
            dumped = server.provider.dump(&resource, &mut output) => dumped?,
            () = frames.closed() => return Err(disconnected()),
        }
        Ok(output.warnings)
    })
}

async fn restore<P: Provider>(
    State(server): Shared<P>,
    Query(Selection { fence, complete, .. }): Query<Selection>,
    Target(resource): Target,
    body: Body,
) -> Result<Response> {
    let spool = Spool::receive(&server.config.spool, body).await?;
    let claim = server.claim(&resource.id, fence.clone())?;
    Ok(respond(&server.tasks.clone(), |frames, mut progress| async move {
        let _claim = claim;
        progress.must_be_complete = complete;
        progress.set("checking the dump");
        let (dump, mut warnings) = unpack(spool, P::DIRECTORY_FORMAT).await?;
        let mut restore = pin!(server.restore(&resource, dump.path(), &progress));
        // Only a move has a token. Nobody needs its copy once the worker is gone.
        warnings.extend(tokio::select! {
            result = &mut restore => result?,
            error = server.wait_until_abandoned(&resource.id, fence.as_ref(), &frames), if fence.is_some() => {
                progress.abort(error);
                restore.await?
            }
        });
        Ok(warnings)
    }))
}

async fn load<P: Provider, const CLEAN: bool>(
    State(server): Shared<P>,
    Query(Selection { complete, .. }): Query<Selection>,
    Target(resource): Target,
    body: Body,
) -> Result<Response> {
    let spool = Spool::receive(&server.config.spool, body).await?;
    let claim = server.claim(&resource.id, None)?;
    Ok(respond(&server.tasks.clone(), |frames, mut progress| async move {
        let _claim = claim;
        progress.must_be_complete = complete;
        progress.set("checking the dump");
        let (dump, warnings) = unpack(spool, P::DIRECTORY_FORMAT).await?;
        server.check_space(0).await?;
        progress.set("restoring");
        // It locks the app's tables, so the user must be able to stop it.
        tokio::select! {
            biased;
            () = frames.closed() => Err(disconnected()),
            result = server.provider.load(&resource, dump.path(), CLEAN, &progress) => Ok([warnings, result?].concat()),
            error = server.wait_until_exhausted() => Err(error),
        }
    }))
}

async fn copy<P: Provider>(
    State(server): Shared<P>,
    Query(Selection { complete, .. }): Query<Selection>,
    Target(resource): Target,
    Json(from): Json<Provisioned>,
) -> Result<Response> {
    let claim = server.claim(&resource.id, None)?;
    Ok(respond(&server.tasks.clone(), |_, mut progress| async move {
        let _claim = claim;
        progress.must_be_complete = complete;
        let usage = server.provider.usage(&from).await;
        server.check_space(usage.map_or(0, |usage| usage.bytes.unsigned_abs())).await?;
        progress.set("dumping");
        let mut output = Output::new(Sink::File(Spool::new(&server.config.spool)?));
        server.provider.dump(&from, &mut output).await?;
        let Sink::File(spool) = output.sink else { return Err(ApiError::unknown()) };
        let (dump, _) = unpack(spool, P::DIRECTORY_FORMAT).await?;
        output.warnings.extend(server.restore(&resource, dump.path(), &progress).await?);
        Ok(output.warnings)
    }))
}

async fn reset<P: Provider>(
    State(server): Shared<P>,
    Target(resource): Target,
) -> Result<Response> {
    let claim = server.claim(&resource.id, None)?;
    Ok(respond(&server.tasks.clone(), |_, progress| async move {
        let _claim = claim;
        progress.set("deleting the data");
        server.provider.reset(&resource).await
    }))
}
