//! The typed client: one method for each endpoint.
//!
//! For ten seconds, a call is repeated on all servers while none can be reached or the error says
//! that it may be repeated. Idempotent requests, that is all but the compare-and-swap of metadata,
//! are also repeated after a broken connection.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode, Uri};
use kit_backoff::Backoff;
use kit_http::{ClientError, ErrorCode, EventStream, Request, encode_component};
use kit_tasks::Tasks;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::failback::Detour;
use crate::{
    ExternalStore, Heartbeat, Instance, InstanceId, LastIndex, LeaderChange, Leaders, RaftLeader,
    RaftMember, Rebuild, Servers, ServiceConfig, ServiceMeta, Watch,
};

/// Time limit for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for a change of voters: a new voter has to catch up first.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a call is repeated.
const RETRY_FOR: Duration = Duration::from_secs(10);
/// Delay before the second attempt. Later delays grow up to [`RETRY_PAUSE_MAX`].
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long [`Client::ensure_service`] and [`Client::register`] repeat a request, after any error.
const SETUP_FOR: Duration = Duration::from_secs(60);

/// Why a call to discoverd failed.
#[derive(Debug, thiserror::Error)]
pub enum DiscoverdError {
    /// The request failed or was refused.
    #[error(transparent)]
    Http(#[from] ClientError),
    /// No instance came up in time.
    #[error("discoverd: timed out waiting for instances")]
    NoInstances { service: String, within: Duration },
}

impl DiscoverdError {
    /// The error code of discoverd's answer, if there was one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Http(error) => error.api_code(),
            Self::NoInstances { .. } => None,
        }
    }

    /// Whether the requested object does not exist.
    pub fn is_not_found(&self) -> bool {
        match self {
            Self::Http(error) => error.is_not_found(),
            Self::NoInstances { .. } => false,
        }
    }
}

/// A client of a cluster's discoverd. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Client {
    http: kit_http::Client,
    first_server: Arc<Uri>,
}

impl Client {
    pub fn new(servers: &Servers) -> Result<Self, DiscoverdError> {
        let http = kit_http::Client::builder_any(servers.urls().iter().cloned());
        let http = http.request_timeout(REQUEST_TIMEOUT).build()?;
        Ok(Self { first_server: Arc::new(http.base().clone()), http })
    }

    /// A client of the servers in the variable `DISCOVERD`.
    pub fn from_env() -> Result<Self, DiscoverdError> {
        Self::new(&Servers::from_env())
    }

    /// Adds a service. Fails with [`ErrorCode::ObjectExists`] if it exists.
    pub async fn add_service(
        &self,
        service: &str,
        config: ServiceConfig,
    ) -> Result<(), DiscoverdError> {
        self.change(Method::PUT, &path(service, ""), &config).await
    }

    /// Creates a service unless it exists, with whatever configuration. Tries for a minute.
    pub async fn ensure_service(
        &self,
        service: &str,
        config: ServiceConfig,
    ) -> Result<(), DiscoverdError> {
        with_retries(|| async {
            match self.add_service(service, config).await {
                Err(error) if error.code() == Some(ErrorCode::ObjectExists) => Ok(()),
                result => result,
            }
        })
        .await
    }

    /// Removes a service with its instances and metadata.
    pub async fn remove_service(&self, service: &str) -> Result<(), DiscoverdError> {
        self.call(|| Ok(Request::new(Method::DELETE, &path(service, "")))).await
    }

    /// The instances of a service, oldest first. Empty if the service does not exist.
    pub async fn instances(&self, service: &str) -> Result<Vec<Instance>, DiscoverdError> {
        self.find_instances(service).await.map(Option::unwrap_or_default)
    }

    /// Like [`Self::instances`], but `None` if the service does not exist.
    pub async fn find_instances(
        &self,
        service: &str,
    ) -> Result<Option<Vec<Instance>>, DiscoverdError> {
        self.get(&path(service, "/instances")).await
    }

    /// Waits until a service has instances, and returns them.
    pub async fn instances_wait(
        &self,
        service: &str,
        within: Duration,
    ) -> Result<Vec<Instance>, DiscoverdError> {
        let present = self.instances(service).await?;
        if !present.is_empty() {
            return Ok(present);
        }
        let mut watch = self.watch(service);
        let first = tokio::time::timeout(within, async move {
            loop {
                if let Some(instance) = watch.next().await.instance {
                    return instance;
                }
            }
        });
        match first.await {
            Ok(instance) => Ok(vec![instance]),
            Err(_) => Err(DiscoverdError::NoInstances { service: service.to_owned(), within }),
        }
    }

    /// One PUT of an instance: a new registration or a heartbeat. [`register`](Self::register) repeats it.
    pub async fn put_instance(
        &self,
        service: &str,
        instance: &Instance,
    ) -> Result<(), DiscoverdError> {
        let path = path(service, &format!("/instances/{}", instance.id));
        self.change(Method::PUT, &path, instance).await
    }

