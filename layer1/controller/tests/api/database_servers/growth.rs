//! The space of servers: how it is shown, when it grows, and its alerts.

use std::time::Duration;

use controller_api::{Alert, GrowthLimit, ServerSpace};
use fixture::{FakeProvider, FakeStorage};

use super::*;

const MB: u64 = 1 << 20;
const INTERVAL: Duration = Duration::from_millis(50);

/// The app `shop` with a database on a server of 4 GB, of which 3,456 MB can be used.
struct Shop {
    world: World,
    storage: FakeStorage,
    resource: Resource,
    name: String,
}

async fn start_worker(cluster: &TestCluster) {
    let configure = |config: &mut controller::worker::Config| {
        config.growth_interval = INTERVAL;
        // A server that fills up does not wait for the next regular evaluation.
        config.alert_interval = Duration::from_secs(3600);
    };
    cluster.start_worker_with(configure).await;
}

impl Shop {
    async fn start(options: Value) -> Self {
        let world = World::start().await;
        let storage = FakeStorage::start(&world.cluster, &world.cluster.host, "host0");
        let resource = world.add("shop", options).await.unwrap();
        let name = resource.env["FLYNN_POSTGRES"].clone();
        storage.add_volume(&world.cluster, &name, 4 * GB).await;
        start_worker(&world.cluster).await;
        Self { world, storage, resource, name }
    }

    async fn server(&self) -> TeamServer {
        self.world.server(&self.resource).await
    }

    async fn space(&self) -> ServerSpace {
        self.server().await.space.unwrap()
    }

    async fn until_sizes(&self, sizes: (u64, u64)) {
        eventually("the volume has grown", async || self.storage.sizes(&self.name) == sizes).await;
    }

    async fn change(&self, body: Value) -> Value {
        self.world
            .cluster
            .patch(&format!("/database-servers/{}", self.name), &body.to_string())
            .await
            .ok()
    }

    /// Marks the server as a load does.
    async fn set_busy(&self, is_busy: bool) {
        let time = if is_busy { "1 hour" } else { "-1 hour" };
        let name = &self.name;
        let mark = format!("UPDATE apps SET updated_at = now() + '{time}' WHERE name = '{name}'");
        self.world.cluster.sql(&mark).await;
    }

    /// Returns when the worker has had three rounds with this usage.
    async fn use_space(&self, bytes: u64) {
        self.storage.set_used(&self.name, bytes);
        let polls = self.storage.polls();
        eventually("the worker has polled", async || self.storage.polls() > polls + 3).await;
    }

    async fn deployments(&self) -> usize {
        let path = format!("/apps/{}/deployments", self.name);
        self.world.cluster.get(&path).await.ok().as_array().unwrap().len()
    }
}

async fn watch(cluster: &TestCluster) {
    cluster.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;
    let receiver = fixture::serve(&cluster.tasks, Router::new().fallback(async || ())).await;
    let body = json!({"url": format!("http://{receiver}/")}).to_string();
    cluster.post("/apps/shop/alert-channels", &body).await.ok();
}

async fn until_alert(cluster: &TestCluster, kind: &str) -> Alert {
    let mut found = None;
    eventually(kind, async || {
        let all: Vec<Alert> =
            serde_json::from_value(cluster.get("/apps/shop/alerts").await.ok()).unwrap();
        found = all.into_iter().find(|alert| alert.kind == kind);
        found.is_some()
    })
    .await;
    found.unwrap()
}

