//! The server: routing, authorization and errors.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CONTENT_TYPE, LOCATION};
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use kit_auth::Keys;
use kit_backoff::Backoff;
use kit_clock::Clock;
use kit_http::{Query, Status, serve, status_router};
use kit_pg::{MigrateError, Migrations, PgError, Pool, Settings};
use kit_tasks::{Running, Tasks};
use percent_encoding::percent_decode_str;
use tokio::net::TcpListener;

use crate::contents::{Backend, Contents, ContentsError};
use crate::name::{self, Target};
use crate::{access, read, sweep, write};

pub(crate) const MIGRATIONS: Migrations =
    &[("V1__files", include_str!("../migrations/V1__files.sql"))];

/// The settings of a blobstore.
#[derive(Clone, Debug)]
pub struct Config {
    pub listen: SocketAddr,
    pub database: Settings,
    /// The backend for new files.
    pub backend: Backend,
    /// The directory of the backend `fs`.
    pub directory: Option<PathBuf>,
    /// The keys that give write access. Without any, everybody has it.
    pub keys: Keys,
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
    clock: Arc<dyn Clock>,
    /// Whether the schema is migrated.
    ready: Arc<AtomicBool>,
}

/// Starts a blobstore. It listens at once and answers 503 until the database is there.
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
    let router = Router::new().fallback(handle).with_state(store);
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
    #[error("no pool of connections")]
    Pool(#[from] PgError),
}

/// Migrates the database, trying until that succeeds.
fn prepare(store: Store, database: Settings, tasks: &Tasks) {
    tasks.spawn_until_stop("migrate", async move {
        let seed = u64::from(std::process::id());
        let mut pause = Backoff::new(Duration::from_millis(100), Duration::from_secs(5), seed);
        loop {
            match kit_pg::migrate(&database, MIGRATIONS).await {
                Ok(()) => return store.ready.store(true, Ordering::Release),
                Err(error @ MigrateError::Database(_)) => {
                    tracing::info!(%error, "waiting for the database");
                }
                Err(error) => tracing::error!(%error, "the schema is not usable"),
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

    fn allows(&self, method: &Method, headers: &HeaderMap, name: &str) -> bool {
        access::is_allowed(&self.keys, self.clock.wall(), method, headers, name)
    }

    fn allows_directories(&self, headers: &HeaderMap) -> bool {
        access::is_allowed_directories(&self.keys, self.clock.wall(), headers)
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
        Target::Invalid => Err(Failure::BadRequest),
        Target::Redirect(to) => return moved(&to),
        _ if !store.ready.load(Ordering::Acquire) => Err(Failure::Unavailable),
        Target::Root => match (&parts.method, query.unwrap_or_default().0.dir) {
            (&Method::GET, _) | (&Method::DELETE, Some(_))
                if !store.allows_directories(&parts.headers) =>
            {
                Err(Failure::Unauthorized)
            }
            (&Method::GET, dir) => read::list(&store, &dir.unwrap_or_default()).await,
            (&Method::DELETE, Some(dir)) => write::delete_directory(&store, &dir).await,
            (&Method::HEAD, _) => Ok(StatusCode::OK.into_response()),
            _ => return StatusCode::NOT_FOUND.into_response(),
        },
        Target::File(name) => match parts.method {
            Method::GET | Method::HEAD | Method::PUT | Method::DELETE
                if !store.allows(&parts.method, &parts.headers, &name) =>
            {
                Err(Failure::Unauthorized)
            }
            Method::GET | Method::HEAD => {
                read::file(&store, &parts.method, &parts.headers, &name).await
            }
            Method::PUT => write::put(&store, &parts.headers, &name, body).await,
            Method::DELETE => write::delete(&store, &name).await,
            _ => return StatusCode::METHOD_NOT_ALLOWED.into_response(),
        },
    };
    outcome.unwrap_or_else(IntoResponse::into_response)
}

fn moved(to: &str) -> Response {
    let status = StatusCode::MOVED_PERMANENTLY;
    match HeaderValue::from_str(to) {
        Ok(location) => (status, [(LOCATION, location)]).into_response(),
        Err(_) => Failure::BadRequest.into_response(),
    }
}

/// An answer of plain text.
pub(crate) fn text(status: StatusCode, body: impl Into<Body>) -> Response {
    let kind = [(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"))];
    (status, kind, body.into()).into_response()
}

/// Why a request fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    NotFound,
    BadRequest,
    Conflict,
    /// The file differs from the one in the request's condition.
    Changed,
    /// The contents do not match the digest in their name.
    Digest,
    TooLarge,
    DiskFull,
    Unauthorized,
    Unavailable,
    Internal,
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        match self {
            Self::NotFound => text(StatusCode::NOT_FOUND, "NotFound\n"),
            Self::BadRequest => text(StatusCode::BAD_REQUEST, "Bad Request\n"),
            Self::Conflict => text(StatusCode::CONFLICT, "Internal Server Error\n"),
            Self::Changed => text(StatusCode::PRECONDITION_FAILED, "Precondition Failed\n"),
            Self::Digest => {
                text(StatusCode::BAD_REQUEST, "the contents do not have the digest in their name\n")
            }
            Self::TooLarge => text(StatusCode::PAYLOAD_TOO_LARGE, "the file is too large\n"),
            Self::DiskFull => {
                let reason = "the disk of the platform is nearly full: see `flynn-host disk`, delete apps or \
                              releases or enlarge the disk, and try again";
                let error = kit_http::ApiError::service_unavailable(reason).with_retry(false);
                (StatusCode::INSUFFICIENT_STORAGE, error).into_response()
            }
            Self::Unauthorized => text(StatusCode::UNAUTHORIZED, "a key is needed for this\n"),
            Self::Unavailable => {
                text(StatusCode::SERVICE_UNAVAILABLE, "the database is not available\n")
            }
            Self::Internal => text(StatusCode::INTERNAL_SERVER_ERROR, "Internal Server Error\n"),
        }
    }
}

impl From<PgError> for Failure {
    fn from(error: PgError) -> Self {
        if error.is_transient() {
            return Self::Unavailable;
        }
        if matches!(error, PgError::Unique { .. }) {
            return Self::Conflict;
        }
        tracing::error!(error = %kit_errors::with_causes(&error), "the database refused");
        Self::Internal
    }
}

impl From<ContentsError> for Failure {
    fn from(error: ContentsError) -> Self {
        match error {
            ContentsError::Database(error) => error.into(),
            ContentsError::DiskFull => Self::DiskFull,
            ContentsError::File { .. }
            | ContentsError::Truncated(_)
            | ContentsError::UnknownBackend { .. } => {
                tracing::error!(error = %kit_errors::with_causes(&error), "contents failed");
                Self::Internal
            }
        }
    }
}
