//! `info`, `reset` and `tunnel` of an app's database, against a fake provider, discoverd and database servers.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use appliance_api::provider::Provisioned;
use appliance_api::transfer::{Event, encode};
use axum::extract::Query;
use axum::routing::{get, post};
use axum::{Json, Router};
use controller_api::tunnel::MAX_CONNECTIONS;
use kit_http::{ApiError, ErrorCode, Upgraded};
use kit_ids::ResourceId;
use kit_tasks::Tasks;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::engines::add_provider;
use crate::platform::id_of;
use crate::support::{DEADLINE, Server, serve};

const URL: &str = "fake://user:secret@host/db";

/// The apps `shop` and `other`, and a provider whose servers are the service `db`.
struct Fixture {
    server: Server,
    tasks: Tasks,
    primary: Arc<Mutex<SocketAddr>>,
    /// How often the state of the servers was requested.
    queries: Arc<AtomicUsize>,
    /// The ids of the resources that the provider has reset.
    resets: Arc<Mutex<Vec<String>>>,
}

impl Fixture {
    async fn start() -> Self {
        let (tasks, resets) = (Tasks::root("test"), Arc::<Mutex<Vec<String>>>::default());
        let primary = Arc::new(Mutex::new(start_database(&tasks, b'1').await));
        let instance = {
            let primary = primary.clone();
            move || {
                let addr = primary.lock().unwrap().to_string();
                json!({
                    "id": discoverd_api::instance_id("tcp", &addr), "addr": addr, "proto": "tcp", "index": 1,
                    "meta": {"FAKE_ID": "one", "FLYNN_JOB_ID": "host1-x"},
                })
            }
        };
        let (chosen, other, registered) = (instance.clone(), instance.clone(), instance);
        let queries = Arc::<AtomicUsize>::default();
        let counter = queries.clone();
        let state = move || {
            counter.fetch_add(1, Ordering::SeqCst);
            json!({"generation": 1, "init_wal": "0/00000000", "primary": chosen()})
        };
        let discoverd = Router::new()
            .route(
                "/services/db/meta",
                get(async move || Json(json!({"data": state(), "index": 1}))),
            )
            .route("/services/db/instances", get(async move || Json(json!([registered()]))))
            .route("/services/web/instances", get(async move || Json(json!([other()]))));
        let servers = discoverd_api::Servers::parse(&serve(&tasks, discoverd).await.to_string());
        let discoverd = discoverd_api::Client::new(&servers).ok();
        let server = Server::start_with(|config| config.discoverd = discoverd).await;

        let seen = resets.clone();
        let reset = async move |Query(target): Query<Provisioned>| {
            seen.lock().unwrap().push(target.id);
            encode(&Ok(Event::Done { warnings: Vec::new() }))
        };
        let usage = async |Query(target): Query<Provisioned>| match target.id.as_str() {
            "down" => Err(ApiError::service_unavailable("Fake is unavailable")),
            _ => Ok(r#"{"bytes":7,"engine":"Fake","connections":{"open":2,"limit":9}}"#),
        };
        let description = r#"{"engine":"Fake","password_variable":"PASSWORD"}"#;
        let provider = Router::new()
            .route("/db/description", get(async move || description))
            .route("/db/usage", get(usage))
            .route(
                "/db/removed",
                get(async || ApiError::service_unavailable("Fake is unavailable")),
            )
            .route("/db/reset", post(reset));
        let url = format!("http://{}", serve(&tasks, provider).await);
        add_provider(&server, "fake", &format!("{url}/db"), &[]).await;
        add_provider(&server, "old", &url, &[]).await;
        for name in ["shop", "other"] {
            assert_eq!(server.post("/apps", &json!({"name": name}).to_string()).await.status, 200);
        }
        Self { server, tasks, primary, queries, resets }
    }

    /// Stores a resource of `shop`.
    async fn add(&self, provider: &str, external_id: &str, service: &str) -> ResourceId {
        let id = ResourceId::random();
        let env = json!({"FLYNN_FAKE": service, "PASSWORD": "secret", "FAKE_URL": URL});
        let body = json!({"external_id": external_id, "env": env, "apps": ["shop"]});
        let path = format!("/providers/{provider}/resources/{id}");
        assert_eq!(self.server.put(&path, &body.to_string()).await.status, 200);
        id
    }

    async fn set_env(&self, app: &str, env: Value) {
        let id = self.server.get(&format!("/apps/{app}")).await.field("id");
        let body = json!({"app_id": id, "env": env}).to_string();
        let release = self.server.post("/releases", &body).await.field("id");
        let set = self.server.put(&format!("/apps/{app}/release"), &id_of(&release)).await;
        assert_eq!(set.status, 200);
    }

    async fn stop(self) {
        self.tasks.shutdown(DEADLINE).await;
        self.server.stop().await;
    }
}

/// A server that sends its name first, as MySQL does, and returns its input only after the end of it.
async fn start_database(tasks: &Tasks, name: u8) -> SocketAddr {
    let (listener, sessions) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), tasks.clone());
    let address = listener.local_addr().unwrap();
    tasks.spawn_until_stop("database", async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            sessions.spawn_until_stop("session", async move {
                let mut input = Vec::new();
                if stream.write_u8(name).await.is_ok()
                    && stream.read_to_end(&mut input).await.is_ok()
                {
                    drop(stream.write_all(&input).await);
                }
            });
        }
    });
    address
}

