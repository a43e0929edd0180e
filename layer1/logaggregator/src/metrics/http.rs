//! The metrics API, which `logaggregator_api` describes, and two endpoints for peers.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Extension, Router};
use kit_http::{ApiError, BodyLimit, Json, Query};
use logaggregator_api::{Current, History};
use router_api::RouterCounters;
use serde::Deserialize;

use super::ledger::Ledger;
use super::state::HOSTS;
use super::{Collector, RESTORE_WAIT, now, saved};

type Shared = State<Arc<Collector>>;

#[derive(Debug, Deserialize)]
struct Span {
    seconds: u64,
}

#[derive(Debug, Deserialize)]
struct Selection {
    #[serde(default)]
    failing_routes: bool,
}

pub(super) fn router(collector: Arc<Collector>) -> Router {
    Router::new()
        .route("/metrics/current", get(current))
        .route("/metrics/history/apps/{app}", get(app_history))
        .route("/metrics/history/hosts", get(host_history))
        .route("/metrics/router", post(router_counters))
        .route("/metrics/ledger", post(ledger))
        .route("/metrics/snapshot", get(snapshot))
        .layer(Extension(BodyLimit(saved::MAX_FRAME)))
        .with_state(collector)
}

fn loading() -> ApiError {
    ApiError::service_unavailable("the log aggregator is loading its metrics")
}

fn require_ready(collector: &Collector) -> Result<(), ApiError> {
    let is_ready = collector.is_restored() || collector.started.elapsed() > RESTORE_WAIT;
    if is_ready { Ok(()) } else { Err(loading()) }
}

async fn current(
    State(collector): Shared,
    Query(Selection { failing_routes }): Query<Selection>,
) -> Result<Json<Current>, ApiError> {
    require_ready(&collector)?;
    let max_age = if failing_routes { collector.config.interval * 2 } else { collector.max_age() };
    collector.refresh(max_age).await.map_err(|error| {
        ApiError::service_unavailable(format!("cannot list hosts and routers: {error}"))
    })?;
    let mut state = collector.state.lock();
    Ok(Json(if failing_routes { state.failing_routes() } else { state.current(now()) }))
}

async fn app_history(
    State(collector): Shared,
    Path(app): Path<String>,
    Query(span): Query<Span>,
) -> Result<Json<History>, ApiError> {
    require_ready(&collector)?;
    Ok(Json(collector.state.lock().history(&app, span.seconds, now())))
}

async fn host_history(collector: Shared, span: Query<Span>) -> Result<Json<History>, ApiError> {
    app_history(collector, Path(HOSTS.to_owned()), span).await
}

async fn router_counters(State(collector): Shared, Json(counters): Json<RouterCounters>) {
    collector.state.lock().observe_router(&counters, now());
}

async fn ledger(State(collector): Shared, Json(mut ledger): Json<Ledger>) {
    let (mut state, now) = (collector.state.lock(), now().as_secs());
    // Otherwise, two aggregators would keep restoring each other's counters of a deleted app.
    if let Some(apps) = &state.apps {
        ledger.retain(now.saturating_sub(super::UNKNOWN_APP_GRACE), |app| apps.contains(app));
    }
    state.ledger.merge(ledger, now);
}

/// A peer that copied an incomplete state would save it over the complete one.
async fn snapshot(State(collector): Shared) -> Result<Body, ApiError> {
    if !collector.is_restored() {
        return Err(loading());
    }
    Ok(Body::from_stream(saved::snapshot(collector)))
}
