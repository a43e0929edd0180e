//! The state that all requests share: settings, database connections, hosts, live events. Handlers use this
//! module; it uses none of them.

pub(crate) mod hosts;
pub(crate) mod hub;
pub(crate) mod rounds;
pub(crate) mod team_slots;

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use http::request::Parts;
use kit_http::{ApiError, ClientError};
use kit_pg::{Client, PgError, Pool};
use kit_shares::Shares;
use kit_tasks::Tasks;
use tokio::sync::{oneshot, watch};

use crate::config::Config;
use crate::error::{Error, Result};
use crate::identity::auth::{AccessChanges, Lookups};
use crate::identity::cluster_key::KeyCache;
use crate::identity::plain_http::LastWrites;
use crate::observability::drains::Distribution;
use crate::observability::metrics::Sources;
use crate::state::hosts::{Hosts, http_client};
use crate::state::hub::Hub;

/// The notification channel for new events.
pub(crate) const EVENTS: &str = "events";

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
    config: Config,
    pool: Pool,
    hosts: Hosts,
    hub: Hub,
    access_changes: AccessChanges,
    token_lookups: Lookups,
    password_queue: Shares,
    key_cache: KeyCache,
    drains: Distribution,
    metrics: Sources,
    plain_http_writes: LastWrites,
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
        config: Config,
        tasks: &Tasks,
        is_ready: watch::Receiver<bool>,
    ) -> Result<Self, StartError> {
        let pool = Pool::new(&config.database, kit_pg::DEFAULT_SIZE).map_err(StartError::Pool)?;
        let http = http_client(config.discoverd.as_ref()).map_err(StartError::Http)?;
        let (hosts, hub) = (Hosts::new(config.discoverd.clone()), Hub::new());
        let access_changes = AccessChanges::default();
        let tasks = tasks.clone();
        Ok(Self(Arc::new(Inner {
            config,
            pool,
            hosts,
            hub,
            access_changes,
            token_lookups: Lookups::default(),
            password_queue: Shares::of_addresses(64, 8),
            key_cache: KeyCache::default(),
            drains: Distribution::default(),
            metrics: Sources::default(),
            plain_http_writes: LastWrites::default(),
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

    pub(crate) fn key_cache(&self) -> &KeyCache {
        &self.0.key_cache
    }

    pub(crate) fn drains(&self) -> &Distribution {
        &self.0.drains
    }

    pub(crate) fn metrics(&self) -> &Sources {
        &self.0.metrics
    }

    pub(crate) fn plain_http_writes(&self) -> &LastWrites {
        &self.0.plain_http_writes
    }

    pub(crate) fn access_changes(&self) -> &AccessChanges {
        &self.0.access_changes
    }

    pub(crate) fn token_lookups(&self) -> &Lookups {
        &self.0.token_lookups
    }

    /// The requests that wait for their turn to hash a password, by client address.
    pub(crate) fn password_queue(&self) -> &Shares {
        &self.0.password_queue
    }

    /// The client for calls to providers and for fetching manifests.
    pub(crate) fn http(&self) -> &kit_http::Client {
        &self.0.http
    }

    /// A client of this server's own API, for work that consists of several of its requests.
    pub(crate) fn own_api(&self) -> Result<controller_api::Client> {
        let listen = self.config().listen;
        let ip = Some(listen.ip()).filter(|ip| !ip.is_unspecified());
        let ip = ip.unwrap_or(std::net::Ipv4Addr::LOCALHOST.into());
        let url = format!("http://{}", std::net::SocketAddr::new(ip, listen.port()));
        controller_api::Client::new(&url, self.config().own_key())
            .map_err(|error| Error::internal(&error))
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.0.tasks
    }

    /// Runs `work` to completion even if the client disconnects.
    pub(crate) async fn finish<T: Send + 'static>(
        &self,
        name: &str,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let (reply, response) = oneshot::channel();
        let work = crate::identity::audit::in_request(work);
        // The client may have disconnected.
        self.tasks().spawn(name, async move { drop(reply.send(work.await)) });
        response.await.map_err(|_| shutting_down())?
    }

    /// Whether the schema is migrated.
    pub(crate) fn is_ready(&self) -> bool {
        *self.0.is_ready.borrow()
    }
}

/// The error when the controller shuts down before the work completes.
pub(crate) fn shutting_down() -> Error {
    ApiError::service_unavailable("controller: shutting down").into()
}
