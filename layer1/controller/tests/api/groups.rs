//! Groups, short names, host aliases and private apps.

use serde_json::{Value, json};

use crate::examples::demo;
use crate::support::{Answer, Server};
use crate::users::On;

async fn start() -> Server {
    let server =
        Server::start_with(|config| config.default_route_domain = Some("d.test".to_owned())).await;
    server.post("/groups", r#"{"name": "shop"}"#).await.ok();
    server
}

async fn join(server: &Server, app: &str, group: &str, names: Value) -> Answer {
    let body = json!({"group": group, "names": names});
    server.put(&format!("/apps/{app}/group"), &body.to_string()).await
}

#[track_caller]
fn assert_refused(answer: &Answer, status: u16, text: &str) {
    assert!(answer.status == status && answer.field("message").contains(text), "{answer:?}");
}

#[tokio::test]
async fn members_have_unique_short_names() {
    let server = start().await;
    for app in ["shop-db", "shop-web", "blog-db"] {
        server.post("/apps", &json!({"name": app}).to_string()).await.ok();
    }
    let db = join(&server, "shop-db", "shop", json!([])).await.ok();
    assert_eq!(db["app"]["group"]["names"], json!(["db"]));
    join(&server, "shop-web", "shop", json!(["WWW", "shop.web_1", "www"])).await.ok();
    join(&server, "shop-web", "shop", json!([])).await.ok();
    let group = server.get("/groups/shop").await.ok();
    assert_eq!(group["members"][1]["names"], json!(["shop.web_1", "www"]));
    let want =
        json!({"id": group["id"], "name": "shop", "names": ["db"], "dotted_names": ["shop.web_1"]});
    assert_eq!(server.get("/apps/shop-db").await.ok()["group"], want);

    let many = Vec::from_iter((0..17).map(|number| format!("n{number}")));
    for (names, status, text) in [
        (json!(["DB"]), 409, r#"shop-db already has the short name "db""#),
        (json!(["a,b"]), 400, "invalid short name"),
        (json!(["leader.postgres.discoverd"]), 400, "reserved"),
        (json!(["controller.D.test"]), 400, "cluster's domain"),
        (json!(many), 409, "at most 16 short names"),
    ] {
        assert_refused(&join(&server, "blog-db", "shop", names).await, status, text);
    }
    server.post("/groups", r#"{"name": "blog"}"#).await.ok();
    join(&server, "blog-db", "blog", json!(["db"])).await.ok();
    assert_refused(&join(&server, "blog-db", "shop", json!(["x"])).await, 409, "group leave");
    assert_refused(&server.post("/groups", r#"{"name": "blog"}"#).await, 409, "already exists");
    assert_refused(&server.post("/groups", r#"{"name": "A"}"#).await, 400, "invalid group name");

    // A deleted app frees its names.
    server.delete("/apps/shop-web").await;
    assert_eq!(server.get("/apps/shop-db").await.ok()["group"]["dotted_names"], Value::Null);
    join(&server, "shop-db", "shop", json!(["www"])).await.ok();
    assert_refused(&server.delete("/groups/shop").await, 409, "still has apps (shop-db)");
    assert_eq!(server.delete("/apps/shop-db/group").await.ok()["app"]["group"], Value::Null);
    assert_eq!(server.delete("/groups/shop").await.status, 200);
    assert_refused(&server.get("/groups/shop").await, 404, r#"group "shop" not found"#);
    server.stop().await;
}

#[tokio::test]
async fn a_group_stays_within_its_team() {
    let server = start().await;
    server.team("bank").await;
    server.post("/groups", r#"{"name": "vault", "team": "bank"}"#).await.ok();
    for app in ["one", "two"] {
        server.team_app("bank", app).await;
        assert_refused(&join(&server, app, "shop", json!([])).await, 409, "belongs to team");
        join(&server, app, "vault", json!([])).await.ok();
    }
    let system = r#"{"name": "system", "meta": {"flynn-system-app": "true"}}"#;
    server.post("/apps", system).await.ok();
    assert_refused(&join(&server, "system", "shop", json!([])).await, 409, "platform");
    let group = server.get("/apps/one").await.ok()["group"].clone();
    let forged = json!({"name": "three", "team": "bank", "group": group});
    assert_eq!(server.post("/apps", &forged.to_string()).await.ok()["group"], Value::Null);
    assert_eq!(server.get("/apps/three").await.ok()["group"], Value::Null);

    let owner = server.user("owner", "admin", On::App("one")).await;
    let visible = owner.get("/groups").await.ok();
    assert_eq!((&visible[0]["members"][0]["app_name"], &visible[1]), (&json!("one"), &Value::Null));
    assert_eq!(visible[0]["members"][1], Value::Null);
    let renamed = owner.put("/apps/one/group", r#"{"group": "vault", "names": ["db"]}"#).await;
    assert_refused(&renamed, 403, r#"role deployer on team "bank""#);

    assert_refused(
        &server.put("/apps/one/team", r#"{"team": "default"}"#).await,
        409,
        "group leave",
    );
    // Stored data may have an app that was moved without that check.
    server.sql("UPDATE apps SET team = 'default' WHERE team = 'bank'").await;
    assert_eq!(server.get("/apps/one").await.ok()["group"], Value::Null);
    assert_eq!(server.get("/groups/vault").await.ok()["members"], json!([]));
    assert_refused(&server.delete("/teams/bank").await, 409, "still has groups");
    server.stop().await;
}

#[tokio::test]
async fn groups_and_their_members_are_limited() {
    let server = start().await;
    server.post("/apps", r#"{"name": "late"}"#).await.ok();
    server
        .sql(
            "INSERT INTO groups (name, team) SELECT 'g' || n, 'default' FROM generate_series(1, 99) n; \
             INSERT INTO apps (id, name, meta, strategy, deploy_timeout, group_id, short_names) \
             SELECT gen_random_uuid(), g.name || '-' || n, '{}', 'all-at-once', 1, g.id, ARRAY['a.' || n] \
             FROM groups g, generate_series(1, 100) n WHERE g.name = 'g1' OR (g.name = 'g2' AND n <= 32)",
        )
        .await;
    assert_refused(&server.post("/groups", r#"{"name": "more"}"#).await, 409, "100 groups");
    assert_refused(&join(&server, "late", "g1", json!([])).await, 409, "100 apps");
    assert_refused(&join(&server, "late", "g2", json!(["b.c"])).await, 409, "32 short names");
    join(&server, "late", "g2", json!(["b"])).await.ok();
    server.stop().await;
}

#[tokio::test]
async fn the_scheduler_gets_the_group_with_the_formation() {
    let server = start().await;
    let (_, release) = demo(&server).await;
    let path = format!("/apps/demo/formations/{release}");
    server.put(&path, r#"{"processes": {"web": 1}}"#).await.ok();
    join(&server, "demo", "shop", json!(["web"])).await.ok();
    let formations = server.get("/formations?active=true").await.ok();
    assert_eq!(formations[0]["app"]["group"]["names"], json!(["web"]));
    server.stop().await;
}

#[tokio::test]
async fn a_private_app_gets_no_route() {
    let server = start().await;
    server.post("/apps", r#"{"name": "tika", "private": true}"#).await.ok();
    // An older client posts the app without the field.
    server.post("/apps/tika", r#"{"name": "tika", "meta": {"a": "b"}}"#).await.ok();
    server.api().rename_app("tika", "parser").await.unwrap();
    assert_eq!(server.get("/apps/parser").await.ok()["private"], true);
    assert_eq!(server.api().app_routes("parser").await.unwrap(), []);
    server.stop().await;
}

#[tokio::test]
async fn host_aliases_are_validated_and_outlive_their_variable() {
    let server = start().await;
    let app = server.post("/apps", r#"{"name": "demo"}"#).await.field("id");
    server
        .patch("/apps/demo/env", r#"{"set": {"PGHOST": "db.example.com", "A": "a b"}}"#)
        .await
        .ok();
    let patch =
        async |body: Value| server.patch("/apps/demo/host-aliases", &body.to_string()).await;
    let changed = patch(json!({"set": {"DB": "PGHOST"}})).await;
    assert_eq!(changed.field("description"), "Change host aliases");
    let many: Value = (0..16).map(|number| (format!("n{number}"), "PGHOST")).collect();
    for (body, text) in [
        (json!({}), "names no host alias"),
        (json!({"set": {"db": "UNSET"}}), r#"no variable "UNSET""#),
        (json!({"set": {"db": "A"}}), r#"no variable "A""#),
        (json!({"set": {"git.d.test": "PGHOST"}}), "cluster's domain"),
        (json!({"set": many}), "at most 16 host aliases"),
        (json!({"remove": ["cache"]}), r#"no host alias "cache""#),
    ] {
        assert_refused(&patch(body).await, 400, text);
    }
    let release = json!({"app_id": app, "meta": {"host:x.discoverd": "PGHOST"}});
    assert_refused(&server.post("/releases", &release.to_string()).await, 400, "reserved");
    server.patch("/apps/demo/env", r#"{"unset": ["PGHOST"]}"#).await.ok();
    assert_eq!(server.get("/apps/demo/release").await.ok()["meta"], json!({"host:db": "PGHOST"}));
    server.stop().await;
}
