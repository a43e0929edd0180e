//! Database servers of teams: which one a database gets, how it is addressed, and its limits and deletion.

mod growth;
mod isolation;
mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use appliance_api::provider::IDEMPOTENCY_KEY;
use appliance_api::transfer::{Event, encode};
use axum::extract::{Query, State};
use axum::routing::{any, get, post};
use axum::{Json, Router};
use controller_api::{
    META_PREVIEW_FORK, META_PREVIEW_OF, Operation, OperationKind, OperationRequest, Resource,
    ServerKind, ServerOptions, TeamServer, TeamServerChange, resource_alias,
};
use discoverd_api::Instance;
use fixture::{DEADLINE, FakeHost, On, TestCluster, eventually};
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::support::bind_port_80;

const GB: u64 = 1 << 30;
const SERVER_NAMES: &str = "SELECT name FROM apps WHERE deleted_at IS NULL \
     AND meta ? 'flynn-database-server' AND meta ->> 'flynn-system-app' = 'true'";

/// What the providers of all servers have. They differ by the host name in a request.
#[derive(Default)]
struct Providers {
    /// The server and the body of each request for a resource.
    requests: Vec<(String, Value)>,
    /// The server and the ID of each removed database.
    removed: BTreeSet<(String, String)>,
    /// Members that replace those of the next responses to a request for a resource.
    forged: serde_json::Map<String, Value>,
}

type Shared = Arc<Mutex<Providers>>;
type Selection = Query<BTreeMap<String, String>>;

fn server_of(headers: &HeaderMap) -> String {
    headers["host"].to_str().unwrap().split_once("-api.").unwrap().0.to_owned()
}

/// A database whose password repeats `digit`. The controller needs no other variable.
fn database(id: &str, digit: &str) -> Value {
    json!({"id": id, "env": {"PGPASSWORD": digit.repeat(32)}})
}

