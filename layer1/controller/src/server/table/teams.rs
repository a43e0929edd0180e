//! Teams, and roles on teams, apps and the cluster.

use controller_api as api;
use controller_api::Role::{Admin, Viewer};

use super::bodies;
use super::row::{Cheap, ClusterAudit, Row, TeamAudit, Unaudited, delete, get, post, put};
use crate::apps::{deletion, team_move};
use crate::identity::accounts::{grants, teams};
use crate::identity::auth::Rule::{App, Authenticated, ClusterAdmin};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    let (member, access, admin) =
        ("/teams/{team}/members/{user}", "/apps/{app}/access/{user}", "/cluster-admins/{user}");
    vec![
        get("/teams", Authenticated, Unaudited, Cheap, teams::list, "List teams")
            .filtered()
            .returns::<Vec<api::Team>>(),
        post("/teams", ClusterAdmin, TeamAudit, Cheap, teams::create, "Create a team")
            .takes::<api::NewTeam>()
            .returns::<api::Team>(),
        get("/teams/{team}", Authenticated, Unaudited, Cheap, teams::get, "Get a team")
            .checks(Viewer, "the team")
            .returns::<api::Team>(),
        delete("/teams/{team}", ClusterAdmin, TeamAudit, Cheap, deletion::teams::delete, "Delete a team")
            .note("It must have no apps, groups, shared variables or members.")
            .query::<bool>("confirm", "Also destroy removed databases that apps of other teams can restore")
            .returns::<bodies::AnyObject>(),
        put(member, Authenticated, TeamAudit, Cheap, grants::put_on_team, "Grant a role on a team")
            .checks(Admin, "the team")
            .takes::<api::GrantUpdate>()
            .returns::<api::Grant>(),
        delete(member, Authenticated, TeamAudit, Cheap, grants::delete_on_team, "Remove a role on a team")
            .checks(Admin, "the team")
            .returns::<api::RemovedRole>(),
        get("/apps/{app}/access", App(Admin), Unaudited, Cheap, grants::list_of_app, "List who can access an app")
            .returns::<api::AppAccess>(),
        put(access, App(Admin), TeamAudit, Cheap, grants::put_on_app, "Grant a role on an app")
            .takes::<api::GrantUpdate>()
            .returns::<api::Grant>(),
        delete(access, App(Admin), TeamAudit, Cheap, grants::delete_on_app, "Remove a role on an app")
            .returns::<api::RemovedRole>(),
        put("/apps/{app}/team", App(Admin), TeamAudit, Cheap, team_move::put, "Move an app to another team")
            .checks(Admin, "both teams")
            .takes::<api::AppMove>()
            .note("Its databases are moved and their passwords rotated, also if the app is already in the team.")
            .returns::<api::MovedApp>(),
        get("/exposed-databases", ClusterAdmin, Unaudited, Cheap, team_move::list_exposed, "List exposed databases")
            .note("Those to which a former team of their app still has access.")
            .returns::<Vec<api::ExposedDatabase>>(),
        get("/cluster-admins", ClusterAdmin, Unaudited, Cheap, grants::list_of_cluster, "List cluster admins")
            .returns::<Vec<api::Grant>>(),
        put(admin, ClusterAdmin, ClusterAudit, Cheap, grants::put_on_cluster, "Add a cluster admin")
            .takes::<api::GrantUpdate>()
            .returns::<api::Grant>(),
        delete(admin, ClusterAdmin, ClusterAudit, Cheap, grants::delete_on_cluster, "Remove a cluster admin")
            .note("The last one cannot be removed while the cluster key is disabled.")
            .returns::<api::RemovedRole>(),
    ]
}
