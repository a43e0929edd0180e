//! The checks of a login at the provider, and the accounts and roles that it gives.

use aws_lc_rs::hmac;
use controller_api::{
    AuditFilter, GrantUpdate, Login, NewInvitation, PasswordProof, Role, SsoCallback, SsoLink,
};
use data_encoding::BASE64URL_NOPAD;
use fixture::oidc::Forgery;
use serde_json::json;

use super::{World, assert_refused, holder, password_login, roles};
use crate::users::On;

/// The token's claims under another header, without a signature.
fn with_algorithm(token: &str, algorithm: &str) -> String {
    let header = json!({"alg": algorithm, "kid": "1"}).to_string();
    format!("{}.{}", BASE64URL_NOPAD.encode(header.as_bytes()), token.split('.').nth(1).unwrap())
}

fn signed_with_client_secret(token: &str) -> String {
    let message = with_algorithm(token, "HS256");
    let key = hmac::Key::new(hmac::HMAC_SHA256, fixture::oidc::CLIENT_SECRET.as_bytes());
    format!("{message}.{}", BASE64URL_NOPAD.encode(hmac::sign(&key, message.as_bytes()).as_ref()))
}

#[tokio::test]
async fn invalid_id_tokens_are_refused() {
    let world = World::start().await;
    let World { server, provider, .. } = &world;
    let now = chrono::Utc::now().timestamp();
    for (claim, value, cause) in [
        ("iss", json!("https://other.invalid"), "wrong issuer"),
        ("iss", json!(provider.issuer.trim_end_matches('/')), "wrong issuer"),
        ("aud", json!("other"), "wrong audience"),
        ("aud", json!(["flynn", "other"]), "another client"),
        ("azp", json!("other"), "another client"),
        ("nonce", json!("other"), "wrong nonce"),
        ("nonce", json!(null), "wrong nonce"),
        ("exp", json!(now - 120), "has expired"),
        ("exp", json!(null), "token is refused"),
        ("nbf", json!(now + 600), "not valid yet"),
        ("email_verified", json!(false), "no access"),
        ("email", json!("dev@example.com.invalid"), "no access"),
    ] {
        provider.set_user("dev", &[]);
        provider.set_claim(claim, value);
        assert_refused(provider.log_in(server).await, cause);
    }
    let forgeries: [(Forgery, &str); 3] = [
        (|token| format!("{}.", with_algorithm(token, "none")), "not signed"),
        (signed_with_client_secret, "not signed"),
        (|token| format!("{}.{}", token.rsplit_once('.').unwrap().0, "A".repeat(86)), "signature"),
    ];
    for (forgery, cause) in forgeries {
        provider.set_user("dev", &[]);
        provider.forge(forgery);
        assert_refused(provider.log_in(server).await, cause);
    }
    assert!(server.api().users().await.unwrap().is_empty());
    world.stop().await;
}

#[tokio::test]
async fn a_login_works_once_and_only_in_its_browser() {
    let world = World::start().await;
    let (World { server, provider, .. }, anonymous) = (&world, world.server.anonymous());
    provider.set_user("dev", &[]);
    let (own, other) = (provider.callback(server).await, provider.callback(server).await);
    let foreign = SsoCallback { secret: other.secret.clone(), ..own.clone() };
    assert_refused(anonymous.finish_sso_login(&foreign).await, "another browser");
    // PKCE ties the code to the secret.
    let injected = SsoCallback { code: provider.callback(server).await.code, ..other };
    assert_refused(anonymous.finish_sso_login(&injected).await, "400 Bad Request");
    assert!(anonymous.finish_sso_login(&own).await.unwrap().session.is_some());
    assert_refused(anonymous.finish_sso_login(&own).await, "already used");
    world.stop().await;
}

#[tokio::test]
async fn an_unknown_key_is_fetched_but_not_for_every_token() {
    let world = World::start().await;
    let World { server, provider, .. } = &world;
    world.log_in("dev", &[]).await;
    let before = provider.key_requests();
    provider.rotate_key();
    world.log_in("dev", &[]).await;
    assert_eq!(provider.key_requests(), before + 1);
    let started = std::time::Instant::now();
    for _ in 0..5 {
        provider.rotate_key();
        drop(provider.log_in(server).await);
    }
    let pauses = usize::try_from(started.elapsed().as_secs() / 10).unwrap();
    assert!(provider.key_requests() <= before + 2 + pauses);
    world.stop().await;
}

