//! Changing the settings, and requiring single sign-on.

use controller_api::{InvitationAcceptance, NewInvitation, Role, SsoSettings};

use super::{World, assert_refused, holder, password_login, roles};
use crate::users::{On, PASSWORD};

#[tokio::test]
async fn settings_are_checked_and_keep_their_secret() {
    let world = World::start().await;
    let (api, valid) = (world.server.api(), &world.settings);
    assert!(!world.server.get("/sso").await.body.contains("SECRET"));
    let issuer = |issuer: &str| SsoSettings { issuer: issuer.to_owned(), ..valid.clone() };
    let other = fixture::oidc::Provider::start(&world.server).await;
    for (settings, text) in [
        (issuer("http://id.invalid"), "HTTPS URL"),
        (issuer(&format!("{}realm", valid.issuer)), "discovery document"),
        (SsoSettings { client_secret: None, ..issuer(&other.issuer) }, "required for a new issuer"),
        (SsoSettings { domains: Vec::new(), mappings: Vec::new(), ..valid.clone() }, "nobody"),
        (SsoSettings { ca: Some("text".to_owned()), ..valid.clone() }, "ca is invalid"),
    ] {
        assert_refused(api.set_sso(&settings).await, text);
    }
    let unslashed =
        SsoSettings { client_secret: None, ..issuer(valid.issuer.trim_end_matches('/')) };
    assert_eq!(api.set_sso(&unslashed).await.unwrap().settings.unwrap().issuer, valid.issuer);

    let (dev, ops) = (world.log_in("dev", &["devs"]).await, world.log_in("ops", &["ops"]).await);
    let unmapped = SsoSettings { mappings: Vec::new(), ..valid.clone() };
    assert_refused(ops.set_sso(&unmapped).await, "lock you out");
    assert_refused(ops.disable_sso().await, "lock you out");
    assert_eq!(roles(&dev).await, ["shop:deployer"]);
    api.set_sso(&unmapped).await.unwrap();
    assert!(roles(&dev).await.is_empty());

    world.server.sql("DELETE FROM egress_networks").await;
    assert_refused(world.provider.log_in(&world.server).await, "loopback");
    world.stop().await;
}

#[tokio::test]
async fn requiring_it_ends_passwords_but_not_recovery() {
    let world = World::start().await;
    let (server, api, anonymous) = (&world.server, world.server.api(), world.server.anonymous());
    let admin = server.user("admin", "cluster-admin", On::Cluster).await;
    server.set_password(&admin).await;
    let token = server.limited_token(&admin, "viewer", On::Team("shop")).await;
    let required = SsoSettings { required: true, ..world.settings.clone() };
    assert_refused(api.set_sso(&required).await, "lock you out");
    let ops = world.log_in("ops", &["ops"]).await;
    assert_refused(admin.api().set_sso(&required).await, "lock you out");
    ops.set_sso(&required).await.unwrap();

    assert!(anonymous.login_methods().await.unwrap().sso_required);
    assert_eq!((admin.get("/apps").await.status, token.get("/apps").await.status), (401, 200));
    assert_refused(anonymous.login(&password_login(&admin.email)).await, "requires single sign-on");
    let other_client = SsoSettings { client_id: "other".to_owned(), ..required };
    assert_refused(ops.set_sso(&other_client).await, "lock you out");

    let accept = async |code: String| {
        let body =
            InvitationAcceptance { code, password: PASSWORD.to_owned(), ..Default::default() };
        anonymous.accept_invitation(&body).await
    };
    let (email, role) = ("new@example.com".to_owned(), Role::ClusterAdmin);
    let new = NewInvitation { email, team: None, app: None, role, expires_in: None };
    let by_user = ops.create_invitation(&new).await.unwrap();
    assert_refused(accept(by_user.code).await, "requires single sign-on");
    // These are the two links of `flynn-host restore-access --admin`.
    for link in [api.create_invitation(&new).await, api.reset_user(&admin.email).await] {
        let session = holder(server, &accept(link.unwrap().code).await.unwrap());
        assert!(session.whoami().await.unwrap().cluster_admin);
    }
    // A mapped team that no longer exists is no obstacle.
    api.delete_team("shop").await.unwrap();
    api.set_sso(&world.settings).await.unwrap();
    anonymous.login(&password_login(&admin.email)).await.unwrap();
    world.stop().await;
}
