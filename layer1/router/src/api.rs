//! The router's own HTTP API: status, applied routes, request counters, demand, load and events.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use futures_util::{Stream, StreamExt as _, stream};
use kit_http::{Health, Json, Query, Status, sse};
use parking_lot::Mutex;
use router_api::{Event, EventKind, JobLoad, Route, RouterCounters};
use serde::Deserialize;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use crate::core::StatusReport;
use crate::counters::Counters;
use crate::demand::Demand;
use crate::events::EventHub;
use crate::tcp::TcpRoutes;
use crate::udp::UdpRoutes;
use crate::worker::Worker;

/// The state that the API reports.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    pub(crate) hub: Arc<EventHub>,
    pub(crate) status_report: Arc<Mutex<StatusReport>>,
    pub(crate) tcp: TcpRoutes,
    pub(crate) udp: UdpRoutes,
    pub(crate) workers: Vec<Arc<Worker>>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) demand: Arc<Demand>,
}

impl Api {
    pub(crate) fn router(self, version: &str) -> Router {
        let api = self.clone();
        let status = kit_http::status_router(version, move || {
            let status = api.status();
            async move { status }
        });
        let all = status.route("/routes", get(applied_routes)).route("/events", get(events));
        let all = all.route("/counters", get(counters)).route("/demand", get(demand));
        let all = all.route("/load", get(load));
        kit_http::finish(all.with_state(self))
    }

    /// A running router is healthy, because it serves the routes that it has: a load balancer must not drop all routers
    /// while the controller is unavailable. Interrupted sources and invalid routes are reported as details.
    fn status(&self) -> Status {
        let status_report = self.status_report.lock().clone();
        let mut detail = serde_json::to_value(&status_report).unwrap_or_default();
        let connections: usize = self.workers.iter().map(|worker| worker.connections()).sum();
        detail["connections"] = connections.into();
        let admission = self.workers.first().map(|worker| &worker.shared.admission);
        let refused = admission.map_or(0, |admission| admission.refused());
        detail["connections_refused"] = refused.into();
        detail["blocked_tcp_ports"] = serde_json::to_value(self.tcp.blocked()).unwrap_or_default();
        detail["blocked_udp_ports"] = serde_json::to_value(self.udp.blocked()).unwrap_or_default();
        let status = Status::healthy().with_detail(detail);
        Status { status: Health::Healthy, ..status_report.rounds.apply(status, Instant::now()) }
    }
}

#[derive(Debug, Deserialize)]
struct RouteQuery {
    #[serde(default)]
    parent_ref: String,
}

/// The routes of one app that apply to all requests from now on, without their secrets.
async fn applied_routes(
    State(api): State<Api>,
    Query(wanted): Query<RouteQuery>,
) -> Json<Vec<Route>> {
    let applied = api.status_report.lock().applied.clone();
    let of_app = applied.iter().filter(|route| route.parent_ref == wanted.parent_ref);
    Json(of_app.map(|route| route.without_certificate()).collect())
}

#[derive(Debug, Deserialize)]
struct CounterQuery {
    app: Option<String>,
}

async fn counters(
    State(api): State<Api>,
    Query(wanted): Query<CounterQuery>,
) -> Json<RouterCounters> {
    Json(api.counters.read(wanted.app.as_deref()))
}

async fn load(State(api): State<Api>) -> Json<Vec<JobLoad>> {
    Json(api.demand.job_loads())
}

async fn demand(State(api): State<Api>) -> Response {
    sse::response(api.demand.reports().map(|report| sse::Event::json(&report)))
}

#[derive(Debug, Deserialize)]
struct EventQuery {
    #[serde(default)]
    types: String,
}

/// Filters events by type; unknown types match nothing.
async fn events(State(api): State<Api>, Query(wanted): Query<EventQuery>) -> Response {
    let kinds: BTreeSet<EventKind> =
        wanted.types.split(',').filter_map(|name| name.trim().parse().ok()).collect();
    let (up, live) = api.hub.subscribe();
    let all = stream::iter(up.into_iter().map(Ok)).chain(live_events(live));
    sse::response(all.filter_map(move |event| {
        let sent = match event {
            Ok(event) if kinds.contains(&event.kind()) => Some(sse::Event::json(&event)),
            Ok(_) => None,
            Err(text) => Some(sse::Event::error(text)),
        };
        async move { sent }
    }))
}

/// Streams events until the client is too far behind.
fn live_events(live: Receiver<Event>) -> impl Stream<Item = Result<Event, &'static str>> {
    stream::unfold(Some(live), |live| async move {
        let mut live = live?;
        match live.recv().await {
            Ok(event) => Some((Ok(event), Some(live))),
            Err(RecvError::Lagged(_)) => Some((Err("event stream buffer overflow"), None)),
            Err(RecvError::Closed) => None,
        }
    })
}
