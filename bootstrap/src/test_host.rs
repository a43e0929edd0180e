//! A mock host daemon for the tests of updates and restores. It also stores discoverd's service metadata.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::routing::get;
use controller_api::Artifact;
use host_api::{ActiveJob, HostClient, Job, JobStatus, VolumeInfo};
use kit_http::{ApiError, Json};
use kit_ids::JobId;
use kit_tasks::Tasks;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::cluster::Host;

#[derive(Clone, Default)]
pub(crate) struct TestHost(Arc<Mutex<HostState>>);

#[derive(Default)]
pub(crate) struct HostState {
    pub(crate) jobs: BTreeMap<JobId, ActiveJob>,
    /// The imported archives by volume id.
    pub(crate) volumes: BTreeMap<String, Bytes>,
    /// The id of a volume that does not fit on the disk.
    pub(crate) too_large: String,
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) images: BTreeMap<String, Artifact>,
    meta: Option<Value>,
}

impl TestHost {
    pub(crate) async fn start(tasks: &Tasks, id: &'static str, addr: &str) -> (Self, Host) {
        let status = async move |State(host): State<Self>| {
            Json(
                json!({"id": id, "tags": host.lock().tags, "pid": 1, "url": "", "version": "test"}),
            )
        };
        let jobs = async |State(host): State<Self>| Json(host.lock().jobs.clone());
        let images = async |State(host): State<Self>| Json(host.lock().images.clone());
        let mock = Self::default();
        let router = Router::new()
            .route("/host/status", get(status))
            .route("/host/images", get(images))
            .route("/host/jobs", get(jobs))
            .route("/host/jobs/{id}", get(job).put(add_job).delete(stop_job))
            .route("/storage/volumes", get(volumes))
            .route("/storage/volumes/{id}", axum::routing::delete(destroy_volume))
            .route("/storage/volumes/{id}/files", get(async || not_found()).put(import_volume))
            .route("/services/{service}/meta", get(meta).put(set_meta))
            .with_state(mock.clone());
        let listener = TcpListener::bind(addr).await.unwrap();
        let addr = kit_http::serve(tasks, listener, router).unwrap().addr();
        let client = HostClient::new(&format!("http://{addr}")).unwrap();
        let architecture = host_api::Architecture::Amd64;
        (mock, Host { id: id.parse().unwrap(), ip: addr.ip().to_string(), client, architecture })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, HostState> {
        self.0.lock().unwrap()
    }
}

fn not_found() -> ApiError {
    ApiError::object_not_found("not found")
}

async fn job(
    State(host): State<TestHost>,
    Path(id): Path<JobId>,
) -> Result<Json<ActiveJob>, ApiError> {
    host.lock().jobs.get(&id).cloned().map(Json).ok_or_else(not_found)
}

async fn add_job(
    State(host): State<TestHost>,
    Json(job): Json<Job>,
) -> Result<Json<Value>, ApiError> {
    let jobs = &mut host.lock().jobs;
    let mut running = jobs.values().filter(|other| !other.status.has_ended());
    if running.any(|other| other.job.config.volumes == job.config.volumes) {
        return Err(ApiError::conflict("the volume is in use"));
    }
    let active = serde_json::from_value(json!({"job": job, "status": JobStatus::Running})).unwrap();
    jobs.insert(job.id, active);
    Ok(Json(json!({})))
}

async fn stop_job(State(host): State<TestHost>, Path(id): Path<JobId>) {
    let jobs = &mut host.lock().jobs;
    let active = jobs.get_mut(&id).unwrap();
    (active.status, active.force_stop) = (JobStatus::Done, true);
}

async fn volumes(State(host): State<TestHost>) -> Json<Vec<VolumeInfo>> {
    let info = |id: &String| VolumeInfo { id: id.clone(), ..VolumeInfo::default() };
    Json(host.lock().volumes.keys().map(info).collect())
}

async fn import_volume(
    State(host): State<TestHost>,
    Path(id): Path<String>,
    archive: Bytes,
) -> Result<Json<VolumeInfo>, ApiError> {
    if host.lock().too_large == id {
        return Err(ApiError::conflict("disk full"));
    }
    host.lock().volumes.insert(id, archive);
    Ok(Json(VolumeInfo::default()))
}

async fn destroy_volume(State(host): State<TestHost>, Path(id): Path<String>) {
    host.lock().volumes.remove(&id);
}

async fn meta(State(host): State<TestHost>) -> Result<Json<Value>, ApiError> {
    host.lock().meta.clone().map(Json).ok_or_else(not_found)
}

async fn set_meta(State(host): State<TestHost>, Json(meta): Json<Value>) -> Json<Value> {
    host.lock().meta = Some(meta.clone());
    Json(meta)
}
