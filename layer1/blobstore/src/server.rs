//! The server: routing, authorization and errors.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use kit_auth::{BuildScope, Holder, Keys};
use kit_backoff::Backoff;
use kit_clock::Clock;
use kit_http::{Query, Status, serve, status_router};
use kit_pg::{MigrateError, Migrations, PgError, Pool, Settings};
use kit_tasks::{Running, Tasks};
use percent_encoding::percent_decode_str;
use tokio::net::TcpListener;

use crate::admins::{Admins, FROM_OUTSIDE};
use crate::contents::{Backend, Contents, ContentsError};
use crate::hosts::{HostAddresses, Hosts};
use crate::name::{self, Target};
use crate::{access, builds, read, s3, storage, sweep, write};

pub(crate) const MIGRATIONS: Migrations = &[
    ("V1__files", include_str!("../migrations/V1__files.sql")),
    ("V2__builds", include_str!("../migrations/V2__builds.sql")),
    ("V3__buckets", include_str!("../migrations/V3__buckets.sql")),
];

/// The settings of a blobstore.
#[derive(Clone, Debug)]
pub struct Config {
    pub listen: SocketAddr,
    pub database: Settings,
    /// The backend for new files, unless the database has the settings of a bucket.
    pub backend: Backend,
    /// The directory of the backend `fs`.
    pub directory: Option<PathBuf>,
    /// The keys that give full access. Without any, everybody has it.
    pub keys: Keys,
    /// The URL of the controller. The credentials of its cluster admins give full access too.
    pub controller: Option<String>,
    /// The addresses that may read layers without a key.
    pub hosts: Option<HostAddresses>,
    /// The URL of this host's API. The hosts that it lists may also read layers without a key.
    pub host_api: Option<String>,
    /// The largest file in bytes.
    pub max_size: u64,
    /// Version shown by the status.
    pub version: String,
}

/// The shared state of all handlers.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    pub pool: Pool,
    pub contents: Contents,
    pub backend: Backend,
    pub max_size: u64,
    keys: Keys,
    admins: Option<Admins>,
    hosts: Arc<Hosts>,
    clock: Arc<dyn Clock>,
    /// Whether the schema is migrated.
    ready: Arc<AtomicBool>,
}

/// Starts a blob store. It listens immediately and returns 503 until the database is available.
pub async fn start(
    config: Config,
    clock: Arc<dyn Clock>,
    tasks: &Tasks,
) -> Result<Running, StartError> {
    let listener = TcpListener::bind(config.listen).await.map_err(StartError::Listen)?;
    let node = tasks.child("blobstore");
    let pool = Pool::new(&config.database, kit_pg::DEFAULT_SIZE)?;
    let store = Store {
        contents: Contents::new(pool.clone(), config.directory),
        pool,
        backend: config.backend,
        max_size: config.max_size,
        keys: config.keys,
        admins: config.controller.as_deref().map(Admins::new).transpose()?,
        hosts: Arc::new(Hosts::new(config.hosts, config.host_api.as_deref())?),
        clock,
        ready: Arc::default(),
    };
    prepare(store.clone(), config.database, &node);
    sweep::start(store.clone(), &node);
    let for_health = store.clone();
    let health = move || {
        let store = for_health.clone();
        async move { store.health().await }
    };
    let router = storage::routes().fallback(handle).with_state(store);
    let router = status_router(&config.version, health).merge(router);
    serve(&node, listener, router).map_err(StartError::Listen)
}

