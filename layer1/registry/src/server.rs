//! The server: who is let in, and who answers what.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use controller_api::{App, Client};
use http::{Method, Request, StatusCode};
use kit_auth::Holder;
use kit_clock::{Clock as _, SystemClock};
use kit_http::{ClientError, Status, not_found, status_router};
use kit_ids::AppId;
use kit_oci::Repository;
use kit_tasks::{Running, Tasks};
use tokio::net::TcpListener;

use crate::blobs::Blobs;
use crate::collection::{self, InUse};
use crate::config::Config;
use crate::images::Images;
use crate::layer::Layers;
use crate::locks::Locks;
use crate::manifests::Manifests;
use crate::names::Folder;
use crate::ownership::Ownership;
use crate::refusal::{API_VERSION, Code, Refusal};
use crate::request::{OldOperation, Operation, holder};
use crate::store::Store;
use crate::uploads::Uploads;

/// Why the registry does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address is not to be had.
    #[error("cannot listen on {address}")]
    Listen {
        /// Where it should listen.
        address: SocketAddr,
        /// What the system said.
        source: std::io::Error,
    },
    /// The directory cannot be used.
    #[error("cannot use the directory {directory}")]
    Directory {
        /// Which one it is.
        directory: String,
        /// What the system said.
        source: std::io::Error,
    },
    /// The controller's or the blob store's address is none.
    #[error("a client cannot be made")]
    Client(#[from] ClientError),
}

/// Starts the registry. It listens at once, whether or not controller and blob store are there.
///
/// # Errors
/// When it cannot listen or has no directory to work in.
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
    let router = Router::new().fallback(answer).with_state(registry);
    // Nothing it depends on being away makes this server useless for long, so it is well while it runs.
    let router = status_router(&version, async || Status::healthy()).merge(router);
    let running = kit_http::serve(&node, listener, router);
    let running = running.map_err(|source| StartError::Listen { address, source })?;
    Ok(Running { addrs: running.addrs, tasks: node })
}

/// What earlier processes left is of no use: uploads are known to their process only.
fn prepare(directory: &std::path::Path) -> std::io::Result<()> {
    if let Err(error) = std::fs::remove_dir_all(directory)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        return Err(error);
    }
    std::fs::create_dir_all(directory)
}

/// The registry as its handlers see it. Cheap to clone.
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
    pub(crate) layers: Layers,
    pub(crate) images: Images,
    pub(crate) controller: Client,
    /// One push at a time for each app.
    pub(crate) pushes: Locks<AppId>,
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
            ownership: ownership.clone(),
            store: store.clone(),
            blobs: blobs.clone(),
            manifests: manifests.clone(),
            layers: layers.clone(),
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
            layers,
            images,
            controller,
            pushes,
            in_use,
            tasks,
        })
    }
}

/// A repository as a request names it.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) app: App,
    pub(crate) id: AppId,
    /// Empty for the app's own repository, from which it is deployed.
    pub(crate) rest: String,
    pub(crate) folder: Folder,
    /// As it stood in the request, for addresses in answers.
    pub(crate) name: Repository,
}

async fn answer(State(registry): State<Registry>, request: Request<Body>) -> Response {
    let now = SystemClock::start().wall();
    let holder = holder(&registry.config.keys, request.headers(), now);
    let path = request.uri().path().to_owned();
    if let Some(path) =
        path.strip_prefix("/v2").filter(|rest| matches!(*rest, "" | "/") || rest.starts_with('/'))
    {
        let operation = path.strip_prefix('/').unwrap_or(path).to_owned();
        let answered = registry.distribution(&operation, holder, request).await;
        let mut response = answered.unwrap_or_else(Refusal::into_response);
        let (name, version) = API_VERSION;
        response.headers_mut().insert(name, version);
        return response;
    }
    // Older clients expect an empty answer here, whatever they ask for.
    match (holder, OldOperation::parse(request.method(), &path)) {
        (Some(Holder::Key), Some(operation)) => {
            registry.old_client(operation, request.into_body()).await
        }
        (Some(Holder::Key), None) => not_found(),
        (Some(Holder::Build(_)) | None, _) => StatusCode::UNAUTHORIZED.into_response(),
    }
}

