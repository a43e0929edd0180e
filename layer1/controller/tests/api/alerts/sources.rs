//! Every other kind of alert, from the database and from fakes of discoverd, hosts and the log aggregator.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::response::IntoResponse as _;
use axum::{Json, Router};
use controller_api::{App, ServerKind};
use http::{StatusCode, Uri};
use kit_http::ApiError;
use kit_tasks::Tasks;
use logaggregator_api::{Current, RouteMetrics};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::Fixture;
use crate::support::bind_port_80;

/// One server for all APIs, with a response for each path. Null responds with status 500.
pub(super) struct Fake {
    pub(super) addr: SocketAddr,
    responses: Arc<Mutex<BTreeMap<String, Value>>>,
    pub(super) requests: Arc<Mutex<Vec<String>>>,
}

impl Fake {
    pub(super) async fn start(tasks: &Tasks) -> Self {
        Self::start_on(TcpListener::bind("127.0.0.1:0").await.unwrap(), tasks)
    }

    fn start_on(listener: TcpListener, tasks: &Tasks) -> Self {
        let responses = Arc::new(Mutex::new(BTreeMap::<String, Value>::new()));
        let requests = Arc::new(Mutex::new(Vec::new()));
        let (known, seen) = (responses.clone(), requests.clone());
        let respond = async move |uri: Uri| {
            seen.lock().push(uri.path().to_owned());
            match known.lock().get(uri.path()).cloned() {
                Some(Value::Null) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
                Some(body) => Json(body).into_response(),
                None => ApiError::object_not_found("not found").into_response(),
            }
        };
        let router = Router::new().route("/{*path}", axum::routing::any(respond));
        let addr = kit_http::serve(tasks, listener, kit_http::finish(router)).unwrap().addr();
        Self { addr, responses, requests }
    }

    pub(super) fn set(&self, path: &str, response: Value) {
        self.responses.lock().insert(path.to_owned(), response);
    }

    /// An instance that is served by this fake.
    pub(super) fn instance(&self) -> Value {
        let meta = json!({"http_port": self.addr.port().to_string()});
        json!({"addr": self.addr, "proto": "http", "index": 1, "meta": meta})
    }

    pub(super) fn discoverd(&self) -> Option<discoverd_api::Client> {
        discoverd_api::Client::new(&discoverd_api::Servers::parse(&self.addr.to_string())).ok()
    }
}

impl Fixture {
    /// Lets every delay pass, and returns the sorted messages of the channel `all`.
    async fn later(&self) -> Vec<String> {
        self.round().await;
        let shift = "SELECT 1 FROM alert_rounds FOR UPDATE; \
            UPDATE alerts SET since = since - interval '1 hour', good_since = good_since - interval '1 hour'";
        self.server.sql(shift).await;
        let line = |(_, body): (String, Value)| {
            let (status, alert) = (body["status"].as_str()?, &body["alert"]);
            let last = if status == "firing" { &alert["cause"] } else { &alert["kind"] };
            Some(format!("{status} {} | {}", alert["summary"].as_str()?, last.as_str()?))
        };
        let mut lines: Vec<_> = self.settle().await.into_iter().filter_map(line).collect();
        lines.sort();
        lines
    }

    async fn deployment(&self, status: &str) {
        let Self { app, release, .. } = self;
        let insert = format!(
            "INSERT INTO deployments (app_id, new_release_id, strategy, status, deploy_timeout, finished_at, failure) \
             VALUES ('{app}', '{release}', 'all-at-once', '{status}', 1, now(), E'web crashed\\nits output')"
        );
        self.server.sql(&insert).await;
    }

    async fn backup(&self, backup: &Value) {
        let insert = format!(
            "INSERT INTO events (object_type, object_id, data) VALUES ('cluster_backup', '1', '{backup}')"
        );
        self.server.sql(&insert).await;
    }
}

/// A certificate with this many of its 90 days left.
fn certificate(days: u64) -> Value {
    kit_tls::install_provider();
    let day = Duration::from_secs(86_400);
    let end =
        SystemTime::UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(86_400 * days) + day / 2;
    let validity =
        kit_tls::Validity::starting(kit_clock::Wall::from_epoch(end - 90 * day), 90 * day);
    let authority = kit_tls::Authority::generate("test", validity).unwrap();
    let identity = authority.issue(&["shop.test"], validity).unwrap();
    json!({"cert": identity.chain_pem(), "key": identity.key_pem()})
}

/// The status of a component whose rounds keep failing.
pub(super) fn failing_status() -> Value {
    json!({"data": {"status": "healthy", "detail": {"failing": "cannot work: too large"}}})
}