#[tokio::test]
async fn a_server_grows_without_a_restart_up_to_the_quota() {
    let shop = Shop::start(json!({})).await;
    let cluster = &shop.world.cluster;
    cluster.put("/teams/red/quota", &json!({"database_disk": 10 * GB}).to_string()).await.ok();
    watch(cluster).await;
    let space = shop.space().await;
    assert_eq!((space.usable, space.max_disk), (3456 * MB, 10 * GB));
    assert_eq!((space.limited_by, space.is_nearly_full), (GrowthLimit::Quota, false));

    shop.storage.set_used(&shop.name, 2500 * MB);
    shop.until_sizes((8 * GB, 8 * GB)).await;
    assert_eq!(shop.server().await.disk, 8 * GB);
    assert_eq!(cluster.api().quota("red").await.unwrap().usage.database_disk, 8 * GB);
    let admin = cluster.user("ada", "admin", On::Team("red")).await;
    let audit = admin.get("/audit").await.ok();
    let entry = audit.as_array().unwrap().iter().find(|it| it["actor"] == "platform").unwrap();
    assert_eq!((&entry["detail"]["from"], &entry["detail"]["to"]), (&json!("4GB"), &json!("8GB")));

    shop.storage.set_used(&shop.name, 7 * GB);
    shop.until_sizes((10 * GB, 10 * GB)).await;
    shop.storage.set_used(&shop.name, 8 * GB);
    let alert = until_alert(cluster, "database-space").await;
    assert_eq!(alert.command, "flynn quota set --team red disk=SIZE");
    assert!(alert.cause.contains("8GB of at most 9.3GB"), "{alert:?}");

    cluster.put("/teams/red/quota", &json!({"database_disk": 12 * GB}).to_string()).await.ok();
    shop.until_sizes((12 * GB, 12 * GB)).await;
    assert_eq!(shop.deployments().await, 0);

    // A restored cluster has the server's releases, but no current one. The quota does not count it then, so it must not grow.
    cluster.sql(&format!("UPDATE apps SET release_id = NULL WHERE name = '{}'", shop.name)).await;
    cluster.api().start_team_server(&shop.name).await.unwrap();
    let release = cluster.release(&shop.name).await;
    assert_eq!(release["processes"]["postgres"]["volumes"][0]["size"], 12 * GB);
}

#[tokio::test]
async fn a_server_that_grows_while_it_is_measured_is_not_reported_as_full() {
    let shop = Shop::start(json!({})).await;
    let cluster = &shop.world.cluster;
    cluster.kill_worker().await;
    cluster.put("/teams/red/quota", &json!({"database_disk": 8 * GB}).to_string()).await.ok();
    shop.storage.set_used(&shop.name, 3 * GB);
    let pool = cluster.database.pool();
    let mut db = pool.client().await.unwrap();
    let observer = pool.client().await.unwrap();
    let change = db.transaction().await.unwrap();
    change.batch_execute("LOCK TABLE teams").await.unwrap();
    let meta = json!({"flynn-database-disk": (8 * GB).to_string()});
    let growth = format!("UPDATE apps SET meta = meta || '{meta}' WHERE name = '{}'", shop.name);
    change.batch_execute(&growth).await.unwrap();
    let commit = async {
        let waiting = "SELECT 1 FROM pg_locks WHERE NOT granted AND relation = 'teams'::regclass \
             AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
        let is_waiting = async || !observer.query(waiting, &[]).await.unwrap().is_empty();
        eventually("a request waits", is_waiting).await;
        change.commit().await.unwrap();
    };
    let (space, ()) = tokio::join!(shop.space(), commit);
    assert_eq!((space.max_disk, space.is_nearly_full), (8 * GB, false));
}

#[tokio::test]
async fn a_chosen_size_stays_until_growth_is_turned_on() {
    let shop = Shop::start(json!({"disk": 4 * GB})).await;
    let cluster = &shop.world.cluster;
    watch(cluster).await;
    shop.storage.set_used(&shop.name, 3 * GB);
    let alert = until_alert(cluster, "database-space").await;
    assert_eq!(alert.command, format!("flynn resource resize {} --grow", shop.name));
    let server = shop.server().await;
    assert_eq!((server.grows, server.disk), (false, 4 * GB));
    let info = cluster.api().resource_info("shop", shop.resource.id.as_ref().unwrap()).await;
    assert_eq!(info.unwrap().team_server, Some(server));

    let resized = shop.change(json!({"disk": 4 * GB + MB})).await;
    assert_eq!((&resized["disk"], &resized["is_restarting"]), (&json!(4 * GB + MB), &json!(false)));

    // The size is recorded, and the worker is killed before a host has accepted it.
    shop.storage.set_available(2 * GB);
    shop.storage.refuse_resizes(true);
    assert_eq!(shop.change(json!({"grow": true})).await["grows"], true);
    eventually("the size is recorded", async || shop.space().await.is_growing).await;
    cluster.kill_worker().await;
    shop.storage.refuse_resizes(false);
    start_worker(cluster).await;
    shop.until_sizes((6 * GB, 6 * GB)).await;
    let space = shop.space().await;
    assert_eq!((space.max_disk, space.limited_by), (6 * GB, GrowthLimit::Host));
    assert_eq!(shop.change(json!({"grow": false})).await["grows"], false);
    assert_eq!(shop.deployments().await, 0);
}

