//! Drains, sinks and allowed networks, against fake hosts. No name is resolved and no receiver is contacted.

use std::sync::Arc;
use std::time::Duration;

use axum::routing::get;
use axum::{Json, Router};
use controller_api::{Sink, Timestamp};
use host_api::{DrainFormat, DrainSet};
use kit_http::ApiError;
use kit_tasks::Tasks;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::support::{DEADLINE, Server, serve};

/// A controller with the hosts `one` and `two`, the host `silent`, which does not respond, and `full`, which rejects them.
struct Cluster {
    server: Server,
    /// What `one` and `two` received last.
    sets: [watch::Receiver<DrainSet>; 2],
    tasks: Tasks,
}

fn host(name: &str, set: watch::Sender<DrainSet>) -> Router {
    let overlay = json!({"network": "10.57.0.0/16", "hosts": ["10.1.0.1"]});
    let network = json!({"subnet": "10.57.1.1/24", "overlay": overlay});
    let status = json!({"id": name, "pid": 1, "url": "", "version": "dev", "network": network});
    let (set, is_failing) = (Arc::new(set), name == "two");
    let current = set.clone();
    let list = async move || {
        let status = |drain: &host_api::Drain| {
            let error = is_failing.then_some("cannot connect");
            json!({"id": drain.id, "sent_lines": 5, "dropped_lines": 1, "failing": is_failing, "last_error": error})
        };
        let all: Vec<Value> = current.borrow().drains.iter().map(status).collect();
        Json(all)
    };
    let put = async move |Json(new): Json<DrainSet>| drop(set.send_replace(new));
    Router::new()
        .route("/host/status", get(async move || Json(status)))
        .route("/host/drains", get(list).put(put))
}

impl Cluster {
    async fn start() -> Self {
        let tasks = Tasks::root("cluster");
        let [(one, first), (two, second)] = [(); 2].map(|()| watch::channel(DrainSet::default()));
        let reject = async |_: axum::body::Bytes| ApiError::conflict("the disk is full");
        let full = Router::new().route("/host/drains", get(async || "[]").put(reject));
        let silent = Router::new().route("/ping", get(async || ()));
        let mut instances = Vec::new();
        for (name, router) in [
            ("one", host("one", one)),
            ("two", host("two", two)),
            ("silent", silent),
            ("full", full),
        ] {
            let addr = serve(&tasks, router).await.to_string();
            let id = discoverd_api::instance_id("http", &addr);
            instances.push(
                json!({"id": id, "addr": addr, "proto": "http", "meta": {"id": name}, "index": 1}),
            );
        }
        let discoverd = Router::new()
            .route("/services/flynn-host/instances", get(async move || Json(instances)));
        let servers = discoverd_api::Servers::parse(&serve(&tasks, discoverd).await.to_string());
        let discoverd = discoverd_api::Client::new(&servers).ok();
        let server = Server::start_with(|config| config.discoverd = discoverd).await;
        Self { server, sets: [first, second], tasks }
    }

    /// Waits until both hosts have such a set, and returns it.
    async fn set(&self, is_expected: impl Fn(&DrainSet) -> bool) -> DrainSet {
        let mut found = DrainSet::default();
        for mut set in self.sets.clone() {
            let waited = tokio::time::timeout(DEADLINE, set.wait_for(&is_expected)).await;
            found = waited.expect("the host gets the set").unwrap().clone();
        }
        found
    }

    /// Sends a request that must be refused with this text, and without its secret.
    async fn refused(&self, path: &str, body: &Value, text: &str) {
        let response = self.server.post(path, &body.to_string()).await;
        let is_refused = [400, 409].contains(&response.status) && response.body.contains(text);
        assert!(is_refused && !response.body.contains("SECRET"), "{body}: {response:?}");
    }

    async fn stop(self) {
        self.server.stop().await;
        self.tasks.shutdown(DEADLINE).await;
    }
}

