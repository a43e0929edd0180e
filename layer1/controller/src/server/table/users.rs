//! The endpoints of users and invitations.

use controller_api as api;
use controller_api::Role::Admin;

use super::bodies;
use super::row::{Row, delete, get, post};
use crate::identity::accounts::{acceptance, invitations, setup, users};
use crate::identity::auth::Rule::{Authenticated, ClusterAdmin, Public};

pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/users", Authenticated, users::list, "List users")
            .filtered()
            .returns::<Vec<api::User>>(),
        get("/users/{user}", Authenticated, users::get, "Get a user")
            .checks(Admin, "one of the user's apps, or viewer on one of their teams")
            .note("A user is identified by email address or ID.")
            .returns::<api::User>(),
        delete("/users/{user}", ClusterAdmin, users::delete, "Remove a user")
            .returns::<bodies::AnyObject>(),
        post("/users/{user}/reset", ClusterAdmin, invitations::create_reset, "Create a reset link")
            .requires_tls()
            .note("Using it sets the password, disables TOTP and revokes all of the user's tokens.")
            .returns::<api::IssuedInvitation>(),
        get("/invitations", Authenticated, invitations::list, "List pending invitations")
            .filtered()
            .returns::<Vec<api::Invitation>>(),
        post("/invitations", Authenticated, invitations::create, "Invite a user")
            .requires_tls()
            .checks(Admin, "the team or app")
            .note("Replaces the caller's earlier invitation of this address to the same scope.")
            .takes::<api::NewInvitation>()
            .returns::<api::IssuedInvitation>(),
        delete("/invitations/{id}", Authenticated, invitations::delete, "Revoke an invitation")
            .checks(Admin, "the team or app")
            .returns::<bodies::AnyObject>(),
        get("/invite", Public, acceptance::page, "Explain how to use an invitation link")
            .note("Redirects to the dashboard, if the cluster has one.")
            .downloads("text/plain"),
        post("/invite/inspect", Public, acceptance::inspect, "Inspect an invitation")
            .requires_tls()
            .takes::<api::InvitationCode>()
            .returns::<api::InvitationDetails>(),
        post("/invite/accept", Public, acceptance::accept, "Accept an invitation")
            .requires_tls()
            .note("Also uses a reset link. Returns a session.")
            .takes::<api::InvitationAcceptance>()
            .returns::<api::IssuedToken>(),
        get("/dashboard", Authenticated, setup::dashboard, "Get the dashboard's URL")
            .returns::<api::Dashboard>(),
        post("/setup/link", ClusterAdmin, setup::create_link, "Create a setup link")
            .requires_tls()
            .note("Replaces the earlier link. The response is 409 once a user is a cluster admin.")
            .returns::<api::SetupLink>(),
        post("/setup/inspect", Public, setup::inspect, "Check a setup link")
            .requires_tls()
            .takes::<api::InvitationCode>()
            .returns::<bodies::AnyObject>(),
        post("/setup/accept", Public, setup::accept, "Create the first cluster admin")
            .requires_tls()
            .note("Returns a session.")
            .takes::<api::FirstAdmin>()
            .returns::<api::IssuedToken>(),
    ]
}
