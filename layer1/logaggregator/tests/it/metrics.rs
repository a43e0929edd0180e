//! The collection of metrics, against one server that simulates discoverd, a host, a router, the blob store and the
//! controller.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, put};
use bytes::Bytes;
use discoverd_api::{Instance, Servers};
use host_api::{HostUsage, JobUsage, Space};
use kit_http::Json;
use kit_tasks::{Running, Tasks};
use logaggregator::{Config, MetricsConfig, Registration};
use logaggregator_api::{Client, Current, History};
use parking_lot::Mutex;
use router_api::{RouteCounters, RouterCounters};
use serde_json::{Value, json};

use super::{TIMEOUT, http};

const APP: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";

#[derive(Default)]
struct World {
    addr: String,
    aggregators: Vec<Instance>,
    usage: HostUsage,
    /// `None` is a version without the endpoint.
    router: Option<RouterCounters>,
    blob: Option<Bytes>,
    blobstore_is_down: bool,
    blob_reads: usize,
    app_is_deleted: bool,
    app_lists: usize,
    event_reads: usize,
}

type Shared = State<Arc<Mutex<World>>>;

async fn instances(State(world): Shared, Path(service): Path<String>) -> Json<Vec<Instance>> {
    let world = world.lock();
    let own = Instance::new("http", &world.addr).with_meta("id", "host1");
    Json(if service == "logaggregator" { world.aggregators.clone() } else { vec![own] })
}

async fn register(State(world): Shared, Json(instance): Json<Instance>) {
    let aggregators = &mut world.lock().aggregators;
    aggregators.retain(|known| known.id != instance.id);
    aggregators.push(instance);
}

async fn deregister(State(world): Shared, Path((_, id)): Path<(String, String)>) {
    world.lock().aggregators.retain(|known| known.id.to_string() != id);
}

async fn read_blob(State(world): Shared) -> Result<Bytes, StatusCode> {
    let mut world = world.lock();
    world.blob_reads += 1;
    if world.blobstore_is_down {
        return Err(StatusCode::INTERNAL_SERVER_ERROR);
    }
    world.blob.clone().ok_or(StatusCode::NOT_FOUND)
}

async fn write_blob(State(world): Shared, body: Bytes) {
    world.lock().blob = Some(body);
}

async fn usage(State(world): Shared) -> Json<HostUsage> {
    Json(world.lock().usage.clone())
}

async fn counters(State(world): Shared) -> Result<Json<RouterCounters>, StatusCode> {
    world.lock().router.clone().map(Json).ok_or(StatusCode::NOT_FOUND)
}

async fn apps(State(world): Shared) -> Json<Value> {
    let mut world = world.lock();
    world.app_lists += 1;
    Json(if world.app_is_deleted { json!([]) } else { json!([{"id": APP}]) })
}

async fn events(State(world): Shared) -> Json<Value> {
    let mut world = world.lock();
    world.event_reads += 1;
    Json(json!([{"id": if world.app_is_deleted { 2 } else { 1 }}]))
}

struct Cluster {
    world: Arc<Mutex<World>>,
    discoverd: discoverd_api::Client,
    client: Client,
    server: Running,
}

