//! CI jobs that exchange their tokens for deploy tokens.

use controller_api::{NewTrustRule, Role, TokenExchange};
use fixture::oidc::Provider;
use serde_json::{Value, json};

use super::{assert_refused, holder};
use crate::support::Server;
use crate::users::On;

const SUBJECT: &str = "repo:acme/shop:ref:refs/heads/main";

#[tokio::test]
async fn a_matching_job_gets_a_short_lived_token_for_one_app() {
    let server = Server::start().await;
    let (provider, stranger) = (Provider::start(&server).await, Provider::start(&server).await);
    server.team_app("retail", "shop").await;
    server.team_app("retail", "blog").await;
    let admin = server.user("admin", "admin", On::Team("retail")).await.api();
    let rule = NewTrustRule {
        name: "main".to_owned(),
        issuer: provider.issuer.clone(),
        audience: "flynn".to_owned(),
        subject: "repo:acme/shop:*".to_owned(),
        claims: [("ref_protected".to_owned(), "true".to_owned())].into(),
        ca: None,
    };
    let broad = NewTrustRule { subject: "repo:*".to_owned(), ..rule.clone() };
    assert_refused(admin.create_trust_rule("shop", &broad).await, "after the repository");
    admin.create_trust_rule("shop", &rule).await.unwrap();
    admin.revoke_other_credentials().await.unwrap();
    assert!(admin.trust_rules("shop").await.unwrap().is_empty());
    admin.create_trust_rule("shop", &rule).await.unwrap();
    assert_refused(admin.create_trust_rule("shop", &rule).await, "already exists");

    let exchange = async |app: &str, token: String| {
        server.anonymous().exchange_token(&TokenExchange { app: app.to_owned(), token }).await
    };
    let job = json!({"sub": SUBJECT, "ref_protected": true});
    let with = |name: &str, value: Value| {
        let mut claims = job.clone();
        claims[name] = value;
        claims
    };
    for (app, token) in [
        ("blog", provider.sign(&job)),
        ("missing", provider.sign(&job)),
        ("shop", stranger.sign(&job)),
        ("shop", provider.sign(&with("sub", json!("repo:acme/shop2:ref:refs/heads/main")))),
        ("shop", provider.sign(&with("aud", json!("other")))),
        ("shop", provider.sign(&with("ref_protected", json!(false)))),
    ] {
        assert_refused(exchange(app, token).await, "no trust rule");
    }
    assert_eq!((provider.key_requests(), stranger.key_requests()), (0, 0));
    let forged = stranger.sign(&with("iss", json!(provider.issuer)));
    assert_refused(exchange("shop", forged).await, "signature");
    assert_refused(exchange("shop", provider.sign(&with("exp", json!(1000)))).await, "expired");

    let issued = exchange("shop", provider.sign(&job)).await.unwrap();
    let (token, ci) = (&issued.token, holder(&server, &issued));
    assert_eq!((token.app.as_deref(), token.role), (Some("shop"), Some(Role::Deployer)));
    assert!(token.expires_at.unwrap().0 <= chrono::Utc::now() + chrono::TimeDelta::hours(1));
    assert_eq!(ci.whoami().await.unwrap().name, "admin@example.com (token ci main)");
    assert_refused(ci.trust_rules("shop").await, "requires the role admin");
    assert!(server.get("/audit").await.body.contains(SUBJECT));

    let issuer = provider.issuer.strip_suffix('/').unwrap().to_owned();
    admin.create_trust_rule("blog", &NewTrustRule { issuer, ..rule.clone() }).await.unwrap();
    exchange("blog", provider.sign(&job)).await.unwrap();

    server.sql("UPDATE grants SET role = 'deployer'").await;
    assert_refused(exchange("shop", provider.sign(&job)).await, "no longer an admin");
    server.api().delete_trust_rule("shop", "main").await.unwrap();
    assert_refused(ci.whoami().await, "revoked");

    server.sql("UPDATE login_attempts SET count = 60").await;
    assert_refused(exchange("shop", provider.sign(&job)).await, "too many failed attempts");
    server.stop().await;
}
