//! The registration proxy, used from a job's own address: what the job may write, and that others
//! may not.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::{get, put};
use futures_util::{StreamExt as _, stream};
use host_api::{DiscoverdConfig, EventKind, JobOwner, NetworkConfig, Port, Service};
use kit_http::sse;
use kit_tasks::Tasks;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

use crate::mock_host::{BRIDGE, JOB_IP, Machine, Running, TIMEOUT, kinds_until};

const APP_ID: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";

/// The proxy has a fixed port, so each test that uses it needs an address of its own.
const TEAM_BRIDGE: Ipv4Addr = Ipv4Addr::new(127, 77, 1, 1);

type Written = Arc<Mutex<Vec<(String, Value)>>>;

/// A mock of discoverd that records registrations.
fn discoverd(tasks: &Tasks, listener: tokio::net::TcpListener) -> (String, Written) {
    let written = Written::default();
    let instance = async |State(written): State<Written>,
                          Path((service, _)): Path<(String, String)>,
                          kit_http::Json(instance): kit_http::Json<Value>| {
        written.lock().unwrap().push((service, instance));
    };
    // Another app's job is registered in the service `shop`.
    let instances = async |Path(service): Path<String>| {
        let foreign = json!({"addr": "10.0.0.9:80", "meta": {"FLYNN_APP_NAME": "other"}});
        // A job that started before its app was renamed.
        let meta = json!({"FLYNN_APP_NAME": "former", "FLYNN_APP_ID": APP_ID});
        axum::Json(match service.as_str() {
            "shop" | "other-web" => json!([foreign]),
            "till" | "former-admin-web" => json!([{"addr": "10.0.0.8:80", "meta": meta}]),
            "shop-blog" => {
                let meta = json!({"FLYNN_APP_NAME": "shop-blog", "FLYNN_TEAM": "press"});
                json!([{"addr": "10.0.0.7:80", "meta": meta}])
            }
            _ => json!([]),
        })
    };
    let watch =
        async || sse::response(stream::iter([sse::Event::data("1")]).chain(stream::pending()));
    let routes = Router::new()
        .route("/ping", get(async || [(discoverd_api::INDEX_HEADER, "1")]))
        .route("/services/{service}/instances/{id}", put(instance))
        .route("/services/{service}/instances", get(instances))
        .route("/services/{service}", put(async || ()).get(watch))
        .route("/services/{service}/meta", put(async || axum::Json(json!({"index": 7}))))
        .route("/services/{service}/leader", get(async || "{}"));
    let routes = kit_http::finish(routes.with_state(written.clone()));
    let addr = kit_http::serve(tasks, listener, routes).unwrap().addr();
    (format!("http://{addr}"), written)
}

/// Registers an instance at `addr` from this address, and returns the status.
async fn register(from: Ipv4Addr, service: &str, addr: &str) -> u16 {
    ask(from, SocketAddr::from((BRIDGE, 1111)), &registration(service, addr)).await
}

