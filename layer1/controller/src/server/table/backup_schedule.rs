//! The cluster's schedule of backups.

use super::Topic;
use super::row::{Row, delete, get, post, put};
use super::schema::{Schema, object};
use crate::identity::auth::Rule::ClusterAdmin;
use crate::integrations::backup::schedule;
use crate::request::body_limit::BodyLimit;

pub(super) fn topic() -> Topic {
    Topic { name: "Backup schedule", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/backup/schedule", ClusterAdmin, schedule::get, "Describe the backup schedule")
            .returns("BackupSchedule"),
        put("/backup/schedule", ClusterAdmin, schedule::set, "Set the backup schedule")
            .note("Checks first that files can be written to the bucket, read, listed and deleted.")
            .takes("BackupScheduleUpdate")
            .limit(BodyLimit::MEDIUM)
            .returns("BackupSchedule"),
        delete("/backup/schedule", ClusterAdmin, schedule::delete, "Remove the backup schedule")
            .note("Deletes the credentials too. The stored backups stay.")
            .returns("BackupSchedule"),
        post("/backup/schedule/runs", ClusterAdmin, schedule::run_backup, "Queue a backup")
            .note("The run belongs to the app `controller`.")
            .returns("Run"),
        post("/backup/schedule/drills", ClusterAdmin, schedule::run_drill, "Queue a backup drill")
            .note("The run belongs to the app `controller`.")
            .returns("Run"),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "BackupSettings",
            "What is backed up, when and where.",
            &[
                ("location!", "string", "`s3://BUCKET/PREFIX`."),
                ("keep", "count", "How many complete backups are kept; 14 by default."),
                ("schedule", "string", "A cron expression; `0 3 * * *` by default."),
                ("timezone", "string", "An IANA name; UTC by default."),
                ("encrypt_to", "[string]", "Public keys of age."),
                ("volumes", "boolean", "False leaves out the files of volumes."),
                ("drill", "boolean", "False turns off the weekly drill."),
            ],
        ),
        object(
            "BackupScheduleUpdate",
            "A request to create or replace the backup schedule.",
            &[
                ("settings!", "BackupSettings", ""),
                (
                    "variables!",
                    "{string}",
                    "The standard `AWS_*` variables for the access key, the region and the endpoint.",
                ),
            ],
        ),
        object(
            "BackupSchedule",
            "The backup schedule, without its credentials.",
            &[
                ("settings!", "BackupSettings", ""),
                ("next_run_at!", "time?", "Null while it is paused."),
                ("active!", "Run?", "The backup or drill that is pending or running."),
                ("last_backup!", "Run?", "The last finished one that was not canceled."),
                ("last_drill!", "Run?", "The last finished one that was not canceled."),
            ],
        ),
    ]
}
