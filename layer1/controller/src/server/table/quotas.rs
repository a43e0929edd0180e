//! Endpoints that read and set a team's quota.

use controller_api::Role;

use super::Topic;
use super::row::{get, put};
use super::schema::object;
use crate::apps::quotas;
use crate::identity::auth::Rule::{Authenticated, ClusterAdmin};

pub(super) fn topic() -> Topic {
    let rows = vec![
        get("/teams/{team}/quota", Authenticated, quotas::get, "Get a team's quota and usage")
            .checks(Role::Viewer, "the team")
            .returns("TeamQuota"),
        put("/teams/{team}/quota", ClusterAdmin, quotas::put, "Set a team's quota")
            .note("Limits that the body omits are removed.")
            .takes("QuotaLimits")
            .returns("TeamQuota"),
    ];
    let schemas = vec![
        object(
            "TeamQuota",
            "What a team may use, and what it uses.",
            &[
                ("team!", "string", ""),
                ("limits!", "QuotaLimits", ""),
                ("usage!", "QuotaUsage", ""),
            ],
        ),
        object(
            "QuotaLimits",
            "Null is unlimited.",
            &[
                ("apps", "count?", ""),
                ("memory", "count?", "In bytes."),
                ("databases", "count?", ""),
            ],
        ),
        object(
            "QuotaUsage",
            "System apps are not counted.",
            &[
                ("apps!", "count", ""),
                ("memory!", "count", "The sum of the memory limits of jobs, in bytes."),
                ("databases!", "count", ""),
            ],
        ),
    ];
    Topic { name: "Quotas", rows, schemas }
}
