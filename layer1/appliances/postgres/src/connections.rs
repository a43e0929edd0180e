//! Keeps the connection limit of each database's owner at the default of a team's server, which follows its memory.
//!
//! An owner's comment has the default that it last got; without one, that is the fixed limit of earlier versions. An
//! operator has set any other limit, so it stays.

use std::time::Duration;

use appliance_api::limits::{self, FIXED_CONNECTIONS};
use appliance_api::provider::Connections;
use kit_http::ApiError;
use kit_tasks::Tasks;
use tokio_postgres::Client;

use crate::databases::rows;
use crate::sql::{self, SqlError, with_timeout};

/// The setting in which a team's server has the default.
pub(crate) const SETTING: &str = "flynn.app_connections";
const COMMENT_PREFIX: &str = "flynn: default connection limit ";
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// An SQL condition: whether a row of `pg_roles` has the default that it last got.
fn follows() -> String {
    format!(
        "'{COMMENT_PREFIX}' || rolconnlimit = \
         coalesce(shobj_description(oid, 'pg_authid'), '{COMMENT_PREFIX}{FIXED_CONNECTIONS}')"
    )
}

fn comment(user: &str, default: u32) -> String {
    format!("COMMENT ON ROLE \"{user}\" IS '{COMMENT_PREFIX}{default}'")
}

/// The statements that give a new owner the operator's `fixed` limit, or else the server's default.
pub(crate) async fn limit_statements(
    client: &Client,
    user: &str,
    fixed: Option<u16>,
) -> Result<String, ApiError> {
    let found = rows(client, "SELECT current_setting($1, true)", &[&SETTING]).await?;
    let default = found.first().and_then(|row| row.get::<_, Option<&str>>(0)?.parse().ok());
    let limit = fixed.map(u32::from).or(default).unwrap_or(FIXED_CONNECTIONS.into());
    let comment = default.map(|default| comment(user, default)).unwrap_or_default();
    Ok(format!("ALTER ROLE \"{user}\" CONNECTION LIMIT {limit}; {comment}"))
}

/// Why the database `name` refuses new connections. `server` is the name of the server's service.
pub(crate) async fn problem(
    client: &Client,
    server: &str,
    name: &str,
    own: Connections,
) -> Result<Option<String>, ApiError> {
    let query = format!(
        "SELECT {}, (SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'), \
           current_setting('max_connections')::bigint - current_setting('superuser_reserved_connections')::bigint \
         FROM pg_roles WHERE oid = (SELECT datdba FROM pg_database WHERE datname = $1) \
           AND current_setting($2, true) IS NOT NULL",
        follows()
    );
    let found = rows(client, &query, &[&name, &SETTING]).await?;
    let Some(row) = found.first() else { return Ok(own.problem("pg")) };
    let [open, limit] = [1, 2].map(|column| row.get::<_, i64>(column).unsigned_abs());
    Ok(match own.problem("pg") {
        Some(problem) if row.get(0) => {
            let limit = own.limit.unwrap_or_default();
            Some(limits::explain(problem, limit, limits::database_connections, server))
        }
        Some(problem) => Some(problem),
        None => (open >= limit)
            .then(|| limits::server_is_full(limit, limit, limits::postgres_connections, server)),
    })
}

pub(crate) async fn run(tasks: Tasks, socket_dir: String, port: u16, default: u32) {
    loop {
        kit_tasks::tick(CHECK_INTERVAL).await;
        if let Err(error) = update(&tasks, &socket_dir, port, default).await {
            tracing::debug!(%error, "cannot check the connection limits");
        }
    }
}

async fn update(tasks: &Tasks, socket_dir: &str, port: u16, default: u32) -> Result<(), SqlError> {
    let client = sql::connect_local(tasks, socket_dir, port).await?;
    let outdated = format!(
        "SELECT rolname::text FROM pg_roles WHERE rolname ~ '^[0-9a-f]{{32}}$' AND rolconnlimit <> {default} \
         AND {} AND NOT pg_is_in_recovery()",
        follows()
    );
    for row in with_timeout(client.query(&outdated, &[])).await? {
        let user: &str = row.get(0);
        // An app can hold a lock on its own role, which must not delay the others for long.
        let statements = format!(
            "BEGIN READ WRITE; SET LOCAL synchronous_commit = local; SET LOCAL lock_timeout = '500ms'; \
             ALTER ROLE \"{user}\" CONNECTION LIMIT {default}; {}; COMMIT",
            comment(user, default)
        );
        if let Err(error) = with_timeout(client.batch_execute(&statements)).await {
            tracing::info!(user, %error, "cannot change a connection limit, retrying later");
            with_timeout(client.batch_execute("ROLLBACK")).await?;
        }
    }
    Ok(())
}