#[tokio::test]
async fn groups_give_roles_and_take_only_those_away() {
    let world = World::start().await;
    world.log_in("dev", &["devs"]).await;
    // Leaving the team's group also takes the roles on its apps.
    world.server.team_app("shop", "cart").await;
    world.server.grant("dev@example.com", "admin", On::App("cart")).await;
    assert_eq!(roles(&world.log_in("dev", &["ops"]).await).await, [":cluster-admin"]);
    let entries = world.server.api().audit_entries(&AuditFilter::default()).await.unwrap();
    let noted = Vec::from_iter(entries.iter().filter_map(|entry| entry.detail.get("apps")));
    assert_eq!(noted, [&json!(["cart"])]);

    let dev = world.log_in("dev", &["devs", "ops"]).await;
    assert_eq!(roles(&dev).await, ["shop:deployer", ":cluster-admin"]);
    let viewer = GrantUpdate { role: Role::Viewer, confirm: false };
    world.server.api().set_team_member("shop", "dev@example.com", &viewer).await.unwrap();
    world.log_in("dev", &["devs"]).await;
    assert_eq!(roles(&dev).await, ["shop:deployer"]);
    // A login that is refused still removes the mapped role.
    world.provider.set_user("dev", &[]);
    world.provider.set_claim("email_verified", json!(false));
    assert_refused(world.provider.log_in(&world.server).await, "no access");
    assert_eq!(roles(&dev).await, ["shop:viewer"]);
    assert_refused(dev.enroll_totp(&PasswordProof::default()).await, "has no password");

    let invite = async |email: &str| {
        let (email, team) = (email.to_owned(), Some("default".to_owned()));
        let new = NewInvitation { email, team, app: None, role: Role::Admin, expires_in: None };
        world.server.api().create_invitation(&new).await.unwrap().code
    };
    assert_refused(dev.claim_invitation(&invite("a@example.com").await).await, "is for a@");
    dev.claim_invitation(&invite("dev@example.com").await).await.unwrap();
    assert_eq!(roles(&dev).await, ["default:admin", "shop:viewer"]);
    world.stop().await;
}

#[tokio::test]
async fn a_removed_mapping_keeps_the_roles_on_apps() {
    let world = World::start().await;
    let dev = world.log_in("dev", &["devs"]).await;
    world.server.team_app("shop", "cart").await;
    world.server.grant("dev@example.com", "admin", On::App("cart")).await;
    let mut unmapped = world.provider.settings();
    unmapped.domains = vec!["example.com".to_owned()];
    unmapped.mappings.clear();
    world.server.api().set_sso(&unmapped).await.unwrap();
    let kept = roles(&dev).await;
    assert!(kept.len() == 1 && kept[0].ends_with(":admin"), "{kept:?}");
    world.stop().await;
}

#[tokio::test]
async fn an_existing_account_is_linked_only_with_its_password() {
    let world = World::start().await;
    let (World { server, provider, .. }, anonymous) = (&world, world.server.anonymous());
    let user = server.user("dev", "admin", On::Team("default")).await;
    server.set_password(&user).await;
    provider.set_user("dev", &["devs"]);
    let callback = provider.callback(server).await;
    assert!(anonymous.finish_sso_login(&callback).await.unwrap().session.is_none());
    let link = SsoLink { secret: callback.secret, login: password_login(&user.email) };
    let login = Login { password: "wrong".to_owned(), ..link.login.clone() };
    let wrong = SsoLink { login, ..link.clone() };
    assert_refused(anonymous.link_sso_identity(&wrong).await, "wrong email address or password");
    let linked = holder(server, &anonymous.link_sso_identity(&link).await.unwrap());
    assert_eq!(roles(&linked).await, ["default:admin", "shop:deployer"]);
    assert_refused(anonymous.link_sso_identity(&link).await, "already used");

    // The subject selects the account, and the address does not.
    provider.set_claim("email", json!("renamed@example.com"));
    assert_eq!(provider.log_in(server).await.unwrap().email, user.email);
    provider.set_user("other", &[]);
    provider.set_claim("email", json!(user.email));
    assert!(provider.log_in(server).await.unwrap().session.is_none());
    world.stop().await;
}

#[tokio::test]
async fn a_removed_user_stays_out_until_unblocked() {
    let world = World::start().await;
    let api = world.server.api();
    world.log_in("dev", &["devs"]).await;
    api.delete_user("dev@example.com").await.unwrap();
    assert_refused(world.provider.log_in(&world.server).await, "was removed");
    assert!(api.sso().await.unwrap().identities[0].blocked);
    api.unlink_sso_identity("dev@example.com").await.unwrap();
    assert_eq!(roles(&world.log_in("dev", &["devs"]).await).await, ["shop:deployer"]);
    world.stop().await;
}

#[tokio::test]
async fn removing_a_mapped_role_names_its_group() {
    let world = World::start().await;
    let api = world.server.api();
    let email = world.log_in("dev", &["devs", "ops"]).await.whoami().await.unwrap().name;
    for (team, group) in [(Some("shop"), "\"devs\""), (None, "\"ops\"")] {
        let warnings = api.remove_role(team, &email).await.unwrap().warnings;
        assert!(warnings.len() == 1 && warnings[0].contains(group), "{warnings:?}");
    }
    world.log_in("dev", &[]).await;
    world.server.grant(&email, "viewer", crate::users::On::Team("shop")).await;
    assert!(api.remove_role(Some("shop"), &email).await.unwrap().warnings.is_empty());
    world.stop().await;
}

#[tokio::test]
async fn ad_fs_needs_no_userinfo() {
    let world = World::start().await;
    let provider = fixture::oidc::Provider::start(&world.server).await;
    provider.act_as_ad_fs();
    let settings =
        controller_api::SsoSettings { issuer: provider.issuer.clone(), ..world.settings.clone() };
    world.server.api().set_sso(&settings).await.unwrap();
    provider.set_user("dev", &[]);
    provider.set_claim("email", json!(null));
    provider.set_claim("upn", json!("dev@corp.example.com"));
    assert_refused(provider.log_in(&world.server).await, "no access");
    provider.set_claim("groups", json!("devs"));
    assert_eq!(provider.log_in(&world.server).await.unwrap().email, "dev@corp.example.com");
    world.stop().await;
}
