//! Endpoints for alerts and their channels. Each exists for an app and for the cluster.

use controller_api::{AlertChannelType, Role};

use super::Topic;
use super::row::{delete, get, post};
use super::schema::{object, one_of};
use crate::identity::auth::Rule::{App, ClusterAdmin};
use crate::observability::alerts::{add, channels, list, remove, test};

const TEST: &str = "Responds with status 409 and the cause if the message is not delivered.";

pub(super) fn topic() -> Topic {
    let admin = App(Role::Admin);
    let rows = vec![
        get("/apps/{app}/alerts", App(Role::Viewer), list, "List an app's firing alerts")
            .returns("[Alert]"),
        get("/apps/{app}/alert-channels", admin, channels, "List an app's alert channels")
            .returns("[AlertChannel]"),
        post("/apps/{app}/alert-channels", admin, add, "Add an alert channel to an app")
            .takes("NewAlertChannel")
            .returns("AlertChannel"),
        delete("/apps/{app}/alert-channels/{id}", admin, remove, "Remove an app's alert channel"),
        post("/apps/{app}/alert-channels/{id}/test", admin, test, "Test an app's alert channel")
            .note(TEST),
        get("/alerts", ClusterAdmin, list, "List all firing alerts").returns("[Alert]"),
        get("/alert-channels", ClusterAdmin, channels, "List the cluster's alert channels")
            .query("with_apps", "boolean", "Also list the channels of single apps.")
            .returns("[AlertChannel]"),
        post("/alert-channels", ClusterAdmin, add, "Add an alert channel to the cluster")
            .note("It gets the alerts of all apps, hosts, databases and backups.")
            .takes("NewAlertChannel")
            .returns("AlertChannel"),
        delete("/alert-channels/{id}", ClusterAdmin, remove, "Remove a cluster alert channel"),
        post("/alert-channels/{id}/test", ClusterAdmin, test, "Test a cluster alert channel")
            .note(TEST),
    ];
    let schemas = vec![
        object(
            "Alert",
            "A problem that channels are told about.",
            &[
                ("kind!", "string", "Such as `crash-loop`."),
                ("app!", "string?", "The app's name; null for an alert about the cluster."),
                ("subject!", "string", "A process type, domain, host, database or kind of backup."),
                ("summary!", "string", ""),
                ("cause!", "string", ""),
                ("command!", "string", "The command to run next."),
                ("started_at!", "time", ""),
            ],
        ),
        one_of("AlertChannelType", "The protocol and format of a channel.", AlertChannelType::ALL),
        object(
            "NewAlertChannel",
            "Where to send alerts.",
            &[
                ("url!", "string", "A webhook or an SMTP server."),
                ("type", "AlertChannelType", "By default it follows from the URL."),
                ("from", "string", "The sender of emails."),
                ("to", "[string]", "The recipients of emails."),
                ("ca", "string", "PEM certificates to trust instead of the system's."),
            ],
        ),
        object(
            "AlertChannel",
            "A channel with the state of its deliveries.",
            &[
                ("id!", "uuid", ""),
                ("app", "uuid", "Absent for a channel of the cluster."),
                ("type!", "AlertChannelType", ""),
                ("url!", "string", "Without credentials, path and query."),
                ("to!", "[string]", ""),
                ("queued!", "count", "Messages that wait for delivery."),
                ("dropped!", "count", "Messages that were rejected, expired or did not fit."),
                ("last_error!", "string?", "Null if the last attempt succeeded."),
                ("last_sent_at!", "time?", ""),
                ("created_at!", "time", ""),
            ],
        ),
    ];
    Topic { name: "Alerts", rows, schemas }
}
