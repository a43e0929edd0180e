//! Log drains, the original's sinks, and the private networks that users may send to.

use controller_api::{DRAIN_FORMATS, Role};

use super::Topic;
use super::row::{Row, delete, get, post};
use super::schema::{Schema, object, one_of};
use crate::apps::egress;
use crate::identity::auth::Rule::{App, ClusterAdmin};
use crate::observability::drains::{self, sinks};

pub(super) fn topic() -> Topic {
    Topic { name: "Log drains", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    let admin = App(Role::Admin);
    vec![
        get("/apps/{app}/drains", admin, drains::list_of_app, "List an app's drains")
            .returns("[Drain]"),
        post("/apps/{app}/drains", admin, drains::create_for_app, "Add a drain to an app")
            .takes("NewDrain")
            .returns("Drain"),
        delete("/apps/{app}/drains/{id}", admin, drains::delete_of_app, "Remove an app's drain")
            .returns("Drain"),
        get("/drains", ClusterAdmin, drains::list_of_cluster, "List the cluster's drains")
            .note("They get the lines of all apps. The list includes sinks.")
            .query("with_apps", "boolean", "Also list the drains of single apps.")
            .returns("[Drain]"),
        post("/drains", ClusterAdmin, drains::create_for_cluster, "Add a drain for all apps")
            .takes("NewDrain")
            .returns("Drain"),
        delete("/drains/{id}", ClusterAdmin, drains::delete_of_cluster, "Remove a cluster drain")
            .returns("Drain"),
        get("/sinks", ClusterAdmin, sinks::list, "List sinks")
            .note("A stream has the existing sinks, one with an empty ID, and then each change.")
            .query("since", "time", "Required for a stream, which omits older sinks.")
            .returns("[Sink]")
            .streams("Sink"),
        post("/sinks", ClusterAdmin, sinks::create, "Create a sink").takes("Sink").returns("Sink"),
        get("/sinks/{id}", ClusterAdmin, sinks::get, "Get a sink").returns("Sink"),
        delete("/sinks/{id}", ClusterAdmin, sinks::delete, "Delete a sink").returns("Sink"),
        get("/egress/networks", ClusterAdmin, egress::list, "List the allowed private networks")
            .returns("[EgressNetwork]"),
        post("/egress/networks", ClusterAdmin, egress::allow, "Allow a private network")
            .takes("EgressNetwork")
            .returns("EgressNetwork"),
        delete("/egress/networks", ClusterAdmin, egress::remove, "Remove an allowed network")
            .query("network!", "string", "As it is listed."),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "NewDrain",
            "A receiver of log lines.",
            &[
                ("url!", "string", "With the scheme `https`, `http`, `syslog+tls` or `syslog`."),
                (
                    "format",
                    "DrainFormat",
                    "The default is `syslog`, `loki` or `logplex`, by the URL.",
                ),
                ("headers", "{string}", "Sent with each HTTP request."),
                ("ca", "string", "The PEM certificate to verify the receiver with."),
            ],
        ),
        one_of("DrainFormat", "What a drain sends.", &DRAIN_FORMATS),
        object(
            "Drain",
            "A receiver of log lines, without its secrets.",
            &[
                ("id!", "uuid", ""),
                ("app", "uuid", "Absent if it gets the lines of all apps."),
                ("url!", "string", "With `***` in place of credentials, path and query."),
                ("format!", "DrainFormat", ""),
                ("token!", "string", "Identifies the drain to its receiver. Empty for a sink."),
                ("header_names!", "[string]", ""),
                ("has_ca!", "boolean", ""),
                ("created_at!", "time", ""),
                ("status!", "DrainStatus", ""),
                ("warnings!", "[string]", "About hosts that are too old or do not respond."),
            ],
        ),
        object(
            "DrainStatus",
            "The sum over the hosts that responded.",
            &[
                ("id!", "uuid", ""),
                ("sent_lines!", "count", ""),
                ("dropped_lines!", "count", "Rotated away before being sent, or rejected."),
                ("lag_lines!", "count", "Waiting to be sent."),
                ("lag_seconds!", "count", "The age of the oldest waiting line."),
                ("failing!", "boolean", "Whether a host's latest attempt failed."),
                ("last_error", "string?", "Remains after the drain has recovered."),
                ("last_error_at", "time?", ""),
                ("last_sent_at", "time?", ""),
            ],
        ),
        object(
            "Sink",
            "A syslog drain of all apps, in the original's form.",
            &[
                ("id", "string", ""),
                ("kind!", "string", "`syslog`."),
                ("config", "SinkConfig", "In a stream, absent for a deleted sink."),
                ("created_at", "time", ""),
                ("updated_at", "time", ""),
            ],
        ),
        object(
            "SinkConfig",
            "Where and how a sink sends.",
            &[
                ("url!", "string", "With the scheme `syslog` or `syslog+tls`."),
                ("template", "string", "A prefix for each line."),
                ("use_ids", "boolean", "Send the IDs of apps instead of their names."),
                ("insecure", "boolean", "Accept any TLS certificate."),
                ("structured_data", "boolean", "Send sequence numbers."),
                ("format", "string", "`rfc6587` (default), `newline` or `prefixed_newline`."),
            ],
        ),
        object(
            "EgressNetwork",
            "A private network that drains, alerts and metrics may be sent to.",
            &[("network!", "string", "Such as `10.1.0.0/16`, or one address.")],
        ),
    ]
}
