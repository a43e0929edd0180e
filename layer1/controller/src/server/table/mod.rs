//! The route table: every endpoint with its access rule, audit scope, cost class, handler and body types. The router and
//! the OpenAPI document are built from it, and the tests of authorization and auditing and the API reference from that
//! document. The rows are formatted by hand, because rustfmt would give each argument a line.

pub(super) mod bodies;
pub(super) mod row;

mod accounts;
mod alerts;
mod apps;
mod audit;
mod authorize;
mod backup_schedule;
mod blob_storage;
mod builds;
mod cluster;
mod cluster_key;
mod compose;
mod databases;
mod domain;
mod drains;
mod encryption;
mod forges;
mod groups;
mod hosts;
mod jobs;
mod logs;
mod metrics;
mod operations;
mod quotas;
mod releases;
mod resources;
mod restores;
mod routes;
mod scaling;
mod schedules;
mod sso;
mod teams;
mod transfer;
mod users;
mod variables;
mod volumes;

use self::row::Row;

/// A section of the API.
pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) rows: Vec<Row>,
}

/// All topics, in the order of the API reference.
pub(super) fn topics() -> Vec<Topic> {
    let topics = [
        ("Apps", apps::rows()),
        ("Groups", groups::rows()),
        ("Releases", releases::rows()),
        ("Shared and write-only variables", variables::rows()),
        ("Builds and SSH keys", builds::rows()),
        ("Forges and previews", forges::rows()),
        ("Compose and templates", compose::rows()),
        ("Processes", scaling::rows()),
        ("Jobs", jobs::rows()),
        ("Schedules", schedules::rows()),
        ("Logs", logs::rows()),
        ("Routes", routes::rows()),
        ("Resources", resources::rows()),
        ("Operations", operations::rows()),
        ("Database servers", databases::rows()),
        ("Volumes", volumes::rows()),
        ("Log drains", drains::rows()),
        ("Metrics", metrics::rows()),
        ("Consoles, exports and imports", transfer::rows()),
        ("Alerts", alerts::rows()),
        ("Logins and tokens", accounts::rows()),
        ("Single sign-on and CI", sso::rows()),
        ("Users and invitations", users::rows()),
        ("Teams and roles", teams::rows()),
        ("Quotas", quotas::rows()),
        ("Git and registry access", authorize::rows()),
        ("Audit log", audit::rows()),
        ("Cluster key", cluster_key::rows()),
        ("Encryption of secrets", encryption::rows()),
        ("Backup schedule", backup_schedule::rows()),
        ("Restores from backups", restores::rows()),
        ("Blob storage", blob_storage::rows()),
        ("Cluster domain", domain::rows()),
        ("Hosts and findings", hosts::rows()),
        ("Cluster", cluster::rows()),
    ];
    topics.into_iter().map(|(name, rows)| Topic { name, rows }).collect()
}