    /// Removes an instance. Succeeds if it does not exist.
    pub async fn remove_instance(
        &self,
        service: &str,
        id: &InstanceId,
    ) -> Result<(), DiscoverdError> {
        let path = path(service, &format!("/instances/{}", encode_component(id.as_str())));
        self.call(|| Ok(Request::new(Method::DELETE, &path))).await
    }

    /// Registers an instance, trying for a minute, and sends heartbeats in a task of `tasks` until
    /// the handle is closed or the tasks are stopped.
    pub async fn register(
        &self,
        tasks: &Tasks,
        service: &str,
        instance: Instance,
    ) -> Result<Heartbeat, DiscoverdError> {
        with_retries(|| self.put_instance(service, &instance)).await?;
        Ok(Heartbeat::start(self.clone(), tasks, service, instance, None))
    }

    /// Registers an instance in the background and creates the service if it is missing. Tries
    /// without end. For components that must run while discoverd is unavailable.
    pub fn announce(
        &self,
        tasks: &Tasks,
        service: &str,
        config: ServiceConfig,
        instance: Instance,
    ) -> Heartbeat {
        Heartbeat::start(self.clone(), tasks, service, instance, Some(config))
    }

    /// The leader of a service, if there is one.
    pub async fn leader(&self, service: &str) -> Result<Option<Instance>, DiscoverdError> {
        self.get(&path(service, "/leader")).await
    }

    /// Makes an instance the leader of a service with manual election.
    pub async fn set_leader(&self, service: &str, id: &InstanceId) -> Result<(), DiscoverdError> {
        self.change(Method::PUT, &path(service, "/leader"), &LeaderChange { id: id.clone() }).await
    }

    /// A service's metadata, if it has any.
    pub async fn meta(&self, service: &str) -> Result<Option<ServiceMeta>, DiscoverdError> {
        self.get(&path(service, "/meta")).await
    }

    /// Like [`meta`](Self::meta), but from the leader: the contacted server may lack acknowledged writes. Use it before
    /// a change that is not repeated later. Fails without a leader.
    ///
    /// The read is not linearizable: a leader that was just elected may still be applying its log.
    pub async fn meta_from_leader(
        &self,
        service: &str,
    ) -> Result<Option<ServiceMeta>, DiscoverdError> {
        self.get(&path(service, "/meta?from_leader=true")).await
    }

    /// Compare-and-swap of a service's metadata. Returns it with its new index. Refused with
    /// [`ErrorCode::ObjectExists`] or [`ErrorCode::PreconditionFailed`] if the index is outdated.
    /// It is not repeated after a broken connection, because it may have been applied: read the
    /// metadata again.
    pub async fn set_meta(
        &self,
        service: &str,
        meta: &ServiceMeta,
    ) -> Result<ServiceMeta, DiscoverdError> {
        let path = path(service, "/meta");
        let request = || Request::new(Method::PUT, &path).json(meta);
        repeatedly(RETRY_FOR, ClientError::is_retryable, || self.send(request())).await
    }

    /// The current state of a service and all later events. It never ends: it reconnects and adds
    /// the events that were missed.
    pub fn watch(&self, service: &str) -> Watch {
        Watch::new(self.clone(), service)
    }

    /// The leader of a service and each change of it.
    pub fn leaders(&self, service: &str) -> Leaders {
        Leaders::new(self.watch(service))
    }

    /// Opens one event stream of a service.
    pub(crate) async fn open(
        &self,
        service: &str,
    ) -> Result<(EventStream, Option<Detour>), ClientError> {
        let path = path(service, "");
        let stream = self.http.events(&path, None).await?;
        let (first, current) = (Uri::clone(&self.first_server), self.http.base().clone());
        Ok((stream, (current != first).then_some(Detour { first, current, path })))
    }

    /// Whether a server answers.
    pub async fn ping(&self) -> Result<(), DiscoverdError> {
        self.send::<kit_http::Ignored>(Ok(Request::get("/ping"))).await?;
        Ok(())
    }

    pub async fn raft_leader(&self) -> Result<RaftLeader, DiscoverdError> {
        self.call(|| Ok(Request::get("/raft/leader"))).await
    }

    /// The state of the server's etcd store; `None` if it uses the embedded Raft. With etcd there are
    /// no voters to change.
    pub async fn external_store(&self) -> Result<Option<ExternalStore>, DiscoverdError> {
        self.get("/store").await
    }

    /// The voters, as `ip:port`.
    pub async fn raft_peers(&self) -> Result<Vec<String>, DiscoverdError> {
        self.call(|| Ok(Request::get("/raft/peers"))).await
    }

    /// All servers that have the log: voters and learners.
    pub async fn raft_members(&self) -> Result<Vec<RaftMember>, DiscoverdError> {
        self.call(|| Ok(Request::get("/raft/members"))).await
    }

    /// Makes the contacted server a voter. Succeeds if it is one already. Not repeated: it may take
    /// a minute.
    pub async fn promote(&self) -> Result<(), DiscoverdError> {
        self.change_server("/raft/promote").await
    }

