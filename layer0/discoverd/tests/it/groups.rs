//! DNS resolves the short names of a job's group, and its host aliases.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::State;
use discoverd::{ClusterDomain, Config, Deps, DnsConfig};
use discoverd_api::{Instance, ServiceConfig, ServiceMeta};
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use host_api::{
    AllowedCallers, GROUPS_SERVICE, INSTANCE_GROUP, INSTANCE_SHORT_NAMES, INSTANCE_TEAM, JobNames,
};
use kit_tasks::Tasks;
use serde_json::{Value, json};
use tokio::net::{TcpListener, UdpSocket};

use crate::support::{ManualClock, Server, config, until, with_timeout};

const SHOP: &str = "0f0e0d0c-1111-4222-8333-000000000001";
const BLOG: &str = "0f0e0d0c-1111-4222-8333-000000000002";
/// What the recursor returns for every name.
const PUBLIC: &str = "203.0.113.7";

struct World {
    tasks: Tasks,
    server: Server,
    clock: Arc<ManualClock>,
    known: Arc<Mutex<AllowedCallers>>,
    _dir: tempfile::TempDir,
}

impl World {
    async fn start() -> Self {
        let known = AllowedCallers::default();
        let known = Arc::new(Mutex::new(known));
        let callers = async |State(known): State<Arc<Mutex<AllowedCallers>>>| {
            kit_http::Json(known.lock().unwrap().clone())
        };
        let routes = axum::Router::new().route("/host/callers", axum::routing::get(callers));
        let (tasks, dir) = (Tasks::root("host"), tempfile::tempdir().unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = kit_http::serve(&tasks, listener, routes.with_state(known.clone())).unwrap();
        let recursors = vec![crate::dns::recursor(&tasks, 7).await];
        let domain =
            ClusterDomain { name: "flynn.test".to_owned(), addrs: vec![[192, 0, 2, 80].into()] };
        let config = Config {
            dns: Some(DnsConfig { listen: SocketAddr::from(([127, 0, 0, 1], 0)), recursors }),
            notify: Some(format!("http://{}/host/discoverd", host.addr())),
            domain: Some(domain),
            ..config(dir.path())
        };
        let clock = Arc::new(ManualClock::default());
        let deps = Deps { clock: Arc::clone(&clock) as _, ..Deps::default() };
        let server = Server::start_with(config, deps).await;
        let world = Self { tasks, server, clock, known, _dir: dir };
        // Until the host has responded once, every query is forwarded.
        let first = world.job(2, "default", &json!({"group": SHOP}));
        until("the host's response", async || world.resolve(first, "db").await == "NXDOMAIN").await;
        world
    }

    /// Adds a job to those that the host knows.
    fn job(&self, last: u8, team: &str, names: &Value) -> IpAddr {
        let (ip, mut known) = ([127, 0, 0, last].into(), self.known.lock().unwrap());
        known.teams.insert(ip, team.to_owned());
        let names: Option<JobNames> = serde_json::from_value(names.clone()).unwrap();
        known.names.extend(names.map(|names| (ip, names)));
        ip
    }

    async fn register(&self, service: &str, ip: &str, meta: &[(&str, &str)]) {
        let mut instance = Instance::new("tcp", &format!("{ip}:0"));
        instance.meta.extend(meta.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())));
        self.server.client.ensure_service(service, ServiceConfig::default()).await.unwrap();
        self.server.client.put_instance(service, &instance).await.unwrap();
    }

    async fn member(&self, ip: &str, team: &str, group: &str, names: &str) {
        let meta = [(INSTANCE_TEAM, team), (INSTANCE_GROUP, group), (INSTANCE_SHORT_NAMES, names)];
        self.register(GROUPS_SERVICE, ip, &meta).await;
    }

    async fn query(&self, from: IpAddr, name: &str, kind: RecordType) -> Message {
        let mut query = Message::new(1, MessageType::Query, OpCode::Query);
        let name = Name::from_labels(name.split('.').map(str::as_bytes)).unwrap();
        query.add_query(Query::query(name, kind));
        let (socket, mut response) = (UdpSocket::bind((from, 0)).await.unwrap(), [0; 4096]);
        socket.send_to(&query.to_vec().unwrap(), self.server.running.addrs[1]).await.unwrap();
        let length = with_timeout("a DNS response", socket.recv(&mut response)).await.unwrap();
        let response = Message::from_vec(&response[..length]).unwrap();
        assert!(response.answers.iter().all(|record| record.name == query.queries[0].name));
        response
    }

    /// The distinct addresses of a name in order, or `NXDOMAIN`.
    async fn resolve(&self, from: IpAddr, name: &str) -> String {
        let response = self.query(from, name, RecordType::A).await;
        if response.metadata.response_code == ResponseCode::NXDomain {
            assert_eq!(response.authorities[0].ttl, 0, "the absence of {name} must not be cached");
            return "NXDOMAIN".to_owned();
        }
        let ips = response.answers.iter().filter_map(|record| record.data.ip_addr());
        let ips: std::collections::BTreeSet<_> = ips.map(|ip| ip.to_string()).collect();
        Vec::from_iter(ips).join(" ")
    }

    async fn stop(self) {
        self.server.stop().await;
        self.tasks.stop();
    }
}

