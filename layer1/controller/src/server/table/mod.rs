//! The route table: every endpoint with its access rule, handler and schemas. The router and the OpenAPI document are
//! built from it, and the authorization test and the API reference from that document.

pub(super) mod row;
pub(super) mod schema;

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
mod databases;
mod domain;
mod drains;
mod forges;
mod hosts;
mod jobs;
mod logs;
mod metrics;
mod quotas;
mod releases;
mod resources;
mod routes;
mod scaling;
mod schedules;
mod teams;
mod transfer;
mod users;
mod volumes;

use self::row::Row;
use self::schema::Schema;

/// A section of the API.
pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) rows: Vec<Row>,
    pub(super) schemas: Vec<Schema>,
}

/// All topics, in the order of the API reference.
pub(super) fn topics() -> Vec<Topic> {
    vec![
        apps::topic(),
        releases::topic(),
        builds::topic(),
        forges::topic(),
        scaling::topic(),
        jobs::topic(),
        schedules::topic(),
        logs::topic(),
        routes::topic(),
        resources::topic(),
        databases::topic(),
        volumes::topic(),
        drains::topic(),
        metrics::topic(),
        transfer::topic(),
        alerts::topic(),
        accounts::topic(),
        users::topic(),
        teams::topic(),
        quotas::topic(),
        authorize::topic(),
        audit::topic(),
        cluster_key::topic(),
        backup_schedule::topic(),
        blob_storage::topic(),
        domain::topic(),
        hosts::topic(),
        cluster::topic(),
    ]
}
