//! Endpoints that show and migrate the cluster's domain.

use controller_api as api;

use super::row::{Row, get, put};
use crate::apps::domain;
use crate::identity::auth::Rule::{Authenticated, ClusterAdmin};
use crate::request::body_limit::BodyLimit;

pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/domain", Authenticated, domain::get, "Get the cluster's domain")
            .returns::<api::DomainStatus>(),
        put("/domain", ClusterAdmin, domain::migrate, "Migrate the cluster to another domain")
            .note(
                "Also resumes a failed migration. A `domain_migration` event with `finished_at` or `error` reports \
                 the result.",
            )
            .takes::<api::DomainMigration>().limit(BodyLimit::MEDIUM)
            .returns::<api::DomainMigration>(),
    ]
}
