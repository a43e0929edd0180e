//! Volumes that people remove by name and have back, and those of process types that return.

use controller_api::NewBuildDeployment;
use fixture::TestCluster;
use serde_json::{Value, json};

use crate::examples::{demo, release};
use crate::support::Server;
use crate::users::On;

/// Records a data volume as the scheduler does.
pub(crate) async fn record(
    server: &Server,
    (app, release): (&str, &str),
    number: u32,
    process_type: &str,
) {
    let body = json!({
        "id": format!("0f0e0d0c-1111-4222-8333-{number:012}"), "host_id": "host0", "type": "data",
        "state": "created", "app": app, "release": release, "job_type": process_type,
        "path": "/data", "size": 1 << 30,
    });
    assert_eq!(server.put("/volumes/x", &body.to_string()).await.status, 200);
}

/// A request to deploy a new image that declares these volumes, from a repository with these volumes in `app.json`.
async fn build(cluster: &TestCluster, declared: &[&str], stated: Value) -> NewBuildDeployment {
    let mut manifest: Value = serde_json::from_str(fixture::MANIFEST).unwrap();
    manifest["meta"] = json!({"image.volumes": json!(declared).to_string(), "image.ports": "[80]"});
    let uri = format!("http://blobstore.discoverd/{}", kit_ids::ArtifactId::random());
    let image = json!({"type": "flynn", "uri": uri, "manifest": manifest,
        "layer_url_template": "http://blobstore.discoverd/layers/{id}.squashfs"});
    let artifact = cluster.post("/artifacts?app=shop", &image.to_string()).await.field("id");
    let build =
        json!({"artifact": artifact, "meta": {"git": "true"}, "settings": {"volumes": stated}});
    serde_json::from_value(json!({ "build": build })).unwrap()
}

