//! Endpoints that show and migrate the cluster's domain.

use super::Topic;
use super::row::{Row, get, put};
use super::schema::{Schema, object};
use crate::apps::domain;
use crate::identity::auth::Rule::{Authenticated, ClusterAdmin};
use crate::request::body_limit::BodyLimit;

pub(super) fn topic() -> Topic {
    Topic { name: "Cluster domain", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/domain", Authenticated, domain::get, "Get the cluster's domain")
            .returns("DomainStatus"),
        put("/domain", ClusterAdmin, domain::migrate, "Migrate the cluster to another domain")
            .note(
                "Also resumes a failed migration. A `domain_migration` event with `finished_at` or `error` reports \
                 the result.",
            )
            .takes("DomainMigration").limit(BodyLimit::MEDIUM)
            .returns("DomainMigration"),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "DomainStatus",
            "The cluster's domain.",
            &[
                ("domain!", "string", ""),
                ("pin!", "string", "The TLS pin of the routers' certificate."),
                ("migrating_to", "string", "The new domain of an unfinished migration."),
                ("error", "string", "Why that migration has stopped."),
            ],
        ),
        object(
            "DomainMigration",
            "A change of the cluster's domain.",
            &[
                ("id", "string", ""),
                ("old_domain!", "string", "The current domain."),
                ("domain!", "string", ""),
                ("old_tls_cert", "ClusterCertificate", ""),
                ("tls_cert", "ClusterCertificate", "Generated unless the request has one."),
                ("created_at", "time", ""),
                ("finished_at", "time", ""),
            ],
        ),
        object(
            "ClusterCertificate",
            "A certificate for `*.DOMAIN`, as PEM.",
            &[
                ("ca_cert", "string", "The default is `cert`."),
                ("cert!", "string", ""),
                ("pin", "string", ""),
                ("key!", "string", ""),
            ],
        ),
    ]
}
