//! `status.DOMAIN`: the health of the whole platform, for uptime checks from outside. The worker serves it because it
//! listens without a database, and has no API that anonymous callers could keep busy.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use discoverd_api::{Client as Discoverd, Instance};
use futures_util::FutureExt as _;
use futures_util::future::{Shared, join_all};
use http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, CACHE_CONTROL, HeaderValue};
use kit_http::{Health, STATUS_PATH, Status};
use kit_tasks::Tasks;
use parking_lot::Mutex;
use serde_json::{Map, json};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// How long all callers get the result of one check, from its start.
const CACHE_TIME: Duration = Duration::from_secs(5);
/// For discoverd, and again for each instance.
const TIMEOUT: Duration = Duration::from_secs(2);
/// A component is healthy if one of this many instances is, and none of its instances keeps failing.
const MAX_INSTANCES: usize = 3;

/// The names in the response with their services, in the order of the response.
const COMPONENTS: [(&str, &str); 12] = [
    ("blobstore", "blobstore"),
    ("controller", "controller"),
    ("controller-scheduler", "controller-scheduler"),
    ("controller-worker", "controller-worker"),
    ("dashboard", host_api::DASHBOARD_SERVICE),
    ("discoverd", "discoverd"),
    ("flannel", "flannel"),
    ("gitreceive", "gitreceive"),
    ("logaggregator", logaggregator_api::SERVICE),
    ("postgres", "postgres"),
    ("registry", "registry"),
    ("router", "router-api"),
];
/// The dashboard can be turned off. The registry has one job, so it is down whenever that job moves.
const OPTIONAL: [&str; 2] = ["dashboard", "registry"];

type Check = Shared<oneshot::Receiver<Status>>;

#[derive(Clone)]
pub(super) struct PlatformStatus {
    discoverd: Option<Discoverd>,
    /// The key for the controller.
    key: String,
    tasks: Tasks,
    last: Arc<Mutex<Option<(Instant, Check)>>>,
}

/// Responds to every request that came through a router, so that none reaches the worker's own endpoints.
pub(super) async fn intercept(
    State(platform): State<PlatformStatus>,
    request: Request,
    next: Next,
) -> Response {
    if !request.headers().contains_key("x-forwarded-for") {
        return next.run(request).await;
    }
    let status = platform.cached().await.unwrap_or_else(|_| Status::unhealthy("shutting down"));
    let mut response = kit_http::status_response("", status);
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    response
}

impl PlatformStatus {
    pub(super) fn new(config: &super::Config, tasks: &Tasks) -> Self {
        let (discoverd, key) = (config.discoverd.clone(), config.key.clone());
        Self { discoverd, key, tasks: tasks.clone(), last: Arc::default() }
    }

    /// A check is a task of its own, so that a caller that disconnects cannot restart it.
    fn cached(&self) -> Check {
        let mut last = self.last.lock();
        if let Some((_, check)) = last.as_ref().filter(|(at, _)| at.elapsed() < CACHE_TIME) {
            return check.clone();
        }
        let ((sender, receiver), platform) = (oneshot::channel(), self.clone());
        self.tasks.spawn("status", async move { drop(sender.send(platform.check().await)) });
        last.insert((Instant::now(), receiver.shared())).1.clone()
    }

    /// The components' own details are left out: they contain addresses, errors and names of apps.
    async fn check(&self) -> Status {
        // Unboxed, the array of these futures overflows the stack.
        let checks = COMPONENTS.map(|(_, service)| Box::pin(self.is_healthy(service)));
        let results = join_all(checks).await;
        let (mut status, mut detail) = (Health::Healthy, Map::new());
        for ((name, _), is_healthy) in COMPONENTS.into_iter().zip(results) {
            let health = if is_healthy { Health::Healthy } else { Health::Unhealthy };
            detail.insert(name.to_owned(), json!({"status": health}));
            if !is_healthy && !OPTIONAL.contains(&name) {
                status = Health::Unhealthy;
            }
        }
        Status { status, detail: Some(detail.into()), version: String::new() }
    }

    async fn is_healthy(&self, service: &str) -> bool {
        let (responds, failures) = tokio::join!(self.responds(service), self.failures(service));
        responds && failures.is_none_or(|failures| failures.is_empty())
    }

    /// A healthy standby must not hide a leader that fails.
    async fn failures(&self, service: &str) -> Option<Vec<String>> {
        kit_rounds::COMPONENTS.iter().find(|(_, reporting)| *reporting == service)?;
        crate::state::rounds::failures(self.discoverd.as_ref()?, service).await
    }

    async fn responds(&self, service: &str) -> bool {
        let Ok(Some(instances)) = timeout(TIMEOUT, self.instances(service)).await else {
            return false;
        };
        let mut checks = Vec::new();
        for instance in instances.into_iter().take(MAX_INSTANCES) {
            checks.push(timeout(TIMEOUT, self.query(service, instance)));
        }
        join_all(checks).await.contains(&Ok(Some(true)))
    }

    /// Of the database's servers, only the primary counts.
    async fn instances(&self, service: &str) -> Option<Vec<Instance>> {
        let discoverd = self.discoverd.as_ref()?;
        if service == "postgres" {
            return Some(vec![discoverd.leader(service).await.ok()??]);
        }
        discoverd.instances(service).await.ok()
    }

    async fn query(&self, service: &str, instance: Instance) -> Option<bool> {
        let url = match service {
            "postgres" => appliance_api::driver::api_url(&instance)?,
            logaggregator_api::SERVICE => logaggregator_api::http_url(&instance),
            _ => format!("http://{}", instance.addr),
        };
        let mut builder = kit_http::Client::builder(&url).retry_for(Duration::ZERO);
        if service == "controller" {
            builder = builder.key(&self.key);
        }
        let client = builder.build().ok()?;
        let response = client.send_raw(kit_http::Request::get(STATUS_PATH)).await.ok()?;
        Some(response.status().is_success())
    }
}
