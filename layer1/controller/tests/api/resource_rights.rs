//! Who may read, change, share and restore a resource, against a fake provider, backup service and database server.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use appliance_api::transfer::{Event, encode};
use axum::extract::{Path, Query};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::Method;
use kit_ids::ResourceId;
use kit_tasks::Tasks;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::timeout;

use crate::engines::add_provider;
use crate::support::{Answer, DEADLINE, Server, database_at_v3, serve};
use crate::users::{On, User};

const RESOURCES: &str = "/providers/postgres/resources";
const REMOVED: &str = "/providers/postgres/removed-resources";

type Shared<T> = Arc<Mutex<Vec<T>>>;

/// The apps `shop` and `docs` of team `red`, and `bank` of team `blue`, with an admin of each team.
struct Fixture {
    server: Server,
    tasks: Tasks,
    red: User,
    blue: User,
    /// The requests that the backup service has received.
    restores: Shared<Value>,
    /// Accepts connections, and never responds.
    _primary: TcpListener,
}

impl Fixture {
    async fn start() -> Self {
        let (tasks, restores) = (Tasks::root("test"), Shared::default());
        let primary = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let instance = |addr: String| json!({"id": discoverd_api::instance_id("tcp", &addr), "addr": addr, "proto": "tcp", "index": 1});
        let database = instance(primary.local_addr().unwrap().to_string());
        let backups = instance(start_backup_service(&tasks, restores.clone()).await);
        let state = json!({"data": {"generation": 1, "init_wal": "0/00000000", "primary": database}, "index": 1});
        let discoverd = Router::new()
            .route("/services/postgres/meta", get(async move || Json(state)))
            .route("/services/postgres/instances", get(async move || Json(json!([database]))))
            .route("/services/postgres-backup/instances", get(async move || Json(json!([backups]))))
            .route("/services/flynn-host/instances", get(async || "[]"));
        let servers = discoverd_api::Servers::parse(&serve(&tasks, discoverd).await.to_string());
        let discoverd = discoverd_api::Client::new(&servers).ok();
        let server = Server::start_with(|config| config.discoverd = discoverd).await;
        let url = format!("http://{}/db", serve(&tasks, provider()).await);
        add_provider(&server, "postgres", &url, &[]).await;
        for (team, app) in [("red", "shop"), ("red", "docs"), ("blue", "bank")] {
            server.team_app(team, app).await;
        }
        let red = server.user("red", "admin", On::Team("red")).await;
        let blue = server.user("blue", "admin", On::Team("blue")).await;
        Self { server, tasks, red, blue, restores, _primary: primary }
    }

    async fn stop(self) {
        self.tasks.shutdown(DEADLINE).await;
        self.server.stop().await;
    }
}

