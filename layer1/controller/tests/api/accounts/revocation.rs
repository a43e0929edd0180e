//! What a password change leaves, and what is revoked together.

use http::Method;
use serde_json::json;

use super::{PASSWORD, accept, assert_response, column, holder, login, to_team};
use crate::resources::count;
use crate::support::{Answer, Server};
use crate::users::{On, User};

const PATH: &str = "/account/credentials";
const KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAILM+rvN+ot98qgEN796jTiQfZfG1KaT0PtFDJ/XFSqti laptop";

async fn team_admin(server: &Server) -> User {
    let invited = server.post("/invitations", &to_team("admin", "default", "admin")).await;
    holder(server, &accept(server, &invited, PASSWORD).await)
}

async fn log_in(server: &Server, user: &User) -> User {
    holder(server, &login(server, "192.0.2.1", &user.email, PASSWORD).await)
}

async fn token(server: &Server, creator: &User, name: &str) -> User {
    holder(server, &creator.post("/tokens", &json!({ "name": name }).to_string()).await)
}

async fn invite(inviter: &User, name: &str) -> Answer {
    inviter.post("/invitations", &to_team(name, "default", "admin")).await
}

async fn revoke(owner: &User, credential: &User) {
    let id = credential.api().whoami().await.unwrap().token.unwrap().id;
    owner.api().delete_token(&id).await.unwrap();
}

#[tokio::test]
async fn revoking_a_credential_deletes_its_invitations_and_logging_out_does_not() {
    let server = Server::start().await;
    let admin = team_admin(&server).await;
    let (stolen, laptop) = (log_in(&server, &admin).await, log_in(&server, &admin).await);
    let parent = token(&server, &admin, "parent").await;
    let child = token(&server, &parent, "child").await;
    let by_token = invite(&parent, "parent").await;
    for (inviter, name) in [(&child, "child"), (&stolen, "stolen"), (&laptop, "laptop")] {
        assert_eq!(invite(inviter, name).await.status, 200);
    }
    let pending = async || column(&admin.get("/invitations").await.json(), "email");

    revoke(&admin, &parent).await;
    assert_eq!(pending().await, ["laptop@example.com", "stolen@example.com"]);
    assert_eq!(accept(&server, &by_token, PASSWORD).await.status, 404);
    revoke(&admin, &stolen).await;
    laptop.api().logout().await.unwrap();
    assert_eq!(pending().await, ["laptop@example.com"]);
    server.stop().await;
}

#[tokio::test]
async fn a_password_change_lists_what_remains_and_one_request_revokes_it() {
    let server = Server::start().await;
    let admin = team_admin(&server).await;
    let other = server.user("other", "admin", On::Team("default")).await;
    let others_token = token(&server, &other, "others").await;
    assert_eq!(invite(&other, "others").await.status, 200);

    let stolen = log_in(&server, &admin).await;
    let left = token(&server, &stolen, "left").await;
    let invited = invite(&stolen, "accomplice").await;
    stolen.api().add_ssh_key(KEY).await.unwrap();
    token(&server, &admin, "expired").await;
    server.sql("UPDATE tokens SET expires_at = now() WHERE name = 'expired'").await;
    let proof = json!({ "password": PASSWORD }).to_string();
    assert_eq!(stolen.post("/account/totp", &proof).await.status, 200);

    let change = json!({ "password": PASSWORD, "new_password": "another long password" });
    let remaining = admin.put("/account/password", &change.to_string()).await.json();
    assert_eq!(column(&remaining["tokens"], "name"), ["left"]);
    assert_eq!(column(&remaining["ssh_keys"], "comment"), ["laptop"]);
    assert_eq!(column(&remaining["invitations"], "email"), ["accomplice@example.com"]);
    assert_eq!(admin.get(PATH).await.json(), remaining);
    // The old password must not leave a second factor behind that a token can enable.
    assert_eq!(count(&server, "users WHERE totp_pending IS NOT NULL").await, 0);

    let limited = server.limited_token(&admin, "admin", On::Team("default")).await;
    for method in [Method::GET, Method::DELETE] {
        assert_response(&limited.send(method.clone(), PATH, "").await, 403, "limited");
        assert_response(&server.send(method, PATH, "").await, 400, "has no account");
    }

    // A failure of the last statement revokes nothing.
    server
        .sql(
            "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'injected'; END $$; \
             CREATE TRIGGER fail BEFORE DELETE ON invitations FOR EACH ROW EXECUTE FUNCTION fail()",
        )
        .await;
    let before = admin.get(PATH).await.json();
    assert_response(&admin.send(Method::DELETE, PATH, "").await, 400, "injected");
    assert_eq!(admin.get(PATH).await.json(), before);
    server.sql("DROP TRIGGER fail ON invitations").await;

    assert_eq!(admin.send(Method::DELETE, PATH, "").await.json(), before);
    let nothing = json!({ "tokens": [], "ssh_keys": [], "invitations": [] });
    assert_eq!(admin.get(PATH).await.json(), nothing);
    assert_eq!(left.get("/whoami").await.status, 401);
    assert_eq!(accept(&server, &invited, PASSWORD).await.status, 404);
    let untouched = others_token.get("/invitations").await.json();
    assert_eq!(column(&untouched, "email"), ["others@example.com"]);
    assert_response(&server.get("/audit").await, 200, "Revoke the other credentials");
    server.stop().await;
}
