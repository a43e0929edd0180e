//! The typed client of a cluster's aggregators.

use std::time::Duration;

use discoverd_api::{DiscoverdError, Instance};
use futures_util::future::join_all;
use kit_http::{ClientError, Ignored};
use kit_ids::AppId;
use router_api::RouterCounters;
use serde::de::DeserializeOwned;

use crate::{Current, History};

/// The aggregators' service in discoverd. Its addresses accept syslog.
pub const SERVICE: &str = "logaggregator";

/// The instance metadata with an aggregator's HTTP port, if it is not 80.
pub const HTTP_PORT_META: &str = "http_port";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer than an aggregator waits for unresponsive hosts and peers.
const TIMEOUT: Duration = Duration::from_secs(15);
const MAX_BODY: usize = 64 << 20;

/// Why no aggregator returned metrics.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot list the log aggregators")]
    Discoverd(#[from] DiscoverdError),
    #[error("no log aggregator is running")]
    NoAggregator,
    /// The error of the last aggregator.
    #[error("cannot read metrics from a log aggregator")]
    Request(#[from] ClientError),
}

/// Finds the aggregators in discoverd for each request.
#[derive(Clone, Debug)]
pub struct Client {
    discoverd: discoverd_api::Client,
}

impl Client {
    pub fn new(discoverd: discoverd_api::Client) -> Self {
        Self { discoverd }
    }

    /// The current values. The aggregator polls hosts and routers first, unless it did in the last second.
    pub async fn current(&self) -> Result<Current, Error> {
        self.get("/metrics/current").await
    }

    /// Only the routes that have failed requests, and the missing routers, as of the last regular poll.
    pub async fn failing_routes(&self) -> Result<Current, Error> {
        self.get("/metrics/current?failing_routes=true").await
    }

    /// The history of an app's process types, from `span` ago until now.
    pub async fn app_history(&self, app: &AppId, span: Duration) -> Result<History, Error> {
        self.get(&format!("/metrics/history/apps/{app}?seconds={}", span.as_secs())).await
    }

    /// The history of all hosts, from `span` ago until now.
    pub async fn host_history(&self, span: Duration) -> Result<History, Error> {
        self.get(&format!("/metrics/history/hosts?seconds={}", span.as_secs())).await
    }

    /// Sends a router's counters to all aggregators. One is enough for success, since they share their counters.
    pub async fn report_router(&self, counters: &RouterCounters) -> Result<(), Error> {
        let aggregators = self.aggregators().await?;
        let posts = aggregators.iter().map(|http| http.post_json("/metrics/router", counters));
        let results: Vec<Result<Ignored, ClientError>> = join_all(posts).await;
        results.into_iter().reduce(Result::or).ok_or(Error::NoAggregator)??;
        Ok(())
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        let mut last = Error::NoAggregator;
        for http in self.aggregators().await? {
            match http.get_json(path).await {
                Ok(value) => return Ok(value),
                Err(error) => last = error.into(),
            }
        }
        Err(last)
    }

    /// A client of each aggregator, oldest first.
    async fn aggregators(&self) -> Result<Vec<kit_http::Client>, Error> {
        let mut instances = match self.discoverd.instances(SERVICE).await {
            Err(error) if error.is_not_found() => Vec::new(),
            listed => listed?,
        };
        instances.sort_by_key(|instance| instance.index);
        let client = |instance: &Instance| {
            kit_http::Client::builder(&http_url(instance))
                .connect_timeout(CONNECT_TIMEOUT)
                .request_timeout(TIMEOUT)
                .max_body(MAX_BODY)
                .build()
        };
        Ok(instances.iter().map(client).collect::<Result<_, _>>()?)
    }
}

/// The base URL of an aggregator's HTTP API.
pub fn http_url(aggregator: &Instance) -> String {
    let host = aggregator.host().unwrap_or_default();
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    match aggregator.meta.get(HTTP_PORT_META) {
        Some(port) => format!("http://{host}:{port}"),
        None => format!("http://{host}"),
    }
}
