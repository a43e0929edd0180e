//! The cluster as a whole, and the server itself.

use controller_api::{BackupOutcome, BackupStatus};

use super::Topic;
use super::row::{Row, get, post};
use super::schema::{Schema, object, one_of};
use crate::identity::auth::Rule::{Authenticated, ClusterAdmin, Public};
use crate::integrations::backup::{self, outcome};
use crate::request::body_limit::BodyLimit;
use crate::server::{about, openapi};

pub(super) fn topic() -> Topic {
    Topic { name: "Cluster", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/backup", ClusterAdmin, backup::get, "Download a cluster backup")
            .note("Describes the last backup instead if the client accepts JSON.")
            .query("volumes", "boolean", "False leaves out the files of volumes.")
            .header(
                BackupOutcome::HEADER,
                "string",
                "With this header, the backup counts only once its outcome is reported.",
            )
            .downloads("application/tar")
            .returns("ClusterBackup"),
        post("/backup/outcomes", ClusterAdmin, outcome::report, "Report the outcome of a backup")
            .takes("BackupOutcome")
            .limit(BodyLimit::MEDIUM)
            .returns("ClusterBackup"),
        get("/hold", Authenticated, crate::apps::hold::get, "Check whether the cluster is held")
            .returns("Hold"),
        super::row::delete("/hold", ClusterAdmin, crate::apps::hold::release, "Release the hold")
            .note("The status is 409 if the cluster is not held."),
        get("/ca-cert", Public, about::ca_cert, "Get the cluster's CA certificate")
            .downloads(about::CERTIFICATE),
        get("/ping", Public, about::ping, "Check that the controller responds"),
        get(kit_http::STATUS_PATH, Authenticated, about::status, "Check the controller's health")
            .note("The status is 500 if it is unhealthy.")
            .returns("StatusResponse"),
        get("/openapi.json", Authenticated, openapi::get, "Get the OpenAPI document")
            .returns("{any}"),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "ClusterBackup",
            "The record of a cluster backup.",
            &[
                ("id", "string", ""),
                ("status", "BackupStatus", ""),
                ("sha512", "string", ""),
                ("size", "integer", "Bytes."),
                ("error", "string", ""),
                (
                    "failed_databases",
                    "[string]",
                    "A message for each database or volume that is missing.",
                ),
                ("resources", "[string]", "The IDs of the resources that it contains."),
                ("warnings", "[string]", ""),
                ("awaits_outcome", "boolean", "Whether its client has yet to report an outcome."),
                ("location", "string", "Where its client stored it."),
                ("omits_volumes", "boolean", "Whether volumes were left out on request."),
                ("created_at", "time", ""),
                ("updated_at", "time", ""),
                ("completed_at", "time", ""),
            ],
        ),
        object(
            "Hold",
            "A cluster that was restored with `--hold` starts no apps and contacts nothing outside.",
            &[("held!", "boolean", ""), ("since", "time", "The time of the restore.")],
        ),
        object(
            "BackupOutcome",
            "Where a client stored a backup, or why it stored none.",
            &[
                ("id", "string", "The ID of the stored backup."),
                ("location", "string", "Its file or URL."),
                ("missing", "[string]", "A message for each database or volume that it lacks."),
                ("error", "string", "In place of the other fields."),
            ],
        ),
        one_of("BackupStatus", "The state of a backup.", BackupStatus::ALL),
        object("StatusResponse", "The response of a health check.", &[("data!", "Status", "")]),
        object(
            "Status",
            "The health of a component.",
            &[
                ("status!", "'healthy'|'unhealthy'", ""),
                ("detail", "any", ""),
                ("version", "string", ""),
            ],
        ),
        object(
            "Error",
            "Why a request failed.",
            &[
                ("code!", "string", "Such as `validation_error`, `unauthorized` or `forbidden`."),
                ("message!", "string", ""),
                ("detail", "any", "Data for programs, such as the invalid `field`."),
                ("retry!", "boolean", "Whether the same request may succeed later."),
            ],
        ),
    ]
}
