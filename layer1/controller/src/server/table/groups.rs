//! Groups, their members, and host aliases.

use controller_api as api;
use controller_api::Role::{Admin, Deployer, Viewer};

use super::row::{Cheap, Row, TeamAudit, Unaudited, delete, get, patch, post, put};
use crate::apps::groups::{self, aliases, membership};
use crate::identity::auth::Rule::{App, Authenticated};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    let (group, member) = ("/groups/{group}", "/apps/{app}/group");
    vec![
        get("/groups", Authenticated, Unaudited, Cheap, groups::list, "List groups")
            .filtered()
            .returns::<Vec<api::Group>>(),
        post("/groups", Authenticated, TeamAudit, Cheap, groups::post, "Create a group")
            .checks(Admin, "the team")
            .takes::<api::NewGroup>()
            .returns::<api::Group>(),
        get(group, Authenticated, Unaudited, Cheap, groups::get, "Get a group")
            .checks(Viewer, "the team or one of the group's apps")
            .returns::<api::Group>(),
        delete(group, Authenticated, TeamAudit, Cheap, groups::remove, "Delete a group")
            .checks(Admin, "the team")
            .note("It must have no apps."),
        put(member, App(Deployer), TeamAudit, Cheap, membership::put, "Add an app to a group")
            .checks(Deployer, "the app's team")
            .note("It also replaces a member's short names. Running jobs are not changed.")
            .takes::<api::MembershipUpdate>()
            .returns::<api::MembershipChange>(),
        delete(member, App(Deployer), TeamAudit, Cheap, membership::delete, "Remove an app from its group")
            .checks(Deployer, "the app's team")
            .note("Running jobs are not changed.")
            .returns::<api::MembershipChange>(),
        patch("/apps/{app}/host-aliases", App(Deployer), TeamAudit, Cheap, aliases::patch, "Change host aliases")
            .note("Deploys a new release. It is refused while another deployment is in progress.")
            .takes::<api::HostAliasesChange>()
            .returns::<api::ReleaseChange>(),
    ]
}
