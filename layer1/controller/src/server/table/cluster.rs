//! The cluster as a whole, and the server itself.

use controller_api::BackupStatus;

use super::Topic;
use super::row::{Row, get};
use super::schema::{Schema, object, one_of};
use crate::auth::Rule::{Authenticated, ClusterAdmin, Public};
use crate::backup;
use crate::server::{about, openapi};

pub(super) fn topic() -> Topic {
    Topic { name: "Cluster", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/backup", ClusterAdmin, backup::get, "Download a cluster backup")
            .note("Describes the last backup instead if the client accepts JSON.")
            .query("volumes", "boolean", "False leaves out the files of volumes.")
            .downloads("application/tar")
            .returns("ClusterBackup"),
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
                ("created_at", "time", ""),
                ("updated_at", "time", ""),
                ("completed_at", "time", ""),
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
