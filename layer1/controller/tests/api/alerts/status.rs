//! The platform's status as a router forwards it to the worker, and the protection of its route.

use controller::worker;
use kit_http::{Client, Request};
use kit_tasks::Tasks;
use serde_json::json;

use super::sources::{Fake, failing_status};
use super::until;
use crate::support::{DEADLINE, Server, send, with_header};

const SERVICES: &str = "blobstore controller controller-scheduler controller-worker discoverd flannel \
    gitreceive logaggregator router-api";

#[tokio::test]
async fn the_status_page_is_cached_and_needs_no_database() {
    let domain = Some("c.test".to_owned());
    let server = Server::start_with(|config| config.default_route_domain = domain).await;
    let tasks = Tasks::root("status");
    let (fake, sick) = (Fake::start(&tasks).await, Fake::start(&tasks).await);
    fake.set(kit_http::STATUS_PATH, json!({"data": {"status": "healthy", "detail": "shopapp"}}));
    sick.set(kit_http::STATUS_PATH, json!(null));
    for service in SERVICES.split(' ') {
        fake.set(
            &format!("/services/{service}/instances"),
            json!([sick.instance(), fake.instance()]),
        );
    }
    // A database server's API is one port above the database.
    let primary =
        |api: &Fake| json!({"addr": format!("127.0.0.1:{}", api.addr.port() - 1), "proto": "tcp"});
    fake.set("/services/postgres/leader", primary(&fake));
    let config = crate::platform::config(&server);
    let (database, discoverd) = (config.database.database("missing"), fake.discoverd());
    let running =
        worker::start(worker::Config { database, discoverd, ..config }, &tasks).await.unwrap();
    let http = Client::new(&format!("http://{}", running.addr())).unwrap();
    let outside = async |path: &str| {
        send(&http, with_header(Request::get(path), "x-forwarded-for", "192.0.2.1")).await
    };

    until("it is healthy", async || outside("/").await.status == 200).await;
    let (start, page) = (std::time::Instant::now(), outside(kit_http::STATUS_PATH).await);
    let data = &page.json()["data"];
    assert_eq!(data["detail"].as_object().unwrap().len(), 12);
    assert_eq!(data["detail"]["dashboard"], json!({"status": "unhealthy"}));
    assert_eq!(data["detail"]["registry"], json!({"status": "unhealthy"}));
    assert!(!page.body.contains("shopapp") && !page.body.contains("version"), "{page:?}");
    fake.requests.lock().clear();
    for _ in 0..50 {
        outside("/").await;
    }
    let checks = fake.requests.lock().iter().filter(|path| path.ends_with("/leader")).count();
    assert!(checks as u64 <= start.elapsed().as_secs() / 5 + 2, "{checks} checks");
    let own = send(&http, Request::get(kit_http::STATUS_PATH)).await;
    assert!(own.status == 500 && own.body.contains("database"), "{own:?}");

    // One failing instance counts although the others are healthy.
    let failing = Fake::start(&tasks).await;
    failing.set(kit_http::STATUS_PATH, failing_status());
    let routers = [&fake, &fake, &fake, &failing].map(Fake::instance);
    fake.set("/services/router-api/instances", json!(routers));
    fake.set("/services/postgres/leader", primary(&sick));
    let is_unhealthy = async || {
        let page = outside("/").await;
        let is_named = |name| page.json()["data"]["detail"][name]["status"] == "unhealthy";
        assert!(!page.body.contains("too large"), "{page:?}");
        page.status == 500 && is_named("postgres") && is_named("router")
    };
    until("it is unhealthy", is_unhealthy).await;

    // The domain is protected only while it points to the worker.
    let system = r#"{"name":"controller","meta":{"flynn-system-app":"true"}}"#;
    assert_eq!(server.post("/apps", system).await.status, 200);
    for (service, status) in [("mine-web", 200), ("controller-worker", 400)] {
        let routes = "/apps/controller/routes";
        let route = |path| json!({"type": "http", "domain": "status.c.test", "path": path, "service": service});
        let id = server.post(routes, &route("/").to_string()).await.field("id");
        let below = server.post(routes, &route("/below/").to_string()).await;
        assert_eq!(below.status, status, "{below:?}");
        if status == 200 {
            server.delete(&format!("{routes}/http/{}", below.field("id"))).await;
        }
        assert_eq!(server.delete(&format!("{routes}/http/{id}")).await.status, status);
    }
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}