#[tokio::test]
async fn drains_reach_every_host_and_report_their_status() {
    let cluster = Cluster::start().await;
    let (server, path) = (&cluster.server, "/apps/shop/drains");
    let app = server.post("/apps", r#"{"name": "shop"}"#).await.field("id");
    server.post("/apps", r#"{"name": "other"}"#).await.field("id");
    let now = kit_clock::Wall::from_epoch(std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap());
    let ca = kit_tls::Authority::generate("test", kit_tls::Validity::starting(now, DEADLINE));
    let ca = ca.unwrap();
    let url = "https://u:SECRET@198.51.100.7/SECRET?key=SECRET";
    let new =
        json!({"url": url, "format": "loki", "headers": {"key": "SECRET"}, "ca": ca.cert_pem()});
    let created = server.post(path, &new.to_string()).await;
    let id = created.field("id");
    assert_eq!(created.field("url"), "https://***@198.51.100.7/***");

    let set = cluster.set(|set| set.drains.len() == 1).await;
    let drain = &set.drains[0];
    assert_eq!((drain.url.as_str(), drain.format), (url, DrainFormat::Loki));
    assert_eq!(drain.ca.as_deref(), Some(ca.cert_pem()));
    assert_eq!((&drain.token, drain.headers["key"].as_str()), (&format!("d.{id}"), "SECRET"));
    assert_eq!(drain.app.as_ref().unwrap().as_str(), app);
    assert_ne!(drain.created_at, Timestamp::default());
    assert_eq!(Vec::from_iter(set.app_names.values()), ["shop"]);

    let api = server.api();
    let listed = tokio::time::timeout(DEADLINE, async {
        loop {
            let listed = api.drains(Some("shop")).await.unwrap().remove(0);
            if listed.warnings.iter().any(|warning| warning.contains("the disk is full")) {
                break listed;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    let listed = listed.await.expect("the rejection is reported");
    let status = &listed.status;
    assert_eq!((status.sent_lines, status.dropped_lines, status.failing), (10, 2, true));
    assert_eq!(status.last_error.as_deref(), Some("cannot connect"));
    assert!(listed.warnings[1].starts_with("host silent is not responding"), "{listed:?}");
    for path in [path, "/audit"] {
        let body = server.get(path).await.body;
        assert!(body.contains(&id) && !body.contains("SECRET"), "{body}");
    }
    assert!(api.drains(None).await.unwrap().is_empty());
    let [found] = &api.all_drains().await.unwrap()[..] else { panic!("expected one drain") };
    assert_eq!((&found.app, found.status.failing), (&listed.app, true));
    assert!(api.drains(Some("other")).await.unwrap().is_empty());
    assert_eq!(server.delete(&format!("/apps/other/drains/{id}")).await.status, 404);
    assert_eq!(server.delete(&format!("/drains/{id}")).await.status, 404);

    let (web, syslog) = ("https://198.51.100.7", "syslog://198.51.100.7");
    for (body, text) in [
        (new, "already sends there"),
        (json!({}), "expected SCHEME://"),
        (json!({"url": "ftp://198.51.100.7/SECRET"}), "must have the scheme"),
        (json!({"url": "syslog://SECRET@198.51.100.7"}), "cannot have credentials"),
        (json!({"url": syslog, "format": "loki"}), "needs a URL with scheme https"),
        (json!({"url": web, "format": "syslog"}), "needs a URL with scheme syslog"),
        (json!({"url": web, "format": "xml"}), "format must be one of syslog"),
        (json!({"url": web, "header": "SECRET"}), "unknown field"),
        (json!({"url": syslog, "headers": {"a": "SECRET"}}), "need a URL"),
        (json!({"url": web, "headers": {"Host": "SECRET"}}), "host cannot be set"),
        (json!({"url": url, "headers": {"Authorization": "SECRET"}}), "has credentials"),
        (json!({"url": web, "ca": "SECRET"}), "no certificate found"),
        (json!({"url": web, "ca": ca.key_pem()}), "private key"),
        (json!({"url": syslog, "ca": ca.cert_pem()}), "needs a URL"),
        (json!({"url": web, "ca": "x".repeat(20_000)}), "limited to"),
    ] {
        cluster.refused(path, &body, text).await;
    }

    // Concurrent requests do not pass the limit.
    let bodies = (1..=8).map(|port| json!({"url": format!("{syslog}:{port}")}).to_string());
    let requests = bodies.map(|body| async move { server.post(path, &body).await.status });
    let statuses = futures_util::future::join_all(requests).await;
    assert_eq!(statuses.iter().filter(|status| **status == 200).count(), 4, "{statuses:?}");
    api.delete_drain(Some("shop"), &id).await.unwrap();
    let is_syslog = |drain: &host_api::Drain| drain.format == DrainFormat::Syslog;
    cluster.set(|set| set.drains.len() == 4 && set.drains.iter().all(is_syslog)).await;

    // No request about drains follows, so this is also how a new host gets them.
    assert_eq!(server.delete("/apps/shop").await.status, 200);
    cluster.set(|set| *set == DrainSet::default()).await;
    let client = server.database.pool().client().await.unwrap();
    assert!(client.query("SELECT 1 FROM drains", &[]).await.unwrap().is_empty());
    drop(client);
    cluster.stop().await;
}

#[tokio::test]
async fn allowed_networks_open_nothing_of_the_cluster_and_sinks_keep_their_api() {
    let cluster = Cluster::start().await;
    let (server, api) = (&cluster.server, cluster.server.api());
    server.sql(r#"
        INSERT INTO apps (name, meta) VALUES ('router', '{"flynn-system-app": "true"}');
        INSERT INTO releases (app_id, env, number)
            SELECT id, '{"DEFAULT_HTTP_PORT": "80", "ADDITIONAL_HTTPS_PORTS": "8443, 9443"}', 1 FROM apps;
        UPDATE apps SET release_id = (SELECT id FROM releases);
        INSERT INTO routes (type, service, port) VALUES ('tcp', 'logs', 3001);"#).await;
    let private = json!({"url": "http://10.2.0.1"});
    cluster.refused("/drains", &private, "flynn cluster egress allow").await;
    for (network, text) in [
        ("0.0.0.0/0", "must be a part of"),
        ("127.0.0.1", "must be a part of"),
        ("169.254.0.0/16", "must be a part of"),
        ("10.1.2.3/8", "use 10.0.0.0/8"),
        ("intranet", "expected an IP address"),
    ] {
        cluster.refused("/egress/networks", &json!({"network": network}), text).await;
    }
    for network in ["10.0.0.0/8", "10.0.0.0/8", "FD12::1"] {
        api.allow_egress_network(network).await.unwrap();
    }
    let listed = server.get("/egress/networks").await.json();
    assert_eq!(listed, json!([{"network": "10.0.0.0/8"}, {"network": "fd12::1/128"}]));
    for (url, text) in [
        ("http://10.1.0.1:22", "inside the cluster"),
        ("http://10.1.0.1:3002", "inside the cluster"),
        ("http://10.1.0.1:1113", "reserved for the platform"),
        ("http://10.57.9.9", "inside the cluster"),
        ("http://controller.discoverd", "inside the cluster"),
        ("http://localhost", "loopback"),
        ("http://[::ffff:169.254.7.7]", "link-local"),
        ("http://0x7f.1", "four decimal numbers"),
    ] {
        cluster.refused("/drains", &json!({"url": url}), text).await;
    }
    for (url, format) in [
        ("http://10.2.0.1/loki/api/v1/push", "loki"),
        ("http://10.1.0.1", "logplex"),
        ("syslog://10.1.0.1:3001", "syslog"),
    ] {
        let created = server.post("/drains", &json!({"url": url}).to_string()).await;
        assert_eq!(created.field("format"), format);
    }
    let set = cluster.set(|set| set.drains.len() == 3).await;
    assert_eq!(Vec::from_iter(set.egress.router_ports), [80, 3001, 8443, 9443]);
    assert_eq!(Vec::from_iter(set.app_names.values()), ["router"]);
    api.remove_egress_network("10.0.0.0/8").await.unwrap();
    assert!(api.remove_egress_network("10.0.0.0/8").await.is_err());
    cluster.set(|set| set.egress.allowed.len() == 1).await;

    let url = "syslog+tls://198.51.100.7:514/";
    let config = json!({"url": url, "template": "SECRET {{.ID}}", "insecure": true});
    let sink = |config: Value| json!({"kind": "syslog", "config": config});
    for (body, text) in [
        (json!({"kind": "logaggregator"}), "one of these values [syslog]"),
        (json!({"kind": "syslog"}), "config must be an object"),
        (sink(json!({"url": "https://198.51.100.7"})), "must have the scheme syslog"),
        (sink(json!({"url": "syslog://localhost"})), "loopback"),
        (sink(json!({"url": url, "template": "SECRET {{.Config}}"})), "invalid prefix template"),
    ] {
        cluster.refused("/sinks", &body, text).await;
    }
    let created = server.post("/sinks", &sink(config.clone()).to_string()).await;
    assert_eq!(created.json()["config"], config);
    let first: Sink = serde_json::from_value(created.json()).unwrap();
    assert_eq!(server.get(&format!("/sinks/{}", first.id)).await.body, created.body);
    assert_eq!(api.sinks().await.unwrap(), std::slice::from_ref(&first));
    assert_eq!(api.drains(None).await.unwrap().len(), 4);
    let sent = cluster.set(|set| set.drains.len() == 4).await.drains.remove(3);
    assert!(sent.insecure && sent.app.is_none() && !sent.created_at.is_zero());
    assert_eq!(sent.sink.unwrap().template, "SECRET {{.ID}}");

    let mut stream = server.http.events("/sinks?since=2020-01-01T00:00:00Z", None).await.unwrap();
    let mut next = async || stream.next_json::<Sink>().await.unwrap().unwrap();
    assert_eq!([next().await, next().await], [first.clone(), Sink::default()]);
    let second = Sink { id: String::new(), config: Some(json!({"url": url})), ..first.clone() };
    let second = api.create_sink(&second).await.unwrap();
    assert_eq!(next().await, second);
    assert_eq!(api.delete_sink(&first.id).await.unwrap(), first);
    assert_eq!(next().await, Sink { config: None, ..first });
    for request in ["/audit", "/events"] {
        let request = crate::support::accepting(request, "application/json");
        let body = crate::support::send(&server.http, request).await.body;
        assert!(body.contains(&second.id) && !body.contains("SECRET"), "{body}");
    }
    drop(stream);
    cluster.stop().await;
}

#[tokio::test]
async fn one_team_cannot_take_all_drains() {
    let cluster = Cluster::start().await;
    let (server, new) = (&cluster.server, json!({"url": "https://198.51.100.7/"}));
    let first = server.team_app("red", "first").await;
    server.team_app("red", "second").await;
    server.team_app("blue", "other").await;
    let created = server.post("/apps/first/drains", &new.to_string()).await;
    assert_eq!(created.status, 200, "{created:?}");
    let copies = format!(
        "INSERT INTO drains (app_id, format, url) SELECT app_id, format, url \
         FROM drains, generate_series(2, 500) WHERE app_id = '{first}'"
    );
    server.sql(&copies).await;
    cluster.refused("/apps/second/drains", &new, "the team red has the maximum of 500").await;
    for path in ["/apps/other/drains", "/drains"] {
        assert_eq!(server.post(path, &new.to_string()).await.status, 200, "{path}");
    }
    cluster.stop().await;
}