#[tokio::test]
async fn a_restart_waits_for_the_end_of_a_load() {
    let shop = Shop::start(json!({})).await;
    let cluster = &shop.world.cluster;
    shop.storage.require_restarts();
    shop.set_busy(true).await;
    shop.storage.set_used(&shop.name, 2500 * MB);
    shop.until_sizes((8 * GB, 4 * GB)).await;
    // The second step shows that the first one has ended without a restart.
    let meta = json!({"flynn-database-disk": (9 * GB).to_string()});
    cluster
        .sql(&format!("UPDATE apps SET meta = meta || '{meta}' WHERE name = '{}'", shop.name))
        .await;
    shop.until_sizes((9 * GB, 4 * GB)).await;
    assert_eq!(shop.deployments().await, 0);
    shop.set_busy(false).await;
    shop.until_sizes((9 * GB, 9 * GB)).await;
    eventually("the restart is over", async || !shop.server().await.is_restarting).await;
    assert_eq!(shop.deployments().await, 1);

    // A worker could finish the next restart before the response describes the server.
    cluster.kill_worker().await;
    assert_eq!(shop.change(json!({"disk": 10 * GB})).await["is_restarting"], true);
}

#[tokio::test]
async fn the_initial_files_of_mongodb_are_not_taken_for_a_rate() {
    let shop = Shop::start(json!({})).await;
    let meta = json!({controller_api::META_DATABASE_PROVIDER: "mongodb"});
    let change = format!("UPDATE apps SET meta = meta || '{meta}' WHERE name = '{}'", shop.name);
    shop.world.cluster.sql(&change).await;
    shop.use_space(0).await;
    shop.use_space(1800 * MB).await;
    let server = shop.world.cluster.api().app(&shop.name).await.unwrap();
    assert_eq!(server.meta[controller_api::META_DATABASE_DISK], (4 * GB).to_string());
}

#[tokio::test]
async fn the_writes_of_an_operation_are_not_taken_for_a_rate() {
    let shop = Shop::start(json!({})).await;
    shop.storage.require_restarts();
    shop.set_busy(true).await;
    shop.use_space(0).await;
    shop.use_space(1500 * MB).await;
    shop.set_busy(false).await;
    shop.use_space(1500 * MB).await;
    shop.use_space(1800 * MB).await;
    assert_eq!(shop.server().await.disk, 4 * GB);

    shop.use_space(2500 * MB).await;
    shop.until_sizes((8 * GB, 8 * GB)).await;
}

#[tokio::test]
async fn a_silent_host_does_not_block_the_list() {
    let cluster = &TestCluster::start_with(|it| it.probe_timeout = Duration::from_secs(2)).await;
    let silent = FakeHost::start_as("host1", &cluster.tasks, &cluster.discoverd).await;
    silent.extend(Router::new().route("/storage/space", get(std::future::pending::<()>)));
    let storage = FakeStorage::start(cluster, &cluster.host, "host0");
    let mut names = Vec::new();
    for team in ["red", "blue"] {
        cluster.team(team).await;
        names.push(cluster.team_server(team, "17").await.0);
        storage.add_volume(cluster, &names[names.len() - 1], 2 * GB).await;
    }
    let moved = "UPDATE volumes SET host_id = 'host1' WHERE app_id IN (SELECT id FROM apps WHERE team = 'red')";
    cluster.sql(moved).await;
    // On a busy machine, the other host can miss the timeout too.
    let mut servers = Vec::new();
    eventually("a server is measured", async || {
        servers = cluster.api().team_servers().await.unwrap();
        servers.iter().any(|it| it.space.is_some())
    })
    .await;
    let usable = Vec::from_iter(servers.iter().map(|it| (&it.name, it.space.map(|it| it.usable))));
    assert_eq!(usable, [(&names[0], None), (&names[1], Some(1408 * MB))]);
}

