//! Migrations of the cluster's domain, with workers and a fake scheduler.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use controller::worker;
use controller_api::{
    DomainMigration, DomainMigrationEvent, EventFilter, EventStream, EventType, EventsFrom, Route,
};
use kit_clock::Wall;
use kit_tasks::Tasks;
use kit_tls::{Authority, Identity, Leaf, Validity};
use serde_json::{Value, json};

use crate::fake_scheduler::{FakeScheduler, JobBehaviour};
use crate::support::{Answer, DEADLINE, Server};
use crate::users::On;

const OLD: &str = "example.com";
const NEW: &str = "new.test";

struct Fixture {
    server: Server,
    tasks: Tasks,
    /// The scheduler of the app `controller`, which has one job of each type.
    scheduler: FakeScheduler,
    events: EventStream,
    ca: String,
    certificate: Identity,
}

fn issue(names: &[&str]) -> (String, Identity) {
    let now = Wall::from_epoch(SystemTime::UNIX_EPOCH.elapsed().unwrap());
    let validity = Validity::starting(now, Duration::from_secs(30 * 24 * 3600));
    let authority = Authority::generate("Test", validity).unwrap();
    (authority.cert_pem().to_owned(), authority.issue(names, validity).unwrap())
}

fn pair(identity: &Identity) -> Value {
    json!({"cert": identity.chain_pem(), "key": identity.key_pem()})
}

#[track_caller]
fn assert_refused(answer: &Answer, status: u16, text: &str) {
    assert!(answer.status == status && answer.body.contains(text), "{text}: {answer:?}");
}

/// Returns the ID of the app's release.
async fn add_system_app(server: &Server, name: &str, env: Value, types: &[&str]) -> String {
    let app = json!({"name": name, "meta": {"flynn-system-app": "true"}});
    let app = server.post("/apps", &app.to_string()).await.field("id");
    let release = crate::examples::release(server, &app, types).await;
    server.sql(&format!("UPDATE releases SET env = '{env}' WHERE id = '{release}'")).await;
    let current = json!({"id": release}).to_string();
    server.put(&format!("/apps/{name}/release"), &current).await.field("id")
}