    /// Makes the contacted server a learner. Refused with [`ErrorCode::Conflict`] for the last
    /// voter, and if the other voters that answer would be no quorum. Not repeated: it may take a
    /// minute.
    pub async fn demote(&self) -> Result<(), DiscoverdError> {
        self.change_server("/raft/demote").await
    }

    /// Makes the contacted server the only voter of a new cluster, with its data. The server ends
    /// and has to be restarted. Refused with [`ErrorCode::Conflict`] unless the quorum is lost,
    /// `lost` names every unresponsive voter, and no other remaining server has a longer log. Not
    /// repeated.
    pub async fn rebuild(&self, lost: BTreeSet<String>) -> Result<(), DiscoverdError> {
        let request = Request::new(Method::POST, "/raft/rebuild").json(&Rebuild { lost })?;
        Ok(self.send(Ok(request)).await?)
    }

    async fn change_server(&self, path: &str) -> Result<(), DiscoverdError> {
        let request = Request::new(Method::POST, path).timeout(MEMBERSHIP_TIMEOUT);
        Ok(self.http.send(request).await?.json().await?)
    }

    /// Adds a voter. Returns the log's last index, which the voter has to reach.
    pub async fn add_peer(&self, peer: &str) -> Result<LastIndex, DiscoverdError> {
        self.call(|| Ok(Request::new(Method::PUT, &format!("/raft/peers/{peer}")))).await
    }

    /// Removes a voter or learner. Succeeds if it is no member.
    pub async fn remove_peer(&self, peer: &str) -> Result<(), DiscoverdError> {
        self.call(|| Ok(Request::new(Method::DELETE, &format!("/raft/peers/{peer}")))).await
    }

    /// Shuts the server down. Returns the last index of its log. Not repeated.
    pub async fn shutdown(&self) -> Result<LastIndex, DiscoverdError> {
        Ok(self.send(Ok(Request::new(Method::POST, "/shutdown"))).await?)
    }

    /// GET of an object that may not exist.
    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, DiscoverdError> {
        match self.call(|| Ok(Request::get(path))).await {
            Ok(found) => Ok(Some(found)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn change<B: Serialize>(
        &self,
        method: Method,
        path: &str,
        body: &B,
    ) -> Result<(), DiscoverdError> {
        let request = || Request::new(method.clone(), path).json(body);
        self.call::<()>(request).await
    }

    async fn call<T: DeserializeOwned>(
        &self,
        request: impl Fn() -> Result<Request, ClientError>,
    ) -> Result<T, DiscoverdError> {
        repeatedly(RETRY_FOR, is_repeatable, || self.send(request())).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        request: Result<Request, ClientError>,
    ) -> Result<T, ClientError> {
        let whole = async { self.http.send(request?).await?.json().await };
        match tokio::time::timeout(REQUEST_TIMEOUT, whole).await {
            Ok(answer) => answer,
            Err(_) => {
                Err(ClientError::Timeout { what: "discoverd's answer", within: REQUEST_TIMEOUT })
            }
        }
    }
}

/// Whether an idempotent request should be repeated after this error.
fn is_repeatable(error: &ClientError) -> bool {
    let broke = matches!(error, ClientError::Transport { .. } | ClientError::Timeout { .. });
    broke || error.is_retryable() || is_overloaded(error)
}

/// A proxy or load balancer says that discoverd is unavailable.
fn is_overloaded(error: &ClientError) -> bool {
    matches!(error, ClientError::Status { status, .. } if *status == StatusCode::SERVICE_UNAVAILABLE)
}

async fn repeatedly<T, F: Future<Output = Result<T, ClientError>>>(
    within: Duration,
    worth_it: impl Fn(&ClientError) -> bool,
    attempt: impl Fn() -> F,
) -> Result<T, DiscoverdError> {
    let give_up = Instant::now() + within;
    let mut pauses = Backoff::new(RETRY_PAUSE, RETRY_PAUSE_MAX, rand::random());
    loop {
        let error = match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        let pause = pauses.next_delay();
        if !worth_it(&error) || Instant::now() + pause >= give_up {
            return Err(error.into());
        }
        tokio::time::sleep(pause).await;
    }
}

/// Repeats a request for a minute after any error: another process may be creating the service.
async fn with_retries<T, F: Future<Output = Result<T, DiscoverdError>>>(
    attempt: impl Fn() -> F,
) -> Result<T, DiscoverdError> {
    let give_up = Instant::now() + SETUP_FOR;
    let mut pauses = Backoff::new(RETRY_PAUSE * 2, RETRY_PAUSE_MAX, rand::random());
    loop {
        let result = attempt().await;
        let pause = pauses.next_delay();
        if result.is_ok() || Instant::now() + pause >= give_up {
            return result;
        }
        tokio::time::sleep(pause).await;
    }
}

fn path(service: &str, rest: &str) -> String {
    format!("/services/{}{rest}", encode_component(service))
}
