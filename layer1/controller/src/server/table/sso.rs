//! Single sign-on, logins through a browser, and the trust rules of CI jobs.

use controller_api as api;
use controller_api::Role::Admin;

use super::bodies;
use super::row::{Cheap, ClusterAudit, Row, TeamAudit, Unaudited, delete, get, post, put};
use crate::identity::accounts::{acceptance, approvals, sso, sso_settings, trust_rules};
use crate::identity::auth::Rule::{App, Authenticated, ClusterAdmin, Public};
use crate::integrations::oidc::{exchange, login};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/login/methods", Public, Unaudited, Cheap, sso::methods, "List the ways to log in")
            .returns::<api::LoginMethods>(),
        get("/sso", ClusterAdmin, Unaudited, Cheap, sso_settings::get, "Get the settings of single sign-on")
            .returns::<api::SsoStatus>(),
        put("/sso", ClusterAdmin, ClusterAudit, Cheap, login::configure, "Configure single sign-on")
            .note("Roles that are no longer mapped are removed at once, and new ones are granted at the next login.")
            .takes::<api::SsoSettings>()
            .returns::<api::SsoStatus>(),
        delete("/sso", ClusterAdmin, ClusterAudit, Cheap, sso_settings::delete, "Disable single sign-on")
            .note("Removes the mapped roles. Accounts and sessions stay.")
            .returns::<bodies::AnyObject>(),
        delete("/sso/identities/{email}", ClusterAdmin, ClusterAudit, Cheap, sso_settings::unlink, "Unlink an identity")
            .note("For a removed user, it allows logging in again.")
            .returns::<bodies::AnyObject>(),
        post("/sso/start", Public, ClusterAudit, Cheap, login::start, "Start single sign-on")
            .returns::<api::SsoRedirect>(),
        post("/sso/finish", Public, ClusterAudit, Cheap, login::finish, "Log in with single sign-on")
            .takes::<api::SsoCallback>()
            .returns::<api::SsoLogin>(),
        post("/sso/link", Public, ClusterAudit, Cheap, sso::link, "Link an identity")
            .note("A 401 with the reason `totp_required` must be repeated with a one-time code.")
            .takes::<api::SsoLink>()
            .returns::<api::IssuedToken>(),
        post("/invite/claim", Authenticated, TeamAudit, Cheap, acceptance::claim, "Claim an invitation")
            .note("Accepts an invitation for the caller's address without a password.")
            .takes::<api::InvitationCode>()
            .returns::<api::Invitation>(),
        post("/login/requests", Public, ClusterAudit, Cheap, approvals::create, "Request a login through a browser")
            .returns::<api::LoginRequest>(),
        put("/login/approvals/{id}", Authenticated, ClusterAudit, Cheap, approvals::approve, "Approve a login")
            .note("Requires a session. The new session expires with it.")
            .returns::<bodies::AnyObject>(),
        post("/login/redeem", Public, ClusterAudit, Cheap, approvals::redeem, "Log in with an approval")
            .takes::<api::LoginRedemption>()
            .returns::<api::LoginProgress>(),
        get("/apps/{app}/trust-rules", App(Admin), Unaudited, Cheap, trust_rules::list, "List trust rules")
            .returns::<Vec<api::TrustRule>>(),
        post("/apps/{app}/trust-rules", App(Admin), TeamAudit, Cheap, trust_rules::create, "Add a trust rule")
            .takes::<api::NewTrustRule>()
            .returns::<api::TrustRule>(),
        delete("/apps/{app}/trust-rules/{name}", App(Admin), TeamAudit, Cheap, trust_rules::delete, "Remove a trust rule")
            .note("Revokes the tokens that it has issued.")
            .returns::<bodies::AnyObject>(),
        post("/login/exchange", Public, TeamAudit, Cheap, exchange::create, "Exchange a CI job's token")
            .note("Returns a token with the role deployer on the app, for one hour.")
            .takes::<api::TokenExchange>()
            .returns::<api::IssuedToken>(),
    ]
}
