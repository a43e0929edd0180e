//! All SQL of the controller, one module per table or topic. Handlers and the worker call these functions and see
//! no rows. A function that takes a [`change::Change`] is part of the caller's transaction; the caller decides the
//! order of locks and commits. Lookups skip deleted objects unless they say otherwise.
//!
//! The query helpers in this module prepare a statement once per connection. A query must therefore name its result
//! columns: a prepared `SELECT *` fails after a newer version has added a column. For the same reason, a
//! migration must not change the type of a column. Queries with an array parameter or an optional filter use the
//! helpers in [`uncached`].

/// The parameters of a query, which may have different types.
macro_rules! params {
    ($($value:expr),* $(,)?) => {
        &[$(&$value as &(dyn kit_pg::ToSql + Sync)),*]
    };
}

pub(crate) mod access;
pub(crate) mod activity;
pub(crate) mod alert_channels;
pub(crate) mod alert_facts;
pub(crate) mod alerts;
pub(crate) mod any_operations;
pub(crate) mod app_changes;
pub(crate) mod app_info;
pub(crate) mod app_status;
pub(crate) mod apps;
pub(crate) mod artifacts;
pub(crate) mod audit;
pub(crate) mod audit_draft;
pub(crate) mod backup_policies;
pub(crate) mod backup_repository;
pub(crate) mod backup_results;
pub(crate) mod backup_schedule;
pub(crate) mod backup_setups;
pub(crate) mod backups;
pub(crate) mod build_contexts;
pub(crate) mod build_warnings;
pub(crate) mod builds;
pub(crate) mod cancellations;
pub(crate) mod certificate_orders;
pub(crate) mod certificates;
pub(crate) mod change;
pub(crate) mod cluster_keys;
pub(crate) mod compose;
pub(crate) mod consents;
pub(crate) mod credentials;
pub(crate) mod dashboard;
pub(crate) mod database_moves;
pub(crate) mod declared_routes;
pub(crate) mod delegation;
pub(crate) mod deploy_hooks;
pub(crate) mod deployments;
pub(crate) mod desired;
pub(crate) mod dns_provider;
pub(crate) mod domain_migrations;
pub(crate) mod drains;
pub(crate) mod due;
pub(crate) mod egress;
pub(crate) mod encryption;
pub(crate) mod events;
pub(crate) mod findings;
pub(crate) mod forge_deliveries;
pub(crate) mod forge_pushes;
pub(crate) mod forge_statuses;
pub(crate) mod forges;
pub(crate) mod formations;
pub(crate) mod former_teams;
pub(crate) mod github_apps;
pub(crate) mod grants;
pub(crate) mod groups;
pub(crate) mod hold;
pub(crate) mod invitations;
mod job_names;
pub(crate) mod jobs;
pub(crate) mod kept_builds;
pub(crate) mod kept_copies;
pub(crate) mod login_approvals;
pub(crate) mod login_attempts;
pub(crate) mod logs;
pub(crate) mod maintenance;
pub(crate) mod metrics;
pub(crate) mod metrics_push;
pub(crate) mod old_formats;
pub(crate) mod operations;
pub(crate) mod ownerships;
pub(crate) mod previews;
pub(crate) mod providers;
pub(crate) mod provision_requests;
pub(crate) mod queue;
pub(crate) mod quotas;
pub(crate) mod releases;
pub(crate) mod resources;
pub(crate) mod restarts;
pub(crate) mod restores;
pub(crate) mod retention;
pub(crate) mod routes;
pub(crate) mod rows;
pub(crate) mod runs;
pub(crate) mod scale_requests;
pub(crate) mod scaling;
pub(crate) mod schedules;
pub(crate) mod services;
pub(crate) mod sharing;
pub(crate) mod ssh_keys;
pub(crate) mod sso;
pub(crate) mod subject_records;
pub(crate) mod team_servers;
pub(crate) mod teams;
pub(crate) mod tokens;
pub(crate) mod trust_rules;
mod uncached;
pub(crate) mod users;
pub(crate) mod variables;
pub(crate) mod volume_moves;
pub(crate) mod volumes;
pub(crate) mod wildcards;

use std::time::Duration;

use kit_backoff::Backoff;
use kit_http::Status;
use kit_pg::{GenericClient as Db, Migrations, PgError, Pool, Row, Settings, ToSql};
use tokio_postgres::types::FromSqlOwned;

use crate::error::{Error, Result};

