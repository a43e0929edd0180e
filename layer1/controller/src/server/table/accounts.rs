//! Logins, the caller's own account, and tokens.

use controller_api as api;

use super::bodies;
use super::row::{Cheap, ClusterAudit, Row, TeamAudit, Unaudited, delete, get, post, put};
use crate::identity::accounts::{credentials, other_credentials, sessions, tokens};
use crate::identity::auth::Rule::{Authenticated, Build, Public};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        post("/login", Public, ClusterAudit, Cheap, sessions::login, "Log in")
            .note("A 401 with the reason `totp_required` must be repeated with a one-time code.")
            .takes::<api::Login>()
            .returns::<api::IssuedToken>(),
        post("/logout", Authenticated, ClusterAudit, Cheap, sessions::logout, "Log out").returns::<bodies::AnyObject>(),
        get("/whoami", Build, Unaudited, Cheap, sessions::whoami, "Describe the caller").returns::<api::Whoami>(),
        put("/account/password", Authenticated, ClusterAudit, Cheap, credentials::change_password, "Change the password")
            .note("Ends the user's other sessions, and returns what still gives access.")
            .takes::<api::PasswordChange>()
            .returns::<api::OtherCredentials>(),
        get("/account/credentials", Authenticated, Unaudited, Cheap, other_credentials::list, "List the other credentials")
            .returns::<api::OtherCredentials>(),
        delete("/account/credentials", Authenticated, ClusterAudit, Cheap, other_credentials::revoke, "Revoke the other credentials")
            .note("Revokes all of them in one transaction, and returns them. Connected repositories stop deploying.")
            .returns::<api::OtherCredentials>(),
        post("/account/totp", Authenticated, ClusterAudit, Cheap, credentials::enroll_totp, "Create a TOTP secret")
            .note("It takes effect when it is confirmed.")
            .takes::<api::PasswordProof>()
            .returns::<api::TotpEnrollment>(),
        post("/account/totp/confirm", Authenticated, ClusterAudit, Cheap, credentials::confirm_totp, "Enable TOTP")
            .takes::<api::TotpCode>()
            .returns::<api::RecoveryCodes>(),
        post("/account/totp/recovery-codes", Authenticated, ClusterAudit, Cheap, credentials::replace_recovery_codes, "Replace the recovery codes")
            .takes::<api::PasswordProof>()
            .returns::<api::RecoveryCodes>(),
        post("/account/totp/disable", Authenticated, ClusterAudit, Cheap, credentials::disable_totp, "Disable TOTP")
            .takes::<api::PasswordProof>()
            .returns::<bodies::AnyObject>(),
        get("/tokens", Authenticated, Unaudited, Cheap, tokens::list, "List tokens and sessions")
            .filtered()
            .note("Users see their own, and admins those that are scoped to their teams and apps.")
            .returns::<Vec<api::Token>>(),
        post("/tokens", Authenticated, TeamAudit, Cheap, tokens::create, "Create a token")
            .note("The caller must hold the token's role. A token that has a role cannot create tokens.")
            .takes::<api::NewToken>()
            .returns::<api::IssuedToken>(),
        delete("/tokens/{id}", Authenticated, TeamAudit, Cheap, tokens::delete, "Revoke a token")
            .checks(api::Role::Admin, "its team or app, or being its owner")
            .note("Callers can revoke what they can list. Tokens and invitations that it created are revoked too, but not the tokens of a session.")
            .returns::<bodies::AnyObject>(),
    ]
}