impl Fixture {
    async fn start() -> Self {
        let server = Server::start_with(|config| {
            config.default_route_domain = Some(OLD.to_owned());
            config.former_domains = vec!["former.test".to_owned()];
        })
        .await;
        let request = json!({"old_domain": OLD, "domain": NEW}).to_string();
        assert_eq!(server.put("/domain", &request).await.status, 404);
        let (ca, certificate) = issue(&[OLD, "*.example.com"]);
        let env = json!({"TLSCERT": certificate.chain_pem(), "TLSKEY": certificate.key_pem()});
        add_system_app(&server, "router", env, &["app"]).await;
        // No worker has these ACME settings, so nothing is requested.
        let env =
            json!({"DEFAULT_ROUTE_DOMAIN": OLD, "CA_CERT": ca, "ACME_DIRECTORY": "http://ca.test"});
        let release = add_system_app(&server, "controller", env, &["web", "worker"]).await;
        crate::setup::add_dashboard(&server).await;
        let tasks = Tasks::root("domain");
        let scheduler = FakeScheduler::start(server.api(), "controller", &tasks);
        let path = format!("/apps/controller/formations/{release}");
        let scaled = server.put(&path, r#"{"processes": {"web": 1, "worker": 1}}"#).await;
        assert_eq!(scaled.status, 200, "{scaled:?}");
        let filter = EventFilter::default().types(&[EventType::DomainMigration]);
        let events = server.api().stream_events(&filter, EventsFrom::Beginning).await.unwrap();
        let it = Self { server, tasks, scheduler, events, ca, certificate };
        it.add_route(
            "controller",
            json!({"domain": "controller.example.com", "service": "controller"}),
        )
        .await;
        it
    }

    async fn stop(self) {
        self.tasks.shutdown(DEADLINE).await;
        self.server.stop().await;
    }

    async fn start_worker(&self) -> Tasks {
        worker::start(crate::platform::config(&self.server), &self.tasks).await.unwrap().tasks
    }

    async fn add_route(&self, app: &str, mut route: Value) -> String {
        route["type"] = json!("http");
        self.server.post(&format!("/apps/{app}/routes"), &route.to_string()).await.field("id")
    }

    async fn migrate(&self, old: &str, new: &str) -> Answer {
        self.server.put("/domain", &json!({"old_domain": old, "domain": new}).to_string()).await
    }

    async fn next_event(&mut self) -> DomainMigrationEvent {
        let event = tokio::time::timeout(DEADLINE, self.events.next_event()).await.unwrap();
        event.unwrap().unwrap().data_as().unwrap()
    }

    async fn env(&self, app: &str) -> BTreeMap<String, String> {
        self.server.api().app_release(app).await.unwrap().env
    }

    async fn routes(&self) -> BTreeMap<String, Route> {
        let routes = self.server.api().routes().await.unwrap().into_iter();
        routes.map(|route| (format!("{}{}", route.domain, route.path), route)).collect()
    }

    /// Starts a worker, and kills it when it has started the controller's deployment. Returns the new release.
    async fn work_until_controller_is_deployed(&self) -> String {
        let api = self.server.api();
        let before = api.app_releases("controller").await.unwrap().len();
        // The deployment stays in the queue until the worker is dead.
        let postpone = "CREATE FUNCTION postpone() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
               IF NEW.task ->> 'kind' = 'deployment' THEN NEW.run_at = now() + interval '1 day'; END IF; \
               RETURN NEW; END $$; \
             CREATE TRIGGER postpone BEFORE INSERT ON worker_jobs FOR EACH ROW EXECUTE FUNCTION postpone()";
        self.server.sql(postpone).await;
        let worker = self.start_worker().await;
        let created = async {
            loop {
                let releases = api.app_releases("controller").await.unwrap();
                if releases.len() > before {
                    return releases[0].id.as_ref().unwrap().to_string();
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let release = tokio::time::timeout(DEADLINE, created).await.unwrap();
        worker.shutdown(Duration::ZERO).await;
        self.server.sql("DROP TRIGGER postpone ON worker_jobs").await;
        self.server.sql("UPDATE worker_jobs SET run_at = now()").await;
        release
    }
}

#[tokio::test]
async fn a_migration_outlives_its_worker_and_keeps_the_old_domain() {
    let mut it = Fixture::start().await;
    it.server.team_app("red", "shop").await;
    it.server.team_app("blue", "blog").await;
    let member = it.server.user("dev", "admin", On::Team("blue")).await;
    let settings = json!({"allow": ["192.0.2.0/24"], "other_routes": "keep"});
    let both = issue(&["both.example.com", "both.new.test"]).1;
    for route in [
        json!({"domain": "www.example.com", "redirect_to": "shop.example.com"}),
        json!({"domain": "both.example.com", "certificate": pair(&both)}),
        json!({"domain": "one.example.com", "certificate": pair(&issue(&["one.example.com"]).1)}),
        json!({"domain": "notexample.com"}),
        // Neither it nor its path is copied.
        json!({"domain": "gone.example.com", "redirect_to": "gone.new.test"}),
        json!({"domain": "gone.example.com", "path": "/kept/"}),
        // A cluster admin has added it, so it may stay.
        json!({"domain": "new.test"}),
        json!({"domain": "shop.example.com", "path": "/admin/", "sticky": true, "settings": settings}),
    ] {
        let mut route = route;
        (route["service"], route["drain_backends"]) = (json!("shop-web"), json!(true));
        it.add_route("shop", route).await;
    }
    refuses_bad_requests(&it).await;
    for (domain, text) in [("status.new.test", "reserved"), ("pay.new.test", "cluster admin")] {
        let route = json!({"type": "http", "domain": domain, "service": "blog-web", "drain_backends": true});
        let id = member.post("/apps/blog/routes", &route.to_string()).await.field("id");
        assert_refused(&it.migrate(OLD, NEW).await, 409, text);
        assert_eq!(member.delete(&format!("/apps/blog/routes/http/{id}")).await.status, 200);
    }
    let before = it.routes().await;

    let started = it.migrate(OLD, "New.Test.").await.json();
    let fields: Vec<_> = started.as_object().unwrap().keys().map(String::as_str).collect();
    assert!(fields.len() == 5 && !fields.contains(&"tls_cert"), "{fields:?}");
    let old = &it.certificate;
    let old = json!({"ca_cert": it.ca, "cert": old.chain_pem(), "pin": old.pin().to_string(), "key": old.key_pem()});
    assert_eq!((&started["old_tls_cert"], &started["domain"]), (&old, &json!(NEW)));
    let started: DomainMigration = serde_json::from_value(started).unwrap();
    assert_eq!(it.next_event().await.domain_migration, started);
    for domain in [NEW, "other.test"] {
        assert_refused(&it.migrate(OLD, domain).await, 409, "in progress");
    }
    for domain in ["git.new.test", "shop.new.test", "git.former.test", "shop.former.test"] {
        let route = json!({"type": "http", "domain": domain, "service": "blog-web", "drain_backends": true});
        assert_refused(
            &member.post("/apps/blog/routes", &route.to_string()).await,
            403,
            "cluster-admin",
        );
    }

    it.work_until_controller_is_deployed().await;
    it.start_worker().await;
    let DomainMigrationEvent { domain_migration: finished, error } = it.next_event().await;
    assert!(error.is_empty() && finished.finished_at.is_some(), "{error}");
    assert_eq!((&finished.id, finished.created_at), (&started.id, started.created_at));
    let new = finished.tls_cert.unwrap();
    let leaf = Leaf::from_pem(&new.cert).unwrap();
    assert_eq!(leaf.names, [NEW, "*.new.test"]);
    assert!(
        leaf.not_before.since_epoch().as_secs() < 1_561_939_200,
        "Safari needs a start before July 2019"
    );
    assert_eq!(member.get("/domain").await.json(), json!({"domain": NEW, "pin": new.pin}));
    assert!(!member.get("/events").await.body.contains("PRIVATE KEY"));
    for (app, name, value) in [
        ("router", "TLSCERT", new.cert.as_str()),
        ("router", "TLSKEY", new.key.expose()),
        ("router", "FORMER_DOMAIN_1", OLD),
        ("router", "FORMER_TLSCERT_1", it.certificate.chain_pem()),
        ("router", "FORMER_TLSKEY_1", it.certificate.key_pem()),
        ("controller", "DEFAULT_ROUTE_DOMAIN", NEW),
        ("controller", "CA_CERT", &new.ca_cert),
        ("controller", "FORMER_CA_CERT_1", &it.ca),
        ("dashboard", "DASHBOARD_URL", "https://dashboard.new.test:8443"),
        ("dashboard", "FORMER_DASHBOARD_URL_1", "https://dashboard.example.com:8443"),
    ] {
        assert_eq!(it.env(app).await[name], value, "{name}");
        assert_eq!(it.server.api().app_releases(app).await.unwrap().len(), 2, "{app}");
    }

    let after = it.routes().await;
    assert!(before.iter().all(|(site, route)| after[site] == *route));
    let added = after.keys().filter(|site| !before.contains_key(*site));
    let added: Vec<_> = added.map(|site| site.replace(".new.test", "")).collect();
    let want =
        ["blog/", "both/", "controller/", "dashboard/", "one/", "shop/", "shop/admin/", "www/"];
    assert_eq!(added, want);
    let [path, copy] = [OLD, NEW].map(|domain| &after[&format!("shop.{domain}/admin/")]);
    assert!(copy.sticky && copy.settings == path.settings && copy.parent_ref == path.parent_ref);
    assert_eq!(after["www.new.test/"].redirect_to.as_deref(), Some("shop.new.test"));
    assert_eq!(after["both.new.test/"].certificate, after["both.example.com/"].certificate);
    for (name, is_ordered) in [("one", true), ("dashboard", true), ("controller", false)] {
        let route = &after[&format!("{name}.new.test/")];
        assert_eq!((route.managed_certificate.is_some(), &route.certificate), (is_ordered, &None));
    }

    // The old domain gets its certificate back, and only the route that it lacks is added.
    assert_eq!(it.migrate(NEW, OLD).await.status, 200);
    it.next_event().await;
    assert_eq!(it.next_event().await.domain_migration.tls_cert, started.old_tls_cert);
    let router = it.env("router").await;
    assert_eq!((router.len(), router["FORMER_DOMAIN_1"].as_str()), (5, NEW));
    let mut routes = it.routes().await;
    assert!(routes.remove("example.com/").is_some());
    assert_eq!(routes, after);
    it.stop().await;
}

async fn refuses_bad_requests(it: &Fixture) {
    let long = format!("{}test", "abcdefghi.".repeat(19));
    for domain in [
        "",
        "*",
        "*.a.test",
        "https://a.test",
        "a.test:8443",
        "a.test/b",
        "a b.test",
        "a\0.test",
        "a..test",
        "a_b.test",
        "192.0.2.1",
        "1.2.3",
        "[::1]",
        "localhost",
        "a.discoverd",
        &long,
    ] {
        assert_refused(&it.migrate(OLD, domain).await, 400, "domain is invalid");
    }
    assert_refused(&it.migrate(OLD, "Example.com").await, 400, "is already");
    let wrong = it.migrate("x.test", NEW).await;
    assert_eq!(
        wrong.field("message"),
        r#"Can't migrate from "x.test" when currently using "example.com""#
    );
    let good = issue(&["*.new.test"]).1;
    for (certificate, text) in [
        (json!({}), "no certificate found"),
        (json!({"cert": good.chain_pem(), "key": it.certificate.key_pem()}), "does not belong"),
        (pair(&it.certificate), "not for *.new.test"),
        (
            json!({"cert": good.chain_pem(), "key": good.key_pem(), "ca_cert": "x"}),
            "tls_cert is invalid",
        ),
    ] {
        let request = json!({"old_domain": OLD, "domain": NEW, "tls_cert": certificate});
        assert_refused(&it.server.put("/domain", &request.to_string()).await, 400, text);
    }
    for domain in ["controller.new.test", "shop.new.test"] {
        let route = json!({"domain": domain, "service": "blog-web", "drain_backends": true});
        let id = it.add_route("blog", route).await;
        assert_refused(&it.migrate(OLD, NEW).await, 409, &format!("blog has the route {domain}"));
        assert_eq!(it.server.delete(&format!("/apps/blog/routes/http/{id}")).await.status, 200);
    }
}

#[tokio::test]
async fn a_failed_migration_is_replaced_or_resumed() {
    let mut it = Fixture::start().await;
    it.server.team_app("red", "shop").await;
    let member = it.server.user("dev", "admin", On::Team("red")).await;
    // An error that lasts stops it. It has changed nothing, so another one can replace it.
    assert_eq!(it.migrate(OLD, "typo.test").await.status, 200);
    it.next_event().await;
    let break_releases = "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no'; END $$; \
         CREATE TRIGGER refuse BEFORE INSERT ON releases FOR EACH ROW EXECUTE FUNCTION refuse(); \
         UPDATE worker_jobs SET failures = 6";
    it.server.sql(break_releases).await;
    let worker = it.start_worker().await;
    assert_ne!(it.next_event().await.error, "");
    worker.shutdown(DEADLINE).await;
    it.server.sql("DROP TRIGGER refuse ON releases").await;

    // It is below the old one, so its own routes must not be copied.
    let (domain, given) = ("in.example.com", issue(&["*.in.example.com"]).1);
    let request = json!({"old_domain": OLD, "domain": domain, "tls_cert": pair(&given)});
    let started = it.server.put("/domain", &request.to_string()).await.json();
    assert_eq!(started["tls_cert"]["pin"], given.pin().to_string());
    it.next_event().await;
    let release = it.work_until_controller_is_deployed().await;
    it.scheduler.set_behaviour(&release, JobBehaviour::Crash);
    it.start_worker().await;
    let failed = it.next_event().await;
    assert!(failed.error.starts_with("the deployment of controller failed"), "{failed:?}");
    assert_eq!(failed.domain_migration.finished_at, None);
    let status = it.server.api().domain().await.unwrap();
    assert_eq!((status.domain.as_str(), status.error), (OLD, Some(failed.error)));
    assert_eq!(
        member.get("/domain").await.field("error"),
        "only cluster admins can see the reason"
    );
    assert_refused(&it.migrate(OLD, NEW).await, 409, "must be completed first");

    assert_eq!(it.migrate(OLD, domain).await.json()["id"], started["id"]);
    it.next_event().await;
    assert!(it.next_event().await.domain_migration.finished_at.is_some());
    assert_eq!(it.env("router").await["TLSCERT"], given.chain_pem());
    assert_eq!(it.env("router").await["FORMER_TLSCERT_1"], it.certificate.chain_pem());
    assert_eq!(it.env("controller").await["CA_CERT"], given.chain_pem());
    assert_eq!(it.routes().await.len(), 6);
    it.stop().await;
}

#[tokio::test]
async fn new_routes_wait_for_the_wildcard_of_the_new_domain() {
    let mut it = Fixture::start().await;
    it.server.team_app("red", "shop").await;
    // The test stands in for the CA, with a certificate that an upload has stored.
    let wildcard = pair(&issue(&["*.new.test"]).1);
    let upload = json!({"domain": "upload.test", "service": "shop-other", "certificate": wildcard});
    it.add_route("shop", upload).await;
    it.server.sql("INSERT INTO dns_provider VALUES (true, 'cloudflare', '', 'token')").await;
    it.migrate(OLD, NEW).await.ok();
    it.next_event().await;
    it.start_worker().await;
    let requested = async {
        while it.server.api().wildcard().await.unwrap().certificates.is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(DEADLINE, requested).await.unwrap();
    assert!(!it.routes().await.contains_key("shop.new.test/"));

    let issued = "UPDATE managed_certificates SET shared_until = now() + interval '1 day', \
         certificate_id = (SELECT id FROM certificates) WHERE domain = '*.new.test'";
    it.server.sql(issued).await;
    assert_eq!(it.next_event().await.error, "");
    let routes = it.routes().await;
    let certificate = |site: &str| routes[site].certificate.as_ref().map(|it| it.cert.clone());
    assert_eq!(certificate("shop.new.test/"), certificate("upload.test/"));
    assert_eq!(certificate("controller.new.test/"), None, "clients pin the cluster's");
    it.stop().await;
}