/// A server of 2 GB whose provider can copy, with a database of `shop`.
async fn with_real_provider() -> (TestCluster, FakeStorage, String, FakeProvider, Resource) {
    let cluster = TestCluster::start().await;
    cluster.team_app("red", "shop").await;
    let (name, provider) = cluster.team_server("red", "17").await;
    let storage = FakeStorage::start(&cluster, &cluster.host, "host0");
    storage.add_volume(&cluster, &name, 2 * GB).await;
    let added = cluster.post("/providers/postgres/resources", r#"{"apps": ["shop"]}"#).await.ok();
    (cluster, storage, name, provider, serde_json::from_value(added).unwrap())
}

#[tokio::test]
async fn a_server_grows_before_a_dump_is_loaded() {
    let (cluster, storage, name, _, resource) = with_real_provider().await;
    let (api, id) = (cluster.api(), resource.id.unwrap());
    let dump = api.dump_resource("postgres", &id).await.unwrap().into_data();
    let dump: Vec<_> = futures_util::TryStreamExt::try_collect(dump).await.unwrap();
    let load = async |size| {
        let load = api.load_dump("postgres", &id, None, size, |it| it.body(dump.concat()));
        load.await.unwrap().finish(|_| {}).await.unwrap();
        storage.sizes(&name).1
    };
    assert_eq!(load(None).await, 2 * GB);
    assert_eq!(load(Some(u64::MAX)).await, 2 * GB);
    assert_eq!(load(Some(GB)).await, 4 * GB);
    // It cannot grow during the load now, so the dump is assumed to be compressed.
    storage.require_restarts();
    assert_eq!(load(Some(GB)).await, 10 * GB);
}

#[tokio::test]
async fn a_fork_grows_its_server_or_names_the_limit() {
    let (cluster, storage, name, provider, resource) = with_real_provider().await;
    let api = cluster.api();
    provider.set_reported_size(5 * GB);
    let request =
        OperationRequest::for_resource(OperationKind::Fork, "postgres", &resource.id.unwrap());
    let fork = async || {
        let started = api.start_operation("shop", &request).await.unwrap();
        let followed = tokio::time::timeout(DEADLINE, api.follow_operation(started, |_| {}));
        followed.await.unwrap().unwrap().error
    };
    storage.set_available(2 * GB);
    let error = fork().await.unwrap();
    assert!(error.contains("needs about 5.5GB") && error.contains("space of its hosts"), "{error}");
    assert_eq!(storage.sizes(&name), (2 * GB, 2 * GB));
    storage.set_available(100 * GB);
    assert_eq!(fork().await, None);
    assert_eq!(storage.sizes(&name), (11 * GB, 11 * GB));
}

#[tokio::test]
async fn the_problem_of_a_database_reaches_the_apps_that_use_it() {
    let cluster = TestCluster::start().await;
    cluster.team_app("red", "shop").await;
    let added = cluster.post("/providers/redis/resources", r#"{"apps": ["shop"]}"#).await;
    cluster.provider("redis").set_problem("its memory\nis full");
    watch(&cluster).await;
    cluster.start_worker_with(|config| config.alert_interval = INTERVAL).await;
    let alert = until_alert(&cluster, "database-problem").await;
    assert_eq!(alert.subject, added.field("id"));
    assert_eq!([alert.cause, alert.command], ["its memory is full", "flynn -a shop redis info"]);
}

#[tokio::test]
async fn only_its_own_operations_keep_a_server_from_being_deleted() {
    let world = World::start().await;
    let (cluster, api) = (&world.cluster, world.cluster.api());
    let mut names = Vec::new();
    for app in ["shop", "bank"] {
        let added = world.add(app, json!({})).await.unwrap();
        world.change(app, OperationKind::Remove, &added).await;
        names.push(added.env["FLYNN_POSTGRES"].clone());
    }
    cluster.kill_worker().await;
    api.start_operation("bank", &OperationRequest::new(OperationKind::Add, "postgres"))
        .await
        .unwrap();
    // Each server was chosen since, but only that of its team perhaps by this operation.
    cluster.sql("UPDATE apps SET updated_at = now()").await;
    assert!(api.delete_team_server(&names[1]).await.unwrap_err().is_conflict());
    api.delete_team_server(&names[0]).await.unwrap();
}
