//! Every operation with its worker killed before each of its commits, and before and after each call to its provider.
//!
//! A step reads everything from the database, so a kill after a commit equals one before the next commit or call. No
//! client follows the operation until the next worker has started.
//! The tests in `even_commits`, which only the full tier runs, cover every second commit.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use axum::extract::Path;
use axum::routing::{get, post};
use axum::{Json, Router};
use controller_api::OperationKind::{
    Add, Attach, Detach, Fork, Move, Recover, Remove, Restore, Rotate,
};
use controller_api::{
    DatabaseRestore, DatabaseRestoreRequest, Operation, OperationKind, OperationRequest,
    OperationStatus, Timestamp,
};
use discoverd_api::Instance;
use fixture::{Call, JobBehaviour, TestCluster, eventually};
use kit_http::ApiError;
use tokio::net::TcpListener;

use super::world::{DATA, World};

/// Blocks the commit of an operation's step with the number in `stop_at`, while the test holds the lock.
pub(super) const TRAP: &str = "CREATE SEQUENCE commits; CREATE TABLE stop_at AS SELECT 0 AS number; \
    CREATE FUNCTION trap() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
      IF nextval('commits') = (SELECT number FROM stop_at) THEN PERFORM pg_advisory_xact_lock(7); END IF; \
      RETURN NEW; END $$; \
    CREATE TRIGGER trap BEFORE UPDATE ON operations FOR EACH ROW EXECUTE FUNCTION trap()";
const IS_TRAPPED: &str = "SELECT 1 FROM pg_locks JOIN pg_database ON pg_database.oid = database \
    WHERE datname = current_database() AND locktype = 'advisory' AND objid = 7 AND NOT granted";

#[derive(Clone, Copy, Debug)]
pub(super) enum Kill {
    BeforeCommit(u32),
    Before(Call),
    After(Call),
}

/// What becomes of the deployment that the operation starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deployment {
    Works,
    Fails,
}

macro_rules! table {
    ($($name:ident: $kind:ident, $deployment:ident, [$($call:ident),*];)*) => {
        $(
            #[tokio::test]
            async fn $name() {
                kill_at_steps($kind, Deployment::$deployment, &[$(Call::$call),*], 1).await;
            }
        )*

        mod even_commits {
            use super::*;

            $(
                #[tokio::test]
                async fn $name() {
                    kill_at_steps($kind, Deployment::$deployment, &[], 2).await;
                }
            )*
        }
    };
}

table! {
    add: Add, Works, [Create];
    restore: Restore, Works, [UndoRemoval];
    attach: Attach, Works, [];
    detach: Detach, Works, [];
    remove: Remove, Works, [Remove];
    rotate: Rotate, Works, [Rotate];
    fork: Fork, Works, [Create, Dump, Restore];
    recover: Recover, Works, [];
    attach_with_a_failed_deployment: Attach, Fails, [];
    remove_with_a_failed_deployment: Remove, Fails, [];
    rotate_with_a_failed_deployment: Rotate, Fails, [];
    fork_with_a_failed_deployment: Fork, Fails, [Remove];
}

