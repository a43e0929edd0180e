//! The typed client of the controller, with one method per API endpoint.
//!
//! Apps and providers are identified by ID or name. Retryable errors are retried for ten seconds.

mod accounts;
mod alerts;
mod apps;
mod audit;
mod authorize;
mod backups;
mod blob_storage;
mod build_deployments;
mod builds;
mod cluster_key;
mod compose;
mod consents;
mod database_activity;
mod databases;
mod deployments;
mod doctor;
mod domain;
mod drains;
mod encryption;
mod exec;
mod failures;
mod follow;
mod forges;
mod groups;
mod hold;
mod jobs;
mod kept_copies;
mod lists;
mod logs;
mod metrics;
mod operations;
pub(crate) mod path;
mod processes;
mod quotas;
mod raw;
mod release_changes;
mod resources;
mod restores;
mod routes;
mod scaling;
mod scheduler;
mod schedules;
mod server_settings;
mod sso;
mod streams;
mod team_servers;
mod transfer;
mod variables;
mod volumes;

use std::time::Duration;

use kit_http::{ClientError, Ignored, Request, StatusBody};

pub use authorize::Denial;
pub use builds::BuildOutputStream;
pub use deployments::DeployRefusal;
pub use follow::Followed;
pub use lists::JsonScanner;
pub use streams::{EventStream, EventsFrom, FormationStream};

use path::path;

/// How long retryable errors are retried.
const RETRY_FOR: Duration = Duration::from_secs(10);

/// A client of the controller. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Client {
    http: kit_http::Client,
}

impl Client {
    /// A client of the controller at `url` with this key.
    pub fn new(url: &str, key: &str) -> Result<Self, ClientError> {
        kit_http::Client::builder(url).key(key).retry_for(RETRY_FOR).build().map(Self::from_http)
    }

    /// Wraps an HTTP client that has its own TLS configuration, resolver and retry policy.
    pub fn from_http(http: kit_http::Client) -> Self {
        Self { http }
    }

    /// The HTTP client, for endpoints that have no method here.
    pub fn http(&self) -> &kit_http::Client {
        &self.http
    }

    /// The cluster's CA certificate as PEM.
    pub async fn ca_cert(&self) -> Result<bytes::Bytes, ClientError> {
        self.http.send(Request::get("/ca-cert")).await?.bytes().await
    }

    /// The controller's status, whether healthy or not.
    pub async fn status(&self) -> Result<StatusBody, ClientError> {
        self.http.send_raw(Request::get(kit_http::STATUS_PATH)).await?.json().await
    }

    /// Checks that the controller responds. Needs no key.
    pub async fn ping(&self) -> Result<(), ClientError> {
        self.http.send(Request::get("/ping")).await.map(drop)
    }

    async fn post_empty(&self, path: &str) -> Result<(), ClientError> {
        self.http.call::<Ignored>(Request::new(http::Method::POST, path)).await.map(drop)
    }

    async fn delete_json<T>(&self, path: &str) -> Result<T, ClientError>
    where
        T: serde::de::DeserializeOwned,
    {
        self.http.call(Request::new(http::Method::DELETE, path)).await
    }
}
