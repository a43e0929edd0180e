//! Endpoints that read and set a team's quota.

use controller_api as api;
use controller_api::Role;

use super::row::{Cheap, Row, TeamAudit, Unaudited, get, put};
use crate::apps::quotas;
use crate::identity::auth::Rule::{Authenticated, ClusterAdmin};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/teams/{team}/quota", Authenticated, Unaudited, Cheap, quotas::get, "Get a team's quota and usage")
            .checks(Role::Viewer, "the team")
            .returns::<api::TeamQuota>(),
        put("/teams/{team}/quota", ClusterAdmin, TeamAudit, Cheap, quotas::put, "Set a team's quota")
            .note("Limits that the body omits are removed.")
            .takes::<api::QuotaLimits>()
            .returns::<api::TeamQuota>(),
    ]
}
