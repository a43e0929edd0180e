//! Volumes that people remove by name and have back, and those of process types that return.

use serde_json::json;

use crate::examples::{demo, release};
use crate::support::Server;

/// Records a data volume as the scheduler does.
async fn record(server: &Server, (app, release): (&str, &str), number: u32, process_type: &str) {
    let body = json!({
        "id": format!("0f0e0d0c-1111-4222-8333-{number:012}"), "host_id": "host0", "type": "data",
        "state": "created", "app": app, "release": release, "job_type": process_type,
        "path": "/data", "size": 1 << 30,
    });
    assert_eq!(server.put("/volumes/x", &body.to_string()).await.status, 200);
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
