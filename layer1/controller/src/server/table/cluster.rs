//! The cluster as a whole, and the server itself.

use controller_api as api;

use super::bodies;
use super::row::{AllTeamsAudit, Cheap, ClusterAudit, Row, Unaudited, delete, get, post};
use crate::identity::auth::Rule::{Authenticated, ClusterAdmin, Public};
use crate::integrations::backup::{self, outcome};
use crate::request::Decoding;
use crate::request::body_limit::BodyLimit;
use crate::server::{about, openapi};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/backup", ClusterAdmin, AllTeamsAudit, Cheap, backup::get, "Download a cluster backup")
            .note("Describes the last backup instead if the client accepts JSON.")
            .query::<bool>("volumes", "False leaves out the files of volumes.")
            .header::<String>(api::BackupOutcome::HEADER, "With this header, the backup counts only once its outcome is reported.")
            .downloads("application/tar")
            .returns::<api::ClusterBackup>(),
        post("/backup/outcomes", ClusterAdmin, ClusterAudit, Cheap, outcome::report, "Report the outcome of a backup")
            .takes::<api::BackupOutcome>()
            .extension(Decoding::SyntaxErrors)
            .limit(BodyLimit::MEDIUM)
            .returns::<api::ClusterBackup>(),
        get("/hold", Authenticated, Unaudited, Cheap, crate::apps::hold::get, "Check whether the cluster is held")
            .returns::<api::Hold>(),
        delete("/hold", ClusterAdmin, ClusterAudit, Cheap, crate::apps::hold::release, "Release the hold")
            .note("The status is 409 if the cluster is not held."),
        get("/ca-cert", Public, Unaudited, Cheap, about::ca_cert, "Get the cluster's CA certificate")
            .downloads(about::CERTIFICATE),
        get("/ping", Public, Unaudited, Cheap, about::ping, "Check that the controller responds"),
        get(kit_http::STATUS_PATH, Authenticated, Unaudited, Cheap, about::status, "Check the controller's health")
            .note("The status is 500 if it is unhealthy.")
            .returns::<bodies::StatusResponse>(),
        get("/openapi.json", Authenticated, Unaudited, Cheap, openapi::get, "Get the OpenAPI document")
            .returns::<bodies::AnyObject>(),
    ]
}
