//! The endpoints of users and invitations.

use controller_api as api;
use controller_api::Role::Admin;

use super::bodies;
use super::row::{Cheap, ClusterAudit, Row, TeamAudit, Unaudited, delete, get, post};
use crate::identity::accounts::{acceptance, invitations, setup, users};
use crate::identity::auth::Rule::{Authenticated, ClusterAdmin, Public};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/users", Authenticated, Unaudited, Cheap, users::list, "List users")
            .filtered()
            .returns::<Vec<api::User>>(),
        get("/users/{user}", Authenticated, Unaudited, Cheap, users::get, "Get a user")
            .checks(Admin, "one of the user's apps, or viewer on one of their teams")
            .note("A user is identified by email address or ID.")
            .returns::<api::User>(),
        delete("/users/{user}", ClusterAdmin, TeamAudit, Cheap, users::delete, "Remove a user")
            .returns::<bodies::AnyObject>(),
        post("/users/{user}/reset", ClusterAdmin, ClusterAudit, Cheap, invitations::create_reset, "Create a reset link")
            .note("Using it sets the password, disables TOTP and revokes all of the user's tokens.")
            .returns::<api::IssuedInvitation>(),
        get("/invitations", Authenticated, Unaudited, Cheap, invitations::list, "List pending invitations")
            .filtered()
            .returns::<Vec<api::Invitation>>(),
        post("/invitations", Authenticated, TeamAudit, Cheap, invitations::create, "Invite a user")
            .checks(Admin, "the team or app")
            .note("Replaces the caller's earlier invitation of this address to the same scope.")
            .takes::<api::NewInvitation>()
            .returns::<api::IssuedInvitation>(),
        delete("/invitations/{id}", Authenticated, TeamAudit, Cheap, invitations::delete, "Revoke an invitation")
            .checks(Admin, "the team or app")
            .returns::<bodies::AnyObject>(),
        get("/invite", Public, Unaudited, Cheap, acceptance::page, "Explain how to use an invitation link")
            .note("Redirects to the dashboard, if the cluster has one.")
            .downloads("text/plain"),
        post("/invite/inspect", Public, Unaudited, Cheap, acceptance::inspect, "Inspect an invitation")
            .takes::<api::InvitationCode>()
            .returns::<api::InvitationDetails>(),
        post("/invite/accept", Public, TeamAudit, Cheap, acceptance::accept, "Accept an invitation")
            .note("Also uses a reset link. Returns a session.")
            .takes::<api::InvitationAcceptance>()
            .returns::<api::IssuedToken>(),
        get("/dashboard", Authenticated, Unaudited, Cheap, setup::dashboard, "Get the dashboard's URL")
            .returns::<api::Dashboard>(),
        post("/setup/link", ClusterAdmin, ClusterAudit, Cheap, setup::create_link, "Create a setup link")
            .note("Replaces the earlier link. The response is 409 once a user is a cluster admin.")
            .returns::<api::SetupLink>(),
        post("/setup/inspect", Public, Unaudited, Cheap, setup::inspect, "Check a setup link")
            .takes::<api::InvitationCode>()
            .returns::<bodies::AnyObject>(),
        post("/setup/accept", Public, ClusterAudit, Cheap, setup::accept, "Create the first cluster admin")
            .note("Returns a session.")
            .takes::<api::FirstAdmin>()
            .returns::<api::IssuedToken>(),
    ]
}
