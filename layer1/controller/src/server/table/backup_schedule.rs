//! The cluster's schedule of backups, and the setup of the continuous backup.

use controller_api as api;

use super::row::{Cheap, ClusterAudit, Row, Unaudited, delete, get, post, put};
use crate::identity::auth::Rule::ClusterAdmin;
use crate::integrations::backup::schedule;
use crate::integrations::backup_setup;
use crate::request::Decoding;
use crate::request::body_limit::BodyLimit;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/backup/schedule", ClusterAdmin, Unaudited, Cheap, schedule::get, "Describe the backup schedule")
            .returns::<api::BackupSchedule>(),
        put("/backup/schedule", ClusterAdmin, ClusterAudit, Cheap, schedule::set, "Set the backup schedule")
            .note("Checks first that files can be written to the bucket, read, listed and deleted.")
            .takes::<api::BackupScheduleUpdate>()
            .extension(Decoding::SyntaxErrors)
            .limit(BodyLimit::MEDIUM)
            .returns::<api::BackupSchedule>(),
        delete("/backup/schedule", ClusterAdmin, ClusterAudit, Cheap, schedule::delete, "Remove the backup schedule")
            .note("Deletes the credentials too. The stored backups stay.")
            .returns::<api::BackupSchedule>(),
        post("/backup/schedule/runs", ClusterAdmin, ClusterAudit, Cheap, schedule::run_backup, "Queue a backup")
            .note("The run belongs to the app `controller`.")
            .returns::<api::Run>(),
        post("/backup/schedule/drills", ClusterAdmin, ClusterAudit, Cheap, schedule::run_drill, "Queue a backup drill")
            .note("The run belongs to the app `controller`.")
            .returns::<api::Run>(),
        post("/backup/setups", ClusterAdmin, ClusterAudit, Cheap, backup_setup::start, "Enable the continuous backup")
            .note("Starts an operation, which restores the previous settings if the new ones do not work. One runs at a time: the same request returns it, and others get status 409.")
            .takes::<api::BackupSetupRequest>()
            .extension(Decoding::SyntaxErrors)
            .returns::<api::AnyOperation>(),
    ]
}