#[tokio::test]
async fn a_component_that_keeps_failing_fires_until_it_reports_success() {
    let it = Fixture::start().await;
    let (standby, leader) = (Fake::start(&it.tasks).await, Fake::start(&it.tasks).await);
    let healthy = json!({"data": {"status": "healthy"}});
    standby.set(kit_http::STATUS_PATH, healthy.clone());
    leader.set(kit_http::STATUS_PATH, failing_status());
    let instances = json!([standby.instance(), leader.instance()]);
    standby.set("/services/controller-scheduler/instances", instances);
    let _worker = it.worker(standby.discoverd()).await;
    it.channel("", "all", "webhook").await;
    let cause = format!("the instance at {} cannot work: too large", leader.addr);
    assert_eq!(it.later().await, [format!("firing the scheduler keeps failing | {cause}")]);
    leader.set(kit_http::STATUS_PATH, Value::Null);
    it.round().await;
    assert_eq!(it.later().await, [""; 0]);
    leader.set(kit_http::STATUS_PATH, healthy);
    it.round().await;
    assert_eq!(it.later().await, ["resolved the scheduler keeps failing | component-failing"]);
    it.stop().await;
}

#[tokio::test]
async fn each_source_fires_and_only_a_working_source_resolves() {
    let it = Fixture::start().await;
    let fake = Fake::start(&it.tasks).await;
    for service in ["controller", "controller-scheduler", "logaggregator"] {
        fake.set(&format!("/services/{service}/instances"), json!([fake.instance()]));
    }
    for service in ["flynn-host", "postgres"] {
        fake.set(&format!("/services/{service}/instances"), json!([]));
    }
    let (hosts, database) = ("/services/controller-scheduler/meta", "/services/postgres/meta");
    let history = format!("/metrics/history/apps/{}", it.app);
    let members = |url: &str| {
        let hosts =
            json!({"host1": {"url": format!("http://{}", fake.addr)}, "host2": {"url": url}});
        json!({"index": 1, "data": {"hosts": hosts}})
    };
    let disk = |free: u64| json!({"disk": {"total": 100_u64 << 30, "free": free << 30}});
    let traffic =
        |errors: u64| json!({"series": [{"points": [{"requests": 100, "requests_5xx": errors}]}]});
    // Its responses are not those of a host.
    let broken = Fake::start(&it.tasks).await;
    broken.set("/host/health", json!("not a host"));
    fake.set(hosts, members(&format!("http://{}", broken.addr)));
    fake.set("/host/health", disk(1));
    let mut requests = router_api::RequestCounts::default();
    requests.by_class[4] = 50;
    let route = RouteMetrics { route: "1".to_owned(), app: it.app.parse().ok(), requests };
    fake.set("/metrics/current", json!(Current { routes: vec![route], ..Current::default() }));
    fake.set(&history, traffic(50));
    let at = controller_api::Timestamp(SystemTime::now().into());
    let change = json!({"at": at, "reason": "the primary was lost", "failover": true});
    // The fake is also the server's API, which is one port above the database.
    let primary = json!({"addr": format!("127.0.0.1:{}", fake.addr.port() - 1), "proto": "tcp"});
    let state =
        json!({"generation": 2, "init_wal": "0/00000000", "primary": primary, "change": change});
    fake.set(database, json!({"index": 1, "data": state}));
    it.exit(1, 137, Some("killed: out of memory (limit 1 GB)")).await;
    it.deployment("failed").await;
    it.backup(&json!({"status": "error", "error": "no space"})).await;
    it.backup(&json!({"status": "complete", "awaits_outcome": true})).await;
    let route = |days| json!({"type": "http", "domain": "shop.test", "service": "demo-web", "certificate": certificate(days)});
    let route_id = it.server.post("/apps/demo/routes", &route(10).to_string()).await.field("id");
    let age = "UPDATE apps SET created_at = now() - interval '3 days'; \
        UPDATE events SET created_at = now() - interval '1 hour'";
    it.server.sql(age).await;

    let _worker = it.worker(fake.discoverd()).await;
    it.channel("", "all", "webhook").await;
    assert_eq!(
        it.later().await,
        [
            "firing database postgres has failed over | the primary was lost",
            "firing demo: process web ran out of memory | killed: out of memory (limit 1 GB)",
            "firing demo: requests are failing | 50 of 100 requests (50%) got a 5xx response in 5 minutes",
            "firing demo: the certificate of shop.test is expiring | it expires in 10 days",
            "firing demo: the deployment of v1 failed | web crashed",
            "firing host host2 is lost | its daemon does not respond; jobs without volumes move to other hosts",
            "firing the cluster backup failed | no space",
            "firing the cluster has no recent backup | no backup has completed for 3 days",
            "firing the disk of host host1 is almost full | 1GB of 100GB are free",
        ]
    );

    // New channels of the app get its four alerts, in their formats.
    it.channel("/apps/demo", "slack", "slack").await;
    it.channel("/apps/demo", "discord", "discord").await;
    let posts = it.settle().await;
    assert_eq!(posts.len(), 8);
    for (name, body) in posts {
        let text = body[if name == "slack" { "text" } else { "content" }].as_str().unwrap();
        assert!(
            text.contains("[ALERT] demo: ") && text.contains("\nNext: flynn -a demo "),
            "{text}"
        );
    }

    // Nothing is resolved while its source is unavailable.
    for path in [hosts, database, "/metrics/current", "/services/controller/instances"] {
        fake.set(path, Value::Null);
    }
    it.round().await;
    it.server.sql("UPDATE jobs SET updated_at = now() - interval '30 minutes'").await;
    fake.set("/host/health", disk(50));
    fake.set(&history, traffic(0));
    assert_eq!(it.later().await, [""; 0]);

    fake.set(hosts, members(&format!("http://{}", fake.addr)));
    fake.set(database, json!({"index": 2, "data": {}}));
    fake.set("/metrics/current", json!(Current::default()));
    fake.set("/services/controller/instances", json!([fake.instance()]));
    it.deployment("complete").await;
    it.backup(&json!({"status": "complete"})).await;
    let path = format!("/apps/demo/routes/http/{route_id}");
    assert_eq!(it.server.put(&path, &route(80).to_string()).await.status, 200);
    it.server.sql("UPDATE events SET created_at = now() - interval '1 hour'").await;
    let resolved = it.later().await;
    assert!(resolved.iter().all(|line| line.starts_with("resolved ")), "{resolved:?}");
    assert_eq!(resolved.len(), 9, "{resolved:?}");
    it.stop().await;
}

