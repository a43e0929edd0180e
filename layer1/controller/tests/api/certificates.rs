//! Certificates from an authority: the worker orders them, a real router answers the challenges, and the authority
//! is the test's own on loopback.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use acme::test_server::{Faults, TestAuthority};
use controller::{CertificateSettings, Routers, worker};
use kit_http::Request;
use kit_tasks::{Running, Tasks};
use router::{ControllerRoutes, CookieKey, Deps, Limits};
use serde_json::{Value, json};

use crate::examples::demo;
use crate::platform;
use crate::route_uploads::pair;
use crate::support::{DEADLINE, Server};

const DOMAIN: &str = "shop.test";

/// Controller, worker, router and authority.
struct Setting {
    server: Server,
    tasks: Tasks,
    router: Running,
    authority: TestAuthority,
    _data: tempfile::TempDir,
}

impl Setting {
    async fn start() -> Self {
        Self::start_with(|_, _| {}).await
    }

    async fn start_with(change: impl Fn(&mut CertificateSettings, &TestAuthority)) -> Self {
        Self::start_with_worker(change, |_| {}).await
    }

    async fn start_with_worker(
        change: impl Fn(&mut CertificateSettings, &TestAuthority),
        change_worker: impl FnOnce(&mut worker::Config),
    ) -> Self {
        kit_tls::install_provider();
        let (tasks, data) = (Tasks::root("certificates"), tempfile::tempdir().unwrap());
        let authority = TestAuthority::start(&tasks).await;
        let orders = |routers: Vec<SocketAddr>| {
            let mut settings = CertificateSettings {
                directory: authority.directory(),
                contact: vec!["ops@flynn.test".to_owned()],
                ca_cert: None,
                dns_hook: None,
                dns_endpoints: acme::DnsEndpoints::default(),
                preview_budget: None,
                external_account: None,
                proxy: kit_http::Proxy::default(),
                routers: Routers::At(routers),
            };
            change(&mut settings, &authority);
            Some(settings)
        };
        let server = Server::start_with(|config| config.certificates = orders(Vec::new())).await;
        demo(&server).await;
        let deps = Deps::new(Arc::new(ControllerRoutes::new(server.api())), Arc::new(NoBackends));
        let router = router::start(router_config(data.path()), deps, &tasks).await.unwrap();
        authority.check_at(router.addrs[0], router.addrs[1]);
        let certificates = orders(vec![router.addrs[0]]);
        let mut config = worker::Config { certificates, ..platform::config(&server) };
        change_worker(&mut config);
        worker::start(config, &tasks).await.unwrap();
        Self { server, tasks, router, authority, _data: data }
    }

    /// Adds a route and returns its path in the API.
    async fn route(&self, route: Value) -> String {
        let mut body = json!({ "type": "http", "service": "demo-web", "domain": DOMAIN });
        body.as_object_mut().unwrap().extend(route.as_object().unwrap().clone());
        let made = self.server.post("/apps/demo/routes", &body.to_string()).await;
        assert_eq!(made.status, 200, "{made:?}");
        format!("/apps/demo/routes/http/{}", made.field("id"))
    }