/// Kills the worker around each of `calls`, and before every second commit from `first_commit` on.
async fn kill_at_steps(
    kind: OperationKind,
    deployment: Deployment,
    calls: &[Call],
    first_commit: u32,
) {
    let cluster = TestCluster::start().await;
    cluster.sql(TRAP).await;
    if kind == Recover {
        start_backup_service(&cluster).await;
    }
    if deployment == Deployment::Fails {
        cluster.scheduler.set_rule(|release| match release.number {
            2 => JobBehaviour::Crash,
            _ => JobBehaviour::Work,
        });
    }
    // Deployments with jobs take most of the time, so only the operation's app has any.
    let jobs = match kind {
        Add | Restore | Attach => [0, 0],
        Detach => [0, 1],
        Remove | Rotate | Fork | Recover | Move => [1, 0],
    };
    let at_calls = calls.iter().flat_map(|call| [Kill::Before(*call), Kill::After(*call)]);
    let at_commits = (first_commit..).step_by(2).map(Kill::BeforeCommit);
    for (number, kill) in at_calls.chain(at_commits).enumerate() {
        let world = World::with_jobs(&cluster, &format!("n{number}"), jobs).await;
        let (app, request) = prepare(&world, kind).await;
        let before = world.snapshot().await;
        let (started, was_killed) = start_and_kill(&world, &app, &request, kill).await;
        let done = world.follow(started).await;
        let context = format!("{kill:?}: {done:?}");
        // A worker cannot know whether the backup service has begun a restore that it no longer knows.
        let may_fail =
            was_killed && done.error.as_deref() == Some("the backup service was restarted");
        if done.status == OperationStatus::Complete || kind == Rotate {
            assert_eq!(done.error.is_none(), deployment == Deployment::Works, "{context}");
            check_result(&world, &app, &done, &context).await;
        } else {
            assert!(deployment == Deployment::Fails || may_fail, "{context}");
            assert_eq!(world.snapshot().await, before, "{context}");
            world.assert_apps_connect().await;
        }
        let live = world.provider().databases().into_iter().filter(|it| it.removed_at.is_none());
        let recorded = cluster.api().resources().await.unwrap().into_iter();
        assert_eq!(
            BTreeSet::from_iter(live.map(|database| database.id)),
            BTreeSet::from_iter(recorded.map(|resource| resource.external_id)),
            "{context}"
        );
        if !was_killed {
            return assert!(matches!(kill, Kill::BeforeCommit(3..)), "{context}");
        }
        // The fake scheduler polls every app.
        for app in [&world.owner, &world.attached, &world.copy, &app] {
            cluster.delete(&format!("/apps/{app}")).await;
        }
    }
}

/// The app of the operation, and its request.
async fn prepare(world: &World<'_>, kind: OperationKind) -> (String, OperationRequest) {
    let (cluster, mut request) = (world.cluster, OperationRequest::new(kind, "postgres"));
    match kind {
        Add => {}
        Restore => {
            let other = cluster.post("/providers/postgres/resources", "{}").await;
            world.provider().set_data(&other.field("external_id"), DATA);
            cluster
                .delete(&format!("/providers/postgres/resources/{}", other.field("id")))
                .await
                .ok();
            request.removed = Some(other.field("external_id"));
        }
        Recover => {
            request.database = world.resource.env.get("PGDATABASE").cloned();
            request.at = Some(Timestamp(chrono::Utc::now()));
        }
        Attach | Detach | Remove | Rotate | Fork | Move => request = world.request(kind),
    }
    let app = match kind {
        Add | Restore | Attach => {
            let app = format!("{}-new", world.owner);
            cluster.app(&app).await;
            app
        }
        Detach => world.attached.clone(),
        Remove | Rotate | Fork | Recover | Move => world.owner.clone(),
    };
    (app, request)
}

/// Returns false if the operation finished before it reached that point.
pub(super) async fn start_and_kill(
    world: &World<'_>,
    app: &str,
    request: &OperationRequest,
    kill: Kill,
) -> (Operation, bool) {
    let cluster = world.cluster;
    let pause = match kill {
        Kill::Before(call) => world.provider().pause_before(call),
        Kill::After(call) => world.provider().pause_after(call),
        Kill::BeforeCommit(number) => {
            let client = cluster.database.pool().client().await.unwrap();
            let arm = format!(
                "SELECT setval('commits', 1, false), pg_advisory_lock(7); UPDATE stop_at SET number = {number}"
            );
            client.batch_execute(&arm).await.unwrap();
            let started = world.start(app, request).await;
            let is_trapped = async || client.query_opt(IS_TRAPPED, &[]).await.unwrap().is_some();
            let has_finished = async || {
                cluster.api().operation(app, &started.id).await.unwrap().finished_at.is_some()
            };
            eventually("it stops", async || is_trapped().await || has_finished().await).await;
            let was_trapped = is_trapped().await;
            cluster.kill_worker().await;
            client.batch_execute("SELECT pg_advisory_unlock(7)").await.unwrap();
            cluster.start_worker().await;
            return (started, was_trapped);
        }
    };
    let started = world.start(app, request).await;
    pause.reached().await;
    cluster.kill_worker().await;
    drop(pause);
    cluster.start_worker().await;
    (started, true)
}

