//! The HTTP server and its routing.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use controller_api::{Action, App, Client};
use http::{Method, Request, StatusCode};
use kit_http::{ClientError, Status, not_found, status_router};
use kit_ids::{AppId, ArtifactId};
use kit_oci::{Digest, Repository};
use kit_tasks::{Running, Tasks};
use tokio::net::TcpListener;

use crate::blobs::Blobs;
use crate::caller::Caller;
use crate::collection::{self, InUse};
use crate::config::Config;
use crate::error::{API_VERSION, Code, Error};
use crate::images::Images;
use crate::layer::Layers;
use crate::locks::Locks;
use crate::manifests::Manifests;
use crate::names::RepositoryDir;
use crate::ownership::Ownership;
use crate::quota::Quotas;
use crate::request::Operation;
use crate::store::Store;
use crate::uploads::Uploads;

/// An error during startup.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot listen on {address}")]
    Listen { address: SocketAddr, source: std::io::Error },
    #[error("cannot use the directory {directory}")]
    Directory { directory: String, source: std::io::Error },
    #[error("invalid controller or blob store URL")]
    Client(#[from] ClientError),
}

/// Starts the registry. It listens even while the controller or the blob store is unavailable.
pub async fn start(config: Config, tasks: &Tasks) -> Result<Running, StartError> {
    let node = tasks.child("registry");
    let directory = &config.directory;
    prepare(directory).map_err(|source| StartError::Directory {
        directory: directory.display().to_string(),
        source,
    })?;
    let address = config.listen;
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|source| StartError::Listen { address, source })?;
    let version = config.version.clone();
    let registry = Registry(Arc::new(Parts::new(config, &node)?));
    collection::start(registry.clone(), &node);
    let router = Router::new().fallback(handle).with_state(registry);
    // The registry recovers when its dependencies do, so it is always healthy.
    let router = status_router(&version, async || Status::healthy()).merge(router);
    let running = kit_http::serve(&node, listener, router);
    let running = running.map_err(|source| StartError::Listen { address, source })?;
    Ok(Running { addrs: running.addrs, tasks: node })
}

/// Empties the working directory: uploads do not survive a restart.
fn prepare(directory: &std::path::Path) -> std::io::Result<()> {
    if let Err(error) = std::fs::remove_dir_all(directory)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        return Err(error);
    }
    std::fs::create_dir_all(directory)
}

/// The state shared by handlers. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Registry(Arc<Parts>);

#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) config: Config,
    pub(crate) store: Store,
    pub(crate) blobs: Blobs,
    pub(crate) ownership: Ownership,
    pub(crate) uploads: Uploads,
    pub(crate) manifests: Manifests,
    pub(crate) images: Images,
    /// With the registry's own credential.
    pub(crate) controller: Client,
    /// One push at a time for each app.
    pub(crate) pushes: Locks<AppId>,
    /// Held while an app's blob or manifest is stored, which may continue after its request.
    pub(crate) storing: Locks<(AppId, Digest)>,
    pub(crate) in_use: InUse,
    pub(crate) tasks: Tasks,
}

impl std::ops::Deref for Registry {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0
    }
}

impl Parts {
    fn new(config: Config, tasks: &Tasks) -> Result<Self, ClientError> {
        let key = config.keys.first().unwrap_or_default();
        let client = |url: &str| kit_http::Client::builder(url).key(key).build();
        let store = Store::new(client(&config.blobstore_url)?);
        let controller = Client::new(&config.controller_url, key)?;
        let (directory, limits) = (&config.directory, config.limits);
        let blobs = Blobs::new(store.clone(), directory, limits.recent.0);
        let manifests = Manifests::new(store.clone());
        let layers = Layers::new(store.clone(), directory, limits);
        let ownership = Ownership::new(store.clone());
        let images = Images {
            quotas: Quotas::new(limits.build_quota),
            ownership: ownership.clone(),
            store: store.clone(),
            blobs: blobs.clone(),
            manifests: manifests.clone(),
            layers,
            controller: controller.clone(),
            blobstore_url: config.blobstore_url.clone(),
        };
        let uploads = Uploads::new(directory, limits);
        let (pushes, in_use, tasks) = (Locks::default(), InUse::default(), tasks.clone());
        Ok(Self {
            config,
            store,
            blobs,
            ownership,
            uploads,
            manifests,
            images,
            controller,
            pushes,
            storing: Locks::default(),
            in_use,
            tasks,
        })
    }
}

/// The repository that a request refers to.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) app: App,
    pub(crate) id: AppId,
    /// Empty for the app's main repository, whose images are deployed.
    pub(crate) rest: String,
    pub(crate) dir: RepositoryDir,
    /// The name in the request, used for URLs in responses.
    pub(crate) name: Repository,
    /// The build whose token the request has.
    pub(crate) build: Option<ArtifactId>,
    /// For all other requests: a client of the controller with their credential.
    pub(crate) controller: Option<Client>,
}

