//! The return to the old copy of a move.

use controller_api::OperationKind::{Move, Remove, Restore, Rotate};
use controller_api::OperationStatus::Complete;
use controller_api::{OperationRequest, PurgeRequest, Resource};
use fixture::{Call, FakeProvider, TestCluster};
use kit_http::ApiError;

use super::{World, data, texts, writable};
use crate::stages::{Rounds, Tier};

const OLD: &[u8] = b"3 rows (checksum a)";
const NEW: &[u8] = b"5 rows (checksum b)";
const UNCHANGED: &str = "The data that was compared is unchanged.";
const DEFINITIONS: &str = "but definitions are not";

fn undo(world: &World<'_>) -> OperationRequest {
    OperationRequest { undo: true, ..world.request(Move) }
}

fn upgrade(world: &World<'_>, version: &str) -> OperationRequest {
    let mut request = world.request(Move);
    request.options.version = Some(version.to_owned());
    request
}

fn is_kept(world: &World<'_>, server: &FakeProvider) -> bool {
    let id = &world.resource.external_id;
    server.databases().iter().any(|it| it.id == *id && it.removed_at.is_some())
}

async fn purge(world: &World<'_>, server: &str) {
    let request =
        PurgeRequest { id: world.resource.external_id.clone(), server: Some(server.to_owned()) };
    world.cluster.api().purge_copy("postgres", &request).await.unwrap();
}

#[tokio::test]
async fn a_move_never_replaces_a_kept_copy() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    cluster.team_server("default", "17").await;
    let (name, new) = cluster.team_server("default", "18").await;
    cluster.team_server("default", "19").await;
    let complete = async |request: OperationRequest| {
        let done = world.run(&world.owner, &request).await;
        assert_eq!(done.status, Complete, "{done:?}");
    };
    complete(upgrade(&world, "18")).await;
    new.set_data(&world.resource.external_id, NEW);
    // The copy stays protected when it is no longer that of the last move.
    for request in [undo(&world), upgrade(&world, "17")] {
        complete(request).await;
        let done = world.run(&world.owner, &upgrade(&world, "18")).await;
        assert!(done.error.as_ref().is_some_and(|it| it.contains("resource purge")), "{done:?}");
        assert!(is_kept(&world, &new) && data(&world, &new).unwrap() == NEW);
    }
    purge(&world, &name).await;
    complete(upgrade(&world, "18")).await;
    complete(upgrade(&world, "19")).await;
    let done = world.run(&world.owner, &upgrade(&world, "18")).await;
    assert!(done.error.as_ref().is_some_and(|it| it.contains("would replace")), "{done:?}");
    assert!(is_kept(&world, &new));
}

#[tokio::test]
async fn a_move_is_undone_after_a_removal_and_a_restore() {
    let cluster = TestCluster::start().await;
    let mut world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let id = world.resource.external_id.clone();
    let (_, old) = cluster.team_server("default", "17").await;
    let (_, new) = cluster.team_server("default", "18").await;
    world.provider().set_data(&id, OLD);
    for version in ["17", "18"] {
        assert_eq!(world.run(&world.owner, &upgrade(&world, version)).await.status, Complete);
    }
    new.set_data(&id, NEW);
    let done = world.run(&world.owner, &world.request(Remove)).await;
    assert_eq!(done.status, Complete, "{done:?}");
    let restore =
        OperationRequest { removed: Some(id), ..OperationRequest::new(Restore, "postgres") };
    let done = world.run(&world.owner, &restore).await;
    assert_eq!(done.status, Complete, "{done:?}");
    world.resource.id = done.resource;
    world.resource = serde_json::from_value(cluster.get(&world.path()).await.ok()).unwrap();
    assert_eq!(writable(&world, [&old, &new]), [false, true]);

    let done = world.run(&world.owner, &undo(&world)).await;
    assert!(done.status == Complete && texts(&done).contains("was removed since"), "{done:?}");
    assert_eq!(writable(&world, [&old, &new]), [true, false]);
    assert!(data(&world, &old).unwrap() == OLD && is_kept(&world, &new));
}

#[tokio::test]
async fn a_failed_undo_closes_the_old_copy_after_an_outage() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    cluster.team_server("default", "17").await;
    let old = world.provider();
    assert_eq!(world.run(&world.owner, &world.request(Move)).await.status, Complete);
    old.fail_next(Call::Unlock, ApiError::validation_plain("refused on purpose"));
    let closing = old.pause_before(Call::Remove);
    let started = world.start(&world.owner, &undo(&world)).await;
    closing.reached().await;
    // Only a persistent call is repeated after this error.
    old.fail_next(Call::Remove, ApiError::unknown());
    drop(closing);
    let done = world.follow(started).await;
    assert!(done.error.is_some() && is_kept(&world, old), "{done:?}");
    assert_eq!(world.run(&world.owner, &undo(&world)).await.status, Complete);
}

#[tokio::test]
async fn a_preview_names_the_collections_without_a_checksum() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let (_, new) = cluster.team_server("default", "17").await;
    new.add_object("the collection \"sessions\"");
    new.add_object("the view totals");
    assert_eq!(world.run(&world.owner, &world.request(Move)).await.status, Complete);
    let preview = OperationRequest { dry_run: true, ..undo(&world) };
    let text = texts(&world.run(&world.owner, &preview).await);
    assert!(text.contains("not compared and may have changed: \"sessions\""), "{text}");
    assert!(!text.contains("no change") && !text.contains("totals"), "{text}");
}