#[tokio::test]
async fn failing_requests_are_a_problem_of_the_app_without_a_channel() {
    let it = Fixture::start().await;
    let fake = Fake::start(&it.tasks).await;
    fake.set("/services/logaggregator/instances", json!([fake.instance()]));
    let mut requests = router_api::RequestCounts::default();
    requests.by_class[4] = 20;
    let route = RouteMetrics { route: "1".to_owned(), app: it.app.parse().ok(), requests };
    fake.set("/metrics/current", json!(Current { routes: vec![route], ..Current::default() }));
    let history = json!({"series": [{"points": [{"requests": 20, "requests_5xx": 20}]}]});
    fake.set(&format!("/metrics/history/apps/{}", it.app), history);
    it.server.sql("UPDATE events SET created_at = now() - interval '1 hour'").await;
    let _worker = it.worker(fake.discoverd()).await;
    it.round().await;
    let status = it.server.api().app_status("demo").await.unwrap();
    assert_eq!(status.state, controller_api::AppState::Degraded);
    assert_eq!(status.problems[0].subject, "demo: requests are failing");

    it.channel("/apps/demo", "late", "webhook").await;
    assert_eq!(super::statuses(&it.settle().await), ["firing"]);
    it.stop().await;
}

#[tokio::test]
async fn a_team_is_alerted_of_its_servers_backup_but_only_operators_get_the_error() {
    let it = Fixture::start().await;
    let fake = Fake::start_on(bind_port_80().await, &it.tasks);
    fake.set("/services/postgres-backup/instances", json!([fake.instance()]));
    let [own, other] = [(); 2].map(|()| format!("postgres-{}", kit_ids::AppId::random()));
    for name in [&own, &other] {
        let app =
            App::team_server(name, "default", ServerKind::Team, "postgres", "postgres", "template");
        it.server.post("/apps", &json!(app).to_string()).await.ok();
    }
    let service = json!({"name": "postgres-backup", "meta": {"flynn-system-app": "true"}});
    let service = it.server.post("/apps", &service.to_string()).await.field("id");
    it.server
        .post("/providers", r#"{"name": "postgres", "url": "http://postgres-api.discoverd"}"#)
        .await
        .ok();
    let Fixture { app, release, .. } = &it;
    let rows = format!(
        r#"INSERT INTO formations (app_id, release_id, processes) VALUES ('{service}', '{release}', '{{"backup": 1}}');
        INSERT INTO resources (provider_id, external_id, server) SELECT id, 'a', '{own}' FROM providers;
        INSERT INTO app_resources (app_id, resource_id) SELECT '{app}', id FROM resources"#
    );
    it.server.sql(&rows).await;
    let failing =
        [&own, &other].map(|name| json!({"name": name, "problems": ["s3://bucket is full"]}));
    fake.set("/backups", json!({"servers": failing}));
    it.channel("/apps/demo", "demo", "webhook").await;
    let _worker = it.worker(fake.discoverd()).await;
    let summary = format!("the continuous backup of {own} is failing");
    let cause = "point-in-time restores may fail: contact a cluster admin";
    assert_eq!(it.later().await, [format!("firing {summary} | {cause}")]);
    fake.set("/backups", Value::Null);
    assert_eq!(it.later().await, [""; 0]);
    fake.set("/backups", json!({"servers": [failing[1]]}));
    assert_eq!(it.later().await, [format!("resolved {summary} | backup-failed")]);
    it.channel("", "all", "webhook").await;
    assert!(it.later().await.concat().contains("s3://bucket is full"));
    it.stop().await;
}
