//! Endpoints that read and verify the audit log.

use controller_api::Role::Admin;

use super::Topic;
use super::row::{Row, get};
use super::schema::{Schema, object};
use crate::identity::audit;
use crate::identity::auth::Rule::{Authenticated, ClusterAdmin};

pub(super) fn topic() -> Topic {
    Topic { name: "Audit log", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/audit", Authenticated, audit::list, "List audit entries")
            .checks(Admin, "each listed entry's app")
            .note("Newest first. Only cluster admins see entries without an app.")
            .query("app", "string", "An app's name or ID.")
            .query("actor", "string", "A user's address also selects that user's tokens.")
            .query("before_id", "integer", "Only entries with a lower ID.")
            .query("count", "count", "From 1 to 1000; the default is 100.")
            .returns("[AuditEntry]"),
        get("/audit/verify", ClusterAdmin, audit::verify, "Verify the audit log")
            .query("checkpoint", "string", "The checkpoint of an earlier verification.")
            .returns("AuditVerification"),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "AuditEntry",
            "One recorded request.",
            &[
                ("id!", "integer", "Entries are numbered without gaps."),
                ("created_at!", "time", ""),
                ("actor!", "string", "A user, token, key or component."),
                ("address!", "string", "Empty for requests from inside the cluster."),
                ("action!", "string", "The endpoint's summary."),
                ("request!", "string", "The method and path."),
                ("app_id", "uuid", ""),
                ("app!", "string", "The app's name at that time, or empty."),
                ("outcome!", "'succeeded'|'refused'|'failed'|'interrupted'", ""),
                ("detail!", "{any}", "Facts about the change. Never secret values."),
                ("hash!", "string", "The SHA-256 of the entry and the previous hash."),
            ],
        ),
        object(
            "AuditVerification",
            "The result of verifying the hash chain.",
            &[
                ("entries!", "integer", "The number of valid entries."),
                ("checkpoint!", "string", "The newest entry as `ID:HASH`."),
                ("problem", "string", "The first inconsistency. Absent if the chain is intact."),
            ],
        ),
    ]
}
