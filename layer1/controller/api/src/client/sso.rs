//! Requests for single sign-on, logins through a browser, and the trust rules of CI jobs.

use http::Method;
use kit_http::{ClientError, Ignored, Request};

use super::{Client, path};
use crate::{
    Invitation, InvitationCode, IssuedToken, LoginMethods, LoginProgress, LoginRedemption,
    LoginRequest, NewTrustRule, SsoCallback, SsoLink, SsoLogin, SsoRedirect, SsoSettings,
    SsoStatus, TokenExchange, TrustRule,
};

type Result<T> = std::result::Result<T, ClientError>;

impl Client {
    /// Tells whether single sign-on is configured or required. Needs no credential.
    pub async fn login_methods(&self) -> Result<LoginMethods> {
        self.http.get_json("/login/methods").await
    }

    pub async fn sso(&self) -> Result<SsoStatus> {
        self.http.get_json("/sso").await
    }

    /// Replaces all settings, except for an absent client secret.
    pub async fn set_sso(&self, settings: &SsoSettings) -> Result<SsoStatus> {
        self.http.put_json("/sso", settings).await
    }

    pub async fn disable_sso(&self) -> Result<()> {
        self.http.delete("/sso").await
    }

    /// Unlinks the identity of an account, or unblocks that of a removed one.
    pub async fn unlink_sso_identity(&self, email: &str) -> Result<()> {
        self.http.delete(&path(&["sso", "identities", email])).await
    }

    /// Returns the provider's URL and the browser's secret. Needs no credential.
    pub async fn start_sso_login(&self) -> Result<SsoRedirect> {
        self.http.call(Request::new(Method::POST, "/sso/start")).await
    }

    /// Redeems the provider's code. Needs no credential.
    pub async fn finish_sso_login(&self, callback: &SsoCallback) -> Result<SsoLogin> {
        self.http.post_json("/sso/finish", callback).await
    }

    /// Links an identity to an existing account and creates a session. Needs no credential.
    pub async fn link_sso_identity(&self, link: &SsoLink) -> Result<IssuedToken> {
        self.http.post_json("/sso/link", link).await
    }

    /// Accepts an invitation as the user who is logged in, without a password.
    pub async fn claim_invitation(&self, code: &str) -> Result<Invitation> {
        self.http.post_json("/invite/claim", &InvitationCode { code: code.to_owned() }).await
    }

    /// Starts a login that a user approves in the dashboard. Needs no credential.
    pub async fn create_login_request(&self) -> Result<LoginRequest> {
        self.http.call(Request::new(Method::POST, "/login/requests")).await
    }

    /// Lets the holder of the request's secret log in as the user of this session.
    pub async fn approve_login_request(&self, id: &str) -> Result<()> {
        let request = Request::new(Method::PUT, &path(&["login", "approvals", id]));
        self.http.call::<Ignored>(request).await.map(drop)
    }

    /// The session, once the request is approved. Needs no credential.
    pub async fn redeem_login_request(
        &self,
        redemption: &LoginRedemption,
    ) -> Result<Option<IssuedToken>> {
        let progress: LoginProgress = self.http.post_json("/login/redeem", redemption).await?;
        Ok(progress.session)
    }

    pub async fn trust_rules(&self, app: &str) -> Result<Vec<TrustRule>> {
        self.http.get_json(&path(&["apps", app, "trust-rules"])).await
    }

    pub async fn create_trust_rule(&self, app: &str, rule: &NewTrustRule) -> Result<TrustRule> {
        self.http.post_json(&path(&["apps", app, "trust-rules"]), rule).await
    }

    /// Also revokes the tokens that the rule has issued.
    pub async fn delete_trust_rule(&self, app: &str, name: &str) -> Result<()> {
        self.http.delete(&path(&["apps", app, "trust-rules", name])).await
    }

    /// Exchanges a CI job's token for a deploy token. Needs no credential.
    pub async fn exchange_token(&self, exchange: &TokenExchange) -> Result<IssuedToken> {
        self.http.post_json("/login/exchange", exchange).await
    }
}
