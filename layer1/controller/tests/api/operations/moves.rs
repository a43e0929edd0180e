//! Moves between servers: what follows the database, what a failure leaves, and a worker that is killed at each step.

mod new_servers;
mod pauses;
mod streams;
mod undo;

use controller_api::OperationKind::{Move, Rotate};
use controller_api::OperationStatus::{Complete, Failed};
use controller_api::{Operation, OperationRequest, Resource, resource_alias};
use fixture::{Call, FakeProvider, Pause, TestCluster, Worker, eventually};
use kit_http::ApiError;
use serde_json::json;

use super::texts;
use super::world::{DATA, World};
use crate::schedules::lifecycle::RESTORE;
use crate::stages::{Rounds, Tier};

/// Which of the servers let the app write.
fn writable(world: &World<'_>, servers: [&FakeProvider; 2]) -> [bool; 2] {
    let Resource { external_id, env, .. } = &world.resource;
    servers.map(|server| server.accepts(external_id, &env["PGPASSWORD"]))
}

fn data(world: &World<'_>, server: &FakeProvider) -> Option<Vec<u8>> {
    let mut all = server.databases().into_iter();
    all.find(|it| it.id == world.resource.external_id).map(|it| it.data)
}

/// The database is still on the shared server, and `target` has no copy.
#[track_caller]
fn assert_stayed(world: &World<'_>, target: &FakeProvider) {
    assert_eq!(writable(world, [world.provider(), target]), [true, false]);
    assert_eq!(data(world, target), None);
}

/// Holds a move at its lock, so that the calls of its rehearsal are over.
async fn start_until_locked(
    world: &World<'_>,
    source: &FakeProvider,
    request: &OperationRequest,
) -> (Operation, Pause) {
    let locked = source.pause_after(Call::Lock);
    let started = world.start(&world.owner, request).await;
    locked.reached().await;
    (started, locked)
}

fn moved_url(world: &World<'_>) -> String {
    let alias = resource_alias("postgres", &world.resource.external_id);
    world.url.replace("leader.postgres.", &format!("leader.{alias}."))
}

/// Only `target` has the database, and all apps and the record name it.
async fn assert_moved(world: &World<'_>, source: &FakeProvider, target: &(String, FakeProvider)) {
    assert_eq!(writable(world, [source, &target.1]), [false, true]);
    assert_eq!(data(world, &target.1).unwrap(), DATA);
    let removed = source.databases().into_iter().filter(|it| it.removed_at.is_some());
    assert_eq!(removed.filter(|it| it.id == world.resource.external_id).count(), 1);
    let (url, cluster) = (moved_url(world), world.cluster);
    for app in [&world.owner, &world.attached, &world.copy] {
        assert_eq!(cluster.env(app).await["DATABASE_URL"], url, "{app}");
    }
    let release = cluster.release(&world.owner).await;
    assert_eq!(release["processes"]["clock"]["env"]["QUEUE_URL"], url);
    assert_eq!(release["env"]["FLYNN_POSTGRES"], target.0);
    assert_eq!(cluster.get(&world.path()).await.ok()["env"], release["env"]);
}