async fn read_all(mut connection: Upgraded) -> Vec<u8> {
    let mut bytes = Vec::new();
    timeout(DEADLINE, connection.read_to_end(&mut bytes)).await.unwrap().unwrap();
    bytes
}

#[tokio::test]
async fn info_names_variables_and_other_apps_even_while_the_database_is_down() {
    let fixture = Fixture::start().await;
    let (api, id) = (fixture.server.api(), fixture.add("fake", "up", "db").await);
    let env = json!({"CACHE_URL": format!("{URL}?pool=5"), "PASSWORD": "secret", "SITE_URL": "https://x"});
    fixture.set_env("shop", env).await;
    let info = api.resource_info("shop", &id).await.unwrap();
    assert_eq!((info.usage.bytes, info.usage.connections.unwrap().limit), (7, Some(9)));
    assert_eq!((info.variables, info.shared_with), (vec!["CACHE_URL".to_owned()], Vec::new()));
    assert_eq!(
        (info.servers[0].host.as_str(), info.servers[0].role.as_str()),
        ("host1", "primary")
    );

    fixture.set_env("other", json!({"REPORTS": URL})).await;
    let response = fixture.server.get(&format!("/apps/shop/resources/{id}/info")).await;
    assert_eq!(response.json()["shared_with"], json!(["other"]));
    assert!(!response.body.contains("secret"), "{response:?}");
    assert_eq!(api.resource_info("other", &id).await.unwrap_err().missing_kind(), Some("resource"));

    let down = api.resource_info("shop", &fixture.add("fake", "down", "gone").await).await.unwrap();
    assert_eq!(down.usage.problem.as_deref(), Some("Fake is unavailable"));
    let unlisted = fixture.server.get("/providers/fake/removed-resources").await;
    assert!(unlisted.body.contains("Fake is unavailable"), "{unlisted:?}");
    fixture.stop().await;
}

#[tokio::test]
async fn only_an_own_database_that_the_platform_does_not_use_is_reset() {
    let fixture = Fixture::start().await;
    let (api, id) = (fixture.server.api(), fixture.add("fake", "own", "db").await);
    api.reset_resource("shop", &id).await.unwrap().finish(|_| {}).await.unwrap();
    assert!(api.reset_resource("other", &id).await.unwrap_err().is_not_found());
    let old = fixture.add("old", "plain", "db").await;
    let refusal = api.reset_resource("shop", &old).await.unwrap_err().to_string();
    assert!(refusal.ends_with("provider old does not support resets"), "{refusal}");

    fixture.server.put(&format!("/providers/fake/resources/{id}/apps/other"), "").await;
    assert_eq!(api.resource_info("shop", &id).await.unwrap().shared_with, ["other"]);
    fixture.server.post("/apps/other/meta", r#"{"meta":{"flynn-system-app":"true"}}"#).await;
    let refusal = api.reset_resource("shop", &id).await.unwrap_err().to_string();
    assert!(refusal.contains("other uses it and is part of the platform"), "{refusal}");
    assert_eq!(*fixture.resets.lock().unwrap(), ["own"]);
    fixture.stop().await;
}

#[tokio::test]
async fn a_tunnel_reaches_only_the_current_primary_of_an_own_database() {
    let fixture = Fixture::start().await;
    let (api, id) = (fixture.server.api(), fixture.add("fake", "own", "db").await);
    assert!(api.connect_to_resource("other", &id).await.unwrap_err().is_not_found());
    let not_a_database = fixture.add("fake", "web", "web").await;
    let refusal = api.connect_to_resource("shop", &not_a_database).await.unwrap_err();
    assert_eq!(refusal.missing_kind(), Some("database"));
    let plain = fixture.server.post(&format!("/apps/shop/resources/{id}/tunnel"), "").await;
    assert_eq!(plain.status, 400);

    let mut half_closed = api.connect_to_resource("shop", &id).await.unwrap();
    let request: Vec<u8> = (0..=255).cycle().take(3 << 20).collect();
    half_closed.write_all(&request).await.unwrap();
    half_closed.shutdown().await.unwrap();
    assert!(read_all(half_closed).await == [b"1", &request[..]].concat());

    let mut open = Vec::new();
    let fill = async {
        while open.len() < MAX_CONNECTIONS {
            // The connection above may still be counted.
            open.extend(api.connect_to_resource("shop", &id).await.ok());
        }
    };
    timeout(DEADLINE, fill).await.unwrap();
    let refusal = api.connect_to_resource("shop", &id).await.unwrap_err();
    assert_eq!(refusal.api_code(), Some(ErrorCode::RateLimited));

    let successor = start_database(&fixture.tasks, b'2').await;
    fixture.queries.store(0, Ordering::SeqCst);
    *fixture.primary.lock().unwrap() = successor;
    for connection in open {
        assert_eq!(read_all(connection).await, b"1");
    }
    assert!(fixture.queries.load(Ordering::SeqCst) < MAX_CONNECTIONS, "each connection polls");
    let mut next = api.connect_to_resource("shop", &id).await.unwrap();
    assert_eq!(next.read_u8().await.unwrap(), b'2');
    fixture.stop().await;
}