#[tokio::test]
async fn builds_add_volumes_unless_they_were_removed_or_would_split_files() {
    let cluster = TestCluster::start().await;
    cluster.team_app("a", "shop").await;
    let api = cluster.api();
    let deploy = async |declared: &[&str], stated: Value| {
        let request = build(&cluster, declared, stated).await;
        api.deploy_build("shop", &request).await.map_err(|error| error.to_string())?;
        cluster.settle("shop").await;
        Ok::<_, String>(cluster.release("shop").await["processes"]["web"]["volumes"].take())
    };
    deploy(&[], json!({})).await.unwrap();
    assert_eq!(deploy(&["/a"], json!({})).await.unwrap(), json!([{"path": "/a"}]));

    // Up to 0.6.0, a second job was allowed.
    cluster
        .sql(r#"UPDATE formations SET processes = '{"web": 2}' WHERE processes ->> 'web' = '1'"#)
        .await;
    deploy(&["/a"], json!({})).await.unwrap();
    let [listed] = &api.unsafe_apps().await.unwrap()[..] else { panic!("not one unsafe app") };
    assert!(listed.fix.contains("flynn -a shop volume add web:/a"), "{listed:?}");
    let refusal = deploy(&["/a", "/b"], json!({})).await.unwrap_err();
    assert!(refusal.contains("flynn -a shop volume add --per-job web:/b"), "{refusal}");

    cluster.patch("/apps/shop/processes/web/volumes", r#"{"remove": ["/a"]}"#).await.ok();
    cluster.settle("shop").await;
    // Up to 0.6.0, no release recorded the removal.
    cluster.sql("UPDATE releases SET meta = meta - 'volumes.removed'").await;
    let stated = json!({"web": [{"path": "/b"}, {"path": "/c", "per_job": true}]});
    let expected = json!([{"path": "/b", "name": "web:/b"}, {"path": "/c", "per_job": true}]);
    assert_eq!(deploy(&["/a", "/b"], stated).await.unwrap(), expected);
    assert!(api.unsafe_apps().await.unwrap().is_empty());
    assert_eq!(deploy(&["/a", "/b"], json!({})).await.unwrap(), Value::Null);
    assert_eq!(deploy(&["/a", "/b"], json!({})).await.unwrap(), Value::Null);
}

#[tokio::test]
async fn removed_volumes_can_be_had_back_for_a_while() {
    let server = Server::start().await;
    let (app, release) = demo(&server).await;
    for (number, process_type) in [(1, "web"), (2, "web"), (3, "worker")] {
        record(&server, (&app, &release), number, process_type).await;
    }
    let api = server.api();
    assert!(api.remove_volumes("demo", "web", "/other").await.unwrap().is_empty());
    assert!(api.restore_volumes("demo", "web", "/data").await.is_err(), "nothing was removed");

    let ids = async || {
        let all = api.volumes().await.unwrap();
        all.into_iter().map(|volume| volume.id).collect::<Vec<_>>()
    };
    let by_last_use = ids().await;
    let removed = api.remove_volumes("demo", "web", "/data").await.unwrap();
    assert_eq!(removed.len(), 2);
    assert!(removed.iter().all(|volume| volume.kept_until > volume.decommissioned_at));
    assert!(removed.iter().all(|volume| volume.size == 1 << 30));
    assert!(api.remove_volumes("demo", "web", "/data").await.unwrap().is_empty(), "only once");
    let can_go = async || {
        let all = api.volumes().await.unwrap();
        all.into_iter().filter(|volume| volume.app_deleted).count()
    };
    assert_eq!(can_go().await, 0);

    let restored = api.restore_volumes("demo", "web", "/data").await.unwrap();
    assert_eq!(restored.len(), 2);
    let is_free = |volume: &controller_api::Volume| {
        volume.kept_until.is_none() && volume.decommissioned_at.is_none()
    };
    assert!(restored.iter().all(is_free));
    assert_eq!(ids().await, by_last_use);

    api.remove_volumes("demo", "web", "/data").await.unwrap();
    server.sql("UPDATE volumes SET kept_until = now() - interval '1 second'").await;
    server.sql("UPDATE volumes SET kept_until = NULL WHERE job_type = 'worker'").await;
    assert_eq!(can_go().await, 2);
    let late = api.restore_volumes("demo", "web", "/data").await.unwrap_err();
    assert!(late.to_string().contains("web has no removed volume /data to restore"), "{late}");
    server.stop().await;
}

#[tokio::test]
async fn a_process_type_that_returns_gets_its_volumes_back() {
    let server = Server::start().await;
    let (app, first) = demo(&server).await;
    record(&server, (&app, &first), 1, "worker").await;
    let current = async |release: &str| {
        let body = json!({ "id": release }).to_string();
        assert_eq!(server.put("/apps/demo/release", &body).await.status, 200);
    };
    let volumes = async |release: &str| {
        let release = server.get(&format!("/releases/{release}")).await.json();
        release["processes"]["worker"]["volumes"].clone()
    };
    // Whoever leaves the volumes out of a type that is there means it.
    current(&first).await;
    let without = release(&server, &app, &["web", "worker"]).await;
    assert_eq!(volumes(&without).await, json!(null));

    current(&release(&server, &app, &["web"]).await).await;
    let returned = release(&server, &app, &["web", "worker"]).await;
    assert_eq!(volumes(&returned).await, json!([{ "path": "/data", "size": 1 << 30 }]));
    server.api().remove_volumes("demo", "worker", "/data").await.unwrap();
    let empty = release(&server, &app, &["web", "worker"]).await;
    assert_eq!(volumes(&empty).await, json!(null), "it was removed by name");
    server.stop().await;
}

#[tokio::test]
async fn the_volumes_of_a_deleted_app_can_be_given_to_another_app_of_its_team() {
    let server = Server::start().await;
    // Two apps have had the name, and the later one had two jobs.
    for numbers in [&[1][..], &[2, 3]] {
        let app = server.team_app("retail", "shop").await;
        let release = release(&server, &app, &["web"]).await;
        for number in numbers {
            record(&server, (&app, &release), *number, "web").await;
        }
        server.api().delete_app("shop").await.unwrap();
    }
    assert!(server.api().volumes().await.unwrap().iter().all(|volume| !volume.app_deleted));
    let new = server.team_app("retail", "shop").await;
    server.team_app("other", "blog").await;
    let admin = server.user("ann", "admin", On::Team("retail")).await;
    server.grant(&admin.email, "admin", On::Team("other")).await;
    let app_admin = server.user("bob", "admin", On::App("shop")).await;
    for (user, app) in [(&admin, "blog"), (&app_admin, "shop")] {
        assert_eq!(user.api().orphaned_volumes(app).await.unwrap(), []);
        let refusal = user.api().adopt_volumes(app, "shop", "web", "/data").await.unwrap_err();
        assert!(refusal.to_string().contains("has no volume web:/data"), "{refusal}");
    }
    let api = admin.api();
    let listed = api.orphaned_volumes("shop").await.unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|it| it.app_name.as_str())), ["shop"; 3]);
    assert!(api.adopt_volumes("shop", "shop", "web", "/other").await.is_err());
    assert_eq!(api.adopt_volumes("shop", "shop", "web", "/data").await.unwrap().len(), 2);
    let own = api.persistent_volumes("shop").await.unwrap();
    let is_own = |it: &&controller_api::Volume| it.app.as_ref().unwrap().as_str() == new;
    assert_eq!(own.iter().filter(is_own).filter(|it| it.kept_until.is_none()).count(), 2);
    let refusal = api.adopt_volumes("shop", "shop", "web", "/data").await.unwrap_err();
    assert!(refusal.to_string().contains("already has a volume web:/data"), "{refusal}");
    // A team's admins have no role on system apps.
    let mark =
        r#"UPDATE apps SET meta = '{"flynn-system-app": "true"}' WHERE deleted_at IS NOT NULL"#;
    server.sql(mark).await;
    assert_eq!(api.orphaned_volumes("shop").await.unwrap(), []);
    server.sql("UPDATE apps SET meta = '{}'").await;
    let older = api.orphaned_volumes("shop").await.unwrap().remove(0).volume.id.unwrap();
    server.team_app("retail", "archive").await;
    let adopted = api.adopt_volumes("archive", older.as_str(), "web", "/data").await.unwrap();
    assert_eq!(adopted[0].id, Some(older));
    api.delete_app("archive").await.unwrap();
    assert_eq!(api.orphaned_volumes("shop").await.unwrap().len(), 1);
    server.sql("UPDATE volumes SET kept_until = now() WHERE kept_until IS NOT NULL").await;
    assert_eq!(api.orphaned_volumes("shop").await.unwrap(), []);
    server.stop().await;
}