#[tokio::test]
async fn a_database_leaves_the_shared_server_and_is_upgraded() {
    let cluster = TestCluster::start().await;
    let world = World::new(&cluster, "a").await;
    let old = cluster.team_server("default", "17").await;
    let done = world.run(&world.owner, &world.request(Move)).await;
    assert_eq!((done.status, &done.resource), (Complete, &world.resource.id), "{done:?}");
    assert!(texts(&done).contains("It was unavailable for"), "{done:?}");
    assert_moved(&world, world.provider(), &old).await;
    let removed = cluster.get("/providers/postgres/removed-resources").await;
    assert!(
        removed.status == 200 && !removed.body.contains(&world.resource.external_id),
        "{removed:?}"
    );

    // Without a version, the database keeps its own.
    let new = cluster.team_server("default", "18").await;
    let done = world.run(&world.owner, &world.request(Move)).await;
    assert!(done.status == Complete && texts(&done).contains("already on"), "{done:?}");
    let mut request = world.request(Move);
    request.options.version = Some("18".to_owned());
    let done = world.run(&world.owner, &request).await;
    assert_eq!(done.status, Complete, "{done:?}");
    assert!(texts(&done).contains("move --undo"), "{done:?}");
    assert_moved(&world, &old.1, &new).await;

    // The database follows its owner to another team.
    cluster.post("/teams", r#"{"name": "blue"}"#).await.ok();
    let other = cluster.team_server("blue", "18").await;
    cluster.sql("UPDATE apps SET team = 'blue' WHERE name = 'a-owner'").await;
    let done = world.run(&world.owner, &world.request(Move)).await;
    assert_eq!(done.status, Complete, "{done:?}");
    assert!(
        texts(&done).contains("cannot be undone") && !texts(&done).contains("--undo"),
        "{done:?}"
    );
    assert_moved(&world, &new.1, &other).await;

    assert_eq!(cluster.api().operations(&world.owner).await.unwrap().len(), 4);
}

#[tokio::test]
async fn other_databases_on_the_shared_server_keep_its_name() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let other = cluster.post("/providers/postgres/resources", "{}").await.ok();
    let (host, name) = ("leader.postgres.discoverd", &world.resource.env["PGDATABASE"]);
    let mut env = other["env"].clone();
    env["JDBC_URL"] = json!(format!("jdbc:postgresql://{host}/{name}?ssl=true"));
    env["SECOND_URL"] = json!(format!("{}?pool=5", world.url));
    cluster.app_with("both", json!({"env": env}), json!({})).await;
    let own = json!({"DB_HOST": host, "DB_NAME": name, "OTHER": "leader.my-postgres.discoverd"});
    cluster.app_with("custom", json!({"env": own}), json!({})).await;
    for app in ["both", "custom"] {
        cluster.put(&format!("{}/apps/{app}", world.path()), "").await.ok();
    }
    cluster.team_server("default", "17").await;
    assert_eq!(world.run(&world.owner, &world.request(Move)).await.status, Complete);

    let new =
        format!("leader.{}.discoverd", resource_alias("postgres", &world.resource.external_id));
    env["JDBC_URL"] = json!(format!("jdbc:postgresql://{new}/{name}?ssl=true"));
    env["SECOND_URL"] = json!(format!("{}?pool=5", moved_url(&world)));
    assert_eq!(json!(cluster.env("both").await), env);
    let custom = cluster.env("custom").await;
    assert_eq!(custom["DB_HOST"], new);
    assert_eq!(custom["OTHER"], "leader.my-postgres.discoverd");
}

/// Creates a server with three replicas, and registers their jobs. The function publishes how many have joined its chain.
async fn replicated_server(cluster: &TestCluster) -> ((String, FakeProvider), impl Fn(usize)) {
    let (name, provider) = cluster.team_server("default", "17").await;
    let release = cluster.release(&name).await["id"].as_str().unwrap().to_owned();
    let counts = json!({"processes": {"web": 1, "postgres": 3}}).to_string();
    cluster.put(&format!("/apps/{name}/formations/{release}"), &counts).await.ok();
    let status = axum::routing::get(async || axum::Json(json!({"peer": {}, "database": {}})));
    let api = fixture::serve(&cluster.tasks, axum::Router::new().route("/status", status)).await;
    let peers = ["1", "2", "3"].map(|id| {
        let addr = format!("127.0.0.1:{}", api.port() - 1);
        discoverd_api::Instance::new("tcp", &addr).with_meta("POSTGRES_ID", id)
    });
    peers.iter().for_each(|peer| cluster.discoverd.register(&name, peer.clone()));
    let (discoverd, service) = (cluster.discoverd.clone(), name.clone());
    let join = move |count: usize| {
        let state = json!({
            "generation": 2, "init_wal": "0/00000000", "synced": true,
            "primary": peers[0], "sync": peers[1], "async": peers[2..count],
        });
        discoverd.set_meta(&service, &state);
    };
    ((name, provider), join)
}

