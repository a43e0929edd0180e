//! The cluster's wildcard certificate: Pebble issues it after checking records in BIND, and a real router serves it.

mod cloudflare;
mod servers;

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use acme::DnsEndpoints;
use controller::{CertificateSettings, Routers, worker};
use kit_http::{Client, Request};
use kit_tasks::{Running, Tasks};
use kit_tls::Leaf;
use parking_lot::Mutex;
use router::{ControllerRoutes, Deps};
use serde_json::{Value, json};

use self::servers::{Bind, KEY, POWERLESS_KEY, Pebble};
use crate::certificates::{Always, NoBackends, router_config};
use crate::platform;
use crate::support::{Answer, DEADLINE, Server};
use crate::users::On;

const WILDCARD: &str = "/domain/wildcard";
const RENEW: &str = "UPDATE managed_certificates SET due_at = now() WHERE is_shared; NOTIFY events";

struct Setting {
    server: Server,
    tasks: Tasks,
    router: Running,
    bind: Arc<Bind>,
    pebble: Pebble,
    cloudflare: Arc<Mutex<cloudflare::Account>>,
    _data: tempfile::TempDir,
}

impl Setting {
    async fn start(domain: &str) -> Option<Self> {
        let root = |name: &str| std::env::var_os(name).map(PathBuf::from);
        let (Some(bind), Some(pebble)) =
            (root("FLYNN_TEST_BIND_ROOT"), root("FLYNN_TEST_PEBBLE_ROOT"))
        else {
            std::io::stderr().write_all(b"\nskipped: wildcard: no BIND or Pebble\n").unwrap();
            return None;
        };
        kit_tls::install_provider();
        let (tasks, data) = (Tasks::root("wildcard"), tempfile::tempdir().unwrap());
        let bind = Arc::new(Bind::start(&bind).await);
        let cloudflare = Arc::<Mutex<cloudflare::Account>>::default();
        let cloudflare_api = cloudflare::start(&tasks, bind.clone(), cloudflare.clone()).await;
        let settings = CertificateSettings {
            // Only the worker contacts the CA.
            directory: String::new(),
            contact: Vec::new(),
            ca_cert: None,
            dns_hook: None,
            dns_endpoints: DnsEndpoints { name_server_port: bind.address.port(), cloudflare_api },
            preview_budget: Some(0),
            external_account: None,
            proxy: kit_http::Proxy::default(),
            routers: Routers::At(Vec::new()),
        };
        let configure = |config: &mut controller::Config| {
            config.default_route_domain = Some(domain.to_owned());
            config.resolver = Some(bind.address);
            config.certificates = Some(settings.clone());
        };
        let server = Server::start_with(configure).await;
        server.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;
        let deps = Deps::new(Arc::new(ControllerRoutes::new(server.api())), Arc::new(NoBackends));
        let router = router::start(router_config(data.path()), deps, &tasks).await.unwrap();
        let pebble = Pebble::start(&pebble, &bind, &router.addrs).await;
        let mut api = fixture::server::config(&server.database);
        configure(&mut api);
        let certificates = Some(CertificateSettings {
            directory: pebble.directory.clone(),
            ca_cert: Some(pebble.server_ca.clone()),
            routers: Routers::At(vec![router.addrs[0]]),
            ..settings
        });
        let config = worker::Config { certificates, api: api.into(), ..platform::config(&server) };
        worker::start(config, &tasks).await.unwrap();
        Some(Self { server, tasks, router, bind, pebble, cloudflare, _data: data })
    }

    async fn use_key(&self, key: &str) -> Answer {
        let body =
            json!({ "provider": "rfc2136", "server": self.bind.address, "credentials": key });
        self.server.put(WILDCARD, &body.to_string()).await
    }

    async fn use_token(&self, token: &str) -> Answer {
        let body = json!({ "provider": "cloudflare", "credentials": token });
        self.server.put(WILDCARD, &body.to_string()).await
    }

