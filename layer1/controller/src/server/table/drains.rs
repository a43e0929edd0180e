//! Log drains, the original's sinks, and the private networks that users may send to.

use controller_api as api;
use controller_api::Role;

use super::row::{Cheap, ClusterAudit, Row, TeamAudit, Unaudited, delete, get, post};
use crate::apps::egress;
use crate::identity::auth::Rule::{App, ClusterAdmin};
use crate::observability::drains::{self, sinks};
use crate::request::Decoding;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    let admin = App(Role::Admin);
    vec![
        get("/apps/{app}/drains", admin, Unaudited, Cheap, drains::list_of_app, "List an app's drains")
            .returns::<Vec<api::Drain>>(),
        post("/apps/{app}/drains", admin, TeamAudit, Cheap, drains::create_for_app, "Add a drain to an app")
            .takes::<api::NewDrain>()
            .extension(Decoding::IgnoreNulls)
            .returns::<api::Drain>(),
        delete("/apps/{app}/drains/{id}", admin, TeamAudit, Cheap, drains::delete_of_app, "Remove an app's drain")
            .returns::<api::Drain>(),
        get("/drains", ClusterAdmin, Unaudited, Cheap, drains::list_of_cluster, "List the cluster's drains")
            .note("They get the lines of all apps. The list includes sinks.")
            .query::<bool>("with_apps", "Also list the drains of single apps.")
            .returns::<Vec<api::Drain>>(),
        post("/drains", ClusterAdmin, ClusterAudit, Cheap, drains::create_for_cluster, "Add a drain for all apps")
            .takes::<api::NewDrain>()
            .extension(Decoding::IgnoreNulls)
            .returns::<api::Drain>(),
        delete("/drains/{id}", ClusterAdmin, ClusterAudit, Cheap, drains::delete_of_cluster, "Remove a cluster drain")
            .returns::<api::Drain>(),
        get("/sinks", ClusterAdmin, Unaudited, Cheap, sinks::list, "List sinks")
            .note("A stream has the existing sinks, one with an empty ID, and then each change.")
            .query::<api::Timestamp>("since", "Required for a stream, which omits older sinks.")
            .returns::<Vec<api::Sink>>()
            .streams::<api::Sink>(),
        post("/sinks", ClusterAdmin, ClusterAudit, Cheap, sinks::create, "Create a sink")
            .takes::<api::Sink>()
            .returns::<api::Sink>(),
        get("/sinks/{id}", ClusterAdmin, Unaudited, Cheap, sinks::get, "Get a sink").returns::<api::Sink>(),
        delete("/sinks/{id}", ClusterAdmin, ClusterAudit, Cheap, sinks::delete, "Delete a sink").returns::<api::Sink>(),
        get("/egress/networks", ClusterAdmin, Unaudited, Cheap, egress::list, "List the allowed private networks")
            .returns::<Vec<api::EgressNetwork>>(),
        post("/egress/networks", ClusterAdmin, ClusterAudit, Cheap, egress::allow, "Allow a private network")
            .takes::<api::EgressNetwork>()
            .extension(Decoding::SyntaxErrors)
            .returns::<api::EgressNetwork>(),
        delete("/egress/networks", ClusterAdmin, ClusterAudit, Cheap, egress::remove, "Remove an allowed network")
            .required_query::<String>("network", "As it is listed."),
    ]
}