fn registration(service: &str, addr: &str) -> String {
    let id = discoverd_api::instance_id("tcp", addr);
    let meta = json!({"FLYNN_TEAM": "forged"});
    let body = json!({"id": id, "addr": addr, "proto": "tcp", "meta": meta}).to_string();
    format!(
        "PUT /services/{service}/instances/{id} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// Sends a request from this address, and returns the status.
async fn ask(from: Ipv4Addr, server: SocketAddr, request: &str) -> u16 {
    let response = read_response(send(from, server, request).await).await;
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

async fn read_response(mut stream: TcpStream) -> String {
    let mut response = String::new();
    let read = tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut response)).await;
    read.expect("the response ends").unwrap();
    response
}

async fn send(from: Ipv4Addr, server: SocketAddr, request: &str) -> TcpStream {
    let send = async {
        loop {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(SocketAddr::from((from, 0))).unwrap();
            // The proxy starts shortly after the network was configured.
            if let Ok(mut stream) = socket.connect(server).await {
                stream.write_all(request.as_bytes()).await.unwrap();
                return stream;
            }
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, send).await.unwrap()
}

#[tokio::test]
async fn a_job_can_only_register_in_services_of_its_own_app() {
    for has_register_flag in [true, false] {
        use_the_proxy(has_register_flag).await;
    }
}

async fn use_the_proxy(has_register_flag: bool) {
    let tasks = Tasks::root("test");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, written) = discoverd(&tasks, listener);
    let machine = Machine::new();
    let host = machine.start().await;
    let network = NetworkConfig { subnet: format!("{BRIDGE}/24"), ..NetworkConfig::default() };
    host.client.configure_network(&network).await.unwrap();
    let config = DiscoverdConfig { url, dns: String::new(), job_id: String::new() };
    host.client.configure_discoverd(&config).await.unwrap();
    let mut job = machine.job("host1-self", &["wait", ""]).await;
    (job.config.host_network, job.config.register) = (false, has_register_flag);
    job.partition = "user".to_owned();
    job.config.env = [("FLYNN_POSTGRES".to_owned(), "postgres".to_owned())].into();
    job.metadata.insert("flynn-controller.app_name".to_owned(), "shop".to_owned());
    job.metadata.insert("flynn-controller.app".to_owned(), APP_ID.to_owned());
    job.metadata.insert("flynn-controller.type".to_owned(), "web".to_owned());
    let service = Service { name: "till".to_owned(), create: false, check: None };
    job.config.ports = vec![Port { port: 80, proto: "tcp".to_owned(), service: Some(service) }];
    let mut events = host.client.events(Some(&job.id)).await.unwrap();
    host.client.add_job(&job).await.unwrap();
    kinds_until(&mut events, EventKind::Start).await;
    let env = machine.supervisors.specs()[0].env.clone();
    let reported = env.iter().find(|(key, _)| key == "DISCOVERD").map(|(_, url)| url.clone());
    assert_eq!(reported, Some(format!("http://{BRIDGE}:1111")));
    let (own, other) = (format!("{JOB_IP}:80"), format!("{BRIDGE}:80"));
    for (from, service, addr, status) in [
        (JOB_IP, "shop-web", &own, 200),
        (JOB_IP, "till", &own, 200),
        (JOB_IP, "shop-web", &other, 400),
        (JOB_IP, "controller", &own, 401),
        (JOB_IP, "former-admin-web", &own, 401),
        (JOB_IP, "postgres", &own, 401),
        (BRIDGE, "shop-web", &own, 401),
    ] {
        assert_eq!(register(from, service, addr).await, status, "{from} {service} {addr}");
    }
    for (path, status) in [
        ("postgres/leader", 200),
        ("shop-web/instances", 200),
        ("shop-worker/instances", 200),
        ("shop/instances", if has_register_flag { 200 } else { 401 }),
        ("former-admin-web/instances", 200),
        ("other-web/instances", 401),
        ("controller/instances", 401),
        ("mongodb/leader", 401),
    ] {
        let get = format!("GET /services/{path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        assert_eq!(ask(JOB_IP, SocketAddr::from((BRIDGE, 1111)), &get).await, status, "{path}");
    }
    // Other requests are refused, even if the firewall accepts them.
    let api = host.url.strip_prefix("http://").unwrap().parse().unwrap();
    let list = "GET /host/jobs HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    assert_eq!((ask(JOB_IP, api, list).await, ask(BRIDGE, api, list).await), (401, 200));
    let mut written: Vec<_> =
        written.lock().unwrap().iter().map(|(name, _)| name.clone()).collect();
    // The host itself is registered, too.
    written.retain(|name| name != "flynn-host");
    assert_eq!(written, ["shop-web", "till"]);
    host.client.stop_job(&job.id).await.unwrap();
    host.stop().await;
    tasks.stop();
}

#[tokio::test]
async fn a_job_reaches_no_service_of_the_platform_or_of_another_team() {
    // The app, the process type, and a service with its status for writing and reading.
    for (app, kind, service, write, read) in [
        ("shop", "web", "shop-web", 200, 200),
        ("shop", "blog", "shop-blog", 401, 401),
        ("shop", "web", "shop", 401, 401),
        ("flynn", "host", "flynn-host", 401, 401),
        ("flynn", "web", "flynn-update", 401, 401),
        ("flynn", "groups", "flynn-groups", 401, 401),
        ("shop", "web", "postgres", 401, 200),
    ] {
        let tasks = Tasks::root("test");
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, written) = discoverd(&tasks, listener);
        let machine = Machine::new();
        let host = machine.start().await;
        let network =
            NetworkConfig { subnet: format!("{TEAM_BRIDGE}/24"), ..NetworkConfig::default() };
        host.client.configure_network(&network).await.unwrap();
        let config = DiscoverdConfig { url, ..DiscoverdConfig::default() };
        host.client.configure_discoverd(&config).await.unwrap();
        let mut job = machine.job("host1-self", &["wait", ""]).await;
        (job.config.host_network, job.config.register) = (false, true);
        job.partition = "user".to_owned();
        job.config.env = [("FLYNN_POSTGRES".to_owned(), "postgres".to_owned())].into();
        for (key, value) in [("app_name", app), ("app", APP_ID), ("type", kind), ("team", "retail")]
        {
            job.metadata.insert(format!("flynn-controller.{key}"), value.to_owned());
        }
        let mut events = host.client.events(Some(&job.id)).await.unwrap();
        host.client.add_job(&job).await.unwrap();
        kinds_until(&mut events, EventKind::Start).await;
        assert_eq!(machine.supervisors.specs()[0].instance_meta["FLYNN_TEAM"], "retail");
        let team = Some("retail".to_owned());
        let owner = JobOwner { team, app: APP_ID.parse().ok(), app_group: None };
        assert_eq!(host.client.owners().await.unwrap(), [(JOB_IP.into(), owner)].into());

        let proxy = SocketAddr::from((TEAM_BRIDGE, 1111));
        let put = registration(service, &format!("{JOB_IP}:80"));
        let get = format!(
            "GET /services/{service}/instances HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n"
        );
        let statuses = (ask(JOB_IP, proxy, &put).await, ask(JOB_IP, proxy, &get).await);
        assert_eq!(statuses, (write, read), "{app} {kind} {service}");
        if write == 200 {
            let written = written.lock().unwrap();
            let (_, instance) = written.iter().find(|(name, _)| name == service).unwrap();
            assert_eq!(instance["meta"]["FLYNN_TEAM"], "retail");
        }
        host.stop_with_jobs().await;
        tasks.stop();
    }
}

/// Starts a host with this bridge and discoverd, and on it the job of a team's database server.
async fn start_server(machine: &Machine, bridge: Ipv4Addr, url: String, service: &str) -> Running {
    let host = machine.start().await;
    let network = NetworkConfig { subnet: format!("{bridge}/24"), ..NetworkConfig::default() };
    host.client.configure_network(&network).await.unwrap();
    let config = DiscoverdConfig { url, ..DiscoverdConfig::default() };
    host.client.configure_discoverd(&config).await.unwrap();
    let mut job = machine.job("host1-server", &["wait", ""]).await;
    (job.config.host_network, job.partition) = (false, "user".to_owned());
    job.config.ports = vec![Port { port: 27017, proto: "tcp".to_owned(), service: None }];
    for (key, value) in [
        ("app_name", service),
        ("app", APP_ID),
        ("team", "database.1"),
        ("database-server", service),
        ("database-team", "retail"),
    ] {
        job.metadata.insert(format!("flynn-controller.{key}"), value.to_owned());
    }
    let mut events = host.client.events(Some(&job.id)).await.unwrap();
    host.client.add_job(&job).await.unwrap();
    kinds_until(&mut events, EventKind::Start).await;
    host
}

#[tokio::test]
async fn a_database_server_manages_only_its_own_service() {
    let (bridge, tasks) = (Ipv4Addr::new(127, 77, 2, 1), Tasks::root("test"));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, written) = discoverd(&tasks, listener);
    let machine = Machine::new();
    let own = format!("mongodb-{APP_ID}");
    let host = start_server(&machine, bridge, url, &own).await;

    let (proxy, addr) = (SocketAddr::from((bridge, 1111)), format!("{JOB_IP}:27017"));
    let state = |service: &str, bytes: usize| {
        let body = json!({"data": "x".repeat(bytes)}).to_string();
        format!(
            "PUT /services/{service}/meta HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        )
    };
    for (service, status) in [
        (own.clone(), 200),
        (format!("{own}-api"), 401),
        (own.replace("1111", "2222"), 401),
        ("mongodb".to_owned(), 401),
        ("shop-web".to_owned(), 401),
    ] {
        let get = format!(
            "GET /services/{service}/instances HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n"
        );
        for request in [registration(&service, &addr), state(&service, 10), get] {
            assert_eq!(ask(JOB_IP, proxy, &request).await, status, "{request}");
        }
    }
    assert_eq!(ask(JOB_IP, proxy, &registration(&own, "10.0.0.9:27017")).await, 400);
    assert_eq!(ask(JOB_IP, proxy, &state(&own, 70_000)).await, 400);
    for (peer, status) in [("0a1b2c3d", 200), ("ffffffff", 401), ("0a1b2c3d", 200)] {
        let name = format!("{own}-{peer}");
        let create = format!(
            "PUT /services/{name} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\
             content-type: application/json\r\ncontent-length: 2\r\n\r\n{{}}"
        );
        assert_eq!(ask(JOB_IP, proxy, &create).await, status, "{name}");
        assert_eq!(ask(JOB_IP, proxy, &registration(&name, &addr)).await, 200, "{name}");
        assert_eq!(ask(JOB_IP, proxy, &state(&name, 10)).await, 401, "{name}");
    }
    let (_, instance) =
        written.lock().unwrap().iter().find(|(name, _)| *name == own).cloned().unwrap();
    assert_eq!(instance["meta"]["FLYNN_JOB_ID"], "host1-server");
    assert!(instance["meta"]["FLYNN_TEAM"].is_null(), "its clients could not resolve it");
    host.stop_with_jobs().await;
    tasks.stop();
}

#[tokio::test]
async fn a_watch_leaves_another_hosts_discoverd_when_the_local_one_starts() {
    let (bridge, tasks) = (Ipv4Addr::new(127, 77, 3, 1), Tasks::root("test"));
    // It refuses connections until it listens.
    let local = TcpSocket::new_v4().unwrap();
    local.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).unwrap();
    let (remote, _) =
        discoverd(&tasks, tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap());
    let machine = Machine::new();
    let url = format!("http://{},{remote}", local.local_addr().unwrap());
    let service = format!("mongodb-{APP_ID}");
    let host = start_server(&machine, bridge, url, &service).await;

    let request = format!(
        "GET /services/{service} HTTP/1.1\r\nhost: x\r\nconnection: close\r\naccept: text/event-stream\r\n\r\n"
    );
    let watch = send(JOB_IP, SocketAddr::from((bridge, 1111)), &request).await;
    watch.peek(&mut [0]).await.unwrap();
    discoverd(&tasks, local.listen(16).unwrap());
    let response = read_response(watch).await;
    assert!(response.starts_with("HTTP/1.1 200") && response.contains("data: 1"), "{response}");
    host.stop_with_jobs().await;
    tasks.stop();
}