#[tokio::test]
async fn apps_keep_writing_until_the_targets_replicas_are_ready() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let (target, join) = replicated_server(&cluster).await;
    join(2);
    let started = world.start(&world.owner, &world.request(Move)).await;
    eventually("the move waits", async || {
        let operation = cluster.api().operation(&world.owner, &started.id).await.unwrap();
        texts(&operation).contains("Waiting for the replicas")
    })
    .await;
    assert_eq!(writable(&world, [world.provider(), &target.1]), [true, false]);
    join(3);
    let done = world.follow(started).await;
    assert!(done.status == Complete && !texts(&done).contains("Moving anyway"), "{done:?}");
    assert_moved(&world, world.provider(), &target).await;
}

#[tokio::test]
async fn a_move_warns_of_a_replica_that_does_not_start() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let (target, join) = replicated_server(&cluster).await;
    join(2);
    cluster.kill_worker().await;
    cluster.start_worker_with(|config| config.replica_timeout = std::time::Duration::ZERO).await;
    let done = world.run(&world.owner, &world.request(Move)).await;
    assert!(done.status == Complete && texts(&done).contains("Moving anyway"), "{done:?}");
    assert_moved(&world, world.provider(), &target).await;
}

#[tokio::test]
async fn a_failed_move_changes_nothing() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let ((_, target), source) = (cluster.team_server("default", "17").await, world.provider());
    let before = world.snapshot().await;
    let check = async |operation, cause: &str| {
        let done = world.follow(operation).await;
        assert!(done.status == Failed && done.error.as_ref().unwrap().contains(cause), "{done:?}");
        assert_eq!(writable(&world, [source, &target]), [true, false], "{cause}");
        assert_eq!(data(&world, &target), None, "{cause}");
        assert_eq!(world.snapshot().await, before, "{cause}");
    };
    let refusal = || ApiError::validation_plain("refused on purpose");
    source.fail_next(Call::Lock, refusal());
    check(world.start(&world.owner, &world.request(Move)).await, "on purpose").await;
    for (server, call) in [(source, Call::Export), (&target, Call::Import)] {
        let (started, locked) = start_until_locked(&world, source, &world.request(Move)).await;
        server.fail_next(call, refusal());
        drop(locked);
        check(started, "on purpose").await;
    }

    let (started, locked) = start_until_locked(&world, source, &world.request(Move)).await;
    let pause = target.pause_before(Call::Checksum);
    drop(locked);
    pause.reached().await;
    assert_eq!(writable(&world, [source, &target]), [false, false]);
    let reset =
        format!("/apps/{}/resources/{}/reset", world.owner, started.resource.as_ref().unwrap());
    assert_eq!(cluster.post(&reset, "").await.status, 409);
    assert_eq!(cluster.delete(&format!("/apps/{}", world.owner)).await.status, 409);
    let rotation = world.plain_request(Rotate);
    assert!(
        cluster.api().start_operation(&world.owner, &rotation).await.unwrap_err().is_conflict()
    );
    target.set_data(&world.resource.external_id, b"other");
    drop(pause);
    check(started, "table data has other instead of rows").await;

    target.warn("not restored: an index");
    check(world.start(&world.owner, &world.request(Move)).await, "an index").await;
}

#[tokio::test]
async fn a_read_only_login_keeps_its_password_in_a_move() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    cluster.team_server("default", "17").await;
    assert_eq!(world.run(&world.owner, &world.request(Move)).await.status, Complete);
    let path = format!("/apps/{}/resources/{}", world.owner, world.resource.id.as_ref().unwrap());
    assert_eq!(cluster.put(&format!("{path}/read-only-login"), "").await.status, 200);
    let reader = async || cluster.get(&format!("{path}/urls")).await.ok()["read_only"].clone();
    let before = reader().await;
    assert!(before.is_object(), "{before}");

    cluster.team_server("default", "18").await;
    let mut request = world.request(Move);
    request.options.version = Some("18".to_owned());
    assert_eq!(world.run(&world.owner, &request).await.status, Complete);
    assert_eq!(reader().await, before);
}

