//! The registry of credential kinds: it is complete, and each kind is listed, revoked and issued as it says.

use std::collections::BTreeSet;

use controller::internals::credentials::{KINDS, Lifetime};
use serde_json::{Value, json};

use super::{PASSWORD, accept, holder, to_team};
use crate::support::{Answer, Server};
use crate::users::{On, User};

/// The tables that look as if they held credentials, and why no user has to revoke their rows.
const NO_CREDENTIALS: &[(&str, &str)] = &[
    ("backup_setups", "it is work that has started, with its author's current rights"),
    ("backups", "it is work that has started, and gives its author nothing"),
    ("build_contexts", "the digest is that of an archive"),
    ("builds", "it is work that has started, with its author's current rights"),
    ("cluster_keys", "they belong to no user, and have their own rotation"),
    ("compose_operations", "it is work that has started, with its author's current rights"),
    ("forge_deliveries", "the digest is that of a webhook's body"),
    ("github_apps", "they belong to a team, and act only through forge_links"),
    ("grants", "they are the roles that credentials use"),
    ("operations", "it is work that has started, with its author's current rights"),
    ("plain_http_clients", "earlier versions recorded the use of tokens in it"),
    ("restores", "it is work that has started, with its author's current rights"),
    ("setup_link", "it works only while there is no cluster admin"),
    ("sso_identities", "like a password, it is a way to log in, and a reset unlinks it"),
    ("sso_logins", "it is a step of a login"),
    ("users", "the password is changed, not revoked"),
];

/// The tables that refer to a user or a token, or store a digest, a fingerprint or a principal.
const CANDIDATES: &str = "SELECT conrelid::regclass::text FROM pg_constraint \
       WHERE confrelid IN ('users'::regclass, 'tokens'::regclass) \
     UNION SELECT table_name::text FROM information_schema.columns WHERE table_schema = current_schema() \
       AND column_name::text ~ '(^|_)(digest|fingerprint|password_hash|principal|requester|user_id)$'";

async fn unregistered(server: &Server) -> BTreeSet<String> {
    let client = server.database.pool().client().await.unwrap();
    let rows = client.query(CANDIDATES, &[]).await.unwrap();
    let mut tables: BTreeSet<String> = rows.iter().map(|row| row.get(0)).collect();
    tables.retain(|table| KINDS.iter().all(|kind| kind.table != table.as_str()));
    for (table, _) in NO_CREDENTIALS {
        assert!(tables.remove(*table), "{table} needs no exception");
    }
    tables
}

#[tokio::test]
async fn every_table_with_credentials_is_in_the_registry() {
    let server = Server::start().await;
    let missing = unregistered(&server).await;
    assert!(
        missing.is_empty(),
        "add {missing:?} to store::credentials::KINDS, or to NO_CREDENTIALS"
    );
    server
        .sql(
            "CREATE TABLE passkeys (owner uuid REFERENCES users); CREATE TABLE share_links (key_digest bytea); \
             CREATE TABLE triggers (requester jsonb)",
        )
        .await;
    assert_eq!(
        Vec::from_iter(unregistered(&server).await),
        ["passkeys", "share_links", "triggers"]
    );
    server.stop().await;
}

pub(super) async fn start() -> (Server, User) {
    let server = Server::start().await;
    server.register_dashboard().await;
    server.team_app("retail", "shop").await;
    let user = server.user("ada", "admin", On::Team("retail")).await;
    server.set_password(&user).await;
    (server, user)
}

/// Creates a credential of this kind as `user`, and returns the response.
pub(super) async fn create(server: &Server, user: &User, kind: &str) -> Answer {
    let post = async |path: &str, body: Value| user.post(path, &body.to_string()).await;
    match kind {
        "deploy_hook" => user.post("/apps/shop/deploy-hook", "").await,
        // A connection by SSH without an access token contacts nothing.
        "repository_connection" => {
            post(
                "/apps/shop/forge",
                json!({"url": "ssh://git@forge.invalid/acme/shop.git", "type": "gitea"}),
            )
            .await
        }
        "trust_rule" => {
            let rule = json!({"name": "ci", "issuer": "https://ci.invalid", "audience": "a", "subject": "b"});
            post("/apps/shop/trust-rules", rule).await
        }
        "ssh_key" => {
            let key =
                "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAILM+rvN+ot98qgEN796jTiQfZfG1KaT0PtFDJ/XFSqti";
            post("/keys", json!({"key": key})).await
        }
        "invitation" => user.post("/invitations", &to_team("guest", "retail", "viewer")).await,
        "login_approval" => user.put(&format!("/login/approvals/{}", "ab".repeat(32)), "").await,
        "token" => post("/tokens", json!({"name": "ci", "expires_in": 7200})).await,
        "session" => super::login(server, "192.0.2.1", &user.email, PASSWORD).await,
        _ => panic!("add a request that creates a credential of the kind {kind}"),
    }
}