#[tokio::test]
async fn the_host_registers_a_member_under_its_short_names() {
    let machine = Machine::new();
    let host = machine.start().await;
    let network = NetworkConfig { subnet: "127.77.9.1/24".to_owned(), ..NetworkConfig::default() };
    host.client.configure_network(&network).await.unwrap();
    let mut job = machine.job("host1-member", &["wait", ""]).await;
    job.config.host_network = false;
    job.partition = "user".to_owned();
    // Without this variable, the job would wait for a discoverd.
    job.config.env.insert("DISCOVERD".to_owned(), "none".to_owned());
    for (key, value) in [("app", APP_ID), ("group", APP_ID), ("short_names", "db,shop_db")] {
        job.metadata.insert(format!("flynn-controller.{key}"), value.to_owned());
    }
    let mut events = host.client.events(Some(&job.id)).await.unwrap();
    host.client.add_job(&job).await.unwrap();
    kinds_until(&mut events, EventKind::Start).await;

    let spec = machine.supervisors.specs()[0].clone();
    let want = json!([{
        "name": "flynn-groups", "create": true, "proto": "tcp", "addr": format!("{JOB_IP}:0"), "check": null,
    }]);
    assert_eq!(json!(spec.services), want);
    let meta =
        ["FLYNN_TEAM", "FLYNN_GROUP", "FLYNN_SHORT_NAMES"].map(|key| &spec.instance_meta[key]);
    assert_eq!(meta, ["default", APP_ID, "db,shop_db"]);
    let owners = host.client.owners().await.unwrap();
    assert_eq!(owners[&JOB_IP.into()].app_group, APP_ID.parse().ok());
    let callers: host_api::AllowedCallers =
        host.client.http().get_json("/host/callers").await.unwrap();
    let names = host_api::JobNames { has_stable_addresses: true, ..job.names().unwrap() };
    assert_eq!(callers.names.get(&JOB_IP.into()), Some(&names));
    host.client.refresh_owners(JOB_IP).await.unwrap();
    host.stop_with_jobs().await;
}