/// The schema's migrations. The controller and the worker apply them, whichever starts first.
pub const MIGRATIONS: Migrations = &[
    ("V1__objects", include_str!("../../migrations/V1__objects.sql")),
    ("V2__worker", include_str!("../../migrations/V2__worker.sql")),
    ("V3__scheduler_turn", include_str!("../../migrations/V3__scheduler_turn.sql")),
    ("V4__wanted", include_str!("../../migrations/V4__wanted.sql")),
    ("V5__ownership_and_history", include_str!("../../migrations/V5__ownership_and_history.sql")),
    ("V6__domains", include_str!("../../migrations/V6__domains.sql")),
    ("V7__volumes", include_str!("../../migrations/V7__volumes.sql")),
    ("V8__certificate_orders", include_str!("../../migrations/V8__certificate_orders.sql")),
    ("V9__job_names_and_restarts", include_str!("../../migrations/V9__job_names_and_restarts.sql")),
    ("V10__release_numbers", include_str!("../../migrations/V10__release_numbers.sql")),
    ("V12__former_names", include_str!("../../migrations/V12__former_names.sql")),
    (
        "V11__redirects_and_maintenance",
        include_str!("../../migrations/V11__redirects_and_maintenance.sql"),
    ),
    ("V13__accounts", include_str!("../../migrations/V13__accounts.sql")),
    ("V14__audit", include_str!("../../migrations/V14__audit.sql")),
    ("V15__credentials", include_str!("../../migrations/V15__credentials.sql")),
    ("V16__artifact_owners", include_str!("../../migrations/V16__artifact_owners.sql")),
    ("V17__resource_owners", include_str!("../../migrations/V17__resource_owners.sql")),
    ("V18__quotas", include_str!("../../migrations/V18__quotas.sql")),
    ("V19__cluster_keys", include_str!("../../migrations/V19__cluster_keys.sql")),
    ("V20__drains", include_str!("../../migrations/V20__drains.sql")),
    ("V21__router_log", include_str!("../../migrations/V21__router_log.sql")),
    ("V22__deployment_requests", include_str!("../../migrations/V22__deployment_requests.sql")),
    ("V23__metrics_push", include_str!("../../migrations/V23__metrics_push.sql")),
    ("V24__alerts", include_str!("../../migrations/V24__alerts.sql")),
    ("V25__forwarded_activity", include_str!("../../migrations/V25__forwarded_activity.sql")),
    ("V26__builds", include_str!("../../migrations/V26__builds.sql")),
    ("V27__forges", include_str!("../../migrations/V27__forges.sql")),
    ("V28__schedules", include_str!("../../migrations/V28__schedules.sql")),
    ("V29__first_admin", include_str!("../../migrations/V29__first_admin.sql")),
    ("V30__domain_migrations", include_str!("../../migrations/V30__domain_migrations.sql")),
    ("V31__backup_schedule", include_str!("../../migrations/V31__backup_schedule.sql")),
    ("V32__hold", include_str!("../../migrations/V32__hold.sql")),
    (
        "V33__revocation_and_recovery",
        include_str!("../../migrations/V33__revocation_and_recovery.sql"),
    ),
    ("V34__route_rate_limit", include_str!("../../migrations/V34__route_rate_limit.sql")),
    ("V35__operations", include_str!("../../migrations/V35__operations.sql")),
    ("V36__kept_builds", include_str!("../../migrations/V36__kept_builds.sql")),
    ("V37__groups", include_str!("../../migrations/V37__groups.sql")),
    ("V38__shared_volumes", include_str!("../../migrations/V38__shared_volumes.sql")),
    ("V39__declared_routes", include_str!("../../migrations/V39__declared_routes.sql")),
    ("V40__build_contexts", include_str!("../../migrations/V40__build_contexts.sql")),
    ("V41__compose", include_str!("../../migrations/V41__compose.sql")),
    ("V42__udp_routes", include_str!("../../migrations/V42__udp_routes.sql")),
    ("V43__rollbacks", include_str!("../../migrations/V43__rollbacks.sql")),
    ("V44__build_failures", include_str!("../../migrations/V44__build_failures.sql")),
    ("V45__deploy_triggers", include_str!("../../migrations/V45__deploy_triggers.sql")),
    ("V46__encryption", include_str!("../../migrations/V46__encryption.sql")),
    ("V47__variables", include_str!("../../migrations/V47__variables.sql")),
    ("V48__oidc", include_str!("../../migrations/V48__oidc.sql")),
    ("V49__wildcard_certificate", include_str!("../../migrations/V49__wildcard_certificate.sql")),
    ("V50__scaling", include_str!("../../migrations/V50__scaling.sql")),
    ("V51__volume_moves", include_str!("../../migrations/V51__volume_moves.sql")),
    ("V52__route_compression", include_str!("../../migrations/V52__route_compression.sql")),
    ("V53__sso_email", include_str!("../../migrations/V53__sso_email.sql")),
    ("V54__encryption_coverage", include_str!("../../migrations/V54__encryption_coverage.sql")),
    ("V55__deleted_projects", include_str!("../../migrations/V55__deleted_projects.sql")),
    ("V56__restores", include_str!("../../migrations/V56__restores.sql")),
    ("V57__compose_sources", include_str!("../../migrations/V57__compose_sources.sql")),
    ("V60__database_servers", include_str!("../../migrations/V60__database_servers.sql")),
    ("V63__former_servers", include_str!("../../migrations/V63__former_servers.sql")),
    ("V64__startup_probe", include_str!("../../migrations/V64__startup_probe.sql")),
    ("V65__builds_of_pushes", include_str!("../../migrations/V65__builds_of_pushes.sql")),
    ("V66__canceled_deployments", include_str!("../../migrations/V66__canceled_deployments.sql")),
    ("V67__canceled_operations", include_str!("../../migrations/V67__canceled_operations.sql")),
    ("V68__backup_setups", include_str!("../../migrations/V68__backup_setups.sql")),
    ("V69__audit_teams", include_str!("../../migrations/V69__audit_teams.sql")),
    ("V70__former_teams", include_str!("../../migrations/V70__former_teams.sql")),
    ("V71__notifications", include_str!("../../migrations/V71__notifications.sql")),
    ("V72__app_changes", include_str!("../../migrations/V72__app_changes.sql")),
    ("V73__deployment_startup", include_str!("../../migrations/V73__deployment_startup.sql")),
    ("V74__incremental_backups", include_str!("../../migrations/V74__incremental_backups.sql")),
    ("V75__domain_arrivals", include_str!("../../migrations/V75__domain_arrivals.sql")),
    ("V76__replaced_uploads", include_str!("../../migrations/V76__replaced_uploads.sql")),
    ("V77__consents", include_str!("../../migrations/V77__consents.sql")),
    ("V78__temporary_paths", include_str!("../../migrations/V78__temporary_paths.sql")),
];