/// The kinds that a listing shows.
fn kinds(listed: &Value) -> BTreeSet<&str> {
    let entries = |field: &str| listed[field].as_array().into_iter().flatten();
    let tokens =
        entries("tokens").map(|it| if it["session"] == true { "session" } else { "token" });
    tokens
        .chain(entries("ssh_keys").map(|_| "ssh_key"))
        .chain(entries("invitations").map(|_| "invitation"))
        .chain(entries("others").map(|it| it["kind"].as_str().unwrap()))
        .collect()
}

/// The number of rows that give access, in the tables of all kinds.
async fn count(server: &Server) -> usize {
    let (client, mut count) = (server.database.pool().client().await.unwrap(), 0);
    for table in BTreeSet::from_iter(KINDS.iter().map(|kind| kind.table)) {
        let query = format!(
            "SELECT 1 FROM {table} AS c WHERE to_jsonb(c) #>> '{{requester,kind}}' IS DISTINCT FROM 'nobody'"
        );
        count += client.query(&query, &[]).await.unwrap().len();
    }
    count
}

#[tokio::test]
async fn every_kind_is_listed_and_revoked() {
    for is_reset in [false, true] {
        let (server, user) = start().await;
        let other = server.user("bob", "admin", On::Team("retail")).await;
        create(&server, &other, "token").await.ok();
        let before = count(&server).await;
        for kind in KINDS {
            create(&server, &user, kind.name).await.ok();
        }
        assert_eq!(count(&server).await, before + KINDS.len());
        let mut expected = BTreeSet::from_iter(KINDS.iter().map(|kind| kind.name));
        expected.remove("login_approval");
        assert_eq!(kinds(&user.get("/account/credentials").await.ok()), expected);

        let user = if is_reset {
            let link = server.post(&format!("/users/{}/reset", user.email), "").await;
            holder(&server, &accept(&server, &link, "another password").await)
        } else {
            let change = json!({"password": PASSWORD, "new_password": "another password"});
            let remaining = user.put("/account/password", &change.to_string()).await.ok();
            expected.remove("session");
            assert_eq!(kinds(&remaining), expected);
            assert_eq!(kinds(&user.delete("/account/credentials").await.ok()), expected);
            user
        };
        assert!(kinds(&user.get("/account/credentials").await.ok()).is_empty());
        assert_eq!(count(&server).await, before);
        let link = user.get("/apps/shop/forge").await;
        assert!(link.status == 200 && link.body.contains("acme/shop"), "{link:?}");
        server.stop().await;
    }
}

#[tokio::test]
async fn only_a_recent_login_creates_what_outlives_it() {
    let (server, user) = start().await;
    let brief = user.post("/tokens", r#"{"name": "brief", "expires_in": 600}"#).await;
    let brief = holder(&server, &brief);
    server
        .sql(
            "UPDATE tokens SET created_at = now() - interval '2 hours', \
             expires_at = now() + interval '10 minutes'",
        )
        .await;
    for kind in KINDS.iter().filter(|kind| kind.lifetime != Lifetime::Fixed) {
        let refused = create(&server, &user, kind.name).await;
        assert!(
            refused.status == 403 && refused.body.contains("hour"),
            "{}: {refused:?}",
            kind.name
        );
        let by_token = create(&server, &brief, kind.name).await;
        let status = if kind.lifetime == Lifetime::Delegated { 200 } else { 403 };
        assert_eq!(by_token.status, status, "{}: {by_token:?}", kind.name);
    }
    // What a token has created is its owner's.
    let listed = user.get("/account/credentials").await.ok();
    assert_eq!(Vec::from_iter(kinds(&listed)), ["deploy_hook", "repository_connection", "token"]);
    assert_eq!(user.put("/apps/shop/forge", r#"{"preview_limit": 0}"#).await.status, 403);
    server.stop().await;
}