#[tokio::test]
async fn an_undo_names_the_lost_writes_and_keeps_the_current_credentials() {
    let cluster = TestCluster::start().await;
    let mut world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let id = world.resource.external_id.clone();
    let (old_name, old) = cluster.team_server("default", "17").await;
    let (_, new) = cluster.team_server("default", "18").await;
    let path = format!("/apps/{}/resources/{}", world.owner, world.resource.id.as_ref().unwrap());
    let login = format!("{path}/read-only-login");
    let reader = async || cluster.get(&format!("{path}/urls")).await.ok()["read_only"].clone();
    world.provider().set_data(&id, OLD);
    assert_eq!(world.run(&world.owner, &world.request(Move)).await.status, Complete);
    assert_eq!(cluster.put(&login, "").await.status, 200);
    assert_eq!(world.run(&world.owner, &upgrade(&world, "18")).await.status, Complete);
    let preview = OperationRequest { dry_run: true, ..undo(&world) };
    let done = world.run(&world.owner, &preview).await;
    assert!(texts(&done).contains(UNCHANGED) && texts(&done).contains(DEFINITIONS), "{done:?}");

    new.set_data(&id, NEW);
    assert_eq!(cluster.delete(&login).await.status, 200);
    assert_eq!(cluster.put(&login, "").await.status, 200);
    assert_eq!(world.run(&world.owner, &world.request(Rotate)).await.status, Complete);
    let rotated: Resource = serde_json::from_value(cluster.get(&world.path()).await.ok()).unwrap();
    let revoked = std::mem::replace(&mut world.resource, rotated).env["PGPASSWORD"].clone();
    let current_reader = reader().await;
    let lost = "these changes:\n  table data has 5 rows instead of 3";
    let done = world.run(&world.owner, &preview).await;
    assert!(done.status == Complete && texts(&done).contains(lost), "{done:?}");
    assert!(texts(&done).contains(DEFINITIONS), "{done:?}");
    assert!(is_kept(&world, &old) && writable(&world, [&old, &new]) == [false, true]);

    let done = world.run(&world.owner, &undo(&world)).await;
    assert!(done.status == Complete && texts(&done).contains(lost), "{done:?}");
    assert_eq!(writable(&world, [&old, &new]), [true, false]);
    assert!(!old.accepts(&id, &revoked) && is_kept(&world, &new));
    assert_eq!(data(&world, &old).unwrap(), OLD);
    assert_eq!(cluster.env(&world.owner).await["FLYNN_POSTGRES"], old_name);
    assert_eq!(reader().await, current_reader);

    // A second undo returns to the newer copy.
    assert_eq!(cluster.delete(&login).await.status, 200);
    let done = world.run(&world.owner, &undo(&world)).await;
    assert!(done.status == Complete && texts(&done).contains(UNCHANGED), "{done:?}");
    assert_eq!(writable(&world, [&old, &new]), [false, true]);
    assert!(data(&world, &new).unwrap() == NEW && reader().await.is_null());
    let done = world.run(&world.owner, &preview).await;
    assert!(texts(&done).contains(UNCHANGED), "{done:?}");
}

#[tokio::test]
async fn an_undo_is_refused_without_a_usable_old_copy() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let (old_name, old) = cluster.team_server("default", "17").await;
    let (_, new) = cluster.team_server("default", "18").await;
    let refuse = async |request: OperationRequest, cause: &str| {
        let done = world.run(&world.owner, &request).await;
        assert!(done.error.as_ref().is_some_and(|it| it.contains(cause)), "{done:?}");
        assert!(!texts(&done).contains("Locking"), "{done:?}");
    };
    refuse(undo(&world), "never moved").await;
    for version in ["17", "18"] {
        assert_eq!(world.run(&world.owner, &upgrade(&world, version)).await.status, Complete);
    }
    refuse(OperationRequest { dry_run: true, ..upgrade(&world, "17") }, "would replace").await;
    cluster.post("/teams", r#"{"name": "blue"}"#).await.ok();
    cluster.sql("UPDATE apps SET team = 'blue' WHERE name = 'a-owner'").await;
    refuse(undo(&world), "a server of another team").await;
    cluster.sql("UPDATE apps SET team = 'default' WHERE name = 'a-owner'").await;
    assert!(is_kept(&world, &old));

    // Version 0.5.0 has stored no checksums.
    cluster.sql("UPDATE resources SET former_servers = former_servers #- '{0,checksums}'").await;
    let done = world.run(&world.owner, &OperationRequest { dry_run: true, ..undo(&world) }).await;
    assert!(done.status == Complete && texts(&done).contains("stored no checksums"), "{done:?}");

    purge(&world, &old_name).await;
    refuse(undo(&world), "no longer keeps the old copy").await;
    assert_eq!(writable(&world, [&old, &new]), [false, true]);
}

#[tokio::test]
async fn every_stage_is_interrupted() {
    let cluster = TestCluster::start().await;
    let (name, new) = cluster.team_server("default", "17").await;
    let old = cluster.provider("postgres");
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let mut rounds = Rounds::start(&cluster, "operations", Tier::Stages).await.without_updates();
    let mut is_moved = false;
    while let Some(round) = rounds.next() {
        if !is_moved {
            let done = world.run(&world.owner, &world.request(Move)).await;
            assert_eq!(done.status, Complete, "{done:?}");
        }
        let start = async || world.start(&world.owner, &undo(&world)).await.id;
        let outcome = rounds.run(&round, start).await;
        is_moved = outcome.is_canceled;
        assert_eq!(outcome.error.is_some(), is_moved, "{round:?}: {outcome:?}");
        assert_eq!(writable(&world, [old, &new]), [!is_moved, is_moved], "{round:?}");
        assert!(is_kept(&world, if is_moved { old } else { &new }), "{round:?}");
        if !is_moved {
            world.assert_apps_connect().await;
            purge(&world, &name).await;
        }
    }
}