async fn handle(State(registry): State<Registry>, request: Request<Body>) -> Response {
    if let Some(message) = controller_api::plain_http_refusal(request.headers()) {
        return Error::new(Code::Denied, message).into_response();
    }
    let path = request.uri().path().to_owned();
    if let Some(path) =
        path.strip_prefix("/v2").filter(|rest| rest.is_empty() || rest.starts_with('/'))
    {
        let operation = path.strip_prefix('/').unwrap_or(path).to_owned();
        let result = registry.distribution(&operation, request).await;
        let mut response = result.unwrap_or_else(Error::into_response);
        let (name, version) = API_VERSION;
        response.headers_mut().insert(name, version);
        return response;
    }
    crate::from_0_6::refuse_upload(&path).unwrap_or_else(not_found)
}

impl Registry {
    async fn distribution(&self, path: &str, request: Request<Body>) -> Result<Response, Error> {
        let caller = self.caller(request.headers())?;
        let Caller::Build(scope) = &caller else { return self.route(path, &caller, request).await };
        let (build, quotas) = (scope.artifact.clone(), &self.images.quotas);
        if self.store.has_build_ended(&build).await? {
            return Err(Error::new(
                Code::Unauthorized,
                "the token was revoked because its build has finished",
            ));
        }
        if !matches!(*request.method(), Method::POST | Method::PUT | Method::PATCH) {
            return self.route(path, &caller, request).await;
        }
        let (parts, body) = request.into_parts();
        let request = Request::from_parts(parts, quotas.meter(&build, body)?);
        // To the handlers, a body that exceeds the quota looks like a lost connection.
        let result = self.route(path, &caller, request).await;
        result.map_err(|error| quotas.charge(&build, 0).err().unwrap_or(error))
    }

    async fn route(
        &self,
        path: &str,
        caller: &Caller,
        request: Request<Body>,
    ) -> Result<Response, Error> {
        let method = request.method().clone();
        let is_read = matches!(method, Method::GET | Method::HEAD);
        let action = if is_read { Action::Pull } else { Action::Push };
        let target = |name| self.target(name, caller, action);
        match (Operation::parse(path), method) {
            (Ok(Operation::Tags(name)), Method::GET) => {
                self.tags(&target(name).await?, request.uri()).await
            }
            (Ok(Operation::Manifest(name, reference)), method) => {
                let target = target(name).await?;
                match method {
                    Method::GET | Method::HEAD => self.manifest(&target, &reference, &method).await,
                    Method::PUT => self.push(target, reference, request).await,
                    Method::DELETE if target.build.is_none() => {
                        self.manifests.delete(&target.dir, &reference).await?;
                        Ok(StatusCode::ACCEPTED.into_response())
                    }
                    _ => Err(unsupported()),
                }
            }
            (Ok(Operation::Blob(name, digest)), Method::HEAD) => match target(name).await {
                // A push begins with this request, whose response has no body. After a 404 the client starts an
                // upload, and shows why that is refused.
                Err(error) if error.code == Code::Denied => {
                    Ok(StatusCode::NOT_FOUND.into_response())
                }
                target => self.blob_head(&target?, &digest).await,
            },
            (Ok(Operation::Blob(name, digest)), method) => {
                let target = target(name).await?;
                match method {
                    Method::GET => self.blob(&target, &digest, request.headers()).await,
                    Method::DELETE => {
                        let text =
                            "cannot delete a blob: unreferenced blobs are deleted automatically";
                        Err(Error::new(Code::Unsupported, text))
                    }
                    _ => Err(unsupported()),
                }
            }
            (Ok(Operation::BeginUpload(name)), Method::POST) => {
                self.begin_upload(&target(name).await?, request).await
            }
            (Ok(Operation::Upload(name, id)), method) => {
                self.upload(&target(name).await?, id, &method, request).await
            }
            (operation, _) => {
                caller.authorize_login().await?;
                let is_check = operation? == Operation::Check && is_read;
                is_check.then(|| StatusCode::OK.into_response()).ok_or_else(unsupported)
            }
        }
    }

    /// Finds the app that a repository belongs to.
    async fn target(
        &self,
        name: Repository,
        caller: &Caller,
        action: Action,
    ) -> Result<Target, Error> {
        let (first, rest) = name.as_str().split_once('/').unwrap_or((name.as_str(), ""));
        let app = self.authorize_app(caller, action, first).await?;
        let unknown = || Error::new(Code::NameUnknown, "the app has no id");
        let id = app.id.clone().ok_or_else(unknown)?;
        let (build, controller) = match caller {
            Caller::Build(scope) => (Some(scope.artifact.clone()), None),
            Caller::Client(_) if app.is_system() => {
                let text = format!("cannot push to {first}: it is a system app");
                return Err(Error::new(Code::Denied, text));
            }
            Caller::Client(controller) => (None, Some(controller.clone())),
        };
        let (dir, rest) = (RepositoryDir::new(&id, rest), rest.to_owned());
        Ok(Target { app, id, rest, dir, name, build, controller })
    }
}

fn unsupported() -> Error {
    Error::new(Code::Unsupported, "method not allowed")
}
