//! The copies that servers keep: their list, and what a purge must never destroy.

use controller_api::OperationKind::{Move, Restore, Rotate};
use controller_api::OperationStatus::Complete;
use controller_api::{KeptReason, OperationRequest};
use fixture::{Call, FakeProvider, On, TestCluster};
use serde_json::json;

use super::world::{DATA, World};

const PURGE: &str = "/providers/postgres/removed-resources/purge";

fn data(world: &World<'_>, server: &FakeProvider) -> Option<Vec<u8>> {
    let mut all = server.databases().into_iter();
    all.find(|it| it.id == world.resource.external_id).map(|it| it.data)
}

async fn move_to(world: &World<'_>, version: &str) -> (String, FakeProvider) {
    let server = world.cluster.team_server("default", version).await;
    let mut request = world.request(Move);
    request.options.version = Some(version.to_owned());
    assert_eq!(world.run(&world.owner, &request).await.status, Complete);
    server
}

#[tokio::test]
async fn a_purge_destroys_only_the_old_copy_of_a_move() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let id = &world.resource.external_id;
    let body = |server: Option<&str>| json!({"id": id, "server": server}).to_string();
    assert_eq!(cluster.post(PURGE, &body(None)).await.status, 400);
    let old = move_to(&world, "17").await;
    let live = move_to(&world, "18").await;

    let viewer = cluster.user("viewer", "viewer", On::App(&world.owner)).await;
    let guest = cluster.user("guest", "admin", On::App(&world.attached)).await;
    let owner = cluster.user("owner", "admin", On::App(&world.owner)).await;
    let stranger = cluster.user("stranger", "admin", On::App(&world.copy)).await;
    let listed = viewer.api().kept_copies("postgres").await.unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|it| it.server.as_str())), [&*old.0, "postgres"]);
    for copy in &listed {
        assert_eq!((copy.reason, copy.removed.bytes), (KeptReason::Moved, 4));
        assert_eq!(copy.removed.apps, [world.owner.as_str()]);
    }
    assert_eq!(stranger.api().kept_copies("postgres").await.unwrap(), []);
    for (user, status) in [(&viewer, 403), (&guest, 403), (&stranger, 400)] {
        assert_eq!(user.post(PURGE, &body(Some(&old.0))).await.status, status);
    }
    for server in [None, Some(live.0.as_str()), Some("other")] {
        let refused = owner.post(PURGE, &body(server)).await;
        assert!(refused.status == 400 && refused.body.contains(&old.0), "{refused:?}");
    }
    let restore = OperationRequest::new(Restore, "postgres");
    let restore = OperationRequest { removed: Some(id.clone()), ..restore };
    for api in [owner.api(), cluster.api()] {
        let refused = api.start_operation(&world.owner, &restore).await.unwrap_err();
        assert!(refused.to_string().contains("flynn pg move --undo"), "{refused}");
    }
    let refused = stranger.api().start_operation(&world.copy, &restore).await.unwrap_err();
    assert!(!refused.to_string().contains("--undo"), "{refused}");

    // A purge and an operation on the same database exclude each other.
    let pause = live.1.pause_before(Call::Rotate);
    let rotation = world.start(&world.owner, &world.request(Rotate)).await;
    pause.reached().await;
    assert_eq!(owner.post(PURGE, &body(Some(&old.0))).await.status, 409);
    drop(pause);
    world.follow(rotation).await;
    let pause = old.1.pause_before(Call::Destroy);
    let move_back = async {
        pause.reached().await;
        let mut request = world.request(Move);
        request.options.server = Some(old.0.clone());
        let refused = cluster.api().start_operation(&world.owner, &request).await.unwrap_err();
        assert!(refused.to_string().contains("being purged"), "{refused}");
        drop(pause);
    };
    let of_old = body(Some(&old.0));
    let (purged, ()) = tokio::join!(owner.post(PURGE, &of_old), move_back);
    assert_eq!(purged.ok()["server"], old.0);
    let entry = owner.get("/audit?count=5").await.ok().to_string();
    assert!(entry.contains(PURGE) && entry.contains(&old.0), "{entry}");

    owner.post(PURGE, &body(None)).await.ok();
    let left = [world.provider(), &old.1, &live.1].map(|server| data(&world, server));
    assert_eq!(left, [None, None, Some(DATA.to_vec())]);
    assert_eq!(owner.post(PURGE, &body(None)).await.status, 400);
}

#[tokio::test]
async fn a_removed_database_is_either_purged_or_restored() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let (api, provider, id) = (cluster.api(), world.provider(), &world.resource.external_id);
    let body = json!({"id": id}).to_string();

    // The provider already lists it, but its record says that it is in use.
    let pause = provider.pause_after(Call::Remove);
    let early = async {
        pause.reached().await;
        let refused = cluster.post(PURGE, &body).await;
        assert!(refused.body.contains("database that is in use"), "{refused:?}");
        drop(pause);
    };
    let path = world.path();
    tokio::join!(cluster.delete(&path), early).0.ok();

    let apps = [world.owner.as_str()];
    let pause = provider.pause_before(Call::UndoRemoval);
    let during_restore = async {
        pause.reached().await;
        let refused = cluster.post(PURGE, &body).await;
        assert!(refused.body.contains("a request to restore it"), "{refused:?}");
        drop(pause);
    };
    let (restored, ()) = tokio::join!(api.restore_resource("postgres", id, &apps), during_restore);
    api.delete_resource("postgres", &restored.unwrap().id.unwrap()).await.unwrap();

    let pause = provider.pause_before(Call::Destroy);
    let during_purge = async {
        pause.reached().await;
        let refused = api.restore_resource("postgres", id, &apps).await.unwrap_err();
        assert!(refused.to_string().contains("being purged"), "{refused}");
        drop(pause);
    };
    let (purged, ()) = tokio::join!(cluster.post(PURGE, &body), during_purge);
    assert_eq!(purged.ok()["reason"], "removed");
    assert_eq!(data(&world, provider), None);
}
