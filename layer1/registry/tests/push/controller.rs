//! A fake controller with two apps, whose deployments finish immediately.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use kit_http::ApiError;
use serde_json::{Value, json};

use crate::access;

pub(crate) const APP: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";
/// The name of [`APP`].
pub(crate) const NAME: &str = "demo";

#[derive(Clone, Debug, Default)]
pub(crate) struct Controller(Arc<Mutex<Inner>>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Inner {
    pub(crate) artifacts: Vec<Value>,
    /// All created releases; `current` is an index into them.
    pub(crate) releases: Vec<Value>,
    pub(crate) current: Option<usize>,
    /// The bodies of deploy requests.
    pub(crate) orders: Vec<Value>,
    /// Why deployments fail, if they do.
    pub(crate) error: Option<&'static str>,
    /// The number of deploy requests to reject with a conflict.
    pub(crate) conflicts: usize,
    /// A service that another app has.
    pub(crate) taken_service: &'static str,
    pub(crate) is_app_deleted: bool,
    pub(crate) accounts: access::Accounts,
}

impl Controller {
    pub(crate) fn state(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    pub(crate) fn router(&self) -> Router {
        Router::new()
            .route("/apps", get(Json(json!([]))))
            .route("/apps/{app}", get(app))
            .route("/apps/{app}/release", get(current_release))
            .route("/apps/{app}/releases", get(releases))
            .route("/apps/{app}/deployments", get(async || Json(json!([]))))
            .route("/apps/{app}/formations/{release}", get(formation))
            .route("/apps/{app}/deploy", post(deploy))
            .route("/apps/{app}/jobs", get(jobs))
            .route("/apps/{app}/log", get(async || json!({"msg": "no config"}).to_string()))
            .route("/deployments/{id}", get(deployment))
            .route("/events", get(events))
            .route("/artifacts", post(create_artifact))
            .route("/releases", post(create_release))
            .layer(axum::middleware::from_fn_with_state(self.clone(), access::guard))
            .with_state(self.clone())
    }
}

type World = State<Controller>;

fn id(number: usize) -> String {
    format!("00000000-0000-4000-8000-{number:012}")
}

async fn app(State(controller): World, Path(app): Path<String>) -> Response {
    let is_deleted = controller.state().is_app_deleted;
    match app.as_str() {
        APP | NAME if !is_deleted => {
            Json(json!({"id": APP, "name": NAME, "former_names": ["former"]})).into_response()
        }
        "second" => Json(json!({"id": id(999), "name": "second"})).into_response(),
        "router" => {
            let meta = json!({"flynn-system-app": "true"});
            Json(json!({"id": id(0), "name": "router", "meta": meta})).into_response()
        }
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn current_release(State(controller): World) -> Response {
    let state = controller.state();
    let current = state.current.map(|at| state.releases[at].clone());
    current.map_or_else(|| StatusCode::NOT_FOUND.into_response(), |it| Json(it).into_response())
}

async fn releases(State(controller): World) -> Response {
    let state = controller.state();
    if state.is_app_deleted {
        return StatusCode::NOT_FOUND.into_response();
    }
    Json(state.releases.clone()).into_response()
}

async fn formation(Path((_, release)): Path<(String, String)>) -> Json<Value> {
    Json(json!({"app": APP, "release": release, "processes": {"web": 1}}))
}

async fn create_artifact(State(controller): World, Json(mut artifact): Json<Value>) -> Json<Value> {
    let mut state = controller.state();
    if let Some(known) = state.artifacts.iter().find(|known| known["uri"] == artifact["uri"]) {
        return Json(known.clone());
    }
    if artifact.get("id").is_none() {
        artifact["id"] = json!(id(100 + state.artifacts.len()));
    }
    state.artifacts.push(artifact.clone());
    Json(artifact)
}

async fn create_release(State(controller): World, Json(mut release): Json<Value>) -> Response {
    let mut state = controller.state();
    let taken = state.taken_service;
    if !taken.is_empty() && release["processes"]["web"]["service"] == taken {
        let refusal = ApiError::validation_plain("the service belongs to another app");
        return refusal.with_detail(json!({ "service": taken })).into_response();
    }
    release["id"] = json!(id(200 + state.releases.len()));
    state.releases.push(release.clone());
    Json(release).into_response()
}

async fn deploy(State(controller): World, Json(order): Json<Value>) -> Response {
    let mut state = controller.state();
    if let Some(fewer) = state.conflicts.checked_sub(1) {
        state.conflicts = fewer;
        return ApiError::conflict("another release is current").into_response();
    }
    let current = state.current.map_or(json!(""), |at| state.releases[at]["id"].clone());
    assert_eq!(order["base"], current, "a release is made of the current one");
    if state.error.is_none() {
        state.current = state.releases.iter().position(|release| release["id"] == order["id"]);
    }
    state.orders.push(order);
    Json(json!({"id": id(300 + state.orders.len()), "status": "pending"})).into_response()
}

async fn deployment(State(controller): World, Path(id): Path<String>) -> Json<Value> {
    let status = if controller.state().error.is_some() { "failed" } else { "complete" };
    Json(json!({"id": id, "status": status, "finished_at": "2026-01-01T00:00:00Z"}))
}

async fn events(State(controller): World) -> Json<Value> {
    let error = controller.state().error.unwrap_or_default();
    let data = json!({"status": "failed", "job_type": "web", "error": error});
    Json(json!([{"id": 1, "app": APP, "object_type": "deployment", "data": data}]))
}

async fn jobs(State(controller): World) -> Json<Value> {
    let release = controller.state().releases.last().map(|release| release["id"].clone());
    let job = format!("host-{}", id(400));
    Json(json!([{"id": job, "uuid": id(400), "type": "web", "state": "down", "release": release}]))
}
