//! Teams, and roles on teams, apps and the cluster.

use controller_api::Role::{self, Admin, Viewer};

use super::Topic;
use super::row::{Row, delete, get, post, put};
use super::schema::{Schema, object, one_of};
use crate::identity::accounts::{app_move, grants, teams};
use crate::identity::auth::Rule::{App, Authenticated, ClusterAdmin};

pub(super) fn topic() -> Topic {
    Topic { name: "Teams and roles", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    let (member, access, admin) =
        ("/teams/{team}/members/{user}", "/apps/{app}/access/{user}", "/cluster-admins/{user}");
    vec![
        get("/teams", Authenticated, teams::list, "List teams").filtered().returns("[Team]"),
        post("/teams", ClusterAdmin, teams::create, "Create a team")
            .takes("NewTeam")
            .returns("Team"),
        get("/teams/{team}", Authenticated, teams::get, "Get a team")
            .checks(Viewer, "the team")
            .returns("Team"),
        delete("/teams/{team}", ClusterAdmin, teams::delete, "Delete a team")
            .note("It must have no apps and no members.")
            .returns("{any}"),
        put(member, Authenticated, grants::put_on_team, "Grant a role on a team")
            .checks(Admin, "the team")
            .takes("GrantUpdate")
            .returns("Grant"),
        delete(member, Authenticated, grants::delete_on_team, "Remove a role on a team")
            .checks(Admin, "the team")
            .returns("{any}"),
        get("/apps/{app}/access", App(Admin), grants::list_of_app, "List who can access an app")
            .returns("AppAccess"),
        put(access, App(Admin), grants::put_on_app, "Grant a role on an app")
            .takes("GrantUpdate")
            .returns("Grant"),
        delete(access, App(Admin), grants::delete_on_app, "Remove a role on an app")
            .returns("{any}"),
        put("/apps/{app}/team", App(Admin), app_move::put, "Move an app to another team")
            .checks(Admin, "both teams")
            .takes("AppMove")
            .returns("MovedApp"),
        get("/cluster-admins", ClusterAdmin, grants::list_of_cluster, "List cluster admins")
            .returns("[Grant]"),
        put(admin, ClusterAdmin, grants::put_on_cluster, "Add a cluster admin")
            .takes("GrantUpdate")
            .returns("Grant"),
        delete(admin, ClusterAdmin, grants::delete_on_cluster, "Remove a cluster admin")
            .note("The last one cannot be removed while the cluster key is disabled.")
            .returns("{any}"),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "Team",
            "A group of apps and users.",
            &[
                ("name!", "string", ""),
                ("role!", "Role", "The caller's role."),
                ("apps!", "[string]", "The names of its apps."),
                ("members!", "[Grant]", ""),
                ("created_at!", "time", ""),
            ],
        ),
        one_of("Role", "Each role includes the ones before it.", &Role::ALL),
        object("NewTeam", "A request for a team.", &[("name!", "string", "")]),
        object(
            "Grant",
            "A user's role. Without `team` and `app`, its scope is the cluster.",
            &[
                ("user!", "string", "An email address."),
                ("team", "string", ""),
                ("app", "string", "The app's name."),
                ("role!", "Role", ""),
                ("created_at!", "time", ""),
            ],
        ),
        object(
            "GrantUpdate",
            "A role for a user whom the caller can see.",
            &[
                ("role!", "Role", ""),
                ("confirm", "boolean", "Overrides a 409 with the reason `unverified_user`."),
            ],
        ),
        object(
            "AppAccess",
            "Who can access an app, besides the holders of the cluster key.",
            &[
                ("grants!", "[Grant]", "On the app, its team and the cluster."),
                (
                    "tokens!",
                    "[Token]",
                    "Those scoped to the app, and those without an owner that cover it.",
                ),
            ],
        ),
        object("AppMove", "An app's new team.", &[("team!", "string", "")]),
        object(
            "MovedApp",
            "The result of moving an app.",
            &[("app!", "App", ""), ("old_team!", "string", ""), ("warnings!", "[string]", "")],
        ),
    ]
}