/// A scheduler that saw neither volume would start the app with an empty one.
#[tokio::test]
async fn a_list_has_either_a_replaced_volume_or_its_replacement() {
    const IS_WAITING: &str = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() \
         AND wait_event_type = 'Lock' AND query ~ 'AS app_deleted'";
    const REPLACE: &str = "UPDATE volumes SET decommissioned_at = now(); \
         INSERT INTO volumes (id, host_id, type, state) VALUES (gen_random_uuid(), 'host1', 'data', 'created')";
    let server = Server::start().await;
    let (app, release) = demo(&server).await;
    record(&server, (&app, &release), 1, "web").await;
    let (api, pool) = (server.api(), server.database.pool());
    let (mut db, observer) = (pool.client().await.unwrap(), pool.client().await.unwrap());
    let change = db.transaction().await.unwrap();
    change.batch_execute(REPLACE).await.unwrap();
    // The list reads the time of each volume's last use from its job.
    change.batch_execute("LOCK TABLE jobs").await.unwrap();
    let commit = async {
        let is_waiting = async || !observer.query(IS_WAITING, &[]).await.unwrap().is_empty();
        fixture::eventually("the list waits", is_waiting).await;
        change.commit().await.unwrap();
    };
    let listed = tokio::join!(api.volumes(), commit).0.unwrap();
    assert_eq!(listed.iter().filter(|it| it.decommissioned_at.is_none()).count(), 1, "{listed:?}");
}
