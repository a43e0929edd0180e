//! Endpoints for alerts and their channels. Each exists for an app and for the cluster.

use controller_api as api;
use controller_api::Role;

use super::row::{Cheap, ClusterAudit, Row, TeamAudit, Unaudited, delete, get, post, put};
use crate::identity::auth::Rule::{App, ClusterAdmin};
use crate::observability::alerts::{add, channels, list, remove, test, update};
use crate::request::Decoding;

const TEST: &str = "Responds with status 409 and the cause if the message is not delivered.";

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    let admin = App(Role::Admin);
    vec![
        get("/apps/{app}/alerts", App(Role::Viewer), Unaudited, Cheap, list, "List an app's firing alerts")
            .returns::<Vec<api::Alert>>(),
        get("/apps/{app}/alert-channels", admin, Unaudited, Cheap, channels, "List an app's alert channels")
            .returns::<Vec<api::AlertChannel>>(),
        post("/apps/{app}/alert-channels", admin, TeamAudit, Cheap, add, "Add an alert channel to an app")
            .takes::<api::NewAlertChannel>()
            .extension(Decoding::Lenient)
            .returns::<api::AlertChannel>(),
        put("/apps/{app}/alert-channels/{id}", admin, TeamAudit, Cheap, update, "Change an app's alert channel")
            .takes::<api::AlertChannelUpdate>()
            .returns::<api::AlertChannel>(),
        delete("/apps/{app}/alert-channels/{id}", admin, TeamAudit, Cheap, remove, "Remove an app's alert channel"),
        post("/apps/{app}/alert-channels/{id}/test", admin, TeamAudit, Cheap, test, "Test an app's alert channel")
            .note(TEST),
        get("/alerts", ClusterAdmin, Unaudited, Cheap, list, "List all firing alerts").returns::<Vec<api::Alert>>(),
        get("/alert-channels", ClusterAdmin, Unaudited, Cheap, channels, "List the cluster's alert channels")
            .query::<bool>("with_apps", "Also list the channels of single apps.")
            .returns::<Vec<api::AlertChannel>>(),
        post("/alert-channels", ClusterAdmin, ClusterAudit, Cheap, add, "Add an alert channel to the cluster")
            .note("It gets the alerts of all apps, hosts, databases and backups.")
            .takes::<api::NewAlertChannel>()
            .extension(Decoding::Lenient)
            .returns::<api::AlertChannel>(),
        put("/alert-channels/{id}", ClusterAdmin, ClusterAudit, Cheap, update, "Change a cluster alert channel")
            .takes::<api::AlertChannelUpdate>()
            .returns::<api::AlertChannel>(),
        delete("/alert-channels/{id}", ClusterAdmin, ClusterAudit, Cheap, remove, "Remove a cluster alert channel"),
        post("/alert-channels/{id}/test", ClusterAdmin, ClusterAudit, Cheap, test, "Test a cluster alert channel")
            .note(TEST),
    ]
}