#[tokio::test]
async fn invalid_moves_are_refused() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    cluster.team_server("default", "17").await;
    let redis = cluster.post("/providers/redis/resources", r#"{"apps": ["a-owner"]}"#).await;
    let redis = OperationRequest::for_resource(Move, "redis", &redis.field("id").parse().unwrap());
    let mut with_locale = world.request(Move);
    with_locale.options.locale = Some("C".to_owned());
    let mut undo_to_version = OperationRequest { undo: true, ..world.request(Move) };
    undo_to_version.options.version = Some("17".to_owned());
    for (app, request, cause) in [
        (&world.owner, undo_to_version, "returns to the former one"),
        (&world.owner, OperationRequest { max_pause: Some(0), ..world.request(Move) }, "at least"),
        (&world.owner, OperationRequest { dry_run: true, ..world.request(Rotate) }, "not apply"),
        (&world.owner, redis, "only postgres, mysql and mongodb"),
        (&world.owner, with_locale, "keeps the database's locale"),
        (&world.owner, OperationRequest::new(Move, "postgres"), "is required"),
        (&world.copy, world.request(Move), "does not have resource"),
    ] {
        let error = cluster.api().start_operation(app, &request).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn a_copy_reaches_another_server() {
    let cluster = TestCluster::start().await;
    let (world, other) = (World::new(&cluster, "a").await, World::new(&cluster, "b").await);
    let (_, target) = cluster.team_server("default", "17").await;
    assert_eq!(world.run(&world.owner, &world.request(Move)).await.status, Complete);
    other.provider().set_data(&other.resource.external_id, b"copied");
    let ids = [&world, &other].map(|it| it.resource.id.clone().unwrap());
    let copy = cluster.api().copy_resource("postgres", &ids[0], &ids[1]).await.unwrap();
    copy.finish(|_| {}).await.unwrap();
    assert_eq!(data(&world, &target).unwrap(), b"copied");
}

/// The restore loads the databases of teams' servers while the worker runs.
#[tokio::test]
async fn a_restored_cluster_moves_no_database_that_is_still_to_be_loaded() {
    let cluster = TestCluster::start().await;
    let switched = World::with_jobs(&cluster, "a", [0, 0]).await;
    let copying = World::with_jobs(&cluster, "b", [0, 0]).await;
    let (_, old) = cluster.team_server("default", "17").await;
    assert_eq!(copying.run(&copying.owner, &copying.request(Move)).await.status, Complete);
    let opening = old.pause_before(Call::Unlock);
    let first = switched.start(&switched.owner, &switched.request(Move)).await;
    opening.reached().await;
    cluster.team_server("default", "18").await;
    let (mut upgrade, locking) = (copying.request(Move), old.pause_before(Call::Lock));
    upgrade.options.version = Some("18".to_owned());
    let second = copying.start(&copying.owner, &upgrade).await;
    locking.reached().await;

    cluster.kill_worker().await;
    cluster.sql(&format!("BEGIN; {RESTORE} COMMIT")).await;
    cluster.start_worker().await;
    // Both calls are still held, so the provider would refuse any other change of these databases.
    let done = switched.follow(first).await;
    assert_eq!(done.status, Complete, "{done:?}");
    assert_eq!(cluster.env(&switched.owner).await["DATABASE_URL"], moved_url(&switched));
    let done = copying.follow(second).await;
    assert!(done.error.as_ref().is_some_and(|it| it.contains("was restored")), "{done:?}");
}

#[tokio::test]
async fn a_worker_is_killed_around_each_call() {
    let cluster = TestCluster::start().await;
    let target = cluster.team_server("default", "17").await;
    let source = cluster.provider("postgres");
    let calls = [
        (&target.1, Call::Create, false),
        (&target.1, Call::Import, false),
        (source, Call::Lock, false),
        (&target.1, Call::Import, true),
        (source, Call::Checksum, true),
        (&target.1, Call::Unlock, true),
        (source, Call::Remove, true),
    ];
    for (number, (server, call, is_after_lock)) in calls.into_iter().enumerate() {
        let world = World::with_jobs(&cluster, &format!("n{number}"), [0, 0]).await;
        let request = world.request(Move);
        let (started, pause) = if is_after_lock {
            let (started, _locked) = start_until_locked(&world, source, &request).await;
            (started, server.pause_after(call))
        } else {
            let pause = server.pause_after(call);
            (world.start(&world.owner, &request).await, pause)
        };
        pause.reached().await;
        cluster.kill_worker().await;
        drop(pause);
        assert_ne!(writable(&world, [source, &target.1]), [true, true], "{call:?}");
        cluster.start_worker().await;
        let done = world.follow(started).await;
        assert_eq!(done.status, Complete, "{call:?}: {done:?}");
        assert_moved(&world, source, &target).await;
    }
}

#[tokio::test]
async fn a_worker_that_lost_its_claim_cannot_overwrite_the_moved_database() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let (_, target) = cluster.team_server("default", "17").await;
    cluster.kill_worker().await;
    // It never renews its claim, and so does not notice the loss.
    let mut config = fixture::worker::config(&cluster);
    config.discoverd = Some(cluster.discoverd.client());
    config.lease = std::time::Duration::from_secs(3600);
    let _stale = Worker::start(config).await;
    let (started, locked) =
        start_until_locked(&world, world.provider(), &world.request(Move)).await;
    let inspecting = world.provider().pause_after(Call::Inspect);
    drop(locked);
    inspecting.reached().await;
    cluster.start_worker().await;
    let done = world.follow(started).await;
    assert_eq!(done.status, Complete, "{done:?}");
    target.set_data(&world.resource.external_id, b"newer rows");

    // The last thing that it does is to record an error for the task, which no longer exists.
    let trigger = "CREATE TABLE failures (); CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ \
        BEGIN INSERT INTO failures DEFAULT VALUES; RETURN NULL; END $$; \
        CREATE TRIGGER note AFTER UPDATE OF last_error ON worker_jobs EXECUTE FUNCTION note()";
    cluster.sql(trigger).await;
    drop(inspecting);
    let db = cluster.database.pool().client().await.unwrap();
    eventually("the worker gives up", async || {
        !db.query("TABLE failures", &[]).await.unwrap().is_empty()
    })
    .await;
    assert_eq!(data(&world, &target).unwrap(), b"newer rows");
}

/// Version 0.5.0 has no rehearsal, so its moves continue with the stage `copy`.
#[tokio::test]
async fn a_move_of_0_5_0_continues_while_it_is_locked() {
    let cluster = TestCluster::start().await;
    cluster.turn_encryption_off().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let target = cluster.team_server("default", "17").await;
    let (started, locked) =
        start_until_locked(&world, world.provider(), &world.request(Move)).await;
    cluster.kill_worker().await;
    drop(locked);
    let downgrade = "UPDATE operations SET report = report - 'progress' || '{\"messages\": []}', \
        progress = progress #- '{moving,has_reported_losses}'";
    cluster.sql(downgrade).await;
    cluster.start_worker().await;
    let done = world.follow(started).await;
    assert!(done.status == Complete && !texts(&done).contains("Rehearsing"), "{done:?}");
    assert_moved(&world, world.provider(), &target).await;
}

#[tokio::test]
async fn every_stage_is_interrupted() {
    interrupt(Tier::Stages, true).await;
}

#[tokio::test]
async fn every_commit_is_interrupted() {
    interrupt(Tier::Commits, true).await;
    interrupt(Tier::Commits, false).await;
}

async fn interrupt(tier: Tier, is_exact: bool) {
    let cluster = TestCluster::start().await;
    let target = cluster.team_server("default", "17").await;
    let source = cluster.provider("postgres");
    if !is_exact {
        target.1.warn("not restored: an index");
    }
    let mut rounds = Rounds::start(&cluster, "operations", tier).await;
    while let Some(round) = rounds.next() {
        let world = World::with_jobs(&cluster, &round.name, [0, 0]).await;
        let start = async || world.start(&world.owner, &world.request(Move)).await.id;
        let outcome = rounds.run(&round, start).await;
        assert_eq!(
            outcome.error.is_none(),
            is_exact && !outcome.is_canceled,
            "{round:?}: {outcome:?}"
        );
        if outcome.error.is_none() {
            assert_moved(&world, source, &target).await;
        } else {
            assert_eq!(writable(&world, [source, &target.1]), [true, false], "{round:?}");
            assert_eq!(data(&world, &target.1), None, "{round:?}");
            world.assert_apps_connect().await;
        }
        // The fake scheduler polls every app.
        for app in [&world.owner, &world.attached, &world.copy] {
            cluster.delete(&format!("/apps/{app}")).await;
        }
    }
}
