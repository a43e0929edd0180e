//! Tests with fake hosts and discoverd servers on separate loopback addresses.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU8, Ordering};

use axum::Router;
use axum::routing::get;
use kit_tasks::Tasks;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::*;
use crate::doctor::report::{NoResponse, Observation};

/// A cluster at `127.77.a.1` and up, with the same ports on every host.
struct Fake {
    net: u8,
    host_port: u16,
    discoverd_port: u16,
    tasks: Tasks,
}

impl Fake {
    async fn new() -> Self {
        // Each test has its own addresses, so that no other one can take its ports.
        static NEXT_NET: AtomicU8 = AtomicU8::new(0);
        let tasks = Tasks::root("test");
        let net = NEXT_NET.fetch_add(1, Ordering::Relaxed);
        let own = Ipv4Addr::new(127, 77, net, 1);
        let ports = [TcpListener::bind((own, 0)).await, TcpListener::bind((own, 0)).await];
        let [host_port, discoverd_port] =
            ports.map(|listener| listener.unwrap().local_addr().unwrap().port());
        Self { net, host_port, discoverd_port, tasks }
    }

    fn ip(&self, n: u8) -> Ipv4Addr {
        Ipv4Addr::new(127, 77, self.net, n)
    }

    async fn serve(&self, addr: SocketAddr, routes: Vec<(&'static str, Value)>) {
        let mut router = Router::new();
        for (path, response) in routes {
            router = router.route(path, get(async move || kit_http::Json(response.clone())));
        }
        let listener = TcpListener::bind(addr).await.unwrap();
        kit_http::serve(&self.tasks, listener, kit_http::finish(router)).unwrap();
    }

    async fn host(&self, n: u8, knows: &[u8], jobs: Value) {
        let ip = self.ip(n);
        let members: Vec<_> = knows.iter().map(|n| self.ip(*n)).collect();
        let now = host_api::Timestamp(chrono::Utc::now());
        let routes = vec![
            (
                "/host/status",
                json!({"id": format!("host{n}"), "pid": 1, "version": "dev",
                    "url": format!("http://{ip}:{}", self.host_port)}),
            ),
            (
                "/host/health",
                json!({"now": now, "data_dir": "/data", "members": members,
                    "disk": {"total": 100, "free": 50}}),
            ),
            ("/host/jobs", jobs),
        ];
        self.serve((ip, self.host_port).into(), routes).await;
    }

    fn server(&self, n: u8) -> String {
        format!("{}:{}", self.ip(n), self.discoverd_port)
    }

    async fn discoverd(&self, n: u8, more: Vec<(&'static str, Value)>) {
        let host = |n: u8| {
            let addr = format!("{}:{}", self.ip(n), self.host_port);
            json!({"id": "x", "addr": addr, "proto": "tcp", "meta": {"id": format!("host{n}")}})
        };
        let member = |n, votes| json!({"addr": self.server(n), "votes": votes});
        let mut routes = vec![
            ("/raft/peers", json!([self.server(1), self.server(2)])),
            ("/raft/leader", json!({"host": self.server(1)})),
            ("/raft/members", json!([member(1, true), member(2, true), member(9, false)])),
            ("/services/flynn-host/instances", json!([host(1), host(2)])),
        ];
        routes.extend(more);
        self.serve((self.ip(n), self.discoverd_port).into(), routes).await;
    }

    fn contacts(&self, hosts: &[u8]) -> Contacts {
        Contacts {
            local: format!("http://{}:{}", self.ip(1), self.host_port),
            configured: [self.ip(7)].into(),
            hosts: hosts.iter().map(|n| self.ip(*n)).collect(),
            discoverd: Servers::parse(&self.server(1)),
            host_port: self.host_port,
            discoverd_port: self.discoverd_port,
        }
    }
}

#[tokio::test]
async fn all_known_hosts_are_queried_despite_unreachable_ones() {
    let fake = Fake::new().await;
    let job = json!({"host1-a": {"job": {"id": "host1-a", "config": {"env": {"AUTH_KEY": "new,old"}},
        "metadata": {"flynn-controller.app_name": "controller"}}, "status": 1}});
    fake.host(1, &[2, 3], job).await;
    fake.host(2, &[1, 3, 4], json!({})).await;
    let controller = format!("{}:1", fake.ip(1));
    let router = SocketAddr::from((fake.ip(6), fake.host_port));
    let status = json!({"data": {"status": "healthy", "detail": {"failing": "cannot read"}}});
    fake.serve(router, vec![(kit_http::STATUS_PATH, status)]).await;
    let registry = vec![
        (
            "/services/flannel/meta",
            json!({"data": {"config": {}, "subnets": {
                "100.100.1.0-24": {"PublicIP": fake.ip(1)},
                "100.100.9.0-24": {"PublicIP": fake.ip(9)}}}, "index": 3}),
        ),
        ("/services/router-api/instances", json!([{"addr": router, "proto": "tcp"}])),
        ("/services/controller/instances", json!([{"addr": controller, "proto": "tcp"}])),
        ("/services/controller-scheduler/instances", json!([])),
    ];
    fake.discoverd(1, registry).await;
    // Only the second host knows the fourth, which accepts connections but never responds.
    let mute = TcpListener::bind((fake.ip(4), fake.host_port)).await.unwrap();
    let report = gather(&fake.contacts(&[])).await;
    drop(mute);

    let names: Vec<_> = report.hosts.iter().map(HostReport::name).collect();
    assert_eq!(names, ["host1", "host2", &fake.ip(3).to_string(), &fake.ip(4).to_string()]);
    let registered: Vec<_> = report.hosts.iter().map(|host| host.registered).collect();
    assert_eq!(registered, [true, true, false, false]);
    assert_eq!(report.hosts[2].response.as_ref().unwrap_err(), &NoResponse::NoDaemon);
    assert!(matches!(report.hosts[3].response.as_ref().unwrap_err(), NoResponse::Unreachable(_)));
    let first = report.hosts[0].response.as_ref().unwrap();
    assert_eq!(first.machine.as_ref().unwrap().disk, (50, 100));
    assert_eq!(first.jobs[0].app, "controller");

    let servers: Vec<_> = report
        .discovery
        .servers
        .iter()
        .map(|server| (server.ip, server.response.is_some()))
        .collect();
    let expected = [1, 2, 3, 4, 9].map(|n| (fake.ip(n), n == 1));
    assert_eq!(servers, expected, "a member on an unknown host is queried too");
    let best = report.discovery.best().unwrap().1;
    assert_eq!(best.leader, Some(fake.ip(1)));
    assert_eq!(best.learners, Some([fake.ip(9)].into()));
    assert_eq!(report.discovery.leases, Some([fake.ip(1), fake.ip(9)].into()));
    assert_eq!(report.platform.failing, [("router", router.to_string(), "cannot read".to_owned())]);
    let services = report.platform.services.as_ref().unwrap();
    assert_eq!((services["router-api"], services["controller-scheduler"]), (1, 0));
    assert!(
        matches!(&report.platform.controller, Observation::Unhealthy(_)),
        "nothing listens on its address"
    );
    assert_eq!(report.platform.database, Observation::NotQueried, "no database has ever run");
    fake.tasks.stop();
}

#[tokio::test]
async fn controller_reports_formations_pending_jobs_and_routes() {
    let fake = Fake::new().await;
    let app = "8c3b1f3e-8d4b-4d7e-9a5c-0c8d5a1e2f30";
    let app_object = json!({"id": app, "name": "shop", "meta": {}, "former_names": ["stall"]});
    let at = SocketAddr::from((fake.ip(5), fake.host_port));
    let routes = vec![
        ("/ping", json!({})),
        ("/.well-known/status", json!({"data": {"status": "unhealthy", "detail": "no database"}})),
        (
            "/formations",
            json!([{"app": app_object, "processes": {"web": 2}, "tags": {},
                "release": {"processes": {"web": {"omni": true, "service": "shop-web"}}}}]),
        ),
        (
            "/active-jobs",
            json!([{"app": app, "type": "web", "state": "pending", "host_error": "no room"}]),
        ),
        (
            "/routes",
            json!([{"type": "http", "service": "shop-web", "domain": "shop.flynn.localhost",
                "parent_ref": format!("controller/apps/{app}"),
                "created_at": "2026-01-01T00:00:00Z", "updated_at": "2026-01-01T00:00:00Z"}]),
        ),
        ("/apps", json!([app_object])),
    ];
    fake.serve(at, routes).await;
    let job = json!({"id": "host1-a", "metadata": {"flynn-controller.app_name": "stall"}});
    fake.host(1, &[], json!({"host1-a": {"job": job, "status": 1}})).await;
    let registry = vec![
        ("/services/controller/instances", json!([{"addr": at.to_string(), "proto": "tcp"}])),
        ("/services/shop-web/instances", json!([])),
    ];
    fake.discoverd(1, registry).await;
    let report = gather(&fake.contacts(&[])).await;
    assert_eq!(report.responding().next().unwrap().1.jobs[0].app, "shop");
    let platform = report.platform;
    assert_eq!(platform.controller, Observation::Unhealthy("\"no database\"".to_owned()));
    let desired = &platform.desired.unwrap()[0];
    assert_eq!((desired.app.as_str(), desired.count, desired.on_every_host), ("shop", 2, true));
    assert_eq!(platform.waiting[0].reason, "no room");
    let route = &platform.routes[0];
    assert_eq!((route.app.as_str(), route.backends, route.desired), ("shop", Some(0), Some(2)));
    fake.tasks.stop();
}

#[tokio::test]
async fn machine_without_a_daemon_falls_back_to_its_configuration() {
    let fake = Fake::new().await;
    let report = gather(&fake.contacts(&[])).await;
    assert!(report.discovery.best().is_none());
    let asked: Vec<_> = report.hosts.iter().map(|host| host.ip).collect();
    assert_eq!(asked, [fake.ip(7)], "only the configured host is known");
    let report = gather(&fake.contacts(&[1])).await;
    assert_eq!(report.hosts[0].response.as_ref().unwrap_err(), &NoResponse::NoDaemon);
}