#[tokio::test]
async fn short_names_resolve_within_their_group_only() {
    let world = World::start().await;
    world.member("192.0.2.1", "default", SHOP, "db,shop_db.1").await;
    world.member("192.0.2.2", "default", SHOP, "web").await;
    world.member("192.0.2.3", "default", BLOG, "db").await;
    world.member("192.0.2.4", "other", SHOP, "db").await;
    world.member("192.0.2.5", "default", SHOP, "controller.flynn.test,postgres.discoverd").await;
    // The host has not told discoverd about these jobs yet, and the first one is not registered.
    let names = json!({"group": SHOP, "own": ["web"], "dotted": ["shop_db.1", "down.example.com"]});
    let shop = world.job(3, "default", &names);
    let blog = world.job(4, "default", &json!({"group": BLOG}));
    let outsider = world.job(5, "default", &Value::Null);
    for (name, want) in [
        ("db", ["192.0.2.1", "192.0.2.3", PUBLIC]),
        ("SHOP_db.1", ["192.0.2.1", PUBLIC, PUBLIC]),
        ("web", ["127.0.0.3 192.0.2.2", "NXDOMAIN", PUBLIC]),
        ("down", ["NXDOMAIN", "NXDOMAIN", PUBLIC]),
        ("down.example.com", ["NXDOMAIN", PUBLIC, PUBLIC]),
        ("example.com", [PUBLIC; 3]),
        ("localhost", [PUBLIC; 3]),
        ("controller.flynn.test", ["192.0.2.80"; 3]),
        ("postgres.discoverd", ["NXDOMAIN"; 3]),
        ("flynn-groups.discoverd", ["NXDOMAIN"; 3]),
    ] {
        for (from, want) in [shop, blog, outsider].into_iter().zip(want) {
            assert_eq!(world.resolve(from, name).await, want, "{name} from {from}");
        }
    }
    for name in ["db", "down"] {
        let response = world.query(shop, name, RecordType::AAAA).await;
        assert_eq!(response.metadata.response_code, ResponseCode::NoError, "{name}");
        assert!(response.answers.is_empty());
    }
    world.stop().await;
}

#[tokio::test]
async fn host_aliases_resolve_like_their_targets() {
    let world = World::start().await;
    world.register("postgres", "192.0.2.1", &[]).await;
    world.register("bank-web", "192.0.2.2", &[(INSTANCE_TEAM, "bank")]).await;
    world.member("192.0.2.3", "default", SHOP, "db,queue").await;
    let (client, alias) = (&world.server.client, "db-0f0e0d0c111142228333abcdefabcdef");
    client.ensure_service(alias, ServiceConfig::default()).await.unwrap();
    let meta = ServiceMeta::create(&json!({"service": "postgres"})).unwrap();
    client.set_meta(alias, &meta).await.unwrap();
    let cases = [
        ("managed", json!(format!("leader.{alias}.discoverd")), "192.0.2.1"),
        ("db", json!("leader.postgres.discoverd"), "192.0.2.1"),
        ("bank", json!("bank-web.discoverd"), "NXDOMAIN"),
        ("address", json!("192.0.2.9"), "192.0.2.9"),
        ("api.internal", json!("api.flynn.test"), "192.0.2.80"),
        ("broker", json!("queue"), "192.0.2.3"),
        ("external", json!("db.example.com"), PUBLIC),
        ("unset.example.com", Value::Null, "NXDOMAIN"),
    ];
    let aliases: Value = cases.iter().map(|(name, target, _)| (*name, target.clone())).collect();
    let job = world.job(3, "default", &json!({"group": SHOP, "aliases": aliases}));
    for (name, _, want) in cases {
        assert_eq!(world.resolve(job, name).await, want, "{name}");
    }
    let without_group = world.job(4, "default", &json!({"aliases": aliases}));
    assert_eq!(world.resolve(without_group, "db").await, "192.0.2.1");
    assert_eq!(world.resolve(without_group, "queue").await, PUBLIC);
    world.stop().await;
}

#[tokio::test]
async fn other_members_get_the_stable_address_of_a_name_with_jobs() {
    let world = World::start().await;
    let names = |own: &str| json!({"group": SHOP, "own": [own], "has_stable_addresses": true});
    let (web, db) = (world.job(3, "default", &names("web")), world.job(4, "default", &names("db")));
    assert_eq!(world.resolve(web, "db").await, "NXDOMAIN");
    world.member("127.0.0.4", "default", SHOP, "db").await;
    assert_eq!(world.resolve(web, "db").await, "247.28.198.201");
    assert_eq!(world.resolve(db, "db").await, "127.0.0.4");
    world.stop().await;
}

#[tokio::test]
async fn a_name_resolves_while_its_only_job_is_replaced() {
    let world = World::start().await;
    let names = |group| json!({"group": group, "has_stable_addresses": true});
    let web = world.job(3, "default", &names(SHOP));
    world.member("192.0.2.1", "default", SHOP, "db,former.example.com").await;
    let id = Instance::new("tcp", "192.0.2.1:0").id;
    world.server.client.remove_instance(GROUPS_SERVICE, &id).await.unwrap();
    world.clock.advance(Duration::from_secs(119));
    assert_eq!(world.resolve(web, "db").await, "247.28.198.201");
    assert_eq!(world.resolve(web, "former.example.com").await, PUBLIC);
    for other in [
        world.job(4, "default", &names(BLOG)),
        world.job(5, "other", &names(SHOP)),
        world.job(6, "default", &json!({"group": SHOP})),
    ] {
        assert_eq!(world.resolve(other, "db").await, "NXDOMAIN", "from {other}");
    }
    world.clock.advance(Duration::from_secs(1));
    assert_eq!(world.resolve(web, "db").await, "NXDOMAIN");
    world.stop().await;
}
