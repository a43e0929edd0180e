//! Logins, the caller's own account, and tokens.

use super::Topic;
use super::row::{Row, delete, get, post, put};
use super::schema::{Schema, object};
use crate::identity::accounts::{credentials, other_credentials, sessions, tokens};
use crate::identity::auth::Rule::{Authenticated, Build, Public};

pub(super) fn topic() -> Topic {
    Topic { name: "Logins and tokens", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        post("/login", Public, sessions::login, "Log in")
            .requires_tls()
            .note("A 401 with the reason `totp_required` must be repeated with a one-time code.")
            .takes("Login")
            .returns("IssuedToken"),
        post("/logout", Authenticated, sessions::logout, "Log out").returns("{any}"),
        get("/whoami", Build, sessions::whoami, "Describe the caller").returns("Whoami"),
        put("/account/password", Authenticated, credentials::change_password, "Change the password")
            .requires_tls()
            .note("Ends the user's other sessions, and returns what still gives access.")
            .takes("PasswordChange")
            .returns("OtherCredentials"),
        get("/account/credentials", Authenticated, other_credentials::list, "List the other credentials")
            .returns("OtherCredentials"),
        delete("/account/credentials", Authenticated, other_credentials::revoke, "Revoke the other credentials")
            .note("Revokes all of them in one transaction, and returns them.")
            .returns("OtherCredentials"),
        post("/account/totp", Authenticated, credentials::enroll_totp, "Create a TOTP secret")
            .requires_tls()
            .note("It takes effect when it is confirmed.")
            .takes("PasswordProof")
            .returns("TotpEnrollment"),
        post("/account/totp/confirm", Authenticated, credentials::confirm_totp, "Enable TOTP")
            .requires_tls()
            .takes("TotpCode")
            .returns("RecoveryCodes"),
        post("/account/totp/recovery-codes", Authenticated, credentials::replace_recovery_codes, "Replace the recovery codes")
            .requires_tls()
            .takes("PasswordProof")
            .returns("RecoveryCodes"),
        post("/account/totp/disable", Authenticated, credentials::disable_totp, "Disable TOTP")
            .requires_tls()
            .takes("PasswordProof")
            .returns("{any}"),
        get("/tokens", Authenticated, tokens::list, "List tokens and sessions")
            .filtered()
            .note("Users see their own, and admins those that are scoped to their teams and apps.")
            .returns("[Token]"),
        post("/tokens", Authenticated, tokens::create, "Create a token")
            .note("The caller must hold the token's role. A token that has a role cannot create tokens.")
            .takes("NewToken")
            .returns("IssuedToken"),
        delete("/tokens/{id}", Authenticated, tokens::delete, "Revoke a token").checks(controller_api::Role::Admin, "its team or app, or being its owner")
            .note("Callers can revoke what they can list. Tokens and invitations that it created are revoked too, but not the tokens of a session.")
            .returns("{any}"),
    ]
}

fn schemas() -> Vec<Schema> {
    let totp =
        ("totp", "string?", "A one-time code or a recovery code, if the account has TOTP enabled.");
    vec![
        object(
            "Login",
            "A user's credentials.",
            &[
                ("email!", "string", ""),
                ("password!", "string", ""),
                totp,
                ("name", "string?", "The session's name."),
            ],
        ),
        object(
            "Whoami",
            "The sender of a request.",
            &[
                ("kind!", "'cluster_key'|'component'|'build'|'session'|'token'", ""),
                ("name!", "string", "The name in the audit log."),
                ("cluster_admin!", "boolean", ""),
                ("user", "User", ""),
                ("token", "Token", ""),
            ],
        ),
        object(
            "PasswordChange",
            "The current credentials and a new password.",
            &[("password!", "string", ""), totp, ("new_password!", "string", "")],
        ),
        object(
            "OtherCredentials",
            "What gives access to the caller's account or on its behalf, besides the caller's own credential.",
            &[
                ("tokens!", "[Token]", "Tokens and sessions that have not expired."),
                ("ssh_keys!", "[SshKey]", ""),
                ("invitations!", "[Invitation]", "Pending links that the user has issued."),
            ],
        ),
        object(
            "RecoveryCodes",
            "Single-use replacements for one-time codes. Earlier ones no longer work.",
            &[("recovery_codes!", "[string]", "They cannot be retrieved again.")],
        ),
        object("PasswordProof", "The current credentials.", &[("password!", "string", ""), totp]),
        object(
            "TotpEnrollment",
            "A new TOTP secret.",
            &[("secret!", "string", "In Base32."), ("url!", "string", "An `otpauth://` URL.")],
        ),
        object("TotpCode", "A one-time code for the new secret.", &[("totp!", "string", "")]),
        object(
            "Token",
            "A token or a login session. Without `team` and `app`, its scope is the cluster.",
            &[
                ("id!", "uuid", ""),
                ("name!", "string", ""),
                ("user", "string", "The owner. Absent if the cluster key created it."),
                ("session!", "boolean", ""),
                ("team", "string", ""),
                ("app", "string", "The app's name."),
                ("role", "Role", "Its highest role. Absent if it has all rights of its owner."),
                ("created_at!", "time", ""),
                ("expires_at", "time", ""),
                ("last_used_at", "time", ""),
            ],
        ),
        object(
            "NewToken",
            "A request for a token of a team, an app or the cluster.",
            &[
                ("name!", "string", ""),
                ("team", "string?", ""),
                ("app", "string?", "An app's name or ID."),
                ("role", "Role?", "Required with `team` or `app`, and for the cluster key."),
                ("expires_in", "count?", "The lifetime in seconds."),
            ],
        ),
        object(
            "IssuedToken",
            "A new token or session.",
            &[("token!", "Token", ""), ("secret!", "string", "It cannot be retrieved again.")],
        ),
    ]
}
