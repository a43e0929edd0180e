//! Moving a domain to another app.

use fixture::TestCluster;
use serde_json::{Value, json};

use crate::route_uploads::pair;
use crate::support::Answer;
use crate::users::{On, User};

/// Creates an app whose process types `web` and `api` have services, and `count` jobs each.
async fn app(cluster: &TestCluster, name: &str, count: u32) {
    let process = |kind: &str| json!({ "args": [kind], "service": format!("{name}-{kind}") });
    let release = json!({ "processes": { "web": process("web"), "api": process("api") } });
    cluster.app_with(name, release, json!({ "web": count, "api": count })).await;
}

/// Adds a route for `shop.test` to an app, and returns it.
async fn add(cluster: &TestCluster, service: &str, mut route: Value) -> Value {
    route["type"] = json!("http");
    route["domain"] = json!("shop.test");
    route["service"] = json!(service);
    route["drain_backends"] = json!(true);
    let app = service.split_once('-').unwrap().0;
    cluster.post(&format!("/apps/{app}/routes"), &route.to_string()).await.ok()
}

fn path(app: &str, route: &Value) -> String {
    format!("/apps/{app}/routes/http/{}", route["id"].as_str().unwrap())
}

async fn move_to(user: &User, route: &Value, target: &str) -> Answer {
    user.post(&format!("{}/move", path("old", route)), &json!({ "app": target }).to_string()).await
}

#[track_caller]
fn assert_refused(response: &Answer, status: u16, text: &str) {
    assert!(response.status == status && response.body.contains(text), "{text}: {response:?}");
}

#[tokio::test]
async fn a_domain_moves_with_its_certificate_settings_and_paths() {
    let cluster = TestCluster::start().await;
    for name in ["old", "new", "docs"] {
        app(&cluster, name, 1).await;
    }
    let settings = json!({ "hsts": 60, "allow": ["192.0.2.0/24"] });
    let root =
        json!({ "certificate": pair("shop.test", 0), "settings": settings, "rate_limit": "5/s" });
    let root = add(&cluster, "old-web", root).await;
    assert_eq!(root["settings"]["https_redirect"], true);
    let api = add(&cluster, "old-api", json!({ "path": "/api", "strip_prefix": true })).await;
    let docs = add(&cluster, "docs-web", json!({ "path": "/docs" })).await;

    let admin = cluster.user("ada", "admin", On::Team("default")).await;
    let request = r#"{"app": "new", "other_routes": "follow"}"#;
    let moved = admin.post(&format!("{}/move", path("old", &root)), request).await;
    assert!(moved.status == 200 && !moved.body.contains("PRIVATE KEY"), "{moved:?}");

    for (before, app, service) in
        [(root, "new", "new-web"), (api, "new", "new-api"), (docs, "docs", "docs-web")]
    {
        let after = cluster.get(&path(app, &before)).await.ok();
        assert_eq!(after["service"], service);
        for member in ["certificate", "settings", "rate_limit", "strip_prefix", "compress", "path"]
        {
            assert_eq!(after[member], before[member], "{member} of {service}");
        }
    }
    let client = cluster.database.pool().client().await.unwrap();
    let deletions = "SELECT 1 FROM events WHERE object_type = 'route_deletion'";
    assert!(
        client.query(deletions, &[]).await.unwrap().is_empty(),
        "routers would drop the domain"
    );
    let audit = admin.get("/audit").await.body;
    assert!(audit.contains(r#""to":"new""#) && audit.contains("shop.test"), "{audit}");
}

#[tokio::test]
async fn an_app_that_cannot_serve_gets_no_domain() {
    let cluster = TestCluster::start().await;
    for (name, count) in [("old", 1), ("stopped", 0), ("closed", 1), ("other", 1)] {
        app(&cluster, name, count).await;
    }
    cluster.post("/apps", r#"{"name": "empty"}"#).await.ok();
    cluster.put("/apps/closed/maintenance?wait=0", r#"{"enabled": true}"#).await.ok();
    let root = add(&cluster, "old-web", json!({})).await;
    let admin = cluster.user("ada", "admin", On::Team("default")).await;

    for (target, text) in [
        ("empty", "Deploy it first"),
        ("stopped", "no healthy web job"),
        ("closed", "maintenance mode"),
    ] {
        assert_refused(&move_to(&admin, &root, target).await, 409, text);
    }
    let files = add(&cluster, "old-files", json!({ "path": "/files" })).await;
    assert_refused(&move_to(&admin, &root, "other").await, 409, "cannot move shop.test/files");
    assert_refused(&move_to(&admin, &files, "other").await, 400, "whole domain");
    assert_eq!(cluster.get(&path("old", &root)).await.ok()["service"], "old-web");
}

#[tokio::test]
async fn a_move_needs_both_apps_and_respects_the_owners_of_the_domain() {
    let cluster = TestCluster::start().await;
    for name in ["old", "new"] {
        app(&cluster, name, 1).await;
    }
    cluster.team_app("default", "docs").await;
    cluster.team("blue").await;
    cluster.sql("UPDATE apps SET team = 'blue' WHERE name = 'new'").await;
    let root = add(&cluster, "old-web", json!({})).await;
    let user = cluster.user("ada", "admin", On::Team("default")).await;
    let grant = async |role: &str| {
        cluster
            .put(
                "/teams/blue/members/ada@example.com",
                &json!({ "role": role, "confirm": true }).to_string(),
            )
            .await
            .ok();
    };

    let hidden = move_to(&user, &root, "new").await;
    assert_refused(&hidden, 400, "does not exist");
    assert_eq!(hidden.body.replace("new", "absent"), move_to(&user, &root, "absent").await.body);
    grant("deployer").await;
    assert_refused(&move_to(&user, &root, "new").await, 403, "requires the role admin");
    grant("admin").await;

    let wildcard =
        json!({ "type": "http", "domain": "*.test", "service": "old-web", "drain_backends": true });
    let wildcard = cluster.post("/apps/old/routes", &wildcard.to_string()).await.ok();
    assert_refused(&move_to(&user, &root, "new").await, 409, "belongs to app old");
    cluster.delete(&path("old", &wildcard)).await.ok();
    let docs = add(&cluster, "docs-web", json!({ "path": "/docs" })).await;
    assert_refused(&move_to(&user, &root, "new").await, 409, "belongs to app docs");
    cluster.delete(&path("docs", &docs)).await.ok();

    cluster
        .sql(
            "INSERT INTO routes (type, parent_ref, service, domain, path) \
              SELECT 'http', 'controller/apps/' || id, 'new-many', n || '.example', '/' \
              FROM apps, generate_series(1, 1000) AS n WHERE name = 'new'",
        )
        .await;
    assert_refused(&move_to(&user, &root, "new").await, 429, "at most 1000 routes");
    cluster.sql("DELETE FROM routes WHERE service = 'new-many'").await;
    assert_eq!(move_to(&user, &root, "new").await.ok()["restricted"], true);
}
