//! `flynn volume`: listing, adding, removing and restoring volumes.

use axum::routing::put;
use axum::{Json, Router};
use serde_json::{Value, json};

use crate::demo::{Demo, release, uuid};

/// `web` declares `/data`, whose volume has the ID `uuid(1)`, and `/new`, which no job has created yet.
async fn with_volume() -> Demo {
    let mut release = release();
    release["processes"]["web"]["volumes"] = json!([{"path": "/data"}, {"path": "/new"}]);
    let demo = Demo::with(release, json!({})).await;
    demo.record_volume("demo", 1, "/data").await;
    demo
}

/// The volumes that `web` declares.
async fn declared(demo: &Demo) -> Value {
    demo.release("demo").await["processes"]["web"]["volumes"].take()
}

#[tokio::test]
async fn volumes_are_listed_with_their_jobs() {
    let demo = with_volume().await;
    demo.record_job(2, json!({"volumes": [uuid(1)]})).await;
    let output = demo.succeeds("-a demo volume").await;
    let rows = [
        "ID TYPE PATH SIZE HOST IN USE BY",
        &format!("{} web /data 5GB host0 host0-{}", uuid(1), uuid(2)),
        "- web /new - - -",
    ];
    assert!(output.rows() == rows && output.err.is_empty(), "{output:?}");
    let listed = demo.json("-a demo volume --json").await;
    assert_eq!((&listed[0]["id"], &listed[1]["state"]), (&json!(uuid(1)), &json!("pending")));
}

#[tokio::test]
async fn add_deploys_a_release_and_explains_the_limitations() {
    let demo = Demo::with(release(), json!({"web": 2})).await;
    let lines = [
        "2| Released v2: …",
        "2| Created release {release} with the volume web:/data.",
        "2| A volume is stored on one host and is not replicated. The jobs that use it run on that host.",
    ];
    demo.check("-a demo volume add --size 5GB web:/data", 0, &lines).await;
    let shared = json!({"path": "/data", "size": 5_u64 << 30, "name": "web:/data"});
    assert_eq!(declared(&demo).await, json!([shared]));
    let error = r#"unknown process type "wbe" (available: web, worker)"#;
    demo.fails("-a demo volume add wbe:/data", error).await;
}

#[tokio::test]
async fn a_removed_volume_is_listed_and_restored() {
    let demo = with_volume().await;
    let no = demo.user.flynn_answering("-a demo volume remove web:/data", "no\n").await;
    assert_eq!(no.status, 0);
    let used = "2| error: cannot restore web:/data: demo already uses another volume at that path";
    demo.check("-a demo volume restore web:/data", 1, &[used]).await;
    let unknown = [
        "2| error: demo has no volume web:/other",
        "2| hint: list its volumes with `flynn -a demo volume`",
    ];
    demo.check("-a demo volume remove -y web:/other", 1, &unknown).await;
    demo.assert_unchanged();
    assert_eq!(demo.json("-a demo volume removed --json").await, json!([]));

    let lines = [
        "2| Released v2: …",
        "2| Created release {release} without the volume web:/data.",
        "2| You can restore it until … UTC: flynn -a demo volume restore web:/data",
    ];
    demo.check("-a demo volume remove -y web:/data", 0, &lines).await;
    assert_eq!(declared(&demo).await, json!([{"path": "/new"}]));
    let until = demo.api().app_volumes("demo").await.unwrap()[0].kept_until.unwrap().0;
    let row = format!("web /data 5GB host0 {}", until.format("%Y-%m-%d %H:%M UTC"));
    assert_eq!(demo.succeeds("-a demo volume removed").await.rows()[1], row);
    assert_eq!(demo.json("-a demo volume removed --json").await[0]["id"], uuid(1));

    let lines =
        ["2| Released v3: …", "2| Restored the volume web:/data and created release {release}."];
    demo.check("-a demo volume restore web:/data", 0, &lines).await;
    assert_eq!(declared(&demo).await[1], json!({"path": "/data", "size": 5_u64 << 30}));
    assert_eq!(demo.json("-a demo volume removed --json").await, json!([]));
}

#[tokio::test]
async fn a_rollback_gives_no_empty_volume_in_place_of_a_removed_one() {
    let demo = with_volume().await;
    demo.succeeds("-a demo volume remove -y web:/data").await;
    let rollback = format!("-a demo release rollback -y {}", demo.first);
    demo.fails(&rollback, "restore it first with `flynn -a demo volume restore web:/data`").await;
    demo.succeeds("-a demo volume restore web:/data").await;
    demo.succeeds(&rollback).await;

    demo.succeeds("-a demo volume add --name files web:/data").await;
    let shared = demo.current().await;
    demo.succeeds("-a demo volume remove web:/data").await;
    demo.succeeds("-a demo volume remove -y files").await;
    // The first release gets the shared volume at its former path.
    let rollbacks = [rollback, format!("-a demo release rollback -y {shared}")];
    for rollback in &rollbacks {
        demo.fails(rollback, "`flynn -a demo volume restore files`").await;
    }
    demo.sql("UPDATE volumes SET kept_until = now()").await;
    demo.succeeds(&rollbacks[1]).await;
}

