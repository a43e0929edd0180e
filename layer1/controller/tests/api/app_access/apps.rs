//! The metadata, teams and names of apps, and the lists that span apps.

use http::Method;
use serde_json::{Value, json};

use super::{
    MISSING, World, assert_hidden, assert_needs_cluster_admin, assert_ok, assert_refused, members,
};
use crate::support::Answer;
use crate::users::On;

#[tokio::test]
async fn apps_are_confined_to_their_team_and_names() {
    let world = World::start().await;
    lists_have_only_visible_apps(&world).await;
    the_platforms_metadata_is_for_cluster_admins(&world).await;
    the_platforms_strategies_are_for_cluster_admins(&world).await;
    a_new_app_belongs_to_a_team_of_its_creator(&world).await;
    names_that_reach_other_services_are_refused(&world).await;
    the_summary_names_no_hidden_app(&world).await;
    world.stop().await;
}

async fn create(world: &World, app: Value) -> Answer {
    world.owner.post("/apps", &app.to_string()).await
}

async fn lists_have_only_visible_apps(world: &World) {
    let World { server, shop, blog, .. } = world;
    for user in [&world.deployer, &world.viewer] {
        for (path, app) in [
            ("/apps", "/id"),
            ("/releases", "/app_id"),
            ("/formations?active=true", "/app/id"),
            ("/active-jobs", "/app"),
            ("/volumes", "/app"),
        ] {
            assert_eq!(members(&user.get(path).await, app), [shop.id.as_str()], "{path}");
            assert_eq!(members(&server.get(path).await, app).len(), 3, "{path}");
        }
    }
    // A team's grant does not cover system apps, and a token's limit applies to lists too.
    let of_default = server.user("default", "admin", On::Team("default")).await;
    assert_eq!(of_default.get("/apps").await.body, "[]");
    let root = server.user("root", "cluster-admin", On::Cluster).await;
    let limited = server.limited_token(&root, "viewer", On::App("blog")).await;
    assert_eq!(members(&limited.get("/apps").await, "/name"), ["blog"]);

    let own = members(&server.get("/apps/shop/deployments").await, "/id").remove(0);
    assert_ok(&world.viewer.get(&format!("/deployments/{own}")).await);
    let foreign = members(&server.get("/apps/blog/deployments").await, "/id").remove(0);
    assert_hidden(&world.owner, (Method::GET, "/deployments/ID", ""), &foreign).await;
    for request in [
        (Method::GET, "/apps/shop/volumes/ID", ""),
        (Method::GET, "/apps/shop/volumes/ID/files", ""),
        (Method::PUT, "/apps/shop/volumes/ID/decommission", r#"{"id":"ID"}"#),
    ] {
        assert_hidden(&world.owner, request.clone(), &blog.volume).await;
        assert_hidden(&world.owner, request, &world.controller.volume).await;
    }
}

async fn the_platforms_metadata_is_for_cluster_admins(world: &World) {
    for key in [
        "flynn-system-app",
        "flynn-system-critical",
        "flynn-provider",
        "flynn-database",
        "flynn-host.predecessor",
        "flynn-controller.team",
        "gitreceive.job",
    ] {
        let meta = json!({ "meta": { key: "true" } });
        assert_needs_cluster_admin(&create(world, meta.clone()).await);
        for path in ["/apps/shop", "/apps/shop/meta"] {
            assert_needs_cluster_admin(&world.owner.post(path, &meta.to_string()).await);
        }
    }
    assert_ok(
        &world.server.post("/apps/shop", r#"{"meta":{"flynn-system-critical":"true"}}"#).await,
    );
    for meta in [r#"{"meta":{}}"#, r#"{"meta":{"flynn-system-critical":"false"}}"#] {
        assert_needs_cluster_admin(&world.owner.post("/apps/shop", meta).await);
    }
    let unchanged =
        r#"{"meta":{"flynn-system-critical":"true","flynn-deploy-batch-size":"2","own":"1"}}"#;
    assert_ok(&world.owner.post("/apps/shop", unchanged).await);
}

async fn the_platforms_strategies_are_for_cluster_admins(world: &World) {
    for strategy in ["sirenia", "discoverd-meta"] {
        let body = json!({ "strategy": strategy });
        assert_needs_cluster_admin(&create(world, body.clone()).await);
        assert_needs_cluster_admin(&world.owner.post("/apps/shop", &body.to_string()).await);
        assert_ok(&world.server.post("/apps/shop", &body.to_string()).await);
        assert_ok(&world.owner.post("/apps/shop", &body.to_string()).await);
        assert_needs_cluster_admin(&world.owner.post("/apps/shop/deploy", r#"{"id":"v1"}"#).await);
        assert_needs_cluster_admin(&world.owner.delete("/apps/shop/processes/web/check").await);
    }
    assert_ok(&world.owner.post("/apps/shop", r#"{"strategy":"one-by-one"}"#).await);
}

async fn a_new_app_belongs_to_a_team_of_its_creator(world: &World) {
    let World { server, owner, .. } = world;
    assert_eq!(create(world, json!({"name": "first"})).await.field("team"), "a");
    assert_eq!(owner.get("/apps/first").await.field("team"), "a");
    assert_needs_cluster_admin(&create(world, json!({ "id": MISSING })).await);
    for user in [&world.deployer, &world.viewer] {
        assert_refused(&user.post("/apps", "{}").await, 403, "the role admin");
    }
    assert_refused(&world.viewer.post("/apps", r#"{"team":"a"}"#).await, 403, "the role admin");
    assert_hidden(owner, (Method::POST, "/apps", r#"{"team":"ID"}"#), "default").await;
    assert_refused(&server.post("/apps", r#"{"team":"none"}"#).await, 400, "does not exist");
    assert_eq!(server.post("/apps", r#"{"team":"default"}"#).await.json()["team"], Value::Null);

    server.team("c").await;
    let both = server.user("both", "admin", On::Team("a")).await;
    server.grant(&both.email, "admin", On::Team("c")).await;
    assert_refused(&both.post("/apps", "{}").await, 400, "expected one of a, c");
    assert_eq!(both.post("/apps", r#"{"team":"c"}"#).await.field("team"), "c");
}

async fn names_that_reach_other_services_are_refused(world: &World) {
    let World { server, owner, blog, .. } = world;
    let rename = async |name: &str| {
        owner.post("/apps/first/rename", &json!({ "name": name }).to_string()).await
    };
    let redis = format!("redis-{MISSING}");
    for name in ["flynn", "flynn-host", "mariadb", "mongodb-api", "router-api", &redis, &blog.id] {
        assert_needs_cluster_admin(&create(world, json!({ "name": name })).await);
        assert_needs_cluster_admin(&rename(name).await);
    }
    let processes = json!({"worker": {}, "api-web": {"service": "blog-api-web"}, "db": {"service": "first-db"}});
    world.set_release(&blog.id, json!({ "processes": processes })).await;
    assert_ok(&server.post("/apps/blog/rename", r#"{"name":"journal"}"#).await);
    for name in ["blog", "blog-web", "blog-worker", "blog-api", "journal-worker", "first-db"] {
        for response in [create(world, json!({ "name": name })).await, rename(name).await] {
            assert_eq!(response.status, 409, "{name}: {response:?}");
            assert!(!response.body.replace(name, "").contains("journal"), "{response:?}");
        }
    }
    for name in ["blog-docs", "redis-commander"] {
        assert_ok(&create(world, json!({ "name": name })).await);
    }

    // The process types of its releases get new service names with the app.
    let first = owner.get("/apps/first").await.field("id");
    world.set_release(&first, json!({"processes": {"b-web": {"register": true}}})).await;
    server.team_app("b", "a-b").await;
    assert_refused(&rename("a").await, 409, "a-b-web");
    assert_ok(&rename("second").await);
    assert_eq!(world.audited("Rename an app").await["old_name"], "first");

    // Even a cluster admin's app avoids a service in which another team can register.
    assert_ok(&create(world, json!({"name": "wiki-web"})).await);
    let wiki = server.team_app("b", "wiki").await;
    let release = json!({"app_id": wiki, "processes": {"web": {"service": "wiki-web"}}});
    assert_refused(&server.post("/releases", &release.to_string()).await, 400, "belongs to app");
}

async fn the_summary_names_no_hidden_app(world: &World) {
    let World { server, shop, blog, .. } = world;
    assert_ok(&server.post("/providers", r#"{"name":"pg","url":"http://pg.test/"}"#).await);
    let resource = json!({"external_id": "/1", "apps": [shop.id, blog.id, "second"]});
    assert_ok(
        &server.put(&format!("/providers/pg/resources/{MISSING}"), &resource.to_string()).await,
    );
    let shared = |info: Answer| info.json()["resources"][0]["shared_with"].clone();
    assert_eq!(shared(server.get("/apps/shop/info").await), json!(["journal", "second"]));
    assert_eq!(shared(world.viewer.get("/apps/shop/info").await), json!(["second"]));
    assert_eq!(shared(world.deployer.get("/apps/shop/info").await), json!([]));
}