impl Registry {
    async fn distribution(
        &self,
        path: &str,
        holder: Option<Holder>,
        request: Request<Body>,
    ) -> Result<Response, Refusal> {
        let Some(holder) = holder else {
            let text = "docker login needs the cluster's key as password; the user may be anything";
            return Err(Refusal::new(Code::Unauthorized, text));
        };
        if let Holder::Build(scope) = &holder
            && self.store.has_build_ended(&scope.artifact).await?
        {
            return Err(Refusal::new(Code::Unauthorized, "the build of this token has ended"));
        }
        let method = request.method().clone();
        match (Operation::parse(path)?, method) {
            (Operation::Check, Method::GET | Method::HEAD) => Ok(StatusCode::OK.into_response()),
            (Operation::Tags(name), Method::GET) => {
                self.tags(&self.target(name, &holder).await?, request.uri()).await
            }
            (Operation::Manifest(name, reference), method) => {
                let target = self.target(name, &holder).await?;
                match method {
                    Method::GET | Method::HEAD => self.manifest(&target, &reference, &method).await,
                    Method::PUT => self.push(target, reference, holder, request).await,
                    Method::DELETE if holder == Holder::Key => {
                        self.manifests.delete(&target.folder, &reference).await?;
                        Ok(StatusCode::ACCEPTED.into_response())
                    }
                    _ => Err(unsupported()),
                }
            }
            (Operation::Blob(name, digest), method) => {
                let target = self.target(name, &holder).await?;
                match method {
                    Method::HEAD => self.blob_head(&target, &digest).await,
                    Method::GET => self.blob(&target, &digest, request.headers()).await,
                    Method::DELETE => {
                        let text = "blobs are deleted when no manifest names them any more";
                        Err(Refusal::new(Code::Unsupported, text))
                    }
                    _ => Err(unsupported()),
                }
            }
            (Operation::BeginUpload(name), Method::POST) => {
                self.begin_upload(&self.target(name, &holder).await?, request).await
            }
            (Operation::Upload(name, id), method) => {
                let target = self.target(name, &holder).await?;
                self.upload(&target, id, &method, request).await
            }
            _ => Err(unsupported()),
        }
    }

    /// Finds the app that a repository belongs to.
    async fn target(&self, name: Repository, holder: &Holder) -> Result<Target, Refusal> {
        let (first, rest) = name.as_str().split_once('/').unwrap_or((name.as_str(), ""));
        let app = match self.controller.app(first).await {
            Ok(app) => app,
            Err(error) if error.is_not_found() => {
                let text = format!("there is no app {first:?}: make it with flynn create {first}");
                return Err(Refusal::new(Code::NameUnknown, text));
            }
            Err(error) => return Err(error.into()),
        };
        let unknown = || Refusal::new(Code::NameUnknown, "the app has no id");
        let id = app.id.clone().ok_or_else(unknown)?;
        match holder {
            Holder::Key if app.is_system() => {
                let text = format!("{first} is part of the platform and runs no other images");
                return Err(Refusal::new(Code::Denied, text));
            }
            Holder::Build(scope) if scope.app != id => {
                let text = "this token is only good for the images of its build's app";
                return Err(Refusal::new(Code::Denied, text));
            }
            Holder::Key | Holder::Build(_) => {}
        }
        let (folder, rest) = (Folder::new(&id, rest), rest.to_owned());
        Ok(Target { app, id, rest, folder, name })
    }
}

fn unsupported() -> Refusal {
    Refusal::new(Code::Unsupported, "this address does not take this kind of request")
}