#[tokio::test]
async fn a_rollback_keeps_a_volume_that_was_added_since() {
    let demo = Demo::start().await;
    demo.succeeds("-a demo volume add web:/data").await;
    demo.succeeds("-a demo env set LATER=1").await;
    let mounted = declared(&demo).await;

    let output = demo.succeeds(&format!("-a demo release rollback -y {}", demo.first)).await;

    let notice = "v4 keeps the volumes that were added since v1: web:/data.";
    assert!(output.err.contains(notice), "{output:?}");
    assert_eq!(mounted[0]["path"], "/data");
    assert_eq!(declared(&demo).await, mounted);
    assert_eq!(demo.release("demo").await["env"].get("LATER"), None);
}

#[tokio::test]
async fn a_rollback_is_refused_if_a_later_volume_is_on_another_host() {
    let demo = with_volume().await;
    let volumes = r#"[{"path": "/later"}]"#;
    demo.succeeds("-a demo env set LATER=1").await;
    let current = demo.current().await;
    demo.sql(&format!(
        "UPDATE releases SET processes = jsonb_set(processes, '{{web,volumes}}', '{volumes}') WHERE id = '{current}'"
    ))
    .await;
    let later = demo.record_volume("demo", 2, "/later").await;
    let place = |host: &str| format!("UPDATE volumes SET host_id = '{host}' WHERE id = '{later}'");
    let rollback = format!("-a demo release rollback -y {}", demo.first);

    demo.sql(&place("host1")).await;
    demo.fails(&rollback, "those that were added since must be on the same host").await;

    demo.sql(&place("host0")).await;
    demo.succeeds(&rollback).await;
    assert_eq!(declared(&demo).await[2]["path"], "/later");
}

#[tokio::test]
async fn a_volume_stays_when_the_release_without_it_fails() {
    let demo = with_volume().await;
    demo.succeeds("-a demo scale web=1").await;
    demo.scheduler.set_rule(|release| match release.processes["web"].volumes.len() {
        2 => fixture::JobBehaviour::Work,
        _ => fixture::JobBehaviour::Crash,
    });
    demo.fails("-a demo volume remove -y web:/data", "web job failed to start").await;
    assert_eq!(demo.json("-a demo volume removed --json").await, json!([]));
}

#[tokio::test]
async fn the_volume_of_a_deleted_app_is_listed_and_restored() {
    let demo = Demo::start().await;
    demo.app_with("shop", release(), json!({})).await;
    let id = demo.record_volume("shop", 1, "/data").await;
    demo.succeeds("-a shop delete -y").await;
    let restore = "-a demo volume restore --from shop web:/data";
    let listed = demo.succeeds("-a demo volume removed --deleted-apps").await;
    assert!(listed.rows()[1].starts_with(&format!("shop {id} web /data 5GB")), "{listed:?}");
    let lines =
        ["2| Released v2: …", "2| Restored the volume web:/data and created release {release}."];
    demo.check(restore, 0, &lines).await;
    assert_eq!(demo.json("-a demo volume --json").await[0]["id"], id);
}

#[tokio::test]
async fn resize_deploys_only_for_a_volume_that_does_not_exist_yet() {
    let demo = with_volume().await;
    let resize = async |Json(request): Json<Value>| {
        Json(json!({"size": request["size"], "needs_restart": request["size"] == 7_u64 << 30}))
    };
    demo.host.extend(Router::new().route("/storage/volumes/{id}/size", put(resize)));
    demo.check("-a demo volume resize --size 6GB web:/data", 0, &["2| Resized web:/data to 6GB."])
        .await;
    assert_eq!(demo.json("-a demo volume --json").await[0]["size"], 6_u64 << 30);
    let output = demo.succeeds("-a demo volume resize --size 7GB web:/data").await;
    assert!(output.err.ends_with("flynn -a demo restart web\n"), "{output:?}");
    assert_eq!(demo.current().await, demo.first);
    let lines = ["2| Released v2: …", "2| Created release {release}, in which web:/new has 6GB."];
    demo.check("-a demo volume resize --size 6GB web:/new", 0, &lines).await;
    assert_eq!(declared(&demo).await[1], json!({"path": "/new", "size": 6_u64 << 30}));
    demo.fails("-a demo volume resize --size 6GB web:/other", "has no volume web:/other").await;
}
