//! The cluster's schedule of backups.

use controller_api as api;

use super::row::{Row, delete, get, post, put};
use crate::identity::auth::Rule::ClusterAdmin;
use crate::integrations::backup::schedule;
use crate::request::Decoding;
use crate::request::body_limit::BodyLimit;

pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/backup/schedule", ClusterAdmin, schedule::get, "Describe the backup schedule")
            .returns::<api::BackupSchedule>(),
        put("/backup/schedule", ClusterAdmin, schedule::set, "Set the backup schedule")
            .note("Checks first that files can be written to the bucket, read, listed and deleted.")
            .takes::<api::BackupScheduleUpdate>()
            .extension(Decoding::SyntaxErrors)
            .limit(BodyLimit::MEDIUM)
            .returns::<api::BackupSchedule>(),
        delete("/backup/schedule", ClusterAdmin, schedule::delete, "Remove the backup schedule")
            .note("Deletes the credentials too. The stored backups stay.")
            .returns::<api::BackupSchedule>(),
        post("/backup/schedule/runs", ClusterAdmin, schedule::run_backup, "Queue a backup")
            .note("The run belongs to the app `controller`.")
            .returns::<api::Run>(),
        post("/backup/schedule/drills", ClusterAdmin, schedule::run_drill, "Queue a backup drill")
            .note("The run belongs to the app `controller`.")
            .returns::<api::Run>(),
    ]
}
