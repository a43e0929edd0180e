//! A controller with fake sources of metrics, in which every metric has a sample.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use axum::extract::{Path, RawQuery};
use axum::routing::get;
use axum::{Json, Router};
use kit_clock::Wall;
use kit_http::ApiError;
use kit_tasks::Tasks;
use kit_tls::{Authority, Leaf, Validity};
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::engines::add_provider;
use crate::support::{Server, serve};
use crate::users::{On, User};

/// A process type that would break the text format without escapes.
pub(super) const ODD_TYPE: &str = "a\"} 1\nflynn_forged{x=\"\\ü";
pub(super) const DRAIN: &str = "00000000-0000-4000-8000-0000000000dd";
/// Longer than the cache of databases, so that a poll which failed under load is repeated.
const PATIENT: Duration = Duration::from_secs(150);

/// How the aggregator responds.
#[derive(Clone, Debug)]
pub(super) enum Aggregator {
    Hangs,
    Fails,
    Returns(Value),
}

/// The apps `shop` and `bank` in teams of the same names, and the system app `router`.
pub(super) struct Cluster {
    pub(super) server: Server,
    pub(super) tasks: Tasks,
    pub(super) discoverd: discoverd_api::Client,
    pub(super) aggregator: watch::Sender<Aggregator>,
    /// What a working aggregator returns.
    pub(super) current: Value,
    pub(super) admin: User,
    pub(super) shop: String,
    /// The number of requests for the usage of databases.
    pub(super) usage_requests: Arc<AtomicUsize>,
    pub(super) certificate_expiry: u64,
}

/// The ID of the database with this number.
pub(super) fn database(number: u8) -> String {
    format!("00000000-0000-4000-8000-{number:012}")
}

