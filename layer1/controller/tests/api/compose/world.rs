//! A cluster that pulls images and runs one-off jobs, and the requests of a compose client.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use axum::routing::{get, post};
use axum::{Json, Router};
use controller_api::{
    Client, ComposeAction, ComposeFile, ComposeOperation, ComposePlan, ComposeRequest,
    ComposeSource, OperationStatus, Release,
};
use fixture::{DEADLINE, FakeBuilder, TestCluster};
use host_api::{ActiveJob, JobStatus, LogLine, LogPage};
use kit_http::ApiError;
use parking_lot::Mutex;
use serde_json::json;

/// A database, a job that needs it, and a public service that needs the job.
pub(super) const SHOP: &str = "
services:
  db:
    image: store:1
    volumes: [data:/var/lib/store]
  migrate:
    image: shop:1
    command: [migrate]
    depends_on: [db]
  web:
    image: shop:1
    environment: {PASSWORD: hunter2, COLOR: red}
    ports: ['8080:80']
    volumes: [data:/data:ro]
    depends_on:
      migrate: {condition: service_completed_successfully}
volumes:
  data:
";

pub(super) struct World {
    cluster: TestCluster,
    pub(super) builder: FakeBuilder,
    /// The exit status of one-off jobs. With `None` they keep running.
    pub(super) exit_status: Arc<Mutex<Option<i32>>>,
}

impl Deref for World {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.cluster
    }
}

impl World {
    pub(super) async fn start() -> Self {
        let cluster = TestCluster::start().await;
        let exit_status = Arc::new(Mutex::new(Some(0)));
        let (host, status) = (cluster.host.clone(), exit_status.clone());
        let pool = cluster.database.pool().clone();
        let job = async move |uri: http::Uri| {
            let id = uri.path().rsplit('/').next().unwrap();
            let job = host.jobs().into_iter().find(|job| job["id"] == id);
            let is_one_off = job.is_some();
            // The fake scheduler's jobs are on no host, but that of a run exists only once it has been sent.
            let db = pool.client().await.unwrap();
            let runs = db.query("SELECT 1 FROM runs WHERE job_id = $1", &[&id]).await.unwrap();
            if !is_one_off && !runs.is_empty() {
                return Err(ApiError::object_not_found("host: unknown job"));
            }
            let job = job.unwrap_or_else(|| json!({"id": id}));
            let mut job: ActiveJob =
                serde_json::from_value(json!({"job": job, "status": 1})).unwrap();
            if let Some(status) = status.lock().filter(|_| is_one_off) {
                job.status = if status == 0 { JobStatus::Done } else { JobStatus::Crashed };
                job.exit_status = Some(status);
            }
            Ok(Json(job))
        };
        let output = async || {
            let lines = vec![LogLine { msg: "no such table".to_owned(), ..LogLine::default() }];
            Json(LogPage { lines, ..LogPage::default() })
        };
        let routes = Router::new().route("/host/jobs/{id}", get(job));
        cluster.host.extend(routes.route("/host/logs/search", post(output)));
        Self { builder: FakeBuilder::start(&cluster).await, cluster, exit_status }
    }

    /// Runs an operation on the project `shop` that must succeed.
    pub(super) async fn apply(&self, request: &ComposeRequest) -> ComposeOperation {
        let done = run(&self.api(), "shop", request).await;
        assert_eq!(done.error, None, "{:#?}", steps(&done));
        done
    }

    pub(super) async fn plan(&self, request: &ComposeRequest) -> ComposePlan {
        self.api().plan_compose("shop", request).await.unwrap()
    }

    pub(super) async fn current(&self, service: &str) -> Release {
        self.api().app_release(&format!("shop-{service}")).await.unwrap()
    }

    /// The jobs that each service of `shop` requests.
    pub(super) async fn counts(&self) -> BTreeMap<String, u32> {
        let services = self.api().compose_project("shop").await.unwrap().services;
        services.into_iter().map(|it| (it.name, it.jobs.desired)).collect()
    }

    pub(super) async fn count(&self, query: &str) -> i64 {
        let client = self.database.pool().client().await.unwrap();
        client.query_one(&format!("SELECT count(*) FROM {query}"), &[]).await.unwrap().get(0)
    }
}

pub(super) fn source(yaml: &str) -> ComposeSource {
    let files = [("compose.yaml".to_owned(), ComposeFile::new(yaml))].into();
    ComposeSource { files, ..ComposeSource::default() }
}

pub(super) fn up(yaml: &str) -> ComposeRequest {
    ComposeRequest::up(source(yaml))
}

pub(super) fn down(delete: &[&str]) -> ComposeRequest {
    let delete = delete.iter().map(|name| (*name).to_owned()).collect();
    ComposeRequest { delete, ..ComposeRequest::new(ComposeAction::Down) }
}

/// Plans, starts and follows an operation.
pub(super) async fn run(api: &Client, project: &str, request: &ComposeRequest) -> ComposeOperation {
    let plan = api.plan_compose(project, request).await.unwrap();
    assert_eq!(refusals(&plan), "");
    let request = ComposeRequest { digest: Some(plan.digest), ..request.clone() };
    follow(api, api.start_compose(project, &request).await.unwrap()).await
}

pub(super) async fn follow(api: &Client, mut operation: ComposeOperation) -> ComposeOperation {
    while operation.status == OperationStatus::Running {
        let next = tokio::time::timeout(DEADLINE, api.await_compose_progress(&operation)).await;
        operation = next.unwrap_or_else(|_| panic!("no progress: {operation:#?}")).unwrap();
    }
    operation
}

pub(super) fn refusals(plan: &ComposePlan) -> String {
    Vec::from_iter(plan.refusals.iter().map(ToString::to_string)).join("\n")
}

/// Such as `update web, stop worker`.
pub(super) fn changes(plan: &ComposePlan) -> String {
    let changed = plan.services.iter().map(|it| format!("{} {}", it.kind, it.service));
    Vec::from_iter(changed.filter(|it| !it.starts_with("unchanged"))).join(", ")
}

pub(super) fn steps(operation: &ComposeOperation) -> Vec<String> {
    operation.steps.iter().map(|it| format!("{}: {}", it.service, it.text)).collect()
}
