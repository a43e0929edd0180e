//! Endpoints for the cluster's domain: its migration and its wildcard certificate.

use controller_api as api;

use super::row::{Cheap, ClusterAudit, Row, Unaudited, delete, get, put};
use crate::apps::certificate_orders::wildcard;
use crate::apps::domain;
use crate::identity::auth::Rule::{Authenticated, ClusterAdmin};
use crate::request::body_limit::BodyLimit;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/domain", Authenticated, Unaudited, Cheap, domain::get, "Get the cluster's domain")
            .returns::<api::DomainStatus>(),
        put("/domain", ClusterAdmin, ClusterAudit, Cheap, domain::migrate, "Migrate the cluster to another domain")
            .note("Also resumes a failed migration. A `domain_migration` event with `finished_at` or `error` reports \
                    the result.")
            .takes::<api::DomainMigration>()
            .limit(BodyLimit::MEDIUM)
            .returns::<api::DomainMigration>(),
        get("/domain/wildcard", ClusterAdmin, Unaudited, Cheap, wildcard::get, "Get the state of the wildcard certificate")
            .returns::<api::WildcardStatus>(),
        put("/domain/wildcard", ClusterAdmin, ClusterAudit, Cheap, wildcard::put, "Set the DNS provider of the wildcard certificate")
            .note("The credentials are checked by adding and removing a TXT record. The certificate is issued later.")
            .takes::<api::DnsProviderSettings>()
            .returns::<api::WildcardStatus>(),
        delete("/domain/wildcard", ClusterAdmin, ClusterAudit, Cheap, wildcard::delete, "Remove the DNS provider")
            .note("Routes keep the wildcard certificate until they have their own."),
    ]
}
