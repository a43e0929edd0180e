//! Metrics: the endpoint that Prometheus scrapes, and current values and history for clients.
//!
//! `sources` reads the log aggregators, databases, hosts and the controller's own records, each behind a `source`
//! cache. `gather` turns their values into the `samples` of the metrics in `definitions`, for one caller. `push` sends
//! the same samples to an `otlp` receiver. No sample is stored here.

pub(crate) mod databases;
mod definitions;
mod gather;
mod otlp;
pub(crate) mod push;
pub(crate) mod push_settings;
mod samples;
mod source;
mod sources;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Path;
use axum::response::IntoResponse;
use controller_api::{
    AppMetrics, HostMetrics, MAX_HISTORY_SECONDS, MetricsHistory, Role, RouteRequests,
};
use http::header::CONTENT_TYPE;
use kit_http::{Json, Query};
use kit_ids::AppId;
use logaggregator_api::Current;
use serde::Deserialize;

use crate::error::{Error, Result};
use crate::identity::auth::{Caller, Visible};
use crate::state::Controller;
use crate::store;
use crate::store::metrics::RouteName;

const TEXT_FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";
/// How long a scrape waits for a slow source. Prometheus gives up after 10 seconds by default.
const SCRAPE_WAIT: Duration = Duration::from_secs(2);
/// Longer than an aggregator waits for an unresponsive host.
const CLIENT_WAIT: Duration = Duration::from_secs(8);
/// Older values are not current.
const MAX_CURRENT_AGE: Duration = Duration::from_secs(30);
const DEFAULT_HISTORY_SECONDS: u64 = 3600;

/// `GET /metrics`. Values are cached, but rights are not.
pub(crate) async fn scrape(controller: Controller, caller: Caller) -> Result<impl IntoResponse> {
    // A scrape with the cluster key works while the controller's database is down.
    let visible = match caller.is_cluster_admin() {
        true => Visible::ALL,
        false => caller.visible(&controller.client().await?).await?,
    };
    let readings = sources::read_all(&controller, SCRAPE_WAIT).await;
    let text = gather::gather(&readings, &visible, chrono::Utc::now()).to_string();
    Ok(([(CONTENT_TYPE, TEXT_FORMAT)], text))
}

/// `GET /apps/A/metrics`
pub(crate) async fn of_app(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<AppMetrics>> {
    let db = controller.client().await?;
    let app = store::apps::find(&db, &app).await?;
    let id = store::apps::id(&app)?;
    let routes = store::metrics::route_names(&db, Some(&id)).await?;
    drop(db);
    let usage = current(&controller).await?;
    by_app([(id, app.name)], &routes, &usage).pop().map(Json).ok_or(Error::NotFound)
}

/// `GET /metrics/apps`
pub(crate) async fn of_apps(
    controller: Controller,
    caller: Caller,
) -> Result<Json<Vec<AppMetrics>>> {
    let usage = current(&controller).await?;
    let db = controller.client().await?;
    let visible = caller.visible(&db).await?;
    let routes = store::metrics::route_names(&db, None).await?;
    let mut apps = store::metrics::app_names(&db).await?;
    apps.retain(|id, _| visible.can(id, Role::Viewer));
    Ok(Json(by_app(apps.into_iter().map(|(id, app)| (id, app.name)), &routes, &usage)))
}

/// `GET /metrics/hosts`
pub(crate) async fn of_hosts(controller: Controller) -> Result<Json<Vec<HostMetrics>>> {
    let usage = current(&controller).await?;
    let missing = usage.missing_hosts.iter().cloned();
    let mut hosts = usage.hosts.clone();
    hosts.extend(missing.map(|id| HostMetrics { id, ..HostMetrics::default() }));
    hosts.sort_by(|one, other| one.id.cmp(&other.id));
    Ok(Json(hosts))
}

#[derive(Debug, Deserialize)]
pub(crate) struct HistoryParams {
    seconds: Option<String>,
}

impl HistoryParams {
    fn span(&self) -> Result<Duration> {
        let seconds = self.seconds.as_deref().map_or(Ok(DEFAULT_HISTORY_SECONDS), str::parse);
        let seconds = seconds.ok().filter(|seconds| (1..=MAX_HISTORY_SECONDS).contains(seconds));
        seconds.map(Duration::from_secs).ok_or_else(|| {
            Error::field("seconds", format!("must be from 1 to {MAX_HISTORY_SECONDS} (30 days)"))
        })
    }
}

/// `GET /apps/A/metrics/history`
pub(crate) async fn app_history(
    controller: Controller,
    Path(app): Path<String>,
    Query(params): Query<HistoryParams>,
) -> Result<Json<MetricsHistory>> {
    let app = store::apps::find_id(&controller.client().await?, &app).await?;
    let span = params.span()?;
    let history = sources::aggregators(&controller)?.app_history(&app, span).await;
    history.map(Json).map_err(|error| no_history(&error))
}

/// `GET /metrics/hosts/history`
pub(crate) async fn host_history(
    controller: Controller,
    Query(params): Query<HistoryParams>,
) -> Result<Json<MetricsHistory>> {
    let span = params.span()?;
    let history = sources::aggregators(&controller)?.host_history(span).await;
    history.map(Json).map_err(|error| no_history(&error))
}

fn no_history(error: &logaggregator_api::Error) -> Error {
    tracing::warn!(error = %kit_diagnostics::with_causes(error), "cannot read the metrics history");
    sources::no_aggregator()
}

async fn current(controller: &Controller) -> Result<Arc<Current>> {
    let reading = sources::read_usage(controller, CLIENT_WAIT).await;
    reading.values.filter(|_| reading.age < MAX_CURRENT_AGE).ok_or_else(sources::no_aggregator)
}

/// The values of these apps, sorted by name.
fn by_app(
    apps: impl IntoIterator<Item = (AppId, String)>,
    routes: &BTreeMap<String, RouteName>,
    usage: &Current,
) -> Vec<AppMetrics> {
    let missing_hosts = usage.missing_hosts.len();
    let mut found = BTreeMap::new();
    for (id, name) in apps {
        let (processes, routes) = (Vec::new(), Vec::new());
        found.insert(id.clone(), AppMetrics { id, name, processes, routes, missing_hosts });
    }
    for process in &usage.processes {
        if let Some(app) = found.get_mut(&process.app) {
            app.processes.push(process.clone());
        }
    }
    for counted in &usage.routes {
        let Some(route) = routes.get(&counted.route) else { continue };
        if let Some(app) = found.get_mut(&route.app) {
            let (id, name) = (counted.route.clone(), route.name.clone());
            app.routes.push(RouteRequests { id, name, requests: counted.requests });
        }
    }
    let mut apps: Vec<_> = found.into_values().collect();
    apps.sort_by(|one, other| one.name.cmp(&other.name));
    apps
}