impl Cluster {
    async fn start() -> Self {
        let world = Arc::new(Mutex::new(World::default()));
        let routes = Router::new()
            .route("/services/{service}/instances", get(instances))
            .route("/services/{service}/instances/{id}", put(register).delete(deregister))
            .route("/host/usage", get(usage))
            .route("/counters", get(counters))
            .route("/metrics/snapshot", get(read_blob).put(write_blob))
            .route("/apps", get(apps))
            .route("/events", get(events))
            .with_state(world.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server =
            kit_http::serve(&Tasks::root("world"), listener, kit_http::finish(routes)).unwrap();
        let addr = server.addr().to_string();
        let discoverd = discoverd_api::Client::new(&Servers::parse(&addr)).unwrap();
        world.lock().addr = addr;
        Self { world, client: Client::new(discoverd.clone()), discoverd, server }
    }

    async fn aggregator(&self, interval: Duration) -> Running {
        let url = format!("http://{}", self.server.addr());
        let registration = Some(Registration {
            discoverd: self.discoverd.clone(),
            service: logaggregator::DEFAULT_SERVICE.to_owned(),
            address: Ipv4Addr::LOCALHOST.into(),
        });
        let key = Some("key".to_owned());
        let metrics =
            MetricsConfig { interval, key, blobstore_url: url.clone(), controller_url: url };
        let config = Config { registration, metrics, ..Config::alone() };
        let running = logaggregator::start(config, &Tasks::root("member")).await.unwrap();
        let addr = super::syslog(&running).to_string();
        let is_registered = || self.world.lock().aggregators.iter().any(|it| it.addr == addr);
        eventually(async || is_registered().then_some(())).await;
        running
    }

    async fn current(&self, is_wanted: impl Fn(&Current) -> bool) -> Current {
        eventually(async || self.client.current().await.ok().filter(&is_wanted)).await
    }

    async fn history(&self, is_wanted: impl Fn(&History) -> bool) -> History {
        let (app, span) = (APP.parse().unwrap(), Duration::from_secs(3600));
        eventually(async || self.client.app_history(&app, span).await.ok().filter(&is_wanted)).await
    }
}

async fn eventually<T>(check: impl AsyncFn() -> Option<T>) -> T {
    let poll = async {
        loop {
            if let Some(found) = check().await {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, poll).await.unwrap()
}

fn router(instance: &str, requests: u64) -> RouterCounters {
    let mut route = RouteCounters {
        route: "route1".to_owned(),
        app: APP.to_owned(),
        service: "shop-api".to_owned(),
        ..RouteCounters::default()
    };
    (route.requests.by_class[1], route.requests.by_latency[2]) = (requests, requests);
    RouterCounters { instance: instance.to_owned(), routes: vec![route] }
}

fn job(id: &str, cpu_seconds: u64) -> JobUsage {
    JobUsage {
        id: id.parse().unwrap(),
        app: APP.parse().unwrap(),
        process_type: "api".to_owned(),
        name: "api.1".to_owned(),
        services: vec!["shop-api".to_owned()],
        age_seconds: 10,
        running: true,
        restarted: false,
        cpu_micros: cpu_seconds * 1_000_000,
        memory_bytes: 1 << 20,
        memory_limit_bytes: 1 << 30,
        oom_kills: 0,
    }
}

fn requests(current: &Current) -> u64 {
    current.routes.iter().map(|route| route.requests.total()).sum()
}

fn recorded(history: &History) -> u64 {
    history.series.iter().flat_map(|series| &series.points).map(|point| point.requests).sum()
}

/// The interval is so long that only requests cause polls.
#[tokio::test]
async fn counters_continue_across_restarts_of_jobs_routers_and_aggregators() {
    let (cluster, never) = (Cluster::start().await, Duration::from_secs(3600));
    let memory = Space { total: 8, free: 3 };
    let jobs = vec![job("host1-a", 5)];
    cluster.world.lock().usage = HostUsage { cpus: 2, memory, jobs, ..HostUsage::default() };
    let first = cluster.aggregator(never).await;
    let current = cluster.current(|_| true).await;
    assert_eq!(current.missing_routers, [cluster.server.addr().to_string()]);
    let (host, process) = (&current.hosts[0], &current.processes[0]);
    assert_eq!((&*host.id, host.memory, host.jobs), ("host1", memory, 1));
    assert_eq!((process.cpu_seconds, process.memory_bytes()), (5.0, 1 << 20));

    // The job runs out of memory, and the router shuts down after requests that no poll has seen.
    cluster.world.lock().router = Some(router("one", 10));
    cluster.current(|current| requests(current) == 10).await;
    let killed = JobUsage { running: false, restarted: true, oom_kills: 1, ..job("host1-a", 0) };
    cluster.world.lock().usage.jobs = vec![killed, job("host1-b", 2)];
    cluster.world.lock().router = Some(router("two", 7));
    cluster.client.report_router(&router("one", 15)).await.unwrap();
    let current = cluster.current(|current| requests(current) == 22).await;
    let process = &current.processes[0];
    assert_eq!((process.cpu_seconds, process.restarts, process.oom_kills), (7.0, 1, 1));
    assert_eq!(process.jobs.len(), 1);

    // Only the first aggregator polls the router's last counters before the router is killed.
    let second = cluster.aggregator(never).await;
    let of_second = async || {
        let client = kit_http::Client::new(&format!("http://{}", http(&second))).unwrap();
        eventually(async || client.get_json::<Current>("/metrics/current").await.ok()).await
    };
    assert_eq!(requests(&of_second().await), 22);
    cluster.world.lock().router = Some(router("two", 20));
    let of_first = kit_http::Client::new(&format!("http://{}", http(&first))).unwrap();
    eventually(async || {
        let current: Current = of_first.get_json("/metrics/current").await.unwrap();
        (requests(&current) == 35).then_some(())
    })
    .await;
    cluster.world.lock().router = None;
    assert_eq!(requests(&of_second().await), 35);

    for aggregator in [first, second] {
        aggregator.stop(TIMEOUT).await;
    }
    cluster.world.lock().router = Some(router("three", 1));
    let third = cluster.aggregator(never).await;
    let current = cluster.current(|current| current.missing_routers.is_empty()).await;
    assert_eq!((requests(&current), current.processes[0].restarts), (36, 1));
    third.stop(TIMEOUT).await;
}

#[tokio::test]
async fn apps_are_not_listed_again_without_an_event() {
    let cluster = Cluster::start().await;
    let aggregator = cluster.aggregator(Duration::from_millis(20)).await;
    eventually(async || (cluster.world.lock().event_reads > 3).then_some(())).await;
    assert_eq!(cluster.world.lock().app_lists, 1);
    aggregator.stop(TIMEOUT).await;
}

#[tokio::test]
async fn failing_routes_are_served_without_the_other_metrics() {
    let cluster = Cluster::start().await;
    let mut counters = router("one", 10);
    let mut failing = RouteCounters { route: "route2".to_owned(), ..counters.routes[0].clone() };
    failing.requests.by_class[4] = 1;
    counters.routes.push(failing);
    cluster.world.lock().router = Some(counters);
    cluster.world.lock().usage.jobs = vec![job("host1-a", 1)];
    let aggregator = cluster.aggregator(Duration::from_secs(3600)).await;
    let found = eventually(async || cluster.client.failing_routes().await.ok()).await;
    let all = cluster.current(|_| true).await;
    assert_eq!(found, Current { routes: all.routes[1..].to_vec(), ..Current::default() });
    assert_eq!(found.routes[0].route, "route2");
    aggregator.stop(TIMEOUT).await;
}

#[tokio::test]
async fn history_is_copied_saved_and_dropped_with_its_app() {
    let (cluster, often) = (Cluster::start().await, Duration::from_millis(50));
    cluster.world.lock().usage.jobs = vec![job("host1-a", 1)];
    cluster.world.lock().router = Some(router("one", 0));
    cluster.world.lock().blob = Some(Bytes::from_static(b"\xff\xff\xff\xff damaged"));
    let first = cluster.aggregator(often).await;
    cluster.history(|history| !history.series.is_empty()).await;
    cluster.world.lock().router = Some(router("one", 40));
    let history = cluster.history(|history| recorded(history) == 40).await;
    let [series] = &history.series[..] else { panic!("{history:?}") };
    assert_eq!((&*series.name, history.step_seconds), ("api", 60));
    assert_eq!((series.points[0].jobs, series.points[0].memory_max_bytes), (1.0, 1 << 20));
    let hosts = cluster.client.host_history(Duration::from_secs(86_400)).await.unwrap();
    assert_eq!((&*hosts.series[0].name, hosts.step_seconds), ("host1", 600));

    let second = cluster.aggregator(often).await;
    let path = format!("/metrics/history/apps/{APP}?seconds=3600");
    let copied = super::until(http(&second), &path, |body| body.contains("step_seconds")).await;
    assert_eq!(recorded(&serde_json::from_str(&copied).unwrap()), 40);
    for aggregator in [first, second] {
        aggregator.stop(TIMEOUT).await;
    }

    // An aggregator that cannot load the saved state does not overwrite it.
    let (saved, reads) = {
        let mut world = cluster.world.lock();
        world.blobstore_is_down = true;
        (world.blob.clone(), world.blob_reads)
    };
    let third = cluster.aggregator(often).await;
    eventually(async || (cluster.world.lock().blob_reads > reads).then_some(())).await;
    third.stop(TIMEOUT).await;
    assert_eq!(cluster.world.lock().blob, saved);

    cluster.world.lock().blobstore_is_down = false;
    let fourth = cluster.aggregator(often).await;
    assert_eq!(recorded(&cluster.history(|_| true).await), 40);
    cluster.world.lock().usage.jobs.clear();
    cluster.world.lock().app_is_deleted = true;
    cluster.history(|history| history.series.is_empty()).await;
    fourth.stop(TIMEOUT).await;
}