/// Applies the migrations, retrying until the database is available.
pub(crate) async fn migrate(database: &Settings) {
    let mut pause =
        Backoff::new(Duration::from_millis(200), Duration::from_secs(5), rand::random());
    while let Err(error) = kit_pg::migrate(database, MIGRATIONS).await {
        tracing::warn!(error = %kit_diagnostics::with_causes(&error), "the database is not ready, retrying");
        tokio::time::sleep(pause.next_delay()).await;
    }
}

pub(crate) async fn health(pool: &Pool, is_migrated: bool) -> Status {
    if !is_migrated {
        return Status::unhealthy("the database is not available yet");
    }
    pool.check()
        .await
        .map_or_else(|error| Status::unhealthy(error.to_string()), |()| Status::healthy())
}

/// The IDs of the apps that a listing is limited to. None stands for all apps.
pub(crate) type AppFilter<'a> = Option<&'a [String]>;
/// The condition for an [`AppFilter`] in `$1`. A query with it must be [`uncached`].
const OF_APPS: &str = "($1::text[] IS NULL OR app_id = ANY($1::text[]::uuid[]))";

/// The IDs and stored sizes of a list's objects, from which `request::pages` reads them.
pub(crate) type Keys = Vec<(String, i64)>;
/// A table for joins: the IDs in `$1` as `key`, and their `position`.
const PAGE: &str = "unnest($1::text[]::uuid[]) WITH ORDINALITY AS page (key, position)";

fn key_and_size<K: FromSqlOwned>(row: &Row) -> Result<(K, i64)> {
    Ok((row.try_get(0)?, row.try_get(1)?))
}

type Params<'a> = &'a [&'a (dyn ToSql + Sync)];
type Read<T> = fn(&Row) -> Result<T>;

async fn query_rows(db: &impl Db, sql: &str, params: Params<'_>) -> Result<Vec<Row>, PgError> {
    Ok(db.query(&db.prepare_cached(sql).await?, params).await?)
}

async fn optional_row(db: &impl Db, sql: &str, params: Params<'_>) -> Result<Option<Row>, PgError> {
    Ok(db.query_opt(&db.prepare_cached(sql).await?, params).await?)
}

async fn single_row(db: &impl Db, sql: &str, params: Params<'_>) -> Result<Row, PgError> {
    Ok(db.query_one(&db.prepare_cached(sql).await?, params).await?)
}

async fn all<T>(db: &impl Db, sql: &str, params: Params<'_>, read: Read<T>) -> Result<Vec<T>> {
    query_rows(db, sql, params).await?.iter().map(read).collect()
}

/// Reads the row of a query that returns at most one.
async fn first<T>(db: &impl Db, sql: &str, params: Params<'_>, read: Read<T>) -> Result<Option<T>> {
    optional_row(db, sql, params).await?.as_ref().map(read).transpose()
}

/// Like [`first`], but a missing row is `NotFound`.
async fn one<T>(db: &impl Db, sql: &str, params: Params<'_>, read: Read<T>) -> Result<T> {
    first(db, sql, params, read).await?.ok_or(Error::NotFound)
}

async fn scalar<T: FromSqlOwned>(db: &impl Db, sql: &str, params: Params<'_>) -> Result<T> {
    Ok(single_row(db, sql, params).await?.try_get(0)?)
}

async fn exists(db: &impl Db, sql: &str, params: Params<'_>) -> Result<bool> {
    Ok(optional_row(db, sql, params).await?.is_some())
}

async fn execute(db: &impl Db, sql: &str, params: Params<'_>) -> Result<()> {
    Ok(db.execute(&db.prepare_cached(sql).await?, params).await.map(drop)?)
}
