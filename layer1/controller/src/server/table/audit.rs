//! Endpoints that read and verify the audit log.

use controller_api as api;
use controller_api::Role::Admin;

use super::row::{Cheap, Row, Unaudited, get};
use crate::identity::audit;
use crate::identity::auth::Rule::{Authenticated, ClusterAdmin};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/audit", Authenticated, Unaudited, Cheap, audit::list, "List audit entries")
            .checks(Admin, "each listed entry's app, or one of its teams")
            .note("Newest first. In `/openapi.json`, `x-audit` says whether an endpoint is recorded, and for whom.")
            .query::<String>("app", "An app's name or ID.")
            .query::<String>("actor", "A user's address also selects that user's tokens.")
            .query::<i64>("before_id", "Only entries with a lower ID.")
            .query::<u64>("count", "From 1 to 1000; the default is 100.")
            .returns::<Vec<api::AuditEntry>>(),
        get("/audit/verify", ClusterAdmin, Unaudited, Cheap, audit::verify, "Verify the audit log")
            .query::<String>("checkpoint", "The checkpoint of an earlier verification.")
            .returns::<api::AuditVerification>(),
    ]
}
