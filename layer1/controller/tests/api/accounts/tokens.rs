//! Tokens, and the deletion of expired rows.

use kit_tasks::Tasks;
use serde_json::json;

use super::{assert_response, column, holder, login, to_team};
use crate::resources::{count, until};
use crate::support::{Answer, DEADLINE, Server, config};
use crate::users::On;

const DAY: u64 = 86_400;

fn path(issued: &Answer) -> String {
    format!("/tokens/{}", issued.json()["token"]["id"].as_str().unwrap())
}

/// The lifetime of a new token, rounded to days.
fn days(issued: &Answer) -> i64 {
    let token: controller_api::Token =
        serde_json::from_value(issued.json()["token"].take()).unwrap();
    ((token.expires_at.unwrap().0 - token.created_at.0).num_hours() + 12) / 24
}

#[tokio::test]
async fn a_token_never_exceeds_or_outlives_its_creator() {
    let server = Server::start().await;
    server.team_app("shop", "cart").await;
    server.team_app("shop", "search").await;
    server.team_app("blog", "posts").await;
    let lead = server.user("lead", "admin", On::Team("shop")).await;
    let dev = server.user("dev", "deployer", On::Team("shop")).await;
    server.sql("UPDATE tokens SET name = 'login', expires_at = now() + '30 days'").await;

    let issued = dev.post("/tokens", r#"{"name":"ci","app":"cart","role":"deployer"}"#).await;
    let ci = holder(&server, &issued);
    assert_eq!(days(&issued), 90);
    assert_eq!(column(&ci.get("/apps").await.json(), "name"), ["cart"]);
    assert_eq!(ci.get("/whoami").await.field("name"), "dev@example.com (token ci)");
    for (body, status, text) in [
        (r#"{"name":"x","app":"cart","role":"admin"}"#, 403, "the role admin"),
        (r#"{"name":"x","team":"shop","role":"admin"}"#, 403, "the role admin"),
        (r#"{"name":"x","role":"cluster-admin"}"#, 403, "the role cluster-admin"),
        (r#"{"name":"x","app":"posts","role":"viewer"}"#, 404, r#"app \"posts\" not found"#),
        (r#"{"name":"x","team":"blog","role":"viewer"}"#, 404, r#"team \"blog\" not found"#),
        (r#"{"name":"x","app":"cart"}"#, 400, "role is required"),
        (r#"{"name":"x","app":"cart","team":"shop","role":"viewer"}"#, 400, "not both"),
        (r#"{"name":"x","expires_in":0}"#, 400, "expires_in"),
        (r#"{"name":"a\nb"}"#, 400, "name must have"),
    ] {
        assert_response(&dev.post("/tokens", body).await, status, text);
    }
    let weaker = r#"{"name":"x","app":"cart","role":"viewer","expires_in":1}"#;
    assert_response(&ci.post("/tokens", weaker).await, 403, "limited");

    // Only a recent login creates tokens that outlive the session.
    server.sql("UPDATE tokens SET created_at = now() - interval '2 hours'").await;
    let lasting =
        |name: &str, days: u64| json!({ "name": name, "expires_in": days * DAY }).to_string();
    assert_response(&dev.post("/tokens", &lasting("x", 31)).await, 403, "run `flynn login`");
    assert_eq!(days(&dev.post("/tokens", r#"{"name":"default"}"#).await), 30);
    let parent = dev.post("/tokens", &lasting("parent", 2)).await;
    let full = holder(&server, &parent);
    assert_response(&full.post("/tokens", &lasting("x", 3)).await, 403, "outlive");
    let child = holder(&server, &full.post("/tokens", &lasting("child", 1)).await);

    assert_response(&server.post("/tokens", r#"{"name":"x"}"#).await, 400, "role is required");
    let issued_by_key = server.post("/tokens", r#"{"name":"robot","role":"cluster-admin"}"#).await;
    let robot = holder(&server, &issued_by_key);
    assert_eq!(robot.get("/whoami").await.field("name"), "token robot");
    assert_response(&robot.post("/tokens", weaker).await, 403, "limited");
    assert_response(&robot.post("/users/dev@example.com/reset", "").await, 403, "limited");

    for (caller, names) in [
        (&ci, &["ci"][..]),
        (&lead, &["ci", "login"]),
        (&dev, &["child", "ci", "default", "login", "parent"]),
        (&robot, &["child", "ci", "default", "login", "login", "parent", "robot"]),
    ] {
        let listed = caller.get("/tokens").await;
        assert_eq!(column(&listed.json(), "name"), names);
        assert!(!listed.body.contains("flynn_"));
    }
    for caller in [&ci, &lead] {
        assert_eq!(caller.delete(&path(&parent)).await.status, 404);
    }
    assert_eq!(dev.delete("/tokens/x").await.status, 404);
    assert_eq!(dev.delete(&path(&parent)).await.status, 200);
    assert_eq!((full.get("/apps").await.status, child.get("/apps").await.status), (401, 401));

    lead.api().remove_team_member("shop", &dev.email).await.unwrap();
    assert_eq!(ci.get("/apps/cart").await.status, 404);
    assert_eq!(lead.delete(&path(&issued)).await.status, 200);
    assert_eq!(ci.get("/apps").await.status, 401);

    server
        .sql(
            "INSERT INTO tokens (digest, user_id, name) SELECT int4send(n), id, 'many' \
             FROM users, generate_series(1, 100) n WHERE email = 'lead@example.com'",
        )
        .await;
    assert_response(&lead.post("/tokens", weaker).await, 409, "which is the limit");
    server.sql("UPDATE tokens SET expires_at = now() WHERE digest = int4send(1)").await;
    assert_eq!(lead.post("/tokens", weaker).await.status, 200);
    server.stop().await;
}

#[tokio::test]
async fn expired_rows_and_those_of_deleted_apps_are_deleted() {
    let server = Server::start().await;
    for app in ["kept", "gone"] {
        server.team_app("shop", app).await;
        let user = server.user(app, "admin", On::App(app)).await;
        server.limited_token(&user, "viewer", On::App(app)).await;
        let body = json!({ "email": "new@example.com", "app": app, "role": "viewer" });
        assert_eq!(user.post("/invitations", &body.to_string()).await.status, 200);
    }
    server.post("/invitations", &to_team("late", "shop", "viewer")).await;
    server.post("/tokens", r#"{"name":"old","role":"viewer"}"#).await;
    login(&server, "192.0.2.1", "nobody@example.com", "guess").await;
    server
        .sql(
            "UPDATE apps SET deleted_at = now() - interval '2 hours' WHERE name = 'gone'; \
             UPDATE invitations SET expires_at = now() - interval '2 hours' WHERE team = 'shop'; \
             UPDATE login_attempts SET expires_at = now() - interval '2 hours'; \
             UPDATE tokens SET expires_at = now() - interval '31 days' WHERE name = 'old'",
        )
        .await;
    assert_eq!(column(&server.get("/invitations").await.json(), "app"), ["kept"]);
    assert_eq!(server.api().user("gone@example.com").await.unwrap().grants, []);

    let next = Tasks::root("next");
    controller::start(config(&server.database), &next).await.unwrap();
    // The tokens that stay include both sessions.
    for (table, left) in [("grants", 1), ("invitations", 1), ("tokens", 3), ("login_attempts", 0)] {
        until(table, async || count(&server, table).await == left).await;
    }
    next.shutdown(DEADLINE).await;
    server.stop().await;
}
