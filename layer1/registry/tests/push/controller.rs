//! A fake controller with two apps, whose deployments finish immediately.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use controller_api::{App, Artifact, NewBuildDeployment, REASON_DEPLOY_IN_PROGRESS, Release};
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
    /// The first counts of each deployment.
    pub(crate) orders: Vec<Value>,
    /// Why deployments fail, if they do.
    pub(crate) error: Option<&'static str>,
    /// The number of deploy requests to reject because another deployment is in progress.
    pub(crate) conflicts: usize,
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
            .route("/apps/{app}/deploy-build", post(deploy))
            .route("/apps/{app}/jobs", get(jobs))
            .route("/apps/{app}/log", get(async || json!({"msg": "no config"}).to_string()))
            .route("/deployments/{id}", get(deployment))
            .route("/events", get(events))
            .route("/artifacts", post(create_artifact))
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

async fn deploy(State(controller): World, Json(request): Json<NewBuildDeployment>) -> Response {
    let mut state = controller.state();
    if let Some(fewer) = state.conflicts.checked_sub(1) {
        state.conflicts = fewer;
        let refusal = ApiError::validation_plain("a deployment is in progress");
        return refusal.with_reason(REASON_DEPLOY_IN_PROGRESS).into_response();
    }
    let image = state.artifacts.iter().find(|it| it["id"] == json!(request.build.artifact));
    let image: Artifact = serde_json::from_value(image.unwrap().clone()).unwrap();
    let current: Option<Release> =
        state.current.map(|at| serde_json::from_value(state.releases[at].clone()).unwrap());
    let current = current.as_ref();
    if request.unless_current && current.is_some_and(|it| it.artifacts.iter().eq(&image.id)) {
        return Json(json!({ "release": current })).into_response();
    }
    let app = App { name: NAME.to_owned(), ..App::default() };
    let (mut planned, _) =
        registry_api::build::plan(&app, current, current.is_some(), &request.build, &image);
    planned.release.id = id(200 + state.releases.len()).parse().ok();
    if state.error.is_none() {
        state.current = Some(state.releases.len());
    }
    state.releases.push(json!(planned.release));
    state.orders.push(json!(planned.first_counts));
    let deployment = json!({"id": id(300 + state.orders.len()), "status": "pending"});
    planned.deployment = serde_json::from_value(deployment).ok();
    Json(planned).into_response()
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
