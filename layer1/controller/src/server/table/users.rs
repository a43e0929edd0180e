//! The endpoints of users and invitations.

use controller_api::Role::Admin;

use super::Topic;
use super::row::{Row, delete, get, post};
use super::schema::{Schema, object};
use crate::identity::accounts::{acceptance, invitations, setup, users};
use crate::identity::auth::Rule::{Authenticated, ClusterAdmin, Public};

pub(super) fn topic() -> Topic {
    Topic { name: "Users and invitations", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/users", Authenticated, users::list, "List users").filtered().returns("[User]"),
        get("/users/{user}", Authenticated, users::get, "Get a user")
            .checks(Admin, "one of the user's apps, or viewer on one of their teams")
            .note("A user is identified by email address or ID.")
            .returns("User"),
        delete("/users/{user}", ClusterAdmin, users::delete, "Remove a user").returns("{any}"),
        post("/users/{user}/reset", ClusterAdmin, invitations::create_reset, "Create a reset link")
            .requires_tls()
            .note("Using it sets the password, disables TOTP and revokes all of the user's tokens.")
            .returns("IssuedInvitation"),
        get("/invitations", Authenticated, invitations::list, "List pending invitations")
            .filtered()
            .returns("[Invitation]"),
        post("/invitations", Authenticated, invitations::create, "Invite a user")
            .requires_tls()
            .checks(Admin, "the team or app")
            .note("Replaces the caller's earlier invitation of this address to the same scope.")
            .takes("NewInvitation")
            .returns("IssuedInvitation"),
        delete("/invitations/{id}", Authenticated, invitations::delete, "Revoke an invitation")
            .checks(Admin, "the team or app")
            .returns("{any}"),
        get("/invite", Public, acceptance::page, "Explain how to use an invitation link")
            .note("Redirects to the dashboard, if the cluster has one.")
            .downloads("text/plain"),
        post("/invite/inspect", Public, acceptance::inspect, "Inspect an invitation")
            .requires_tls()
            .takes("InvitationCode")
            .returns("InvitationDetails"),
        post("/invite/accept", Public, acceptance::accept, "Accept an invitation")
            .requires_tls()
            .note("Also uses a reset link. Returns a session.")
            .takes("InvitationAcceptance")
            .returns("IssuedToken"),
        get("/dashboard", Authenticated, setup::dashboard, "Get the dashboard's URL")
            .returns("Dashboard"),
        post("/setup/link", ClusterAdmin, setup::create_link, "Create a setup link")
            .requires_tls()
            .note("Replaces the earlier link. The response is 409 once a user is a cluster admin.")
            .returns("SetupLink"),
        post("/setup/inspect", Public, setup::inspect, "Check a setup link")
            .requires_tls()
            .takes("InvitationCode")
            .returns("{any}"),
        post("/setup/accept", Public, setup::accept, "Create the first cluster admin")
            .requires_tls()
            .note("Returns a session.")
            .takes("FirstAdmin")
            .returns("IssuedToken"),
    ]
}

fn schemas() -> Vec<Schema> {
    let code = ("code!", "string", "The fragment of the link, up to any `&`.");
    vec![
        object(
            "User",
            "A person's account.",
            &[
                ("id!", "uuid", ""),
                ("email!", "string", ""),
                (
                    "verified!",
                    "boolean",
                    "Whether a cluster admin issued the link that set the password.",
                ),
                ("invited_by!", "string", "Who issued that link."),
                ("totp", "boolean", "Only for the user and cluster admins."),
                ("recovery_codes", "count", "The number of unused ones, if `totp` is true."),
                ("grants!", "[Grant]", "Those that the caller may see."),
                ("created_at!", "time", ""),
            ],
        ),
        object(
            "Invitation",
            "A pending invitation or password reset.",
            &[
                ("id!", "uuid", ""),
                ("email!", "string", ""),
                ("team", "string", ""),
                ("app", "string", "The app's name."),
                ("role", "Role", "Absent for a password reset."),
                ("invited_by!", "string", ""),
                ("created_at!", "time", ""),
                ("expires_at!", "time", ""),
            ],
        ),
        object(
            "NewInvitation",
            "A request for an invitation. Without `team` and `app`, the role must be `cluster-admin`.",
            &[
                ("email!", "string", ""),
                ("team", "string?", ""),
                ("app", "string?", "An app's name or ID."),
                ("role!", "Role", ""),
                ("expires_in", "count?", "The lifetime in seconds."),
            ],
        ),
        object(
            "IssuedInvitation",
            "A new invitation or password reset.",
            &[
                ("invitation!", "Invitation", ""),
                ("code!", "string", "It cannot be retrieved again."),
                ("url", "string", "The link, if the cluster has a domain."),
            ],
        ),
        object("InvitationCode", "The secret of a link.", &[code]),
        object(
            "Dashboard",
            "The cluster's web interface.",
            &[("url", "string", "Its origin. Absent if the cluster has no dashboard.")],
        ),
        object(
            "SetupLink",
            "A link that creates the first cluster admin.",
            &[
                ("code!", "string", "It cannot be retrieved again."),
                ("url", "string", "The link, if the cluster has a dashboard."),
                ("expires_at!", "time", ""),
            ],
        ),
        object(
            "FirstAdmin",
            "A setup link's secret, with the credentials of the new account.",
            &[
                code,
                ("email!", "string", ""),
                ("password!", "string", ""),
                ("name", "string?", "The session's name."),
            ],
        ),
        object(
            "InvitationDetails",
            "What accepting a link does.",
            &[
                ("invitation!", "Invitation", ""),
                (
                    "sets_password!",
                    "boolean",
                    "If false, it requires the existing account's password.",
                ),
            ],
        ),
        object(
            "InvitationAcceptance",
            "A link's secret, with a new password or an existing account's credentials.",
            &[
                code,
                ("password!", "string", ""),
                (
                    "totp",
                    "string?",
                    "A one-time or recovery code, if the existing account has TOTP enabled.",
                ),
                ("name", "string?", "The session's name."),
            ],
        ),
    ]
}