    /// Waits until a route is as it should be.
    async fn until(&self, path: &str, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
        let changed = async {
            loop {
                let route = self.server.get(path).await.json();
                if is_so(&route) {
                    return route;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(DEADLINE, changed).await.unwrap_or_else(|_| panic!("not {what}"))
    }

    /// The status of a page by HTTPS, for a client that trusts the authority.
    async fn status_by_https(&self) -> Result<u16, String> {
        let roots = kit_tls::roots(self.authority.root_pem()).unwrap();
        let (addr, url) = (self.router.addrs[1], format!("https://{DOMAIN}"));
        let client = kit_http::Client::builder(&url)
            .tls(kit_tls::client_config(roots))
            .resolver(Arc::new(Always(addr)));
        let answer = client.build().unwrap().send_raw(Request::get("/")).await;
        answer
            .map(|answer| answer.status().as_u16())
            .map_err(|error| kit_diagnostics::with_causes(&error))
    }

    async fn stop(self) {
        self.tasks.shutdown(DEADLINE).await;
        self.server.stop().await;
    }
}

fn is_issued(route: &Value) -> bool {
    route["managed_certificate"]["issued"] == true
}

#[tokio::test]
async fn a_new_domain_gets_a_certificate_that_its_clients_accept() {
    let setting = Setting::start().await;
    let path = setting.route(json!({})).await;
    let route = setting.until(&path, "issued", is_issued).await;
    let (certificate, managed) = (&route["certificate"], &route["managed_certificate"]);
    assert!(certificate["cert"].as_str().unwrap().contains("BEGIN CERTIFICATE"), "{route}");
    assert_eq!((&managed["problem"], &managed["challenge"]), (&Value::Null, &Value::Null));
    let is_served = async {
        while setting.status_by_https().await != Ok(503) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(DEADLINE, is_served).await.expect("the router has the certificate");
    let dump = crate::encrypted_columns::dump(&setting.server);
    assert!(!dump.contains("PRIVATE KEY") && !dump.contains("key_pkcs8"));

    // Requests by HTTP are redirected now.
    let client = kit_http::Client::builder(&format!("http://{DOMAIN}"))
        .resolver(Arc::new(Always(setting.router.addrs[0])));
    let error = client.build().unwrap().send_raw(Request::get("/a?b=c")).await.unwrap_err();
    let url = format!("https://{DOMAIN}:{}/a?b=c", setting.router.addrs[1].port());
    assert!(error.to_string().contains(&url), "the client follows without TLS: {error}");

    // A client that sends the route back as it was keeps the certificate ordered.
    let sent_back = setting.server.put(&path, &route.to_string()).await.json();
    assert!(is_issued(&sent_back), "{sent_back}");
    assert_eq!(sent_back["certificate"], route["certificate"]);

    // A route that is added again uses the certificate again.
    assert_eq!(setting.server.delete(&path).await.status, 200);
    let path = setting.route(json!({})).await;
    assert!(is_issued(&setting.server.get(&path).await.json()));
    assert_eq!(setting.authority.ordered(), [DOMAIN]);
    setting.stop().await;
}

#[tokio::test]
async fn a_certificate_is_renewed_before_its_end() {
    let setting = Setting::start().await;
    let path = setting.route(json!({})).await;
    let first = setting.until(&path, "issued", is_issued).await;
    setting.server.sql("UPDATE managed_certificates SET due_at = now()").await;
    // The worker looks for due domains when it is notified.
    setting.server.sql("NOTIFY events").await;
    let is_another = |route: &Value| route["certificate"]["id"] != first["certificate"]["id"];
    let renewed = setting.until(&path, "renewed", is_another).await;
    assert!(is_issued(&renewed));
    assert_eq!(setting.authority.accounts(), 1);
    setting.stop().await;
}

#[tokio::test]
async fn one_domain_fails_and_says_why_while_others_get_their_certificates() {
    let setting = Setting::start().await;
    let faults = Faults { rate_limit: Some(Duration::from_secs(7200)), ..Faults::default() };
    setting.authority.set_faults(faults);
    let limited = setting.route(json!({ "domain": "limited.test" })).await;
    let has_failed = |route: &Value| route["managed_certificate"]["problem"].is_string();
    let route = setting.until(&limited, "failed", has_failed).await;
    let problem = &route["managed_certificate"]["problem"];
    let want = "the certificate authority's rate limit was exceeded: too many orders";
    assert_eq!(problem, want);
    let next = route["managed_certificate"]["next_order"].as_str().unwrap();
    let next: controller_api::Timestamp = next.parse().unwrap();
    let now = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let wait = u64::try_from(next.0.timestamp()).unwrap() - now;
    assert!((7000..=7200).contains(&wait), "the authority's time to wait: {wait} s");
    setting.authority.set_faults(Faults::default());
    let path = setting.route(json!({})).await;
    setting.until(&path, "issued", is_issued).await;
    setting.stop().await;
}

#[tokio::test]
async fn the_second_attempt_is_by_tls() {
    let setting = Setting::start().await;
    // Port 80 is closed: nothing listens on port 1 of loopback.
    let closed: SocketAddr = "127.0.0.1:1".parse().unwrap();
    setting.authority.check_at(closed, setting.router.addrs[1]);
    let path = setting.route(json!({})).await;
    let has_failed = |route: &Value| route["managed_certificate"]["problem"].is_string();
    let route = setting.until(&path, "failed", has_failed).await;
    let problem = route["managed_certificate"]["problem"].as_str().unwrap();
    assert!(problem.contains("cannot connect to shop.test"), "{problem}");
    // A person asks for the next attempt, which is by TLS.
    let wish = json!({ "service": "demo-web", "domain": DOMAIN, "settings": { "auto_certificate": true } });
    let asked = setting.server.put(&path, &wish.to_string()).await.json();
    assert_eq!(asked["managed_certificate"]["problem"], Value::Null, "{asked}");
    setting.until(&path, "issued", is_issued).await;
    setting.stop().await;
}

#[tokio::test]
async fn a_certificate_is_requested_when_the_domain_arrives() {
    // The second one is Cloudflare's. Both are only values of the fake resolver.
    for old_address in ["198.51.100.7", "104.16.0.1"] {
        move_domain_from(old_address).await;
    }
}

async fn move_domain_from(old_address: &str) {
    let tasks = Tasks::root("dns");
    let resolver = fixture::FakeResolver::start(&tasks).await;
    resolver.add_zone("test");
    resolver.set("controller.cluster.test", &["203.0.113.1"]);
    resolver.set(DOMAIN, &[old_address]);
    let with_resolver = |config: &mut worker::Config| {
        config.dns_interval = Duration::from_millis(20);
        let api = Arc::get_mut(&mut config.api).unwrap();
        api.resolver = Some(resolver.addr);
        api.default_route_domain = Some("cluster.test".to_owned());
    };
    let setting = Setting::start_with_worker(|_, _| {}, with_resolver).await;
    let closed: SocketAddr = "127.0.0.1:1".parse().unwrap();
    setting.authority.check_at(closed, closed);
    let path = setting.route(json!({})).await;
    let has_failed = |route: &Value| route["managed_certificate"]["problem"].is_string();
    setting.until(&path, "failed", has_failed).await;
    let server = &setting.server;
    server
        .sql("UPDATE managed_certificates SET failures = 9, due_at = now() + interval '1 day'")
        .await;
    let is_noticed = async || {
        let client = server.database.pool().client().await.unwrap();
        let query = "SELECT 1 FROM managed_certificates WHERE points_elsewhere";
        client.query_opt(query, &[]).await.unwrap().is_some()
    };
    fixture::eventually("the records are checked", is_noticed).await;

    setting.authority.check_at(setting.router.addrs[0], setting.router.addrs[1]);
    resolver.set(DOMAIN, &["203.0.113.1"]);
    setting.until(&path, "issued", is_issued).await;
    assert_eq!(setting.authority.ordered(), [DOMAIN, DOMAIN]);
    setting.stop().await;
    tasks.stop();
}

#[tokio::test]
async fn with_a_dns_hook_wildcards_get_certificates() {
    let by_dns = |settings: &mut CertificateSettings, authority: &TestAuthority| {
        settings.dns_hook = Some(authority.dns_hook());
    };
    let setting = Setting::start_with(by_dns).await;
    let path = setting.route(json!({ "domain": "*.shop.test" })).await;
    let route = setting.until(&path, "issued", is_issued).await;
    let leaf = kit_tls::Leaf::from_pem(route["certificate"]["cert"].as_str().unwrap()).unwrap();
    assert!(leaf.covers("www.shop.test") && leaf.covers("shop.test"), "{leaf:?}");
    assert_eq!(setting.authority.dns_records(), 0, "the records are removed");
    setting.stop().await;
}

#[tokio::test]
async fn previews_have_a_weekly_budget_that_other_apps_do_not_use() {
    let setting = Setting::start_with(|settings, _| settings.preview_budget = Some(1)).await;
    let server = &setting.server;
    let add_preview = async |name: &str| {
        let app = json!({ "name": name, "meta": { "flynn-preview-of": "demo" } });
        server.post("/apps", &app.to_string()).await.ok();
        let route = json!({ "type": "http", "service": format!("{name}-web"), "domain": format!("{name}.test") });
        let path = format!("/apps/{name}/routes");
        format!("{path}/http/{}", server.post(&path, &route.to_string()).await.field("id"))
    };
    let first = add_preview("first").await;
    let issued = setting.until(&first, "issued", is_issued).await;
    let second = add_preview("second").await;
    let has_failed = |route: &Value| route["managed_certificate"]["problem"].is_string();
    let refused = setting.until(&second, "refused", has_failed).await;
    let problem = refused["managed_certificate"]["problem"].as_str().unwrap();
    assert!(
        problem.contains("budget of 1") && problem.contains("flynn cluster wildcard"),
        "{problem}"
    );
    let production = setting.route(json!({})).await;
    setting.until(&production, "issued", is_issued).await;
    assert_eq!(setting.authority.ordered(), ["first.test", DOMAIN]);

    // A renewal is not counted, and a week later the budget is free again.
    server.sql("UPDATE managed_certificates SET due_at = now() WHERE domain = 'first.test'; NOTIFY events").await;
    let is_another = |route: &Value| route["certificate"]["id"] != issued["certificate"]["id"];
    setting.until(&first, "renewed", is_another).await;
    let later = "UPDATE managed_certificates SET budgeted_at = budgeted_at - interval '7 days'; \
         UPDATE managed_certificates SET due_at = now() WHERE domain = 'second.test'; NOTIFY events";
    server.sql(later).await;
    setting.until(&second, "issued", is_issued).await;

    // Nor is the renewal of a certificate that is older than the budget.
    let renewed = server.get(&first).await.json();
    let uncounted = "UPDATE managed_certificates SET budgeted_at = NULL, due_at = now() \
         WHERE domain = 'first.test'; NOTIFY events";
    server.sql(uncounted).await;
    let is_newer = |route: &Value| route["certificate"]["id"] != renewed["certificate"]["id"];
    setting.until(&first, "renewed again", is_newer).await;
    assert_eq!(server.api().wildcard().await.unwrap().preview_certificates, 1);
    setting.stop().await;
}

#[tokio::test]
async fn certificates_are_ordered_only_where_they_are_wanted() {
    let setting = Setting::start().await;
    let off = json!({ "domain": "off.test", "settings": { "auto_certificate": false } });
    let off = setting.route(off).await;
    let local = setting.route(json!({ "domain": "demo.flynn.localhost" })).await;
    let wildcard = setting.route(json!({ "domain": "*.shop.test" })).await;
    let now = kit_clock::Wall::from_epoch(std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap());
    let validity = kit_tls::Validity::starting(now, Duration::from_secs(3600));
    let own = kit_tls::Authority::generate("own", validity).unwrap();
    let own = own.issue(&["own.test"], validity).unwrap();
    let pair = json!({ "cert": own.chain_pem(), "key": own.key_pem() });
    let own = setting.route(json!({ "domain": "own.test", "certificate": pair })).await;
    let path = setting.route(json!({})).await;
    setting.until(&path, "issued", is_issued).await;
    for path in [&off, &local, &wildcard, &own] {
        let route = setting.server.get(path).await.json();
        assert_eq!(route["managed_certificate"], Value::Null, "{route}");
    }
    assert_eq!(setting.authority.ordered(), [DOMAIN]);

    // An own certificate is replaced on request, and an ordered one by an own one.
    let wish = json!({ "service": "demo-web", "domain": "own.test", "settings": { "auto_certificate": true } });
    assert_eq!(setting.server.put(&own, &wish.to_string()).await.status, 200);
    setting.until(&own, "issued", is_issued).await;
    let back = json!({ "service": "demo-web", "domain": "own.test", "certificate": pair });
    let back = setting.server.put(&own, &back.to_string()).await.json();
    assert_eq!(back["managed_certificate"], Value::Null, "{back}");
    assert_eq!(back["certificate"]["cert"], pair["cert"].as_str().unwrap().trim());

    // Of the platform's apps, only the dashboard gets one: clients pin the certificate of the others.
    let mut routes = Vec::new();
    for (name, confined) in [("controller", "false"), ("dashboard", "true")] {
        let meta = json!({ "flynn-system-app": "true", "flynn-system-confined": confined });
        setting.server.post("/apps", &json!({ "name": name, "meta": meta }).to_string()).await;
        let route = json!({ "type": "http", "service": format!("flynn-{name}"), "domain": format!("{name}.test") });
        let path = format!("/apps/{name}/routes");
        let id = setting.server.post(&path, &route.to_string()).await.field("id");
        routes.push(format!("{path}/http/{id}"));
    }
    setting.until(&routes[1], "issued", is_issued).await;
    assert_eq!(setting.server.get(&routes[0]).await.json()["managed_certificate"], Value::Null);
    setting.stop().await;
}

fn with_settings(settings: Value) -> String {
    let mut route = json!({ "service": "demo-web", "domain": DOMAIN });
    route["settings"] = settings;
    route.to_string()
}

#[tokio::test]
async fn an_upload_is_served_until_its_replacement_is_issued() {
    let setting = Setting::start().await;
    let server = &setting.server;
    let closed: SocketAddr = "127.0.0.1:1".parse().unwrap();
    setting.authority.check_at(closed, closed);
    let own = pair(DOMAIN, 0);
    let path = setting.route(json!({ "certificate": own })).await;
    // The domain had an automatic certificate before, which has expired since.
    let old = setting.route(json!({ "domain": "old.test", "certificate": pair(DOMAIN, 3) })).await;
    let old = server.get(&old).await.json()["certificate"]["id"].as_str().unwrap().to_owned();
    server.sql(&format!("INSERT INTO managed_certificates VALUES ('{DOMAIN}', '{old}')")).await;

    let request = with_settings(json!({ "auto_certificate": true }));
    assert_eq!(server.put(&path, &request).await.ok()["certificate"]["cert"], own["cert"]);
    let has_failed = |route: &Value| route["managed_certificate"]["problem"].is_string();
    let failed = setting.until(&path, "failed", has_failed).await;
    assert_eq!(failed["certificate"]["cert"], own["cert"]);
    let sent_back = server.put(&path, &failed.to_string()).await.ok();
    assert_eq!(sent_back["certificate"]["cert"], own["cert"]);
    assert_eq!(sent_back["managed_certificate"]["issued"], false, "the request continues");

    setting.authority.check_at(setting.router.addrs[0], setting.router.addrs[1]);
    server.put(&path, &request).await.ok();
    let issued = setting.until(&path, "issued", is_issued).await;
    assert_ne!(issued["certificate"]["cert"], own["cert"]);
    assert_eq!(issued["settings"], json!({ "https_redirect": true }));

    // Clients send the state of the automatic certificate along with an upload.
    let mut upload = issued.clone();
    upload["certificate"] = own.clone();
    let uploaded = server.put(&path, &upload.to_string()).await.ok();
    assert_eq!(uploaded["certificate"]["cert"], own["cert"]);
    assert_eq!(uploaded["managed_certificate"], Value::Null);
    assert_eq!(server.put(&path, &request).await.ok()["certificate"], issued["certificate"]);
    setting.stop().await;
}

#[tokio::test]
async fn an_automatic_certificate_is_dropped_only_on_purpose() {
    let setting = Setting::start().await;
    let path = setting.route(json!({})).await;
    setting.until(&path, "issued", is_issued).await;
    for settings in [json!({ "auto_certificate": false }), json!({ "remove_certificate": true })] {
        let refused = setting.server.put(&path, &with_settings(settings)).await;
        assert_eq!(refused.status, 400, "{refused:?}");
    }
    let both = with_settings(json!({ "auto_certificate": false, "remove_certificate": true }));
    assert_eq!(setting.server.put(&path, &both).await.ok()["certificate"], Value::Null);
    setting.stop().await;
}

#[tokio::test]
async fn another_clusters_certificate_is_served_until_one_is_issued_here() {
    let setting = Setting::start().await;
    let closed: SocketAddr = "127.0.0.1:1".parse().unwrap();
    setting.authority.check_at(closed, closed);
    let exported = pair(DOMAIN, 0);
    let managed = json!({ "issued": true, "next_order": "2030-01-01T00:00:00Z" });
    let path =
        setting.route(json!({ "certificate": exported, "managed_certificate": managed })).await;
    let has_failed = |route: &Value| route["managed_certificate"]["problem"].is_string();
    let failed = setting.until(&path, "failed", has_failed).await;
    assert_eq!(failed["certificate"]["cert"], exported["cert"]);
    setting.stop().await;
}

/// A service without instances: these tests need no app.
#[derive(Debug)]
pub(crate) struct NoBackends;

impl router::BackendSource for NoBackends {
    fn follow(
        &self,
        _: String,
        updates: tokio::sync::mpsc::Sender<router::Instances>,
    ) -> router::Following<'_> {
        Box::pin(async move {
            updates.closed().await;
            Ok(())
        })
    }
}

/// Resolves every name to one address.
#[derive(Debug)]
pub(crate) struct Always(pub(crate) SocketAddr);

impl kit_http::Resolve for Always {
    fn resolve<'a>(&'a self, _: &'a str, _: u16) -> kit_http::Resolved<'a> {
        Box::pin(async { Ok(Some(vec![self.0])) })
    }
}

pub(crate) fn router_config(data: &Path) -> router::Config {
    let free: SocketAddr = "127.0.0.1:0".parse().unwrap();
    router::Config {
        http: vec![free],
        https: vec![free],
        api: free,
        tcp_ip: free.ip(),
        reserved_tcp_ports: None,
        workers: 1,
        data_dir: data.to_owned(),
        cookie_key: CookieKey::from_base64(&format!("{}=", "A".repeat(43))).unwrap(),
        proxy_protocol: false,
        trusted_proxies: Vec::new(),
        default_certificate: None,
        former_certificates: Vec::new(),
        error_page_url: None,
        version: "test".to_owned(),
        limits: Limits::default(),
        cgroup: "/nonexistent".into(),
    }
}