#[tokio::test]
async fn the_paths_and_fields_of_0_6_0_are_served() {
    let machine = Machine::new();
    let host = machine.start().await;
    for collection in ["database-jobs", "team-jobs", "timed-jobs", "v2/jobs"] {
        let path = format!("/host/{collection}/host1-a");
        let (status, body) = host.ask("PUT", &path, r#"{"config":{}}"#).await;
        assert!(status == 400 && body.contains("mountspecs must be set"), "{path}: {body}");
    }
    let (_, health) = host.ask("GET", "/host/health", "").await;
    assert!(health.contains(r#""isolates_teams":true"#), "{health}");
    assert!(!host.client.health().await.unwrap().data_dir.is_empty());
    host.stop().await;
}

#[tokio::test]
async fn database_servers_cannot_use_the_host_api() {
    for (app, variable, status) in [
        ("controller", "OTHER", 200),
        ("postgres", "OTHER", 401),
        ("postgres-backup", "OTHER", 401),
        ("another-database", "SIRENIA_PROCESS", 401),
    ] {
        let machine = Machine::new();
        let host = machine.start().await;
        // On `BRIDGE`, this host's proxy would get the requests of another test.
        let subnet = "127.77.0.2/24".to_owned();
        let network = NetworkConfig { subnet, ..NetworkConfig::default() };
        host.client.configure_network(&network).await.unwrap();
        let mut job = machine.job("host1-server", &["wait", ""]).await;
        (job.config.host_network, job.partition) = (false, "system".to_owned());
        job.config.env.extend(["DISCOVERD", variable].map(|name| (name.into(), "none".into())));
        job.metadata.insert("flynn-controller.app_name".to_owned(), app.to_owned());
        let mut events = host.client.events(Some(&job.id)).await.unwrap();
        host.client.add_job(&job).await.unwrap();
        kinds_until(&mut events, EventKind::Start).await;
        let api = host.url.strip_prefix("http://").unwrap().parse().unwrap();
        for path in ["/host/jobs", "/host/credential/key"] {
            let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
            assert_eq!(ask(JOB_IP, api, &request).await, status, "{app} {path}");
        }
        host.stop_with_jobs().await;
    }
}

#[tokio::test]
async fn a_host_keeps_the_address_of_discoverd() {
    let machine = Machine::new();
    let host = machine.start().await;
    let text = str::to_owned;
    let known = DiscoverdConfig { url: text("http://192.0.2.1:1"), ..DiscoverdConfig::default() };
    host.client.configure_discoverd(&known).await.unwrap();
    for (reported, is_taken) in [
        (DiscoverdConfig::default(), true),
        (DiscoverdConfig { job_id: text("host1-discoverd"), ..DiscoverdConfig::default() }, true),
        (DiscoverdConfig { url: text("http://[::1"), ..DiscoverdConfig::default() }, false),
    ] {
        assert_eq!(
            host.client.configure_discoverd(&reported).await.is_ok(),
            is_taken,
            "{reported:?}"
        );
    }
    let want = DiscoverdConfig { job_id: text("host1-discoverd"), ..known };
    assert_eq!(host.client.status().await.unwrap().discoverd, Some(want));
    host.stop().await;
}
