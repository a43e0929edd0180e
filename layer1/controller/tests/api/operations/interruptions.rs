//! Every operation on a resource, interrupted in every stage and around each call to its provider.

use std::collections::BTreeSet;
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

use super::world::{DATA, World};
use crate::resources::count;
use crate::stages::{Rounds, Tier, cancel};
use crate::support::bind_port_80;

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
                interrupt($kind, Deployment::$deployment, &[$(Call::$call),*], Tier::Stages).await;
            }
        )*

        mod every_commit {
            use super::*;

            $(
                #[tokio::test]
                async fn $name() {
                    interrupt($kind, Deployment::$deployment, &[], Tier::Commits).await;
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

async fn interrupt(kind: OperationKind, deployment: Deployment, calls: &[Call], tier: Tier) {
    let cluster = TestCluster::start().await;
    let mut rounds = Rounds::start(&cluster, "operations", tier).await;
    rounds.add_calls(cluster.provider("postgres"), calls);
    if kind == Recover {
        start_backup_service(&cluster, &[]).await;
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
    while let Some(round) = rounds.next() {
        let world = World::with_jobs(&cluster, &round.name, jobs).await;
        let (app, request) = prepare(&world, kind).await;
        let before = world.snapshot().await;
        let outcome = rounds.run(&round, async || world.start(&app, &request).await.id).await;
        let done = cluster.api().operation(&app, &outcome.id).await.unwrap();
        let context = format!("{round:?}: {done:?}");
        // A worker cannot know whether the backup service has begun a restore that it no longer knows.
        let may_fail = done.error.as_deref() == Some("the backup service was restarted");
        if done.status == OperationStatus::Complete || kind == Rotate && !outcome.is_canceled {
            assert_eq!(done.error.is_none(), deployment == Deployment::Works, "{context}");
            check_result(&world, &app, &done, &context).await;
        } else {
            assert!(
                deployment == Deployment::Fails || outcome.is_canceled || may_fail,
                "{context}"
            );
            assert_eq!(world.snapshot().await, before, "{context}");
            assert!(kind != Restore || is_kept(&world, &request), "{context}");
            world.assert_apps_connect().await;
        }
        let live = world.provider().databases().into_iter().filter(|it| it.removed_at.is_none());
        let recorded = cluster.api().resources().await.unwrap().into_iter();
        assert_eq!(
            BTreeSet::from_iter(live.map(|database| database.id)),
            BTreeSet::from_iter(recorded.map(|resource| resource.external_id)),
            "{context}"
        );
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

fn is_kept(world: &World<'_>, request: &OperationRequest) -> bool {
    let mut all = world.provider().databases().into_iter();
    all.any(|it| Some(&it.id) == request.removed.as_ref() && it.data == DATA)
}

#[tokio::test]
async fn a_cancellation_interrupts_a_copy_and_a_deployment() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [1, 0]).await;
    let before = world.snapshot().await;
    let is_undone = async |started| {
        let done = world.follow(started).await;
        assert_eq!(done.error.as_deref(), Some("canceled by cluster key"), "{done:?}");
        assert_eq!(world.snapshot().await, before);
    };
    let dumping = world.provider().pause_before(Call::Dump);
    let started = world.start(&world.owner, &world.request(Fork)).await;
    dumping.reached().await;
    cancel(&cluster, &started.id).await;
    let undoing = "operations WHERE progress ->> 'stage' = 'copy'";
    eventually("the copy is given up", async || count(&cluster, undoing).await == 0).await;
    drop(dumping);
    is_undone(started).await;

    cluster.scheduler.set_rule(|release| match release.number {
        1 => JobBehaviour::Work,
        _ => JobBehaviour::Hang,
    });
    let started = world.start(&world.owner, &world.request(Fork)).await;
    let waiting = "operations WHERE cardinality(waits_for) > 0";
    eventually("it waits for its deployment", async || count(&cluster, waiting).await == 1).await;
    cancel(&cluster, &started.id).await;
    is_undone(started).await;
}

#[tokio::test]
async fn a_fork_whose_resource_is_kept_is_not_reported_as_canceled() {
    let cluster = TestCluster::start().await;
    let api = cluster.api();
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let dumping = world.provider().pause_before(Call::Dump);
    let started = world.start(&world.owner, &world.request(Fork)).await;
    dumping.reached().await;
    let id = api.operation(&world.owner, &started.id).await.unwrap().resource.unwrap();
    let url = &api.resource("postgres", &id).await.unwrap().env["DATABASE_URL"];
    let variables = serde_json::json!({"set": {"COPY": url}}).to_string();
    cluster.patch(&format!("/apps/{}/env", world.owner), &variables).await.ok();
    eventually("the app uses it", async || cluster.env(&world.owner).await.contains_key("COPY"))
        .await;
    cancel(&cluster, &started.id).await;
    let done = world.follow(started).await;
    assert!(done.error.as_ref().unwrap().contains("could not be undone"), "{done:?}");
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

/// Like the real one, it knows a restore by its target. Every restore leaves out the objects in `omitted`.
pub(super) async fn start_backup_service(cluster: &TestCluster, omitted: &'static [&'static str]) {
    let (known, provider) =
        (Arc::<Mutex<BTreeSet<String>>>::default(), cluster.provider("postgres").clone());
    let finished = move |id| {
        Json(DatabaseRestore {
            id,
            is_finished: true,
            error: None,
            warnings: Vec::new(),
            omitted: omitted.iter().map(|object| (*object).to_owned()).collect(),
        })
    };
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
    let listener = bind_port_80().await;
    let running = kit_http::serve(&cluster.tasks, listener, kit_http::finish(router)).unwrap();
    let addr = running.addr().to_string();
    cluster.discoverd.register("postgres-backup", Instance::new("http", &addr));
}
