//! The servers of replicated databases, and their continuous backups.

use controller_api as api;
use controller_api::Role::{Admin, Viewer};

use super::row::{Cheap, Restore, Row, TeamAudit, Unaudited, delete, get, patch, post};
use crate::apps::resources::backups;
use crate::apps::resources::servers::{endpoints, settings};
use crate::apps::{databases, deletion};
use crate::identity::auth::Rule::{Authenticated, ClusterAdmin};
use crate::request::Decoding;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/database-servers", Authenticated, Unaudited, Cheap, endpoints::list, "List the servers of teams")
            .filtered()
            .returns::<Vec<api::TeamServer>>(),
        get("/database-servers/{name}", Authenticated, Unaudited, Cheap, endpoints::get, "Get a team's server")
            .checks(Viewer, "the team, or an app with a database on the server")
            .returns::<api::TeamServer>(),
        patch("/database-servers/{name}", Authenticated, TeamAudit, Cheap, endpoints::change, "Resize a team's server")
            .checks(Admin, "the team")
            .takes::<api::TeamServerChange>()
            .returns::<api::TeamServer>(),
        delete("/database-servers/{name}", Authenticated, TeamAudit, Cheap, deletion::servers::delete, "Delete a team's server")
            .note("It must have no resources. The removed databases that it keeps are destroyed.")
            .query::<bool>("confirm", "Also destroy those that apps of other teams can restore. Only a cluster admin can confirm")
            .checks(Admin, "the team"),
        get("/database-servers/{name}/settings", Authenticated, Unaudited, Cheap, settings::get, "Get a server's settings")
            .checks(Viewer, "the team, or an app with a database on the server")
            .returns::<api::ServerSettings>(),
        patch("/database-servers/{name}/settings", Authenticated, TeamAudit, Cheap, settings::change, "Change a server's settings")
            .note("It restarts the server, and affects all its databases.")
            .checks(Admin, "the team")
            .takes::<api::ServerSettingsChange>()
            .returns::<api::ServerSettings>(),
        post("/database-servers/{name}/start", ClusterAdmin, TeamAudit, Cheap, endpoints::start, "Start a team's server")
            .returns::<api::TeamServer>(),
        get("/databases/{service}", ClusterAdmin, Unaudited, Cheap, databases::get, "Describe the servers")
            .returns::<api::DatabaseCluster>(),
        post("/databases/{service}/failover", ClusterAdmin, TeamAudit, Cheap, databases::fail_over, "Fail over")
            .takes::<appliance_api::driver::FailoverRequest>()
            .extension(Decoding::SyntaxErrors),
        post("/databases/{service}/alone", ClusterAdmin, TeamAudit, Cheap, databases::continue_alone, "Continue with one server")
            .takes::<databases::Alone>()
            .extension(Decoding::SyntaxErrors),
        get("/databases/{service}/backups", Authenticated, Unaudited, Cheap, backups::get, "List backups")
            .checks(Viewer, "an app with a database of the service")
            .returns::<api::DatabaseBackups>(),
        post("/databases/{service}/restores", Authenticated, TeamAudit, Restore, backups::begin_restore, "Restore to a point in time")
            .checks(Admin, "the apps of both databases")
            .takes::<api::DatabaseRestoreRequest>()
            .extension(Decoding::SyntaxErrors)
            .returns::<api::DatabaseRestore>(),
        get("/databases/{service}/restores/{id}", Authenticated, Unaudited, Cheap, backups::get_restore, "Get a restore")
            .checks(Admin, "the app of the target database")
            .returns::<api::DatabaseRestore>(),
    ]
}
