//! The server: what is checked in which order, how many may push at once, and who waits for whom.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Request};
use axum::response::{IntoResponse, Response};
use controller_api::{Action, AuthorizeRequest, Client, Denial, Requester};
use futures_util::StreamExt as _;
use kit_diagnostics::with_causes;
use kit_http::{Status, status_router};
use kit_ids::AppId;
use kit_shares::{Queue, Slot};
use kit_tasks::{Running, Tasks};
use tokio::net::TcpListener;
use tokio::sync::{OwnedMutexGuard, mpsc};
use tokio::time::timeout;
use uuid::Uuid;

use crate::builds::Builds;
use crate::config::{Config, Limits};
use crate::directories::Directories;
use crate::lfs::Files;
use crate::orphans::{self, Pushes};
use crate::push_context::PushContext;
use crate::push_queue::{self, PushLock, PushLocks};
use crate::record::Record;
use crate::repository::{Repositories, Repository, RepositoryError};
use crate::request::{GitRequest, Operation, Refusal, Service};
use crate::session::{self, Ending, Input, OUTPUT_BOUND, Output};
use crate::settings::SettingsError;

/// Why the server did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address is not to be had.
    #[error("cannot listen")]
    Listen(#[source] std::io::Error),
    /// The directory cannot be used.
    #[error("cannot use directory {directory}")]
    Directory { directory: String, source: std::io::Error },
    /// A client cannot be made.
    #[error(transparent)]
    Settings(#[from] SettingsError),
}

/// Starts the server. It listens at once, whether or not controller and blob store are there. Its second
/// address is that of SSH.
pub async fn start(config: Config, tasks: &Tasks) -> Result<Running, StartError> {
    let node = tasks.child("gitreceive");
    let prepared = Directories::prepare(&config);
    let directories = prepared.map_err(|source| {
        let directory = config.directory.display().to_string();
        StartError::Directory { directory, source }
    })?;
    let listener = TcpListener::bind(config.listen).await.map_err(StartError::Listen)?;
    let controller = config.settings.controller()?;
    let blobs = config.settings.blobs()?;
    let pushes = Pushes::default();
    orphans::start(controller.clone(), &config.settings, pushes.clone(), &node);
    let ssh_listener = match config.listen_ssh {
        Some(addr) => Some(TcpListener::bind(addr).await.map_err(StartError::Listen)?),
        None => None,
    };
    let builds = Builds {
        config: config.clone(),
        directories: directories.clone(),
        controller: controller.clone(),
        pushes: pushes.clone(),
        tasks: node.clone(),
    };
    builds.start();
    let server = Server(Arc::new(Inner {
        repositories: Repositories {
            directories,
            blobs,
            controller: controller.clone(),
            limit: config.limits.repository,
        },
        controller,
        pushes,
        locks: PushLocks::default(),
        push_slots: slots(config.limits.pushes),
        read_slots: slots(config.limits.reads),
        tasks: node.clone(),
        config,
    }));
    let version = server.0.config.version.clone();
    let router = Router::new().fallback(answer).with_state(server.clone());
    // Nothing it depends on being away makes this server useless for long, so it is well while it runs.
    let router = status_router(&version, async || Status::healthy()).merge(router);
    let mut running = kit_http::serve(&node, listener, router).map_err(StartError::Listen)?;
    if let Some(listener) = ssh_listener {
        running.addrs.push(listener.local_addr().map_err(StartError::Listen)?);
        let (controller, limits) = (server.0.controller.clone(), server.0.config.limits);
        crate::ssh::start(listener, server, controller, limits, &node);
    }
    Ok(Running { addrs: running.addrs, tasks: node })
}

/// One team can occupy two thirds of the slots.
fn slots(total: usize) -> Queue {
    Queue::new(total, total - total / 3)
}

#[derive(Clone, Debug)]
pub(crate) struct Server(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    config: Config,
    repositories: Repositories,
    controller: Client,
    pushes: Pushes,
    locks: PushLocks,
    push_slots: Queue,
    read_slots: Queue,
    tasks: Tasks,
}

async fn answer(State(server): State<Server>, request: Request<Body>) -> Response {
    server.respond(request).await.unwrap_or_else(IntoResponse::into_response)
}

impl Server {
    /// The order of the checks is part of what clients see.
    async fn respond(&self, request: Request<Body>) -> Result<Response, Refusal> {
        let (parts, body) = request.into_parts();
        if let Some(message) = controller_api::plain_http_refusal(&parts.headers) {
            return Err(Refusal::PlainHttp(message));
        }
        let requester = Requester::from_headers(&parts.headers).ok_or(Refusal::Unauthorized)?;
        let controller = self.0.controller.on_behalf_of(&requester);
        let query = parts.uri.query().unwrap_or_default();
        let Some(GitRequest { app, operation }) =
            GitRequest::parse(&parts.method, parts.uri.path(), query)
        else {
            authorize(&controller, Action::Login, None).await?;
            return Err(Refusal::Forbidden);
        };
        let app = authorize(&controller, operation.action(), Some(&app)).await?;
        let (app, team) = app.ok_or(Refusal::Internal)?;
        if !operation.is_download() {
            return self.operate(operation, app, &team, requester, &parts, body).await;
        }
        let denied = controller.denied(AuthorizeRequest::new(Action::Pull, Some(app.as_str())));
        let response = self.operate(operation, app, &team, requester, &parts, body).await?;
        Ok(response.map(|body| Body::from_stream(body.into_data_stream().take_until(denied))))
    }

    async fn operate(
        &self,
        operation: Operation,
        app: AppId,
        team: &str,
        requester: Requester,
        parts: &Parts,
        body: Body,
    ) -> Result<Response, Refusal> {
        match operation {
            Operation::Advertisement(service) => self.advertise(&app, team, service).await,
            Operation::Rpc(service) => {
                self.serve(app, team, service, requester, &parts.headers, body).await
            }
            Operation::Lfs(request) => {
                let _slot = self.slot(&self.0.read_slots, team).await?;
                let (blobs, limit) = (&self.0.repositories.blobs, self.0.config.limits.body.0);
                let files = Files { app: &app, blobs, limit };
                let answered = files.answer(request, parts.uri.path(), &parts.headers, body).await;
                answered.map_err(|error| internal("serve a Git LFS request", &error))
            }
        }
    }

    async fn advertise(
        &self,
        app: &AppId,
        team: &str,
        service: Option<Service>,
    ) -> Result<Response, Refusal> {
        let _slot = self.slot(&self.0.read_slots, team).await?;
        let repository = self.open(app).await?;
        let service = service.ok_or(Refusal::DumbProtocol)?;
        let refs = list_refs(&repository, service).await?;
        let mut bytes = packet(&format!("# service={}\n", service.name())).into_bytes();
        bytes.extend_from_slice(b"0000");
        bytes.extend_from_slice(&refs);
        Ok(respond(&format!("application/x-{}-advertisement", service.name()), Body::from(bytes)))
    }

    async fn serve(
        &self,
        app: AppId,
        team: &str,
        service: Service,
        requester: Requester,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<Response, Refusal> {
        let limits = self.0.config.limits;
        let is_gzip = headers.get(CONTENT_ENCODING).is_some_and(|value| value == "gzip");
        // Decompressing takes memory, so it needs a slot. git does not compress pushes.
        let early = if is_gzip { Some(self.claim(&app, team, service).await?) } else { None };
        let mut input = Input::open(body, is_gzip, limits).await.ok_or(Refusal::NotGzip)?;
        let (output, pieces) = mpsc::channel(OUTPUT_BOUND);
        let content_type = format!("application/x-{}-result", service.name());
        let response = respond(&content_type, Body::from_stream(tokio_stream(pieces)));
        let mut capabilities = None;
        if service == Service::ReceivePack {
            capabilities = Some(input.capabilities(limits.silence).await);
            // Before a large push, git checks its credentials with an empty one.
            if input.head() == b"0000" {
                return Ok(response);
            }
        }
        let has_messages = capabilities.as_ref().is_some_and(|it| it.contains("side-band"));
        let lock = self.0.locks.get(&app).filter(|lock| has_messages && lock.try_lock().is_err());
        let turn = match (early, lock) {
            (Some(claim), _) => Ok((claim, self.open(&app).await?)),
            (None, Some(lock)) => Err(lock),
            (None, None) => Ok((self.claim(&app, team, service).await?, self.open(&app).await?)),
        };
        let server = self.clone();
        let team = team.to_owned();
        // The task's end, not the request's, is the end of a push: a client that goes away is noticed
        // in it, and what began comes to an orderly end although nobody listens any more.
        self.0.tasks.spawn("session", async move {
            let turn = match turn {
                Ok(turn) => Ok(turn),
                Err(lock) => tokio::select! {
                    turn = server.queue(lock, (&app, &team), &requester, &mut input, &output) => turn,
                    () = output.closed() => return,
                    () = server.0.tasks.stopping() => Err(Refusal::Internal),
                },
            };
            let (_claim, repository) = match turn {
                Ok(turn) => turn,
                Err(refusal) => return push_queue::fail(&output, &refusal.text()).await,
            };
            let context = capabilities.map(|it| server.push_context(&repository, requester, &it));
            server.session(repository, context, input, &output, Transport::Http).await;
        });
        Ok(response)
    }

    /// Waits until the app's other pushes have ended.
    async fn queue(
        &self,
        lock: PushLock,
        (app, team): (&AppId, &str),
        requester: &Requester,
        input: &mut Input,
        output: &Output,
    ) -> Result<(Claim, Repository), Refusal> {
        let running = {
            let _slot = self.slot(&self.0.read_slots, team).await?;
            Record::read(&self.open(app).await?.git)
        };
        let controller = self.0.controller.on_behalf_of(requester);
        let commands = push_queue::commands(input.head());
        let deploys = commands.iter().any(|(_, update)| update.is_deployed() && !update.deletes());
        let waiting = push_queue::wait(lock.lock_owned(), &controller, app, deploys, output);
        let lock = timeout(self.0.config.limits.request, waiting).await;
        let lock = lock.map_err(|_| Refusal::Busy)?;
        let claim = Claim { _lock: Some(lock), _slot: self.slot(&self.0.push_slots, team).await? };
        let repository = self.open(app).await?;
        let refs = repository.git.refs().await.map_err(|error| internal("list refs", &error))?;
        let mut reverted = running.map(|record| record.updates).unwrap_or_default();
        reverted.retain(|update| update.finds_old_value_in(&refs));
        push_queue::rebase_commands(input.head(), &reverted);
        Ok((claim, repository))
    }

    /// Authorizes and starts a command of an SSH client. Returns the app's ID and git's output. `admit` decides
    /// whether the app's team may have another connection.
    pub(crate) async fn serve_ssh(
        &self,
        app: &str,
        service: Service,
        requester: Requester,
        body: Body,
        admit: impl FnOnce(&str) -> bool,
    ) -> Result<(AppId, mpsc::Receiver<std::io::Result<bytes::Bytes>>), Refusal> {
        let controller = self.0.controller.on_behalf_of(&requester);
        let app = authorize(&controller, Operation::Rpc(service).action(), Some(app)).await?;
        let (app, team) = app.ok_or(Refusal::Internal)?;
        if !admit(&team) {
            return Err(Refusal::Busy);
        }
        let claim = self.claim(&app, &team, service).await?;
        let repository = self.open(&app).await?;
        let limits = self.0.config.limits;
        let mut input = Input::open(body, false, limits).await.ok_or(Refusal::Internal)?;
        let (output, pieces) = mpsc::channel(OUTPUT_BOUND);
        if service == Service::ReceivePack {
            // The hook needs the client's capabilities, which follow the refs, so a push has two steps as over HTTP.
            drop(output.send(Ok(list_refs(&repository, service).await?.into())).await);
        }
        let server = self.clone();
        self.0.tasks.spawn("session", async move {
            let _claim = claim;
            let mut context = None;
            if service == Service::ReceivePack {
                let capabilities = tokio::select! {
                    capabilities = input.capabilities(limits.silence) => capabilities,
                    () = output.closed() => return,
                };
                // The client has nothing to push.
                if capabilities.is_empty() {
                    return;
                }
                context = Some(server.push_context(&repository, requester, &capabilities));
            }
            server.session(repository, context, input, &output, Transport::Ssh).await;
        });
        Ok((app, pieces))
    }

    /// git's capability `quiet` says that its output does not go to a terminal.
    fn push_context(
        &self,
        repository: &Repository,
        requester: Requester,
        capabilities: &str,
    ) -> PushContext {
        PushContext {
            requester,
            app: repository.app.clone(),
            push: Uuid::new_v4().to_string(),
            seen: repository.seen.clone(),
            limit: self.0.config.limits.repository,
            has_terminal: capabilities.split(' ').all(|capability| capability != "quiet"),
        }
    }

    /// Runs git: receive-pack when there is something to hand over to its hook, else upload-pack.
    async fn session(
        &self,
        repository: Repository,
        context: Option<PushContext>,
        input: Input,
        output: &Output,
        transport: Transport,
    ) {
        let service = if context.is_some() { Service::ReceivePack } else { Service::UploadPack };
        let mut command = repository.git.command([service.command()]);
        let is_stateless = transport == Transport::Http || service == Service::ReceivePack;
        command.args(is_stateless.then_some("--stateless-rpc")).arg(".");
        let _active = context.map(|context| {
            command.envs(self.0.config.settings.variables()).envs(context.variables());
            self.0.pushes.enter(context.push)
        });
        let limits = self.0.config.limits;
        // An SSH client keeps its input open while it waits. Keepalives detect one that is gone.
        let limits = match transport {
            Transport::Http => limits,
            Transport::Ssh => Limits { silence: limits.request, ..limits },
        };
        let ending = session::run(command, input, output, limits, self.0.tasks.stopping()).await;
        let app = &repository.app;
        match ending {
            Ok(Ending::Success | Ending::Failure) => {}
            Ok(Ending::Cancelled(reason)) => {
                tracing::info!(%app, reason, "git was stopped");
                let broken = std::io::Error::new(std::io::ErrorKind::ConnectionAborted, reason);
                // A client that is gone hears nothing.
                drop(output.try_send(Err(broken)));
            }
            Err(error) => tracing::error!(%app, %error, "cannot run git"),
        }
    }

    /// A slot of those for parallel requests; for a push also the app's lock.
    async fn claim(&self, app: &AppId, team: &str, service: Service) -> Result<Claim, Refusal> {
        match service {
            Service::UploadPack => {
                let slot = self.slot(&self.0.read_slots, team).await?;
                Ok(Claim { _lock: None, _slot: slot })
            }
            Service::ReceivePack => {
                let lock = self.0.locks.get(app).ok_or(Refusal::Busy)?;
                let lock = timeout(self.0.config.limits.queue, lock.lock_owned()).await;
                let lock = lock.map_err(|_| Refusal::Busy)?;
                let slot = self.slot(&self.0.push_slots, team).await?;
                Ok(Claim { _lock: Some(lock), _slot: slot })
            }
        }
    }

    async fn slot(&self, slots: &Queue, team: &str) -> Result<Slot, Refusal> {
        timeout(self.0.config.limits.queue, slots.take(team)).await.map_err(|_| Refusal::Busy)
    }

    async fn open(&self, app: &AppId) -> Result<Repository, Refusal> {
        let opened = self.0.repositories.open(app).await;
        opened.map_err(|error| {
            let refusal = internal("open the repository", &error);
            // The blob store explains failures of its bucket.
            let RepositoryError::Blobs(cause) = &error else { return refusal };
            cause.api().map_or(refusal, |api| Refusal::Storage(api.message.clone()))
        })
    }
}

/// Checks the client's credential and role with the controller, and returns the app's ID and team.
async fn authorize(
    controller: &Client,
    action: Action,
    app: Option<&str>,
) -> Result<Option<(AppId, String)>, Refusal> {
    let error = match controller.authorize(&AuthorizeRequest::new(action, app)).await {
        Ok(allowed) => {
            return Ok(allowed
                .app
                .and_then(|app| Some((app.id.clone()?, app.team_name().to_owned()))));
        }
        Err(error) => error,
    };
    Err(match Denial::from_error(&error) {
        Some(Denial::Unauthorized) => Refusal::Unauthorized,
        Some(Denial::Forbidden(message)) => Refusal::Role(message),
        Some(Denial::NotFound) => {
            // The list has only the apps that the client may see.
            let apps = controller.apps().await.unwrap_or_default();
            let mut former = apps.iter().flat_map(|app| &app.former_names);
            let is_renamed = former.any(|old| Some(old.as_str()) == app);
            if is_renamed { Refusal::RenamedApp } else { Refusal::UnknownApp }
        }
        None => internal("authorize the request", &error),
    })
}

async fn list_refs(repository: &Repository, service: Service) -> Result<Vec<u8>, Refusal> {
    let args = [service.command(), "--stateless-rpc", "--advertise-refs", "."];
    repository.git.output(&args).await.map_err(|error| internal("list refs", &error))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Transport {
    Http,
    Ssh,
}

/// Held while a service works.
#[derive(Debug)]
struct Claim {
    _lock: Option<OwnedMutexGuard<()>>,
    _slot: Slot,
}

fn respond(content_type: &str, body: Body) -> Response {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    if let Ok(value) = HeaderValue::from_str(content_type) {
        headers.insert(CONTENT_TYPE, value);
    }
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}

/// A packet line: its length in four hex digits, which count too.
fn packet(text: &str) -> String {
    format!("{:04x}{text}", text.len() + 4)
}

fn tokio_stream<T: Send + 'static>(
    receiver: mpsc::Receiver<T>,
) -> impl futures_util::Stream<Item = T> + Send {
    futures_util::stream::unfold(receiver, async |mut receiver| {
        let item = receiver.recv().await?;
        Some((item, receiver))
    })
}

fn internal(doing: &str, error: &dyn std::error::Error) -> Refusal {
    tracing::error!(error = %with_causes(error), "cannot {doing}");
    Refusal::Internal
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packet_counts_itself() {
        assert_eq!(packet("# service=git-upload-pack\n"), "001e# service=git-upload-pack\n");
        assert_eq!(packet("# service=git-receive-pack\n"), "001f# service=git-receive-pack\n");
    }
}
