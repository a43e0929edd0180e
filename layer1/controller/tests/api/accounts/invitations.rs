//! Invitations and password resets.

use futures_util::future::join_all;
use kit_http::Request;
use serde_json::json;

use super::{PASSWORD, accept, assert_response, column, holder, login, post_from, to_team};
use crate::resources::count;
use crate::support::{Server, client, send, with_header};
use crate::users::On;

#[tokio::test]
async fn an_invitation_works_once_and_within_the_rights_of_its_inviter() {
    let domain = Some("example.com".to_owned());
    let server = Server::start_with(|config| config.default_route_domain = domain).await;
    server.team_app("shop", "cart").await;
    let lead = server.user("lead", "admin", On::Team("shop")).await;
    let other = server.user("other", "admin", On::Team("blog")).await;

    let request = Request::new(http::Method::POST, "/invitations");
    let request = request.body(to_team("dev", "shop", "deployer"));
    let invited = send(&lead.http, with_header(request, "x-forwarded-host", "example.org")).await;
    let code = invited.field("code");
    assert_eq!(invited.field("url"), format!("https://controller.example.com/invite#{code}"));
    let page = send(&client(&server.running, ""), Request::get("/invite")).await;
    assert_response(&page, 200, "flynn login 'LINK'");
    let stored = format!(
        "invitations WHERE digest = sha256('{code}') AND invitations::text NOT LIKE '%{code}%'"
    );
    assert_eq!(count(&server, &stored).await, 1);
    let listed = lead.get("/invitations").await;
    assert_eq!(column(&listed.json(), "email"), ["dev@example.com"]);
    assert!(!listed.body.contains(&code));
    assert_eq!(other.get("/invitations").await.line(), "200 []");

    assert_response(&accept(&server, &invited, "short").await, 400, "password must have");
    let racing = join_all((0..4).map(|_| accept(&server, &invited, PASSWORD))).await;
    let (won, lost): (Vec<_>, Vec<_>) = racing.iter().partition(|it| it.status == 200);
    assert!(won.len() == 1 && lost.iter().all(|it| it.status == 404), "{racing:?}");
    let dev = holder(&server, won[0]);
    assert_eq!(dev.get("/apps/cart").await.status, 200);

    let ci = server.limited_token(&lead, "admin", On::Team("shop")).await;
    let to_cluster = r#"{"email":"x@example.com","role":"cluster-admin"}"#.to_owned();
    let too_long =
        r#"{"email":"x@example.com","team":"shop","role":"viewer","expires_in":9999999}"#;
    for (inviter, body, status, text) in [
        (&dev, to_team("x", "shop", "viewer"), 403, "the role admin"),
        (&ci, to_team("x", "shop", "viewer"), 403, "limited"),
        (&other, to_team("x", "shop", "viewer"), 404, r#"team \"shop\" not found"#),
        (&lead, to_team("x", "shop", "cluster-admin"), 400, "cannot be limited"),
        (&lead, to_cluster, 403, "cluster-admin"),
        (&lead, too_long.to_owned(), 400, "30 days"),
        (&lead, r#"{"email":"x@example.com","role":"admin"}"#.to_owned(), 400, "requires a team"),
        (&lead, r#"{"email":"x@example.com","tem":"shop"}"#.to_owned(), 400, "unknown field `tem`"),
    ] {
        assert_response(&inviter.post("/invitations", &body).await, status, text);
    }

    let body = r#"{"email":"new@example.com","app":"cart","role":"viewer"}"#;
    let replaced = lead.post("/invitations", body).await;
    let revoked = lead.post("/invitations", body).await;
    let path = format!("/invitations/{}", revoked.json()["invitation"]["id"].as_str().unwrap());
    assert_eq!((other.delete(&path).await.status, dev.delete(&path).await.status), (404, 404));
    assert_eq!(lead.delete(&path).await.status, 200);
    let expired = lead.post("/invitations", &to_team("late", "shop", "viewer")).await;
    server.sql("UPDATE invitations SET expires_at = now() WHERE email = 'late@example.com'").await;
    for invited in [replaced, revoked, expired] {
        assert_response(&accept(&server, &invited, PASSWORD).await, 404, "ask for a new one");
    }

    server
        .sql(
            "INSERT INTO invitations (digest, email, team, role, inviter_id, invited_by, expires_at) \
             SELECT int4send(n), n || '@example.com', 'blog', 'viewer', id, email, now() + '1 day' \
             FROM users, generate_series(1, 100) n WHERE email = 'other@example.com'",
        )
        .await;
    assert_response(
        &other.post("/invitations", &to_team("x", "blog", "viewer")).await,
        409,
        "limit",
    );

    let pending = lead.post("/invitations", body).await;
    let demoted =
        server.put("/teams/shop/members/lead@example.com", r#"{"role":"deployer"}"#).await;
    assert_eq!(demoted.status, 200);
    assert_response(&accept(&server, &pending, PASSWORD).await, 403, "no longer has the role");
    server.stop().await;
}

#[tokio::test]
async fn an_address_gives_no_rights_to_whoever_registered_it() {
    let server = Server::start().await;
    server.team_app("shop", "cart").await;
    let lead = server.user("lead", "admin", On::Team("blog")).await;
    let (cto, first_password) = ("cto@example.com", "the password of the inviter");
    let invited = lead.post("/invitations", &to_team("cto", "blog", "admin")).await;
    let early = holder(&server, &accept(&server, &invited, first_password).await);
    let early_token = server.limited_token(&early, "admin", On::Cluster).await;
    let early_link = early.post("/invitations", &to_team("friend", "blog", "viewer")).await;

    for (path, role) in [
        ("/teams/shop/members", "viewer"),
        ("/apps/cart/access", "viewer"),
        ("/cluster-admins", "cluster-admin"),
    ] {
        let refused =
            server.put(&format!("{path}/{cto}"), &json!({ "role": role }).to_string()).await;
        assert_response(&refused, 409, "lead@example.com issued the link");
        assert_eq!(refused.json()["detail"]["reason"], "unverified_user");
    }

    // An invitation neither takes the account over nor gives it anything by itself.
    let genuine = server.post("/invitations", &to_team("cto", "shop", "admin")).await;
    let code = json!({ "code": genuine.field("code") });
    let details = post_from(&server, "192.0.2.1", "/invite/inspect", code).await;
    assert_eq!(details.json()["sets_password"], false);
    assert_response(&accept(&server, &genuine, PASSWORD).await, 401, "already has an account");
    assert_eq!(early.get("/apps/cart").await.status, 404);

    assert_eq!(lead.post("/users/cto@example.com/reset", "").await.status, 403);
    server.sql("UPDATE users SET totp_secret = 'secret'").await;
    let replaced = server.post("/users/cto@example.com/reset", "").await;
    let reset = server.post("/users/cto@example.com/reset", "").await;
    assert_eq!(early.get("/whoami").await.status, 200, "nothing changes until the link is used");
    assert_eq!(accept(&server, &replaced, PASSWORD).await.status, 404);
    let owner = holder(&server, &accept(&server, &reset, PASSWORD).await);
    assert_eq!(accept(&server, &reset, PASSWORD).await.status, 404);
    assert_eq!(
        (early.get("/apps").await.status, early_token.get("/apps").await.status),
        (401, 401)
    );
    assert_eq!(accept(&server, &early_link, PASSWORD).await.status, 404);
    assert_response(&login(&server, "192.0.2.9", cto, first_password).await, 401, "wrong email");
    let user = server.api().user(cto).await.unwrap();
    assert_eq!((user.verified, user.totp), (true, Some(false)));

    // An existing account accepts with its own password, and keeps a higher role.
    assert_eq!(accept(&server, &genuine, PASSWORD).await.status, 200);
    let lower = server.post("/invitations", &to_team("cto", "shop", "viewer")).await;
    assert_eq!(accept(&server, &lower, PASSWORD).await.status, 200);
    assert_eq!(owner.get("/teams/shop").await.field("role"), "admin");

    // Links that a user has kept do not undo a removal.
    let kept = server.post("/invitations", &to_team("cto", "shop", "admin")).await;
    let to_app = json!({ "email": cto, "app": "cart", "role": "admin" }).to_string();
    let to_app = server.post("/invitations", &to_app).await;
    let issued = owner.post("/invitations", &to_team("alias", "shop", "admin")).await;
    server.api().remove_team_member("shop", cto).await.unwrap();
    for link in [&kept, &to_app, &issued] {
        assert_eq!(accept(&server, link, PASSWORD).await.status, 404);
    }
    let kept = server.post("/invitations", &to_team("cto", "shop", "admin")).await;
    server.api().delete_user(cto).await.unwrap();
    assert_eq!(accept(&server, &kept, PASSWORD).await.status, 404);
    assert_eq!(owner.get("/whoami").await.status, 401);
    server.stop().await;
}

#[tokio::test]
async fn removal_from_a_team_withdraws_the_invitations_of_a_person_without_a_role() {
    let server = Server::start().await;
    server.team_app("shop", "cart").await;
    let lead = server.user("lead", "admin", On::Team("shop")).await;
    server.user("known", "viewer", On::Team("blog")).await;
    let elsewhere = server.post("/invitations", &to_team("new", "blog", "viewer")).await;

    // Only the cluster admin sees the account `known`.
    for (remover, name) in [(lead.api(), "new"), (lead.api(), "known"), (server.api(), "known")] {
        let email = format!("{name}@example.com");
        let to_app = json!({"email": email, "app": "cart", "role": "admin"}).to_string();
        for body in [to_team(name, "shop", "admin"), to_app] {
            lead.post("/invitations", &body).await.ok();
        }

        remover.remove_role(Some("shop"), &email).await.unwrap();

        assert_eq!(lead.get("/invitations").await.line(), "200 []");
        remover.remove_role(Some("shop"), &email).await.unwrap_err();
    }
    assert_eq!(accept(&server, &elsewhere, PASSWORD).await.status, 200);
    server.stop().await;
}