    async fn add_app(&self, name: &str, meta: Value) {
        self.server.post("/apps", &json!({ "name": name, "meta": meta }).to_string()).await.ok();
    }

    /// Waits until the app's newest route satisfies a condition.
    async fn route(&self, app: &str, is_so: impl Fn(&Value) -> bool) -> Value {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let route = self.server.get(&format!("/apps/{app}/routes")).await.ok()[0].clone();
            if is_so(&route) {
                return route;
            }
            let status = self.server.get(WILDCARD).await.body;
            assert!(Instant::now() < deadline, "{}\n{status}", route["managed_certificate"]);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until a client that trusts only Pebble gets a response for the name.
    async fn assert_served(&self, name: &str) {
        let client = Client::builder(&format!("https://{name}"))
            .tls(kit_tls::client_config(kit_tls::roots(&self.pebble.root).unwrap()))
            .resolver(Arc::new(Always(self.router.addrs[1])));
        let (client, deadline) = (client.build().unwrap(), Instant::now() + DEADLINE);
        while let Err(error) = client.send_raw(Request::get("/")).await {
            assert!(Instant::now() < deadline, "{error:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn stop(self) {
        self.tasks.shutdown(DEADLINE).await;
        self.server.stop().await;
    }
}

/// Whether the route's certificate is for this name or wildcard.
fn has(route: &Value, name: &str) -> bool {
    let leaf = Leaf::from_pem(route["certificate"]["cert"].as_str().unwrap_or_default());
    leaf.is_ok_and(|leaf| leaf.names.iter().any(|it| it == name))
}

#[track_caller]
fn assert_refused(response: &Answer, text: &str) {
    assert!(response.status == 400 && response.body.contains(text), "{text}: {response:?}");
    assert!(
        !response.body.contains("c2VjcmV0") && !response.body.contains("SECRET"),
        "{response:?}"
    );
}

#[tokio::test]
async fn bind_and_pebble_issue_and_renew_the_wildcard() {
    let Some(it) = Setting::start("flynn.test").await else { return };
    let server = &it.server;
    for (key, text) in [
        (KEY.replace("MTI=", "MTM="), "check the key's secret"),
        (KEY.replace("flynn", "unknown"), "check the key's name"),
        (
            POWERLESS_KEY.to_owned(),
            "allow the key to change the TXT records of delegated.flynn.test",
        ),
        (KEY.replace("sha256", "md5"), "invalid TSIG key"),
    ] {
        assert_refused(&it.use_key(&key).await, text);
    }
    assert_eq!(server.get(WILDCARD).await.ok()["provider"], Value::Null);

    // Before: a certificate of its own, a preview over the budget, and two routes that the wildcard is not for.
    it.add_app("demo", json!({})).await;
    it.add_app("demo-pr-1", json!({ "flynn-preview-of": "demo" })).await;
    it.add_app("deep", json!({})).await;
    it.add_app("pinned", json!({ "flynn-system-app": "true" })).await;
    for (app, domain) in [("deep", "a.b.flynn.test"), ("pinned", "api.flynn.test")] {
        let route = json!({ "type": "http", "service": format!("{app}-api"), "domain": domain });
        server.post(&format!("/apps/{app}/routes"), &route.to_string()).await.ok();
    }
    it.route("demo", |route| has(route, "demo.flynn.test")).await;
    it.route("demo-pr-1", |route| route["managed_certificate"]["problem"].is_string()).await;

    it.use_key(KEY).await.ok();
    let is_shared = |route: &Value| has(route, "*.flynn.test");
    let is_certified = |route: &Value| {
        assert!(is_shared(route) || has(route, "demo.flynn.test"), "it has no certificate");
        is_shared(route)
    };
    let first = it.route("demo", is_certified).await;
    let preview = it.route("demo-pr-1", is_shared).await;
    assert_eq!(preview["managed_certificate"]["problem"], Value::Null);
    it.assert_served("demo-pr-1.flynn.test").await;
    assert_eq!(it.bind.txt("delegated.flynn.test"), ["\"other\""]);
    for app in ["deep", "pinned"] {
        assert_eq!(it.route(app, |_| true).await["certificate"], Value::Null, "{app}");
    }

    // A new app has it from the start, and the app's admin sees no key.
    it.add_app("shop", json!({})).await;
    assert!(is_shared(&it.route("shop", |_| true).await));
    let owner = server.user("ann", "admin", On::App("shop")).await;
    assert!(owner.get("/apps/shop/routes").await.body.contains("BEGIN CERTIFICATE"));
    for path in ["/apps/shop/routes", "/routes", "/events"] {
        let response = owner.get(path).await;
        assert!(response.status == 200 && !response.body.contains("PRIVATE KEY"), "{path}");
    }
    for path in [WILDCARD, "/audit"] {
        let body = server.get(path).await.body;
        assert!(body.contains("rfc2136") && !body.contains("c2VjcmV0"), "{body}");
    }

    // The renewal also removes the record of a worker that has crashed.
    it.bind.update("add delegated.flynn.test 60 TXT leftover");
    let leftover = "INSERT INTO dns_challenge_records \
         VALUES ('delegated.flynn.test', 'leftover', 'flynn.test', '*.flynn.test')";
    server.sql(leftover).await;
    server.sql(RENEW).await;
    let is_renewed = |route: &Value| route["certificate"]["id"] != first["certificate"]["id"];
    assert!(is_shared(&it.route("demo", is_renewed).await));
    assert_eq!(it.bind.txt("delegated.flynn.test"), ["\"other\""]);
    let status = server.api().wildcard().await.unwrap();
    assert_eq!(Vec::from_iter(status.certificates.iter().map(|it| it.routes)), [4], "{status:?}");

    // After it is turned off, each route keeps it until it has its own.
    assert_eq!(server.delete(WILDCARD).await.status, 200);
    it.route("demo", |route| !is_certified(route)).await;
    let preview =
        it.route("demo-pr-1", |it| it["managed_certificate"]["problem"].is_string()).await;
    assert!(is_shared(&preview));
    it.assert_served("demo-pr-1.flynn.test").await;
    it.stop().await;
}

#[tokio::test]
async fn cloudflare_sets_the_records_and_a_failed_renewal_keeps_the_certificate() {
    let Some(it) = Setting::start("wild.flynn.test").await else { return };
    assert_refused(&it.use_token("SECRET-wrong").await, "Invalid access token (code 9109): use an");
    assert_refused(&it.use_token("SECRET two").await, "invalid Cloudflare API token");
    let other =
        json!({ "id": "x", "name": "_acme-challenge.wild.flynn.test", "content": "\"other\"" });
    it.cloudflare.lock().records.insert("x".to_owned(), other);
    it.use_token(&format!("{}\n", cloudflare::TOKEN)).await.ok();
    it.add_app("demo", json!({})).await;
    let issued = it.route("demo", |route| has(route, "*.wild.flynn.test")).await;
    it.assert_served("demo.wild.flynn.test").await;
    assert_eq!(Vec::from_iter(it.cloudflare.lock().records.keys().cloned()), ["x"]);

    it.cloudflare.lock().is_read_only = true;
    it.server.sql(RENEW).await;
    let failed =
        it.route("demo", |route| route["managed_certificate"]["problem"].is_string()).await;
    assert_eq!(failed["certificate"]["id"], issued["certificate"]["id"]);
    let status = it.server.get(WILDCARD).await.body;
    assert!(
        status.contains("Authentication error (code 10000)") && status.contains("DNS:Edit"),
        "{status}"
    );

    // New credentials repeat the request at once.
    it.cloudflare.lock().is_read_only = false;
    it.use_token(cloudflare::TOKEN).await.ok();
    let is_renewed = |route: &Value| route["certificate"]["id"] != issued["certificate"]["id"];
    assert_eq!(it.route("demo", is_renewed).await["managed_certificate"]["problem"], Value::Null);
    it.stop().await;
}
