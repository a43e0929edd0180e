//! Logins of the CLI that a user approves in the dashboard.

use controller_api::{LoginRedemption, NewToken, login_request_code};

use super::{World, assert_refused, holder};

#[tokio::test]
async fn an_approval_gives_one_session_that_expires_with_the_approver() {
    let world = World::start().await;
    let (browser, anonymous) = (world.log_in("dev", &[]).await, world.server.anonymous());
    let request = anonymous.create_login_request().await.unwrap();
    let id = request.url.strip_prefix("https://dashboard.example.com/login/cli?request=").unwrap();
    assert_eq!(login_request_code(id), Some(request.code.clone()));
    let redeem = async |secret: &str| {
        let redemption = LoginRedemption { secret: secret.to_owned(), name: None };
        anonymous.redeem_login_request(&redemption).await.unwrap()
    };
    assert!(redeem(&request.secret).await.is_none());
    let new = NewToken { name: "script".to_owned(), ..NewToken::default() };
    let token = holder(&world.server, &browser.create_token(&new).await.unwrap());
    assert_refused(token.approve_login_request(id).await, "only a login session");

    browser.approve_login_request(id).await.unwrap();
    assert!(redeem(id).await.is_none());
    let session = redeem(&request.secret).await.unwrap().token;
    let own = browser.whoami().await.unwrap().token.unwrap();
    assert!(session.session && session.id != own.id);
    assert_eq!(
        (session.user, session.created_at, session.expires_at),
        (own.user, own.created_at, own.expires_at)
    );
    assert!(redeem(&request.secret).await.is_none());

    browser.approve_login_request(id).await.unwrap();
    world.server.sql("UPDATE login_approvals SET expires_at = now()").await;
    assert!(redeem(&request.secret).await.is_none());
    world.stop().await;
}