/// Why a blobstore does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address cannot be listened on.
    #[error("cannot listen")]
    Listen(#[source] std::io::Error),
    /// The connection pool cannot be made.
    #[error("cannot create the connection pool")]
    Pool(#[from] PgError),
    /// A URL in the environment is not valid.
    #[error("invalid FLYNN_HOST_API or CONTROLLER_URL")]
    HostApi(#[from] kit_http::ClientError),
}

/// Migrates the database, trying until that succeeds, and then starts the work that needs the schema.
fn prepare(store: Store, database: Settings, tasks: &Tasks) {
    let node = tasks.clone();
    tasks.spawn_until_stop("migrate", async move {
        let seed = u64::from(std::process::id());
        let mut pause = Backoff::new(Duration::from_millis(100), Duration::from_secs(5), seed);
        loop {
            match kit_pg::migrate(&database, MIGRATIONS).await {
                Ok(()) => {
                    store.ready.store(true, Ordering::Release);
                    return s3::worker::start(store, &node);
                }
                Err(error @ MigrateError::Database(_)) => {
                    tracing::info!(%error, "waiting for the database");
                }
                Err(error) => tracing::error!(%error, "schema migration failed"),
            }
            tokio::time::sleep(pause.next_delay()).await;
        }
    });
}

impl Store {
    async fn health(&self) -> Status {
        match self.pool.check().await {
            Ok(()) if self.ready.load(Ordering::Acquire) => Status::healthy(),
            Ok(()) => Status::unhealthy("the schema is not ready"),
            Err(error) => Status::unhealthy(error.to_string()),
        }
    }

    /// Checks a request for a file. Returns the build that sent it, if any.
    async fn authorize(&self, request: &Parts, name: &str) -> Result<Option<BuildScope>, Error> {
        let (now, method, headers) = (self.clock.wall(), &request.method, &request.headers);
        if let Some(is_admin) = self.is_admin(headers).await? {
            return if is_admin { Ok(None) } else { Err(Error::Unauthorized) };
        }
        let peer = request.extensions.get::<ConnectInfo<SocketAddr>>();
        let holder = access::holder(&self.keys, now, headers);
        // The router connects from a host's address on behalf of anybody. It always sets this header.
        let is_proxied = headers.contains_key(FROM_OUTSIDE);
        let is_host = match peer.filter(|_| holder.is_none() && !is_proxied) {
            Some(peer) => self.hosts.contains(peer.0.ip()).await,
            None => false,
        };
        if !access::is_allowed(&self.keys, now, method, headers, name, is_host) {
            return Err(Error::Unauthorized);
        }
        let Some(Holder::Build(build)) = holder else {
            return Ok(None);
        };
        if builds::has_ended(&self.pool, &build.artifact).await? {
            return Err(Error::Unauthorized);
        }
        // Another app's file looks like a missing one, so a build that has the same contents uploads them.
        let reads_shared = *method != Method::PUT && access::digest(name).is_some();
        if reads_shared && !builds::has_uploaded(&self.pool, &build.app, name).await? {
            return Err(Error::NotFound);
        }
        Ok(Some(build))
    }

    async fn authorize_directories(&self, headers: &HeaderMap) -> Result<(), Error> {
        let has_key = || access::is_allowed_directories(&self.keys, self.clock.wall(), headers);
        let is_allowed = self.is_admin(headers).await?.unwrap_or_else(has_key);
        if is_allowed { Ok(()) } else { Err(Error::Unauthorized) }
    }

    /// Checks a request about the storage, which needs the same rights as a list of names.
    pub(crate) async fn authorize_storage(&self, headers: &HeaderMap) -> Result<(), Error> {
        if !self.ready.load(Ordering::Acquire) {
            return Err(Error::Unavailable);
        }
        self.authorize_directories(headers).await
    }

    /// The controller's decision about an unknown credential, or about a key that came through the router. `None` if
    /// the blob store decides.
    async fn is_admin(&self, headers: &HeaderMap) -> Result<Option<bool>, Error> {
        let credential = headers.get(AUTHORIZATION).filter(|_| !self.keys.is_empty());
        let (Some(admins), Some(credential)) = (&self.admins, credential) else { return Ok(None) };
        match access::holder(&self.keys, self.clock.wall(), headers) {
            Some(Holder::Key) if headers.contains_key(FROM_OUTSIDE) => {
                admins.contains(credential).await.map(Some)
            }
            None => Ok(admins.contains(credential).await?.then_some(true)),
            Some(_) => Ok(None),
        }
    }
}

#[derive(Debug, Default, serde::Deserialize)]
struct ListQuery {
    dir: Option<String>,
}

async fn handle(
    State(store): State<Store>,
    uri: Uri,
    query: Result<Query<ListQuery>, kit_http::ApiError>,
    request: Request<Body>,
) -> Response {
    let path = percent_decode_str(uri.path()).decode_utf8_lossy();
    let (parts, body) = request.into_parts();
    let outcome = match name::target(&path) {
        Target::Invalid => Err(Error::BadRequest),
        Target::Redirect(to) => return moved(&to),
        _ if !store.ready.load(Ordering::Acquire) => Err(Error::Unavailable),
        Target::Root => match (&parts.method, query.unwrap_or_default().0.dir) {
            (&Method::GET, dir) => directory(&store, &parts, &dir.unwrap_or_default()).await,
            (&Method::DELETE, Some(dir)) => directory(&store, &parts, &dir).await,
            (&Method::HEAD, _) => Ok(StatusCode::OK.into_response()),
            _ => return StatusCode::NOT_FOUND.into_response(),
        },
        Target::File(name) => match parts.method {
            Method::GET | Method::HEAD | Method::PUT | Method::DELETE => {
                file(&store, &parts, &name, body).await
            }
            _ => return StatusCode::METHOD_NOT_ALLOWED.into_response(),
        },
    };
    outcome.unwrap_or_else(IntoResponse::into_response)
}

async fn directory(store: &Store, request: &Parts, name: &str) -> Result<Response, Error> {
    store.authorize_directories(&request.headers).await?;
    if request.method == Method::DELETE {
        write::delete_directory(store, name).await
    } else {
        read::list(store, name).await
    }
}

async fn file(store: &Store, request: &Parts, name: &str, body: Body) -> Result<Response, Error> {
    let build = store.authorize(request, name).await?;
    if let Some((app, layer)) = builds::upload_of_path(name)
        && request.method == Method::PUT
    {
        builds::record_upload(&store.pool, &app, layer).await?;
        return Ok(StatusCode::OK.into_response());
    }
    match (&request.method, builds::of_path(name)) {
        (&Method::DELETE, Some(ended)) => {
            builds::end(&store.pool, &ended).await?;
            Ok(StatusCode::OK.into_response())
        }
        (&Method::HEAD, Some(build)) => match builds::has_ended(&store.pool, &build).await? {
            true => Ok(StatusCode::GONE.into_response()),
            false => Err(Error::NotFound),
        },
        (&Method::DELETE, None) => write::delete(store, name).await,
        (&Method::PUT, _) => write::put(store, &request.headers, name, body, build).await,
        (method, _) => read::file(store, method, &request.headers, name).await,
    }
}

fn moved(to: &str) -> Response {
    let status = StatusCode::MOVED_PERMANENTLY;
    match HeaderValue::from_str(to) {
        Ok(location) => (status, [(LOCATION, location)]).into_response(),
        Err(_) => Error::BadRequest.into_response(),
    }
}

/// A plain text response.
pub(crate) fn text(status: StatusCode, body: impl Into<Body>) -> Response {
    let kind = [(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"))];
    (status, kind, body.into()).into_response()
}

/// Why a request fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Error {
    NotFound,
    BadRequest,
    Conflict,
    /// The file differs from the one in the request's condition.
    Changed,
    /// The contents do not match the digest in their name.
    Digest,
    TooLarge,
    Quota,
    DiskFull,
    /// The bucket is unavailable, overloaded or refuses the credentials.
    Bucket,
    /// An object is missing from the bucket, or was changed.
    Damaged,
    Unauthorized,
    Unavailable,
    Internal,
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        match self {
            Self::NotFound => text(StatusCode::NOT_FOUND, "NotFound\n"),
            Self::BadRequest => text(StatusCode::BAD_REQUEST, "Bad Request\n"),
            Self::Conflict => text(StatusCode::CONFLICT, "Internal Server Error\n"),
            Self::Changed => text(StatusCode::PRECONDITION_FAILED, "Precondition Failed\n"),
            Self::Digest => text(
                StatusCode::BAD_REQUEST,
                "digest mismatch: the contents do not match the digest in the file name\n",
            ),
            Self::TooLarge => text(StatusCode::PAYLOAD_TOO_LARGE, "the file is too large\n"),
            Self::Quota => {
                text(StatusCode::PAYLOAD_TOO_LARGE, "the build has exceeded its upload quota\n")
            }
            Self::DiskFull => {
                let reason = "the platform's disk is nearly full: see `flynn-host disk`, delete apps or \
                              releases or enlarge the disk, and try again";
                let error = kit_http::ApiError::service_unavailable(reason).with_retry(false);
                (StatusCode::INSUFFICIENT_STORAGE, error).into_response()
            }
            Self::Bucket => kit_http::ApiError::service_unavailable(
                "the blob store's bucket is unavailable: a cluster admin can see the cause with `flynn cluster blobs`",
            )
            .into_response(),
            Self::Damaged => {
                let reason = "a file is missing from the blob store's bucket, or was changed: a cluster admin can \
                              see its name with `flynn cluster blobs`";
                let error = kit_http::ApiError::service_unavailable(reason).with_retry(false);
                (StatusCode::INTERNAL_SERVER_ERROR, error).into_response()
            }
            Self::Unauthorized => text(StatusCode::UNAUTHORIZED, "authentication required\n"),
            Self::Unavailable => {
                text(StatusCode::SERVICE_UNAVAILABLE, "the database is not available\n")
            }
            Self::Internal => text(StatusCode::INTERNAL_SERVER_ERROR, "Internal Server Error\n"),
        }
    }
}

impl From<PgError> for Error {
    fn from(error: PgError) -> Self {
        if error.is_transient() {
            return Self::Unavailable;
        }
        if matches!(error, PgError::Unique { .. }) {
            return Self::Conflict;
        }
        tracing::error!(error = %kit_diagnostics::with_causes(&error), "database query failed");
        Self::Internal
    }
}

impl From<ContentsError> for Error {
    fn from(error: ContentsError) -> Self {
        match error {
            ContentsError::Database(error) => error.into(),
            ContentsError::DiskFull => Self::DiskFull,
            ContentsError::Bucket(_) | ContentsError::Busy => {
                tracing::warn!(error = %kit_diagnostics::with_causes(&error), "cannot use the bucket");
                Self::Bucket
            }
            ContentsError::Damaged(_) => {
                tracing::error!(%error, "cannot access file contents");
                Self::Damaged
            }
            ContentsError::File { .. }
            | ContentsError::Digest(_)
            | ContentsError::Truncated(_)
            | ContentsError::UnknownBackend { .. } => {
                tracing::error!(error = %kit_diagnostics::with_causes(&error), "cannot access file contents");
                Self::Internal
            }
        }
    }
}
