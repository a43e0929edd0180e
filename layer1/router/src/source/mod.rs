//! The sources of routes and backends, as traits. `core` restarts a source whose stream ends.

mod controller;
mod discovery;

use std::fmt;
use std::future::Future;
use std::pin::Pin;

use kit_ids::RouteId;
use router_api::Route;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

pub use controller::ControllerRoutes;
pub use discovery::{Discovery, Registration};

/// The future of a source, which resolves when its stream ends.
pub type Following<'a> = Pin<Box<dyn Future<Output = Result<(), SourceError>> + Send + 'a>>;

/// The future of [`RouteSource::expects_replacement`].
pub type Expectation<'a> = Pin<Box<dyn Future<Output = Result<bool, SourceError>> + Send + 'a>>;

/// The last job of a service that has no reachable backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostJob {
    pub id: String,
    /// The name that its app had when it started.
    pub app: String,
    /// The ID of the app whose route has a waiting request. This is usually the job's app.
    pub route_app: String,
}

/// Where routes come from.
pub trait RouteSource: Send + Sync + fmt::Debug {
    /// Sends the whole list first, then every change, until the stream ends.
    fn follow(&self, updates: mpsc::Sender<RouteUpdate>) -> Following<'_>;

    /// Whether another job is about to take this one's place.
    fn expects_replacement(&self, _job: LostJob) -> Expectation<'_> {
        Box::pin(async { Ok(false) })
    }
}

/// Where a service's backends come from.
pub trait BackendSource: Send + Sync + fmt::Debug {
    /// Sends the complete state of the service when it is first known and at each change, until the stream
    /// ends.
    fn follow(&self, service: String, updates: mpsc::Sender<Instances>) -> Following<'_>;
}

#[derive(Clone, Debug, PartialEq)]
pub enum RouteUpdate {
    /// The complete list of routes.
    All(Vec<Route>),
    /// A route is new or changed.
    Set(Box<Route>),
    /// A route was deleted.
    Remove(RouteId),
}

/// The state of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instances {
    pub backends: Vec<Instance>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// `host:port`.
    pub addr: String,
    /// The app's name, or empty.
    #[serde(default)]
    pub app: String,
    /// The job's id, or empty.
    #[serde(default)]
    pub job: String,
    /// Its health check times out, so it gets requests only if that of every other instance does too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub times_out: bool,
}

impl Instances {
    /// Instances that only have addresses.
    pub fn at<'a>(addrs: impl IntoIterator<Item = &'a str>) -> Self {
        let instance = |addr: &str| Instance {
            addr: addr.to_owned(),
            app: String::new(),
            job: String::new(),
            times_out: false,
        };
        Self { backends: addrs.into_iter().map(instance).collect(), leader: None }
    }
}

/// Why a source's stream ended.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub struct SourceError {
    /// The operation that failed.
    pub what: &'static str,
    /// The cause; none when the other side ended the stream normally.
    #[source]
    pub cause: Option<Box<dyn std::error::Error + Send + Sync>>,
}

impl SourceError {
    pub fn new(
        what: &'static str,
        cause: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> Self {
        Self { what, cause: Some(cause.into()) }
    }

    /// The other side ended the stream.
    pub fn ended(what: &'static str) -> Self {
        Self { what, cause: None }
    }
}
