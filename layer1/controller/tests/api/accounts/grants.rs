//! Teams, grants, the visibility of users, and moving an app.

use futures_util::future::join;

use super::{assert_response, column};
use crate::resources::count;
use crate::support::Server;
use crate::users::On;

const VIEWER: &str = r#"{"role":"viewer","confirm":true}"#;

#[tokio::test]
async fn admins_manage_their_own_teams_and_apps() {
    let server = Server::start().await;
    assert_response(&server.post("/teams", r#"{"name":"shop"}"#).await, 200, r#""members":[]"#);
    assert_response(&server.post("/teams", r#"{"name":"shop"}"#).await, 409, "already exists");
    assert_response(&server.post("/teams", r#"{"name":"A b"}"#).await, 400, "lowercase");
    server.team_app("shop", "cart").await;
    server.user("root", "cluster-admin", On::Cluster).await;
    let lead = server.user("lead", "admin", On::Team("shop")).await;
    let dev = server.user("dev", "deployer", On::Team("shop")).await;
    let guest = server.user("guest", "viewer", On::App("cart")).await;
    let other = server.user("other", "admin", On::Team("blog")).await;
    server.grant(&dev.email, "viewer", On::Team("blog")).await;

    assert_eq!(column(&lead.get("/teams").await.json(), "name"), ["shop"]);
    let shop = dev.get("/teams/shop").await.json();
    assert_eq!(column(&shop["members"], "user"), ["dev@example.com", "lead@example.com"]);
    assert_eq!((&shop["apps"][0], &shop["role"]), (&"cart".into(), &"deployer".into()));
    let emails = column(&lead.get("/users").await.json(), "email");
    assert_eq!(emails, ["dev@example.com", "guest@example.com", "lead@example.com"]);
    assert_eq!(column(&guest.get("/users").await.json(), "email"), ["guest@example.com"]);
    let seen = lead.api().user("dev@example.com").await.unwrap();
    assert_eq!((seen.grants.len(), seen.totp), (1, None));
    assert_eq!(server.api().user(&seen.id).await.unwrap().grants.len(), 2);
    for (hidden, missing, path) in [
        ("blog", "none", "/teams/NAME"),
        ("blog", "none", "/teams/NAME/members/dev@example.com"),
        ("other", "nobody", "/users/NAME@example.com"),
        ("other", "nobody", "/teams/shop/members/NAME@example.com"),
        ("other", "nobody", "/apps/cart/access/NAME@example.com"),
    ] {
        let mut lines = Vec::new();
        for name in [hidden, missing] {
            let path = path.replace("NAME", name);
            let is_grant = path.matches('/').count() > 2;
            let response =
                if is_grant { lead.put(&path, VIEWER).await } else { lead.get(&path).await };
            assert_eq!(response.status, 404, "{path}");
            lines.push(response.line().replace(name, "NAME"));
        }
        assert_eq!(lines[0], lines[1]);
    }
    for path in ["/teams/%00", "/users/%00"] {
        assert_eq!(server.get(path).await.status, 404);
    }

    let member = "/teams/shop/members/guest@example.com";
    let ci = server.limited_token(&lead, "admin", On::Team("shop")).await;
    assert_response(&dev.put(member, VIEWER).await, 403, "the role admin");
    assert_response(&ci.put(member, VIEWER).await, 403, "limited");
    assert_response(
        &lead.put(member, r#"{"role":"cluster-admin"}"#).await,
        400,
        "cannot be limited",
    );
    assert_response(&lead.put(member, r#"{"role":"viewer"}"#).await, 409, "unverified_user");
    assert_response(&lead.put(member, VIEWER).await, 200, r#""team":"shop""#);
    assert_eq!(guest.get("/teams/shop").await.status, 200);
    let removed = lead.api().remove_role(Some("shop"), &guest.email).await.unwrap();
    assert_eq!(removed.apps, ["cart"]);
    assert_eq!(guest.get("/apps/cart").await.status, 404);
    server.grant(&guest.email, "viewer", On::App("cart")).await;
    // A role on one of its apps is enough to be removed from a team.
    assert_response(&lead.delete(member).await, 200, "cart");
    assert_response(&server.delete(member).await, 404, "not a member");
    server.grant(&guest.email, "viewer", On::App("cart")).await;

    server.post("/tokens", r#"{"name":"all","role":"viewer"}"#).await;
    server.post("/tokens", r#"{"name":"blog","team":"blog","role":"viewer"}"#).await;
    let access = lead.get("/apps/cart/access").await.json();
    assert_eq!(column(&access["grants"], "role"), ["admin", "cluster-admin", "deployer", "viewer"]);
    assert_eq!(column(&access["tokens"], "name"), ["all"]);

    let (path, to_blog) = ("/apps/cart/team", r#"{"team":"blog"}"#);
    assert_response(&lead.put(path, to_blog).await, 404, "blog");
    server.grant(&other.email, "admin", On::App("cart")).await;
    assert_response(&other.put(path, to_blog).await, 403, "admin on its team");
    server.grant(&other.email, "admin", On::Team("shop")).await;
    assert_eq!(server.put("/teams/blog/quota", r#"{"apps":0}"#).await.status, 200);
    assert!(other.put(path, to_blog).await.body.contains("quota"));
    assert_eq!(server.get("/apps/cart").await.field("team"), "shop");
    server.put("/teams/blog/quota", "{}").await;
    let moved = other.api().move_app("cart", "blog").await.unwrap();
    assert_eq!((moved.app.team.as_str(), moved.old_team.as_str()), ("blog", "shop"));
    assert!(moved.warnings.concat().contains("flynn -a cart access"), "{moved:?}");
    assert_eq!(
        (lead.get("/apps/cart").await.status, guest.get("/apps/cart").await.status),
        (404, 200)
    );
    other.api().remove_app_access("cart", &guest.email).await.unwrap();
    assert_eq!(guest.get("/apps/cart").await.status, 404);

    assert_response(&server.delete("/teams/default").await, 400, "cannot be deleted");
    assert_response(&server.delete("/teams/blog").await, 409, "apps: 1, members: 2");
    for user in [&lead, &dev, &other] {
        server.api().remove_team_member("shop", &user.email).await.unwrap();
    }
    server.api().delete_team("shop").await.unwrap();
    assert_eq!(ci.get("/whoami").await.status, 401);

    server.post("/apps", r#"{"name":"core","meta":{"flynn-system-app":"true"}}"#).await;
    assert_response(&server.put("/apps/core/team", to_blog).await, 400, "part of the platform");
    let on_system = server.put("/apps/core/access/dev@example.com", VIEWER).await;
    assert_response(&on_system, 400, "part of the platform");
    server.stop().await;
}

#[tokio::test]
async fn the_last_cluster_admin_stays_while_the_cluster_key_is_disabled() {
    let component_keys = kit_auth::Keys::parse("component");
    let server = Server::start_with(|config| config.component_keys = component_keys).await;
    let one = server.user("one", "cluster-admin", On::Cluster).await;
    server.api().remove_cluster_admin(&one.email).await.unwrap();
    let admin = r#"{"role":"cluster-admin","confirm":true}"#;
    assert_eq!(server.put("/cluster-admins/one@example.com", admin).await.status, 200);
    let two = server.user("two", "cluster-admin", On::Cluster).await;
    server.sql("UPDATE users SET password_hash = 'set'").await;
    assert_response(&one.post("/cluster-key/disable", "").await, 200, "");

    let (first, second) =
        join(one.delete("/cluster-admins/one@example.com"), two.delete("/users/two@example.com"))
            .await;
    let (last, refusal) = if first.status == 200 { (&two, second) } else { (&one, first) };
    assert_response(&refusal, 409, "the last cluster admin");
    for path in ["/cluster-admins", "/users"] {
        assert_eq!(last.delete(&format!("{path}/{}", last.email)).await.status, 409);
    }
    assert_eq!(count(&server, "grants").await, 1);
    server.stop().await;
}