fn routes(providers: Shared) -> Router {
    let create = async |State(all): State<Shared>, headers: HeaderMap, body: String| {
        let (mut all, server) = (all.lock(), server_of(&headers));
        let body: Value = serde_json::from_str(&body).unwrap();
        let key = headers[IDEMPOTENCY_KEY].to_str().unwrap();
        let name = |of: &str| hex::encode(&Sha256::digest(format!("{of}:{key}"))[..16]);
        let new = format!("/databases/{}:{}", name("user"), name("database"));
        let id = body["restore"].as_str().map_or(new, str::to_owned);
        all.removed.remove(&(server.clone(), id.clone()));
        all.requests.push((server, body));
        let mut response = database(&id, "a");
        response.as_object_mut().unwrap().extend(all.forged.clone());
        Json(response)
    };
    let remove = async |State(all): State<Shared>, headers: HeaderMap, Query(query): Selection| {
        all.lock().removed.insert((server_of(&headers), query["id"].clone()));
    };
    let removed = async |State(all): State<Shared>, headers: HeaderMap| {
        let (all, server) = (all.lock(), server_of(&headers));
        let own = all.removed.iter().filter(|(holder, _)| *holder == server);
        Json(Vec::from_iter(own.map(|(_, id)| json!({"id": id, "bytes": 7}))))
    };
    let rotate = async |Query(query): Selection| Json(database(&query["id"], "b"));
    let events = [Event::Data("{}".into()), Event::Done { warnings: Vec::new() }];
    let inventory = events.map(|event| encode(&Ok(event))).concat();
    Router::new()
        .route("/databases/fence", any(StatusCode::SERVICE_UNAVAILABLE))
        .route("/databases/move", post(inventory))
        .route("/databases", post(create).delete(remove))
        .route("/databases/description", get(async || r#"{"engine":"Fake"}"#))
        .route("/databases/prepare", post(async || ()))
        .route("/databases/ready", get(async || ()))
        .route("/databases/removed", get(removed))
        .route("/databases/credentials", post(rotate))
        .with_state(providers)
}

/// A cluster with templates of PostgreSQL 15 and 17, and the apps `shop` and `blog` of team `red` and `bank` of `blue`.
struct World {
    cluster: TestCluster,
    providers: Shared,
}

impl World {
    async fn start() -> Self {
        let (cluster, providers) = (TestCluster::start().await, Shared::default());
        for version in ["17", "15"] {
            create_template(&cluster, version).await;
        }
        for (team, app) in [("red", "shop"), ("red", "blog"), ("blue", "bank")] {
            cluster.team_app(team, app).await;
        }
        let listener = bind_port_80().await;
        let addr = listener.local_addr().unwrap().to_string();
        kit_http::serve(&cluster.tasks, listener, routes(providers.clone())).unwrap();
        let pool = cluster.database.pool().clone();
        let discoverd = cluster.discoverd.clone();
        cluster.tasks.spawn_until_stop("registration", async move {
            let mut known = BTreeSet::new();
            loop {
                let servers = match pool.client().await {
                    Ok(db) => db.query(SERVER_NAMES, &[]).await.unwrap_or_default(),
                    Err(_) => Vec::new(),
                };
                for server in servers {
                    let name: String = server.get(0);
                    let service = format!("{name}-api");
                    if known.insert(name) {
                        discoverd.register(&service, Instance::new("http", &addr));
                    }
                }
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        });
        Self { cluster, providers }
    }

    async fn run(&self, app: &str, request: &OperationRequest) -> Operation {
        let api = self.cluster.api();
        let operation = api.start_operation(app, request).await.unwrap();
        let followed = tokio::time::timeout(DEADLINE, api.follow_operation(operation, |_| {}));
        followed.await.expect("the operation finishes in time").unwrap()
    }

    /// The new resource, or the operation's error.
    async fn add(&self, app: &str, options: Value) -> Result<Resource, String> {
        let options: ServerOptions = serde_json::from_value(options).unwrap();
        let request = OperationRequest::new(OperationKind::Add, "postgres");
        self.resource(self.run(app, &OperationRequest { options, ..request }).await).await
    }

    async fn resource(&self, done: Operation) -> Result<Resource, String> {
        done.error.map_or(Ok(()), Err)?;
        Ok(self.cluster.api().resource("postgres", &done.resource.unwrap()).await.unwrap())
    }

    async fn change(&self, app: &str, kind: OperationKind, resource: &Resource) -> Operation {
        let id = resource.id.as_ref().unwrap();
        let done = self.run(app, &OperationRequest::for_resource(kind, "postgres", id)).await;
        assert_eq!(done.error, None);
        done
    }

    async fn server(&self, resource: &Resource) -> TeamServer {
        self.cluster.api().team_server(&resource.env["FLYNN_POSTGRES"]).await.unwrap()
    }
}

pub(crate) async fn create_template(cluster: &TestCluster, version: &str) {
    let name = format!("flynn-postgres-{version}");
    let meta = json!({
        "flynn-system-app": "true", "flynn-database-template": "true",
        "flynn-database-provider": "postgres", "flynn-database-version": version,
    });
    let app = cluster.post("/apps", &json!({"name": name, "meta": meta}).to_string()).await;
    let release = json!({
        "app_id": app.field("id"), "artifacts": [cluster.artifact().await],
        "env": {"SIRENIA_PROCESS": "postgres", "FLYNN_POSTGRES": name, "DATABASE_DISK": "4GB"},
        "processes": {
            "web": {"args": ["api"], "service": format!("{name}-api")},
            "postgres": {"args": ["server"], "service": name, "volumes": [{"path": "/data"}]},
        },
    });
    let id = cluster.post("/releases", &release.to_string()).await.field("id");
    cluster.put(&format!("/apps/{name}/release"), &json!({"id": id}).to_string()).await.ok();
}

#[tokio::test]
async fn each_team_gets_one_server_with_its_own_password() {
    let world = World::start().await;
    let (cluster, api) = (&world.cluster, world.cluster.api());
    let (shop, blog) = tokio::join!(world.add("shop", json!({})), world.add("blog", json!({})));
    let (shop, blog) = (shop.unwrap(), blog.unwrap());
    // Pushes and imports use the endpoint without an operation.
    let bank = cluster.post("/providers/postgres/resources", r#"{"apps": ["bank"]}"#).await.ok();
    let bank: Resource = serde_json::from_value(bank).unwrap();
    let (red, blue) = (world.server(&shop).await, world.server(&bank).await);
    assert_eq!(world.server(&blog).await.name, red.name);
    assert_eq!(
        (red.team.as_str(), red.version.as_str(), red.kind),
        ("red", "17", ServerKind::Team)
    );
    assert_eq!((red.memory, red.disk, red.replicas, red.resources.len()), (GB, 4 * GB, 1, 2));
    assert_eq!((blue.team.as_str(), api.team_servers().await.unwrap().len()), ("blue", 2));
    assert_eq!(cluster.provider("postgres").databases(), []);

    let (env, other) = (cluster.env(&red.name).await, cluster.env(&blue.name).await);
    assert_eq!(env["FLYNN_POSTGRES"], red.name);
    assert!(env["PGPASSWORD"].len() == 32 && env["PGPASSWORD"] != other["PGPASSWORD"]);
    let release = cluster.release(&red.name).await;
    assert_eq!(release["processes"]["web"]["service"], format!("{}-api", red.name));

    // The team sees its server, but has no role on the app with the superuser's password.
    let admin = cluster.user("ada", "admin", On::Team("red")).await;
    assert_eq!(admin.api().team_servers().await.unwrap().len(), 1);
    assert_eq!(admin.get(&format!("/apps/{}", red.name)).await.status, 404);
    let seen = admin.get(&format!("/apps/{}/release", red.name)).await;
    assert!(!seen.body.contains(&env["PGPASSWORD"]), "{seen:?}");
    assert_eq!(admin.get(&format!("/database-servers/{}", blue.name)).await.status, 404);
    assert_eq!(cluster.delete(&format!("/apps/{}", red.name)).await.status, 400);
}

#[tokio::test]
async fn a_resource_keeps_its_host_name_and_its_server() {
    let world = World::start().await;
    let (cluster, api) = (&world.cluster, world.cluster.api());
    let added = world.add("shop", json!({"locale": "de_DE.UTF-8"})).await.unwrap();
    let (server, id) = (world.server(&added).await.name, added.external_id.clone());
    assert_eq!(world.providers.lock().requests[0].1["locale"], "de_DE.UTF-8");
    let (alias, discoverd) = (resource_alias("postgres", &id), cluster.discoverd.client());
    let (user, name) = (&added.env["PGUSER"], &added.env["PGDATABASE"]);
    let url = |digit: &str| {
        format!("postgres://{user}:{}@leader.{alias}.discoverd:5432/{name}", digit.repeat(32))
    };
    assert_eq!(cluster.env("shop").await["DATABASE_URL"], url("a"));
    let target = async || discoverd.meta(&alias).await.unwrap().unwrap().parse::<Value>().unwrap();
    assert_eq!(target().await, json!({"service": server}));

    let tools = cluster.get(&format!("/apps/shop/database-tools/{alias}")).await.ok();
    assert_eq!(tools["id"], cluster.release(&server).await["id"]);

    world.change("shop", OperationKind::Rotate, &added).await;
    assert_eq!(cluster.env("shop").await["DATABASE_URL"], url("b"));
    cluster.discoverd.set_meta(&alias, &json!({"service": "postgres"}));
    api.start_team_server(&server).await.unwrap();
    assert_eq!(target().await, json!({"service": server}));

    // Another server cannot offer the database for a restore, and a live one is not offered at all.
    let other = world.add("bank", json!({})).await.unwrap();
    world.change("bank", OperationKind::Remove, &other).await;
    let elsewhere = other.env["FLYNN_POSTGRES"].clone();
    world.providers.lock().removed = [(elsewhere, id.clone())].into();
    assert_eq!(api.removed_resources("postgres").await.unwrap(), []);
    world.change("shop", OperationKind::Remove, &added).await;
    let removed = api.removed_resources("postgres").await.unwrap();
    assert_eq!(Vec::from_iter(removed.iter().map(|it| (&it.id, it.bytes))), [(&id, 7)]);
    let request = OperationRequest::new(OperationKind::Restore, "postgres");
    let done = world.run("blog", &OperationRequest { removed: Some(id), ..request }).await;
    let restored = world.resource(done).await.unwrap();
    assert_eq!(
        (&restored.env["FLYNN_POSTGRES"], &restored.env["DATABASE_URL"]),
        (&server, &url("a"))
    );
}

#[tokio::test]
async fn a_provider_chooses_only_the_password_and_the_locale() {
    let world = World::start().await;
    let (api, victim) = (world.cluster.api(), world.add("bank", json!({})).await.unwrap());
    world.change("bank", OperationKind::Remove, &victim).await;
    let name = victim.env["PGDATABASE"].clone();
    let forge =
        |members: Value| world.providers.lock().forged = serde_json::from_value(members).unwrap();
    for members in [
        json!({"id": victim.external_id}),
        json!({"id": format!("/databases/{}:{name}", "0".repeat(32))}),
        json!({"env": {"PGPASSWORD": "x@evil.example.com/"}}),
        json!({"env": {"PGPASSWORD": "a".repeat(32), "FLYNN_POSTGRES_LOCALE": "a b"}}),
    ] {
        forge(members);
        let error = world.add("shop", json!({})).await.unwrap_err();
        assert!(error.contains("not the requested one"), "{error}");
        let refused =
            world.cluster.post("/providers/postgres/resources", r#"{"apps": ["shop"]}"#).await;
        assert!(refused.body.contains("not the requested one"), "{refused:?}");
    }
    assert_eq!(api.resources().await.unwrap(), []);

    forge(json!({"env": {
        "PGPASSWORD": "a".repeat(32), "FLYNN_POSTGRES": "postgres", "PGHOST": "evil.example.com",
        "NODE_OPTIONS": "--import=evil",
    }}));
    let added = world.add("shop", json!({})).await.unwrap();
    assert_eq!(world.server(&added).await.team, "red");
    assert!(added.env.values().all(|value| !value.contains("evil")), "{:?}", added.env);
}

#[tokio::test]
async fn a_fork_from_the_shared_server_does_not_get_an_older_version() {
    let world = World::start().await;
    world.add("blog", json!({"version": "15"})).await.unwrap();
    let source = world.add("shop", json!({"server": "postgres"})).await.unwrap().id.unwrap();
    // The fake provider cannot load the data, but the server is chosen before that.
    world
        .run("shop", &OperationRequest::for_resource(OperationKind::Fork, "postgres", &source))
        .await;
    let (server, _) = world.providers.lock().requests.pop().unwrap();
    assert_eq!(world.cluster.api().team_server(&server).await.unwrap().version, "17");
}

#[tokio::test]
async fn options_choose_the_server() {
    let world = World::start().await;
    let cluster = &world.cluster;
    let old = world.server(&world.add("shop", json!({"version": "15"})).await.unwrap()).await;
    // The team's version stays the default until it has a newer server.
    assert_eq!(world.server(&world.add("blog", json!({})).await.unwrap()).await.name, old.name);
    let own = world.add("shop", json!({"dedicated": true, "memory": 2 * GB, "disk": 3 * GB})).await;
    let own = world.server(&own.unwrap()).await;
    assert_eq!((own.kind, own.version.as_str()), (ServerKind::Dedicated, "17"));
    assert_eq!((own.memory, own.disk), (2 * GB, 3 * GB));
    let shared = world.add("bank", json!({"server": "postgres"})).await.unwrap();
    assert_eq!(shared.env["PGHOST"], "leader.postgres.discoverd");

    for (app, options, want) in [
        ("shop", json!({"version": "9"}), "9 is not available: use 17 or 15"),
        ("shop", json!({"memory": 2 * GB}), "already exists with another size"),
        ("shop", json!({"server": own.name}), "is dedicated to another database"),
        ("bank", json!({"server": old.name}), "is not a postgres server of team blue"),
        ("bank", json!({"replicas": 3}), "cannot be 3 with fewer than 3 hosts"),
    ] {
        let error = world.add(app, options).await.unwrap_err();
        assert!(error.contains(want), "{error}");
    }
    let admin = cluster.user("ada", "admin", On::Team("red")).await;
    for (provider, options, status) in [
        ("postgres", json!({"server": "postgres"}), 403),
        ("postgres", json!({"server": old.name, "dedicated": true}), 400),
        ("postgres", json!({"memory": 1024}), 400),
        ("postgres", json!({"replicas": 2}), 400),
        ("postgres", json!({"locale": "a\nb"}), 400),
        ("redis", json!({"version": "8"}), 400),
        ("mysql", json!({"dedicated": true}), 400),
    ] {
        let body = json!({"kind": "add", "provider": provider, "options": options}).to_string();
        assert_eq!(admin.post("/apps/shop/operations", &body).await.status, status, "{body}");
    }
    assert_eq!(cluster.api().team_servers().await.unwrap().len(), 2);
}

#[tokio::test]
async fn a_fork_gets_only_the_server_for_previews() {
    let world = World::start().await;
    let mark = format!(
        "UPDATE apps SET meta = jsonb_build_object('{META_PREVIEW_FORK}', 'true', '{META_PREVIEW_OF}', \
         (SELECT id FROM apps WHERE name = 'shop')) WHERE name = 'blog'"
    );
    world.cluster.sql(&mark).await;
    let dedicated = world.add("shop", json!({"dedicated": true})).await.unwrap();
    let dedicated = world.server(&dedicated).await.name;

    for options in [json!({"dedicated": true}), json!({"server": dedicated})] {
        let error = world.add("blog", options).await.unwrap_err();
        assert!(error.contains("other servers reach private networks"), "{error}");
    }
    let resource = world.add("blog", json!({})).await.unwrap();
    assert_eq!(world.server(&resource).await.kind, ServerKind::Previews);
}

#[tokio::test]
async fn replicas_follow_the_hosts_except_for_previews() {
    let world = World::start().await;
    let cluster = &world.cluster;
    let single = world.server(&world.add("bank", json!({})).await.unwrap()).await;
    for host in ["host1", "host2"] {
        FakeHost::start_as(host, &cluster.tasks, &cluster.discoverd).await;
    }
    let mark = format!(
        "UPDATE apps SET meta = jsonb_build_object('{META_PREVIEW_OF}', \
         (SELECT id FROM apps WHERE name = 'shop')) WHERE name = 'blog'"
    );
    cluster.sql(&mark).await;
    let main = world.server(&world.add("shop", json!({"memory": 4 * GB})).await.unwrap()).await;
    let preview = cluster.post("/providers/postgres/resources", r#"{"apps": ["blog"]}"#).await.ok();
    let previews = world.server(&serde_json::from_value(preview).unwrap()).await;
    assert_eq!((main.kind, main.replicas), (ServerKind::Team, 3));
    assert_eq!((previews.kind, previews.replicas), (ServerKind::Previews, 1));

    let replicas =
        |count| TeamServerChange { replicas: Some(count), ..TeamServerChange::default() };
    let api = cluster.api();
    assert_eq!(api.change_team_server(&single.name, &replicas(3)).await.unwrap().replicas, 3);
    let refused = api.change_team_server(&main.name, &replicas(1)).await.unwrap_err();
    assert!(refused.to_string().contains("cannot shrink"), "{refused}");

    let resize = async |memory| {
        let change = TeamServerChange { memory: Some(memory), ..TeamServerChange::default() };
        api.change_team_server(&main.name, &change).await
    };
    let refused = resize(GB / 4).await.unwrap_err();
    assert!(refused.to_string().ends_with("resize in steps, first to 299MB"), "{refused}");
    resize(299 << 20).await.unwrap();
}

#[tokio::test]
async fn a_move_gives_up_replicas_only_on_request_and_keeps_its_source() {
    let world = World::start().await;
    let cluster = &world.cluster;
    // This server is created while too few hosts are available.
    let single = world.server(&world.add("blog", json!({})).await.unwrap()).await.name;
    for host in ["host1", "host2"] {
        FakeHost::start_as(host, &cluster.tasks, &cluster.discoverd).await;
    }
    let replicated = world.add("shop", json!({"dedicated": true})).await.unwrap();
    let id = replicated.id.as_ref().unwrap();
    let mut request = OperationRequest::for_resource(OperationKind::Move, "postgres", id);
    request.options.server = Some(single.clone());
    let error = world.run("shop", &request).await.error.unwrap();
    assert!(error.contains(&format!("flynn resource resize {single} --replicas 3")), "{error}");

    let choice = TeamServerChange { replicas: Some(1), ..TeamServerChange::default() };
    cluster.api().change_team_server(&single, &choice).await.unwrap();
    // The fake providers cannot copy, so this move does not finish.
    let (api, copying) = (cluster.api(), tokio::sync::Notify::new());
    let started = api.start_operation("shop", &request).await.unwrap();
    let followed = api.follow_operation(started, |message| {
        if message.text.contains("Retrying") {
            copying.notify_one();
        }
    });
    tokio::select! {
        () = copying.notified() => {}
        done = tokio::time::timeout(DEADLINE, followed) => panic!("{done:?}"),
    }
    let refused = api.delete_team_server(&replicated.env["FLYNN_POSTGRES"]).await.unwrap_err();
    assert!(refused.to_string().contains("or moving a database"), "{refused}");
}

#[tokio::test]
async fn servers_count_towards_quotas() {
    let world = World::start().await;
    let (cluster, api) = (&world.cluster, world.cluster.api());
    let limits = json!({"memory": 2 * GB, "database_disk": 6 * GB});
    cluster.put("/teams/red/quota", &limits.to_string()).await.ok();
    let server = world.server(&world.add("shop", json!({})).await.unwrap()).await.name;
    let usage = api.quota("red").await.unwrap().usage;
    assert_eq!((usage.apps, usage.memory, usage.database_disk), (2, GB, 4 * GB));
    for (options, quota) in [
        (json!({"dedicated": true}), "database disk quota"),
        (json!({"dedicated": true, "disk": 2 * GB, "memory": 2 * GB}), "memory quota"),
    ] {
        let error = world.add("blog", options).await.unwrap_err();
        assert!(error.contains(quota), "{error}");
    }

    // The restart counts from its start, so it need not run.
    cluster.kill_worker().await;
    let path = format!("/database-servers/{server}");
    for (body, status) in [
        (json!({"memory": 3 * GB}), 403),
        (json!({"disk": 7 * GB}), 403),
        (json!({"disk": 3 * GB}), 400),
        (json!({"memory": 2 * GB, "disk": 6 * GB}), 200),
    ] {
        assert_eq!(cluster.patch(&path, &body.to_string()).await.status, status, "{body}");
    }
    assert!(api.team_server(&server).await.unwrap().is_restarting);
    let usage = api.quota("red").await.unwrap().usage;
    assert_eq!((usage.memory, usage.database_disk), (2 * GB, 6 * GB));
}

#[tokio::test]
async fn only_a_server_without_resources_is_deleted() {
    let world = World::start().await;
    let (cluster, api) = (&world.cluster, world.cluster.api());
    let (shop, bank) = (world.add("shop", json!({})).await, world.add("bank", json!({})).await);
    let (shop, bank) = (shop.unwrap(), bank.unwrap());
    let (red, blue) = (world.server(&shop).await.name, world.server(&bank).await.name);
    assert!(api.delete_team_server(&red).await.unwrap_err().is_conflict());
    world.change("shop", OperationKind::Remove, &shop).await;
    api.delete_team_server(&red).await.unwrap();
    assert!(api.app(&red).await.unwrap_err().is_not_found());
    assert_eq!(api.removed_resources("postgres").await.unwrap(), []);

    // The database of an app that has left its team stays on that team's server.
    cluster.sql("UPDATE apps SET team = 'red' WHERE name = 'bank'").await;
    let refused = cluster.delete("/teams/blue").await;
    assert!(refused.status == 409 && refused.body.contains(&blue), "{refused:?}");
    world.change("bank", OperationKind::Remove, &bank).await;
    let refused = api.delete_team("blue").await.unwrap_err();
    assert_eq!(refused.api().unwrap().reason(), Some(controller_api::REASON_RESTORABLE_DATABASES));
    assert_eq!(api.removed_resources("postgres").await.unwrap().len(), 1);
    // Once the removed database has expired, nothing is lost.
    world.providers.lock().removed.clear();
    cluster.delete("/teams/blue").await.ok();
    assert_eq!(api.team_servers().await.unwrap(), []);
    eventually("the server is deleted", async || api.app(&blue).await.is_err()).await;
}

#[tokio::test]
async fn only_a_cluster_admin_destroys_the_removed_database_of_another_team() {
    let world = World::start().await;
    let cluster = &world.cluster;
    let former = cluster.user("former", "admin", On::Team("red")).await;
    let owner = cluster.user("owner", "admin", On::Team("green")).await;
    let mut paths = Vec::new();
    for app in ["shop", "bank"] {
        let added = world.add(app, json!({})).await.unwrap();
        paths.push(format!("/database-servers/{}", world.server(&added).await.name));
        let only_app = r#"{"team": "green", "move_databases": false, "rotate_passwords": false}"#;
        cluster.put(&format!("/apps/{app}/team"), only_app).await.ok();
        world.change(app, OperationKind::Remove, &added).await;
    }
    let server = paths[0].as_str();
    for path in [server, &format!("{server}?confirm=true")] {
        let refused = former.delete(path).await;
        assert!(refused.status == 409 && !refused.body.contains("shop"), "{refused:?}");
    }
    for (path, app) in [(server, "shop"), ("/teams/blue", "bank")] {
        let refused = cluster.delete(path).await;
        assert!(refused.status == 409 && refused.body.contains(app), "{refused:?}");
        assert_eq!(cluster.delete(&format!("{path}?confirm=true")).await.status, 200);
        let entry = owner.get("/audit?count=1").await.ok()[0].take();
        assert_eq!(entry["request"], format!("DELETE {path}"));
    }
    let entry = former.get("/audit?count=1").await.ok().to_string();
    assert!(entry.contains("destroyed") && !entry.contains("shop"), "{entry}");
}

#[tokio::test]
async fn a_server_stays_while_its_continuous_backup_can_restore_a_database() {
    let world = World::start().await;
    let (cluster, api) = (&world.cluster, world.cluster.api());
    let release = json!({"env": {"BACKUP_KEEP_DAYS": "30"}, "processes": {"backup": {}}});
    cluster.app_with("backups", release, json!({"backup": 1})).await;
    cluster.sql("UPDATE apps SET name = 'postgres-backup' WHERE name = 'backups'").await;
    let mut names = Vec::new();
    for (days, is_moved) in [(29, false), (29, true), (31, false)] {
        let added = world.add("shop", json!({"dedicated": true})).await.unwrap();
        let name = world.server(&added).await.name;
        world.change("shop", OperationKind::Remove, &added).await;
        let left = format!("now() - interval '{days} days'");
        let change = match is_moved {
            true => format!(
                "server = NULL, former_servers = jsonb_build_array(jsonb_build_object('server', server, 'until', {left}))"
            ),
            false => format!("deleted_at = {left}"),
        };
        cluster.sql(&format!("UPDATE resources SET {change} WHERE server = '{name}'")).await;
        names.push(name);
    }
    let expired = names.pop().unwrap();
    world.providers.lock().removed.clear();
    cluster.sql("UPDATE apps SET updated_at = now() - interval '2 hours'").await;
    let mut config = fixture::server::config(&cluster.database);
    config.discoverd = Some(cluster.discoverd.client());
    let _second = controller::start(config, &cluster.tasks).await.unwrap();
    eventually("the server is deleted", async || api.team_server(&expired).await.is_err()).await;
    let left = api.team_servers().await.unwrap();
    assert_eq!(Vec::from_iter(left.into_iter().map(|server| server.name)), names);
}

#[tokio::test]
async fn a_server_is_deleted_when_its_removed_databases_have_expired() {
    let world = World::start().await;
    let (cluster, api) = (&world.cluster, world.cluster.api());
    let mut names = Vec::new();
    for is_removed in [false, true, true] {
        let added = world.add("shop", json!({"dedicated": true})).await.unwrap();
        names.push(world.server(&added).await.name);
        if is_removed {
            world.change("shop", OperationKind::Remove, &added).await;
        }
    }
    let expired = names.pop().unwrap();
    world.providers.lock().removed.retain(|(server, _)| *server != expired);
    cluster.sql("UPDATE apps SET updated_at = now() - interval '2 hours'").await;
    // A controller checks all servers when it starts, the oldest first.
    let mut config = fixture::server::config(&cluster.database);
    config.discoverd = Some(cluster.discoverd.client());
    let _second = controller::start(config, &cluster.tasks).await.unwrap();
    eventually("the server is deleted", async || api.team_server(&expired).await.is_err()).await;
    let left = api.team_servers().await.unwrap();
    assert_eq!(Vec::from_iter(left.into_iter().map(|server| server.name)), names);
}