/// Names its databases `db1`, `db2` and so on, and keeps removed ones.
fn provider() -> Router {
    let (count, removed) = (Arc::new(AtomicU32::new(1)), Shared::<String>::default());
    let resource = |id: &str| {
        let name = id.split_once(':').unwrap().1;
        Json(
            json!({"id": id, "env": {"FLYNN_POSTGRES": "postgres", "PGDATABASE": name, "PGPASSWORD": "secret"}}),
        )
    };
    let (restorable, listed) = (removed.clone(), removed.clone());
    let create = async move |Json(config): Json<Value>| match config["restore"].as_str() {
        Some(id) => {
            restorable.lock().unwrap().retain(|other| other != id);
            resource(id)
        }
        None => resource(&format!("/databases/user:db{}", count.fetch_add(1, Ordering::Relaxed))),
    };
    type Target = Query<BTreeMap<String, String>>;
    let remove =
        async move |Query(query): Target| removed.lock().unwrap().push(query["id"].clone());
    let list = async move || {
        Json(Vec::from_iter(listed.lock().unwrap().iter().map(|id| json!({"id": id}))))
    };
    let done = async || encode(&Ok(Event::Done { warnings: Vec::new() }));
    let description = r#"{"engine":"Fake","password_variable":"PGPASSWORD","dumps":true}"#;
    Router::new()
        .route("/db", post(create).delete(remove))
        .route("/db/removed", get(list))
        .route("/db/description", get(async move || description))
        .route("/db/usage", get(async || r#"{"bytes":7}"#))
        .route("/db/credentials", post(async move |Query(query): Target| resource(&query["id"])))
        .route("/db/dump", get(done).put(done))
        .route("/db/copy", post(done))
        .route("/db/reset", post(done))
}

/// The controller connects to port 80, so each test takes another loopback address.
async fn start_backup_service(tasks: &Tasks, restores: Shared<Value>) -> String {
    let status = |id: &Value| Json(json!({"id": id, "is_finished": true, "error": null}));
    let begin = async move |Query(query): Query<BTreeMap<String, String>>,
                            Json(mut request): Json<Value>| {
        request["server"] = json!(query.get("server"));
        restores.lock().unwrap().push(request.clone());
        status(&request["into"]["PGDATABASE"])
    };
    let drill = json!({"at": "2026-01-01T00:00:00Z", "seconds": 1, "databases": 2, "error": "database db9"});
    let servers = json!([{"name": "postgres-of-another-team"}]);
    let backups =
        json!({"wal_bytes": 5, "drill": drill, "problems": ["s3://bucket"], "servers": servers});
    let router = Router::new()
        .route("/backups", get(async move || Json(backups)))
        .route("/restores", post(begin))
        .route("/restores/{id}", get(async move |Path(id): Path<String>| status(&id.into())));
    let ip = Ipv4Addr::new(127, rand::random_range(1..255), rand::random(), rand::random());
    let listener = TcpListener::bind((ip, 80)).await.unwrap();
    kit_http::serve(tasks, listener, kit_http::finish(router)).unwrap().addr().to_string()
}

/// Returns the path of a new resource, and its ID.
async fn provision(user: &User, app: &str) -> (String, String) {
    let id = user.post(RESOURCES, &json!({"apps": [app]}).to_string()).await.field("id");
    (format!("{RESOURCES}/{id}"), id)
}

async fn restore(user: &User, app: &str, id: &str) -> Answer {
    user.post(RESOURCES, &json!({"apps": [app], "config": {"restore": id}}).to_string()).await
}

#[tokio::test]
async fn attached_apps_read_a_resource_and_its_owner_manages_it() {
    let fixture = Fixture::start().await;
    let Fixture { server, red, blue, .. } = &fixture;
    let ((path, id), (bank_path, bank_id)) =
        (provision(red, "shop").await, provision(blue, "bank").await);
    let (viewer, guest) = (
        server.user("viewer", "viewer", On::App("shop")).await,
        server.user("guest", "admin", On::App("docs")).await,
    );
    assert_eq!(guest.put(&format!("{path}/apps/docs"), "").await.status, 404);
    assert_eq!(red.put(&format!("{path}/apps/docs"), "").await.status, 200);
    let (missing, copy) = (ResourceId::random().to_string(), json!({"from": id}).to_string());
    for (method, suffix, body, for_viewer, for_guest) in [
        (Method::GET, "", "", 200, 200),
        (Method::GET, "/usage", "", 200, 200),
        (Method::GET, "/dump", "", 403, 200),
        (Method::PUT, "/dump", "data", 403, 403),
        (Method::POST, "/copy", copy.as_str(), 403, 403),
        (Method::POST, "/credentials", "{}", 403, 403),
        (Method::DELETE, "", "", 403, 403),
        (Method::PUT, "/apps/bank", "", 404, 404),
        (Method::DELETE, "/apps/bank", "", 404, 404),
    ] {
        let send = async |user: &User, id: &str| {
            user.send(method.clone(), &format!("{RESOURCES}/{id}{suffix}"), body).await
        };
        let statuses = (send(&viewer, &id).await.status, send(&guest, &id).await.status);
        assert_eq!(statuses, (for_viewer, for_guest), "{method} {suffix}");
        let hidden = send(blue, &id).await;
        assert_eq!((hidden.status, hidden.line()), (404, send(blue, &missing).await.line()));
    }
    assert_eq!(guest.post(&format!("/apps/docs/resources/{id}/reset"), "").await.status, 403);
    assert_eq!(red.post(&format!("/apps/docs/resources/{id}/reset"), "").await.status, 200);
    let stolen = blue.post(&format!("{bank_path}/copy"), &copy).await;
    assert!(stolen.status == 400 && stolen.body.contains("is not a resource"), "{stolen:?}");

    let shop = server.get("/apps/shop").await.field("id");
    for list in ["/resources", RESOURCES, "/apps/shop/resources"] {
        let listed = viewer.get(list).await.json();
        assert_eq!(listed.as_array().unwrap().len(), 1, "{list}: {listed}");
        assert_eq!(
            (&listed[0]["apps"], &listed[0]["env"]["PGPASSWORD"]),
            (&json!([shop]), &json!(""))
        );
    }
    assert_eq!(guest.get(&path).await.json()["env"]["PGPASSWORD"], "secret");
    let info = format!("/apps/shop/resources/{id}/info");
    assert_eq!(viewer.get(&info).await.json()["shared_with"], json!([]));
    assert_eq!(red.get(&info).await.json()["shared_with"], json!(["docs"]));
    let audit = server.get("/audit?app=shop").await.body;
    assert!(audit.contains(&format!("GET {path}/dump")) && !audit.contains("secret"), "{audit}");

    let moved = server.put("/apps/docs/team", r#"{"team":"blue"}"#).await;
    assert!(moved.body.contains(&format!("shares the resource {id} with app shop")), "{moved:?}");
    server.grant(&red.email, "admin", On::Team("blue")).await;
    assert_eq!(red.put(&format!("{RESOURCES}/{bank_id}/apps/shop"), "").await.status, 403);

    // The remaining app becomes the owner, and stays it without being attached.
    assert_eq!(red.delete(&format!("{path}/apps/shop")).await.status, 200);
    assert_eq!(viewer.get(&path).await.status, 404);
    assert_eq!(guest.delete(&format!("{path}/apps/docs")).await.status, 200);
    assert_eq!(
        guest.post(&format!("{path}/credentials"), "{}").await.json()["env"]["PGPASSWORD"],
        "secret"
    );
    assert_eq!(guest.delete(&path).await.status, 200);
    fixture.stop().await;
}

#[tokio::test]
async fn only_the_former_owner_restores_a_resource_and_other_options_are_for_cluster_admins() {
    let fixture = Fixture::start().await;
    let Fixture { server, red, blue, .. } = &fixture;
    for (body, status) in [
        (json!({}), 403),
        (json!({"apps": ["shop"], "config": {"platform": true}}), 403),
        (json!({"apps": ["shop"], "config": {"servers": 9}}), 403),
        (json!({"apps": ["shop"], "config": {"locale": 1}}), 400),
        (json!({"apps": ["shop"], "config": [true]}), 400),
        (json!({"apps": ["shop", "bank"]}), 400),
    ] {
        assert_eq!(red.post(RESOURCES, &body.to_string()).await.status, status, "{body}");
    }
    let deployer = server.user("deployer", "deployer", On::Team("red")).await;
    assert_eq!(deployer.post(RESOURCES, r#"{"apps":["shop"]}"#).await.status, 403);
    let (id, record) = ("/databases/user:db1", format!("{RESOURCES}/{}", ResourceId::random()));
    provision(red, "shop").await;
    let second = json!({"external_id": id, "apps": ["bank"]}).to_string();
    assert_eq!(blue.put(&record, &second).await.status, 403);
    assert_eq!(restore(red, "docs", id).await.status, 400, "it is not removed");

    assert_eq!(red.delete("/apps/shop").await.status, 200);
    server.team_app("blue", "shop").await;
    assert_eq!(blue.get(REMOVED).await.body, "[]");
    let refused = restore(blue, "shop", id).await;
    assert_eq!(
        (refused.status, refused.line()),
        (400, restore(blue, "shop", "unknown").await.line())
    );
    assert_eq!(red.get(REMOVED).await.json()[0]["apps"], json!(["shop"]));
    assert_eq!(restore(red, "docs", id).await.field("external_id"), id);
    fixture.stop().await;
}

#[tokio::test]
async fn only_cluster_admins_add_providers_and_see_their_urls() {
    let fixture = Fixture::start().await;
    let Fixture { server, red, .. } = &fixture;
    // It refuses connections, and that error contains the URL.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let url = format!("http://user:secret@{}/db?key=secret", socket.local_addr().unwrap());
    assert_eq!(
        red.post("/providers", &json!({"name": "x", "url": url}).to_string()).await.status,
        403
    );
    add_provider(server, "broken", &url, &[]).await;
    for path in ["/providers", "/providers/broken", "/providers/broken/status"] {
        let body = red.get(path).await.body;
        assert!(body.contains("broken") && !body.contains("secret"), "{body}");
    }
    assert_eq!(server.get("/providers/broken").await.field("url"), url);
    let deployer = server.user("deployer", "deployer", On::Team("red")).await;
    assert_eq!(deployer.post("/providers/postgres/start", "").await.status, 403);
    assert_eq!(red.post("/providers/postgres/start", "").await.json()["started"], true);
    fixture.stop().await;
}

#[tokio::test]
async fn a_point_in_time_restore_needs_both_databases() {
    let fixture = Fixture::start().await;
    let Fixture { server, red, blue, restores, .. } = &fixture;
    assert_eq!(red.get("/databases/postgres/backups").await.status, 403);
    let (removed, _) = provision(red, "shop").await;
    provision(red, "docs").await;
    provision(blue, "bank").await;
    red.delete(&removed).await;
    let backups = red.get("/databases/postgres/backups").await;
    assert_eq!(backups.json()["wal_bytes"], 5, "{backups:?}");
    assert!(!backups.body.contains("db9") && !backups.body.contains("bucket"), "{backups:?}");
    assert!(!backups.body.contains("another-team"), "{backups:?}");
    assert!(server.get("/databases/postgres/backups").await.body.contains("another-team"));
    for path in ["/databases/mariadb/backups", "/databases/mariadb/restores/db2"] {
        let refused = red.get(path).await;
        assert!(refused.body.contains("mariadb has no continuous backups"), "{refused:?}");
    }
    for path in ["/backup", "/databases/postgres"] {
        assert_eq!(red.get(path).await.status, 403, "{path}");
    }
    for path in ["/databases/postgres/failover", "/databases/postgres/alone"] {
        assert_eq!(red.post(path, "{}").await.status, 403, "{path}");
    }

    let request = |from: &str, into: Value| {
        json!({"database": from, "at": "2026-01-01T00:00:00Z", "into": into}).to_string()
    };
    let begin = async |user: &User, from: &str, into: &str| {
        let into = json!({"PGDATABASE": into, "PGUSER": "postgres"});
        user.post("/databases/postgres/restores", &request(from, into)).await
    };
    assert_eq!(begin(red, "db3", "db2").await.line(), begin(red, "none", "db2").await.line());
    assert_eq!(begin(red, "db1", "db3").await.line(), begin(red, "db1", "none").await.line());
    assert_eq!(begin(red, "db2", "db1").await.status, 400, "the target was removed");
    let deployer = server.user("deployer", "deployer", On::Team("red")).await;
    assert_eq!(begin(&deployer, "db1", "db2").await.status, 403);
    assert_eq!(
        red.post("/databases/postgres/restores", &request("db1", json!({}))).await.status,
        403
    );
    assert!(restores.lock().unwrap().is_empty());

    assert_eq!(begin(red, "db1", "db2").await.field("id"), "db2");
    let sent = restores.lock().unwrap().pop().unwrap();
    assert_eq!(
        (&sent["untrusted"], &sent["into"]["PGUSER"]),
        (&json!(true), &Value::Null),
        "{sent}"
    );
    assert_eq!(red.get("/databases/postgres/restores/db2").await.status, 200);
    assert_eq!(blue.get("/databases/postgres/restores/db2").await.status, 404);
    fixture.stop().await;
}

#[tokio::test]
async fn a_point_in_time_restore_reads_the_server_that_had_the_database() {
    let fixture = Fixture::start().await;
    let Fixture { server, red, restores, .. } = &fixture;
    provision(red, "shop").await;
    provision(red, "docs").await;
    let moved = r#"UPDATE resources SET server = 'postgres-new', former_servers = '[
        {"server": "postgres-old", "until": "2026-03-01T00:00:00Z"}, {"server": null, "until": "2026-02-01T00:00:00Z"}
    ]' WHERE external_id LIKE '%:db1'"#;
    server.sql(moved).await;
    for (month, expected) in [(1, ""), (2, "postgres-old"), (3, "postgres-new")] {
        let at = format!("2026-0{month}-15T00:00:00Z");
        let request = json!({"database": "db1", "at": at, "into": {"PGDATABASE": "db2"}});
        red.post("/databases/postgres/restores", &request.to_string()).await.field("id");
        assert_eq!(restores.lock().unwrap().pop().unwrap()["server"], expected, "{at}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn a_tunnel_ends_with_its_grant() {
    let fixture = Fixture::start().await;
    let id: ResourceId = provision(&fixture.red, "shop").await.1.parse().unwrap();
    assert!(fixture.blue.api().connect_to_resource("bank", &id).await.unwrap_err().is_not_found());
    let deployer = fixture.server.user("deployer", "deployer", On::App("shop")).await;
    let mut connection = deployer.api().connect_to_resource("shop", &id).await.unwrap();
    fixture.server.sql("UPDATE grants SET role = 'viewer' WHERE app_id IS NOT NULL").await;
    assert_eq!(timeout(DEADLINE, connection.read(&mut [0])).await.unwrap().unwrap(), 0);

    let member = fixture.server.user("member", "deployer", On::Team("red")).await;
    let mut connection = member.api().connect_to_resource("shop", &id).await.unwrap();
    fixture.red.http.delete("/teams/red/members/member@example.com").await.unwrap();
    assert_eq!(timeout(DEADLINE, connection.read(&mut [0])).await.unwrap().unwrap(), 0);
    fixture.stop().await;
}

#[tokio::test]
async fn resources_of_older_controllers_get_owners() {
    let database = database_at_v3().await;
    let add = |id: &str, apps: &str| {
        format!(
            "INSERT INTO resources (provider_id, external_id) SELECT id, '{id}' FROM providers; \
             INSERT INTO app_resources (app_id, resource_id) SELECT apps.id, resources.id FROM apps, resources \
             WHERE name IN ({apps}) AND external_id = '{id}' ORDER BY name DESC;"
        )
    };
    let old = "INSERT INTO apps (name, meta) VALUES ('shop', '{}'), ('docs', '{}'), \
         ('controller', '{\"flynn-system-app\":\"true\"}'); INSERT INTO providers (name, url) VALUES ('p', '/');";
    let old =
        [old, &add("shared", "'shop', 'docs'"), &add("system", "'shop', 'controller'")].concat();
    database.pool().client().await.unwrap().batch_execute(&old).await.unwrap();
    let server = Server::start_on(database, |_| {}).await;
    server.sql(&add("during-update", "'docs'")).await;
    let query = "SELECT external_id || ' ' || name FROM resources JOIN apps ON apps.id = owner_id ORDER BY 1";
    let rows = server.database.pool().client().await.unwrap().query(query, &[]).await.unwrap();
    let owners: Vec<&str> = rows.iter().map(|row| row.get(0)).collect();
    assert_eq!(owners, ["during-update docs", "shared shop", "system controller"]);
    server.stop().await;
}