/// Calls `check` until it succeeds. Its last error explains a timeout.
pub(super) async fn eventually<T>(mut check: impl AsyncFnMut() -> Result<T, String>) -> T {
    let deadline = tokio::time::Instant::now() + PATIENT;
    loop {
        match check().await {
            Ok(value) => return value,
            Err(error) => assert!(tokio::time::Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// The first scrape that has all of these lines.
pub(super) async fn scrape_with(user: &User, lines: &[impl AsRef<str>]) -> String {
    eventually(async || {
        let response = user.get("/metrics").await;
        assert_eq!(response.status, 200, "{response:?}");
        let is_missing = |line: &&str| response.body.lines().all(|it| it != *line);
        let missing = lines.iter().map(AsRef::as_ref).find(is_missing);
        missing
            .map_or(Ok(response.body.clone()), |it| Err(format!("no {it} in\n{}", response.body)))
    })
    .await
}

fn instance(addr: &str, meta: &Value) -> Value {
    let id = discoverd_api::instance_id("tcp", addr);
    json!({"id": id, "addr": addr, "proto": "tcp", "index": 1, "meta": meta})
}

fn fixed(value: Value) -> axum::routing::MethodRouter {
    get(async move || Json(value))
}

/// The routes of discoverd for a primary, and a sync that is 40 units behind.
async fn chain(tasks: &Tasks, service: &str, unit: &str) -> Router {
    let mut servers = Vec::new();
    for (id, position) in [("primary", 100), ("sync", 60)] {
        let database =
            json!({"read_write": id == "primary", "position": position, "position_unit": unit});
        let api = Router::new().route("/status", fixed(json!({"peer": {}, "database": database})));
        // The API is one port above the database.
        let addr = format!("127.0.0.1:{}", serve(tasks, api).await.port() - 1);
        servers.push(instance(&addr, &json!({"SERVER_ID": id})));
    }
    let state =
        json!({"generation": 1, "init_wal": "0", "primary": servers[0], "sync": servers[1]});
    Router::new()
        .route(&format!("/services/{service}/meta"), fixed(json!({"data": state, "index": 1})))
        .route(&format!("/services/{service}/instances"), fixed(servers.into()))
}

/// An aggregator, a host, and the providers `/db` and `/hung`.
fn components(aggregator: watch::Receiver<Aggregator>, usage_requests: Arc<AtomicUsize>) -> Router {
    let current = async move || {
        let mut aggregator = aggregator;
        let state = aggregator.wait_for(|it| !matches!(it, Aggregator::Hangs)).await;
        match state.map(|state| state.clone()) {
            Ok(Aggregator::Returns(current)) => Ok(Json(current)),
            Ok(Aggregator::Hangs | Aggregator::Fails) | Err(_) => Err(ApiError::conflict("down")),
        }
    };
    // The series' name repeats the request.
    let history = async |Path(rest): Path<String>, RawQuery(query): RawQuery| {
        let name = format!("{rest}?{}", query.unwrap_or_default());
        Json(json!({"step_seconds": 60, "series": [{"name": name, "points": [{"requests": 5}]}]}))
    };
    let usage = async move || {
        usage_requests.fetch_add(1, Ordering::Relaxed);
        r#"{"bytes": 7000, "connections": {"open": 2, "limit": 9}}"#
    };
    let drains = json!([{"id": DRAIN, "lag_lines": 12, "dropped_lines": 3, "failing": true}]);
    Router::new()
        .route("/metrics/current", get(current))
        .route("/metrics/history/{*rest}", get(history))
        .route("/host/drains", fixed(drains))
        .route("/db/description", fixed(json!({"engine": "Fake"})))
        .route("/db/usage", get(usage))
        .route("/hung/description", get(std::future::pending::<()>))
}

impl Cluster {
    /// Without `has_host`, no host has the loopback address, which could then not be a receiver's.
    pub(super) async fn start(has_host: bool) -> Self {
        let (tasks, usage_requests) = (Tasks::root("test"), Arc::<AtomicUsize>::default());
        let (aggregator, state) = watch::channel(Aggregator::Fails);
        let api = serve(&tasks, components(state, usage_requests.clone())).await;
        let meta = json!({"id": "host1", "http_port": api.port().to_string()});
        let all = instance(&api.to_string(), &meta);
        let mut services = Router::new()
            .route(
                "/services/flynn-host/instances",
                fixed(Vec::from_iter(has_host.then_some(all.clone())).into()),
            )
            .route("/services/logaggregator/instances", fixed(json!([all])));
        for (service, unit) in [("one", ""), ("two", "transactions"), ("three", "seconds")] {
            services = services.merge(chain(&tasks, service, unit).await);
        }
        let servers = discoverd_api::Servers::parse(&serve(&tasks, services).await.to_string());
        let discoverd = discoverd_api::Client::new(&servers).unwrap();
        let server = Server::start_with(|config| config.discoverd = Some(discoverd.clone())).await;
        let (shop, bank) =
            (server.team_app("shop", "shop").await, server.team_app("bank", "bank").await);
        let router = r#"{"name": "router", "meta": {"flynn-system-app": "true"}}"#;
        let router = server.post("/apps", router).await.field("id");
        let (route, certificate_expiry) = add_route(&server, "shop").await;
        let (bank_route, _) = add_route(&server, "bank").await;
        add_databases(&server, &format!("http://{api}")).await;
        server
            .sql(&format!(
                "INSERT INTO drains (id, app_id, format, url) VALUES ('{DRAIN}', '{shop}', 'syslog', 'syslog://127.0.0.1:1'); \
                 INSERT INTO worker_jobs (task, failures, run_at) VALUES \
                   ('{{\"kind\": \"blob_cleanup\"}}', 0, now()), ('{{\"kind\": \"blob_cleanup\"}}', 2, now() + '1h'), \
                   ('{{\"kind\": \"blob_cleanup\"}}', 0, now() + '1h')"
            ))
            .await;
        let current = current([&shop, &bank, &router], [&route, &bank_route]);
        let admin = server.user("root", "cluster-admin", On::Cluster).await;
        Self {
            server,
            tasks,
            discoverd,
            aggregator,
            current,
            admin,
            shop,
            usage_requests,
            certificate_expiry,
        }
    }

    /// Lets the aggregator return `current`.
    pub(super) fn report(&self) {
        self.aggregator.send_replace(Aggregator::Returns(self.current.clone()));
    }

    pub(super) async fn stop(self) {
        self.aggregator.send_replace(Aggregator::Fails);
        self.server.stop().await;
        // The request to the hung provider never ends.
        self.tasks.shutdown(Duration::from_secs(1)).await;
    }
}

/// Returns the route's ID and the expiry of its certificate.
async fn add_route(server: &Server, app: &str) -> (String, u64) {
    let now = Wall::from_epoch(SystemTime::UNIX_EPOCH.elapsed().unwrap());
    let (validity, domain) =
        (Validity::starting(now, Duration::from_secs(86_400)), format!("{app}.example.com"));
    let identity =
        Authority::generate("test", validity).unwrap().issue(&[&domain], validity).unwrap();
    let certificate = json!({"cert": identity.chain_pem(), "key": identity.key_pem()});
    let route = json!({"type": "http", "service": format!("{app}-web"), "domain": domain, "certificate": certificate});
    let id = server.post(&format!("/apps/{app}/routes"), &route.to_string()).await.field("id");
    (id, Leaf::from_pem(identity.chain_pem()).unwrap().not_after.since_epoch().as_secs())
}

/// Database 1 is shared, and was backed up a day ago. The provider `old` reports no usage.
async fn add_databases(server: &Server, url: &str) {
    for name in ["db", "hung", "old"] {
        add_provider(server, name, &format!("{url}/{name}"), &[]).await;
    }
    for (number, provider, service, apps) in [
        (1, "db", "one", json!(["shop", "bank"])),
        (2, "db", "two", json!(["shop"])),
        (3, "db", "three", json!(["shop"])),
        (4, "db", "one", json!([])),
        (5, "hung", "gone", json!(["shop"])),
        (6, "old", "gone", json!(["shop"])),
    ] {
        let body =
            json!({"external_id": number.to_string(), "env": {"FLYNN_DB": service}, "apps": apps});
        let path = format!("/providers/{provider}/resources/{}", database(number));
        assert_eq!(server.put(&path, &body.to_string()).await.status, 200);
    }
    let backup = |age| {
        let at = controller_api::Timestamp(chrono::Utc::now() - chrono::TimeDelta::days(age));
        format!(
            "('cluster_backup', '', '{}')",
            json!({"created_at": at, "resources": [database(1)]})
        )
    };
    let insert = "INSERT INTO events (object_type, object_id, data) VALUES";
    server.sql(&format!("{insert} {}, {}", backup(2), backup(1))).await;
}

fn current([shop, bank, router]: [&str; 3], [route, bank_route]: [&str; 2]) -> Value {
    let process = |app: &str, process_type: &str| {
        let job = |number: u8| {
            json!({
                "id": format!("host1-{}", database(number)), "name": format!("web.{number}"), "host": "host1",
                "cpu_cores": 0.25, "memory_bytes": 1000, "memory_limit_bytes": 4000,
            })
        };
        json!({"app": app, "process_type": process_type, "cpu_seconds": 12.5, "restarts": 3, "oom_kills": 1, "jobs": [job(1), job(2)]})
    };
    let requests = json!({
        "by_class": [0, 4120, 0, 0, 3], "by_latency": [4000, 120, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 3],
        "latency_sum_micros": 99_500_000,
    });
    // The last app and the last route were deleted.
    let processes =
        [(shop, "web"), (shop, ODD_TYPE), (bank, "web"), (router, "app"), (DRAIN, "deleted")];
    let space = json!({"total": 800, "free": 200});
    json!({
        "processes": processes.map(|(app, process_type)| process(app, process_type)),
        "routes": ([route, bank_route, "deleted"].map(|route| json!({"route": route, "requests": requests}))),
        "hosts": [{"id": "host1", "cpus": 2, "cpu_seconds": 60.0, "memory": space, "disk": space, "jobs": 8}],
        "missing_hosts": ["host2"],
    })
}
