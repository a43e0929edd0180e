//! Demand for services, as each router streams it from `GET /demand`. The controller wakes, scales and stops jobs
//! by it; routers never call the controller during a request.

use std::time::Duration;

use kit_http::{Client, ClientError, EventStream, SseError};
use serde::{Deserialize, Serialize};

/// The longest time between two reports of a stream.
pub const DEMAND_INTERVAL: Duration = Duration::from_secs(1);

/// A router that sends no report for this long is considered unavailable.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The current demand at one router. It replaces that router's previous report.
///
/// A stream begins with a report. Another one follows every [`DEMAND_INTERVAL`], and immediately when a request starts
/// to wait for a service for which none was waiting.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DemandReport {
    /// Services with requests, and all services with a route that has `sleeps`. Others have no demand.
    pub services: Vec<ServiceDemand>,
}

/// The demand for one service at one router, over all of its routes.
///
/// A request counts from its admission until its response has ended, and a WebSocket, TCP connection or UDP flow for
/// as long as it is open. Requests that the router refuses or redirects do not count.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceDemand {
    pub service: String,
    /// Whether the router holds requests for the service however long it has had no job: one of its routes has `sleeps`.
    pub sleeps: bool,
    /// The mean number of concurrent requests in the last full interval, including waiting ones.
    pub concurrency: f64,
    /// The requests that are now waiting for a backend.
    pub waiting: u64,
    /// The request that was the first to wait for a sleeping service, as text for a log: `GET "/path" from ADDRESS`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_waiting: Option<String>,
    /// The time since the last request ended, or since the router began to serve the service. It is 0 during a
    /// request, and may be too low but never too high.
    pub idle_millis: u64,
}

/// The reports of one router.
#[derive(Debug)]
pub struct DemandStream(EventStream);

impl DemandStream {
    /// Connects to the router's API at `addr`, an instance of the service `router-api`.
    pub async fn open(addr: &str) -> Result<Self, ClientError> {
        let client = Client::builder(&format!("http://{addr}"));
        let client = client.request_timeout(TIMEOUT).stream_timeout(TIMEOUT).build()?;
        Ok(Self(client.events("/demand", None).await?))
    }

    /// Returns the next report. After an error or `None`, the router's demand is unknown until a new stream is open.
    pub async fn next_report(&mut self) -> Option<Result<DemandReport, SseError>> {
        self.0.next_json().await
    }
}
