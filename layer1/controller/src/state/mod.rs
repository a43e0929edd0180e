//! The state that all requests share: settings, database connections, hosts and live events. Higher layers keep their
//! own caches and queues in [`Controller::shared`].

pub(crate) mod data_keys;
pub(crate) mod hosts;
pub(crate) mod hub;
pub(crate) mod master_keys;
pub(crate) mod pacer;
pub(crate) mod rounds;
pub(crate) mod team_slots;

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use http::request::Parts;
use kit_http::{ApiError, ClientError};
use kit_pg::{Client, Notifications, PgError, Pool};
use kit_tasks::Tasks;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};

use crate::config::Config;
use crate::error::{Error, Result};
use crate::state::hosts::{Hosts, http_client};
use crate::state::hub::Hub;
use crate::store::audit_draft;

/// Why the controller or a worker did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot listen on {addr}")]
    Listen { addr: std::net::SocketAddr, source: std::io::Error },
    #[error("cannot create the database pool")]
    Pool(#[source] PgError),
    #[error("cannot create the HTTP client")]
    Http(#[source] ClientError),
}

/// The shared state of all handlers. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Controller(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    config: Arc<Config>,
    pool: Pool,
    hosts: Hosts,
    hub: Hub,
    notifications: Notifications,
    host_settings_changed: Notify,
    shared: Mutex<http::Extensions>,
    http: kit_http::Client,
    tasks: Tasks,
    is_ready: watch::Receiver<bool>,
}

impl FromRequestParts<Self> for Controller {
    type Rejection = Infallible;

    async fn from_request_parts(_: &mut Parts, state: &Self) -> Result<Self, Infallible> {
        Ok(state.clone())
    }
}

impl Controller {
    /// `is_ready` becomes true when the schema is migrated.
    pub(crate) fn new(
        config: impl Into<Arc<Config>>,
        tasks: &Tasks,
        is_ready: watch::Receiver<bool>,
    ) -> Result<Self, StartError> {
        let config: Arc<Config> = config.into();
        let pool = Pool::new(&config.database, kit_pg::DEFAULT_SIZE).map_err(StartError::Pool)?;
        let http = http_client(config.discoverd.as_ref()).map_err(StartError::Http)?;
        let (hosts, hub) = (Hosts::new(config.discoverd.clone()), Hub::new());
        let tasks = tasks.clone();
        Ok(Self(Arc::new(Inner {
            config,
            pool,
            hosts,
            hub,
            notifications: Notifications::default(),
            host_settings_changed: Notify::new(),
            shared: Mutex::default(),
            http,
            tasks,
            is_ready,
        })))
    }

    pub(crate) fn config(&self) -> &Config {
        &self.0.config
    }

    pub(crate) async fn client(&self) -> Result<Client, PgError> {
        self.0.pool.client().await
    }

    pub(crate) fn pool(&self) -> &Pool {
        &self.0.pool
    }

    pub(crate) fn hosts(&self) -> &Hosts {
        &self.0.hosts
    }

    pub(crate) fn hub(&self) -> &Hub {
        &self.0.hub
    }

    pub(crate) fn notifications(&self) -> &Notifications {
        &self.0.notifications
    }

    /// Notified after a change of what all hosts are sent: the drains and the egress policy.
    pub(crate) fn host_settings_changed(&self) -> &Notify {
        &self.0.host_settings_changed
    }

    /// This controller's only `T`, which is created on first use. Tests run several controllers in one process, so a
    /// static would not do.
    pub(crate) fn shared<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        self.0.shared.lock().get_or_insert_default::<Arc<T>>().clone()
    }

    /// The client for calls to providers and for fetching manifests.
    pub(crate) fn http(&self) -> &kit_http::Client {
        &self.0.http
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.0.tasks
    }

    /// Runs `work` to completion even if the client disconnects. Its changes are audited as the request's.
    pub(crate) async fn finish<T: Send + 'static>(
        &self,
        name: &str,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let (reply, response) = oneshot::channel();
        let work = audit_draft::in_request(work);
        // The client may have disconnected.
        self.tasks().spawn(name, async move { drop(reply.send(work.await)) });
        response.await.map_err(|_| shutting_down())?
    }

    /// Whether the schema is migrated.
    pub(crate) fn is_ready(&self) -> bool {
        *self.0.is_ready.borrow()
    }
}

/// What calls to providers need. The server has it, and so has the worker.
pub(crate) trait Backends: Sync {
    fn pool(&self) -> &Pool;
    fn http(&self) -> &kit_http::Client;
    fn hosts(&self) -> &Hosts;

    fn client(&self) -> impl Future<Output = Result<Client, PgError>> + Send {
        self.pool().client()
    }
}

impl Backends for Controller {
    fn pool(&self) -> &Pool {
        &self.0.pool
    }

    fn http(&self) -> &kit_http::Client {
        &self.0.http
    }

    fn hosts(&self) -> &Hosts {
        &self.0.hosts
    }
}

/// The error when the controller shuts down before the work completes.
pub(crate) fn shutting_down() -> Error {
    ApiError::service_unavailable("controller: shutting down").into()
}