async fn check_result(world: &World<'_>, app: &str, done: &Operation, context: &str) {
    let (cluster, old) = (world.cluster, world.resource.external_id.as_str());
    let (databases, attached) =
        (world.databases_of(app).await, cluster.api().app_resources(app).await.unwrap());
    match done.kind {
        Move => panic!("the module `moves` interrupts this kind"),
        Detach | Remove => {
            assert!(databases.is_empty() && attached.is_empty(), "{context}");
            assert!(world.databases_of(&world.attached).await.is_empty(), "{context}");
            assert_eq!(
                world.provider().connect(&world.url).is_some(),
                done.kind == Detach,
                "{context}"
            );
        }
        Rotate => {
            assert!(world.provider().connect(&world.url).is_none(), "{context}");
            world.assert_apps_connect().await;
            // Only the release with the new password has jobs.
            let current = cluster.release(app).await["id"].take();
            for formation in
                cluster.get(&format!("/apps/{app}/formations")).await.ok().as_array().unwrap()
            {
                let count = formation["processes"]["web"].as_u64().unwrap_or(0);
                assert_eq!(count, u64::from(formation["release"] == current), "{context}");
            }
        }
        Add | Restore | Attach | Fork | Recover => {
            let resource = attached.iter().find(|it| it.id == done.resource).expect(context);
            assert_eq!(databases, [resource.external_id.as_str()], "{context}");
            assert_eq!(resource.external_id == old, done.kind == Attach, "{context}");
            let database = world.provider().connect(&resource.env["DATABASE_URL"]).expect(context);
            assert_eq!(database.data, if done.kind == Add { b"" } else { DATA }, "{context}");
            assert_eq!(world.databases_of(&world.attached).await, [old], "{context}");
        }
    }
}

/// Like the real one, it knows a restore by its target.
async fn start_backup_service(cluster: &TestCluster) {
    let (known, provider) =
        (Arc::<Mutex<BTreeSet<String>>>::default(), cluster.provider("postgres").clone());
    let finished =
        |id| Json(DatabaseRestore { id, is_finished: true, error: None, warnings: Vec::new() });
    let begun = known.clone();
    let begin = async move |Json(request): Json<DatabaseRestoreRequest>| {
        let target = provider.connect(&request.into["DATABASE_URL"]).unwrap();
        provider.set_data(&target.id, DATA);
        begun.lock().unwrap().insert(request.into["PGDATABASE"].clone());
        finished(request.into["PGDATABASE"].clone())
    };
    let status = async move |Path(id): Path<String>| match known.lock().unwrap().contains(&id) {
        true => Ok(finished(id)),
        false => Err(ApiError::conflict("the backup service was restarted")),
    };
    let router = Router::new().route("/restores", post(begin)).route("/restores/{id}", get(status));
    // A name in discoverd resolves to an address only, so the port is that of HTTP.
    let [high, low]: [u8; 2] = rand::random();
    let listener = TcpListener::bind((Ipv4Addr::new(127, high, low, 142), 80)).await.unwrap();
    let running = kit_http::serve(&cluster.tasks, listener, kit_http::finish(router)).unwrap();
    let addr = running.addr().to_string();
    cluster.discoverd.register("postgres-backup", Instance::new("http", &addr));
}
