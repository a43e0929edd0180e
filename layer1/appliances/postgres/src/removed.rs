//! Removed databases that can still be restored: nobody can connect to them, and after some days they are
//! deleted. The comment on the database has the time of its removal, and a setting of its owner keeps the
//! app's comment meanwhile. The owner's own comment belongs to [`crate::connections`].

use appliance_api::Timestamp;
use appliance_api::provider::RemovedResource;
use chrono::{DateTime, SecondsFormat, Utc};
use kit_http::ApiError;
use tokio_postgres::{Client, Row};

use crate::databases::{Database, order, rows};
use crate::sql::literal;

const MARK: &str = "flynn: removed ";
/// Only a superuser can give a role this setting, and moves do not copy it. Version 0.5.0 did not set it.
const KEPT_COMMENT: &str = "flynn.database_comment";
const LIST_QUERY: &str = "SELECT datname::text, pg_get_userbyid(datdba)::text, \
     shobj_description(oid, 'pg_database'), pg_database_size(oid) FROM pg_database \
     WHERE NOT datallowconn AND shobj_description(oid, 'pg_database') LIKE 'flynn: removed %'";

/// Closes a database to all connections. The time of the first removal is kept.
pub(crate) async fn remove(client: &Client, user: &str, name: &str) -> Result<(), ApiError> {
    let there = "SELECT datallowconn FROM pg_database WHERE datname = $1";
    let is_open = rows(client, there, &[&name]).await?.first().is_some_and(|row| row.get(0));
    if !is_open {
        return Ok(());
    }
    let now = Utc::now().to_rfc3339_opts(SecondsFormat::Secs, true);
    let mark = literal(&format!("{MARK}{now}"));
    // The statements of one query are one transaction.
    let close = format!(
        "DO $$ BEGIN EXECUTE format('ALTER ROLE \"{user}\" SET {KEPT_COMMENT} = %L', \
           (SELECT coalesce(shobj_description(oid, 'pg_database'), '') FROM pg_database WHERE datname = '{name}')); \
         END $$; \
         COMMENT ON DATABASE \"{name}\" IS {mark}; ALTER ROLE \"{user}\" WITH NOLOGIN; \
         ALTER DATABASE \"{name}\" WITH ALLOW_CONNECTIONS false"
    );
    order(client, &close).await?;
    let end =
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = $1 OR usename = $2";
    rows(client, end, &[&name, &user]).await.map(drop)
}

/// Opens a removed database again, with a new password for its owner.
pub(crate) async fn restore(client: &Client, database: &Database) -> Result<(), ApiError> {
    let Database { user, password, name } = database;
    let role = format!("ALTER ROLE \"{user}\" WITH LOGIN PASSWORD {}", literal(&password.0));
    order(client, &role).await?;
    // One transaction: a closed database without its comment could be neither listed nor restored.
    let open = format!(
        "ALTER DATABASE \"{name}\" WITH ALLOW_CONNECTIONS true; \
         DO $$ BEGIN EXECUTE format('COMMENT ON DATABASE \"{name}\" IS %L', \
           (SELECT substr(setting, strpos(setting, '=') + 1) FROM pg_roles, unnest(rolconfig) setting \
            WHERE rolname = '{user}' AND starts_with(setting, '{KEPT_COMMENT}='))); END $$; \
         ALTER ROLE \"{user}\" RESET {KEPT_COMMENT}"
    );
    order(client, &open).await
}

pub(crate) async fn list(client: &Client) -> Result<Vec<RemovedResource>, ApiError> {
    Ok(rows(client, LIST_QUERY, &[]).await?.iter().filter_map(describe).collect())
}

fn describe(row: &Row) -> Option<RemovedResource> {
    let (name, user, comment): (String, String, String) = (row.get(0), row.get(1), row.get(2));
    Some(RemovedResource {
        id: format!("/databases/{user}:{name}"),
        removed_at: Some(Timestamp(removed_at(&comment)?)),
        bytes: row.get(3),
        ..RemovedResource::default()
    })
}

fn removed_at(comment: &str) -> Option<DateTime<Utc>> {
    let time = DateTime::parse_from_rfc3339(comment.strip_prefix(MARK)?);
    time.ok().map(|time| time.to_utc())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_mark_is_read_as_a_time() {
        assert!(removed_at("flynn: removed 2026-01-02T03:04:05Z").is_some());
        for other in ["", "removed 2026-01-02T03:04:05Z", "flynn: removed yesterday"] {
            assert_eq!(removed_at(other), None, "{other}");
        }
    }
}
