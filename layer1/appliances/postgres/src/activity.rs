//! The sessions of a database's clients and the statistics of their statements. Superusers are left out of both.

use appliance_provider::{ApiError, DatabaseSession, Result, SlowQuery};
use tokio_postgres::Client;

use crate::databases::{order, rows};
use crate::revocation::terminate;

const SUPERUSERS: &str = "(SELECT oid FROM pg_roles WHERE rolsuper)";
/// Keeps a session's statements out of the statistics. The dumps of the CLI set it too.
pub(crate) const UNTRACKED: &str = "SET pg_stat_statements.track = none";
const MAX_SLOW_QUERIES: usize = 20;

pub(crate) async fn sessions(client: &Client, name: &str) -> Result<Vec<DatabaseSession>> {
    let query = format!(
        "SELECT pid::text, coalesce(host(client_addr), ''), application_name, coalesce(state, ''), \
           greatest(extract(epoch FROM now() - coalesce(state_change, backend_start)), 0)::bigint AS seconds, \
           left(query, {}), pg_blocking_pids(pid)::text[] FROM pg_stat_activity \
         WHERE datname = $1 AND backend_type = 'client backend' AND usesysid NOT IN {SUPERUSERS} \
         ORDER BY seconds DESC, pid LIMIT {}",
        DatabaseSession::MAX_QUERY,
        DatabaseSession::MAX_LISTED
    );
    let found = rows(client, &query, &[&name]).await?;
    let sessions = found.iter().map(|row| DatabaseSession {
        id: row.get(0),
        client: row.get(1),
        application: row.get(2),
        state: row.get(3),
        seconds: row.get::<_, i64>(4).unsigned_abs(),
        query: row.get(5),
        blocked_by: row.get(6),
    });
    Ok(sessions.collect())
}

/// Terminates one session of the database, or all, and returns their number.
pub(crate) async fn close(client: &Client, name: &str, session: Option<&str>) -> Result<usize> {
    let pid = session.map(str::parse::<i32>).transpose();
    let pid = pid.map_err(|_| ApiError::validation("session", "must be a number"))?;
    let condition = "datname = $1 AND backend_type = 'client backend' AND pid = coalesce($2, pid)";
    Ok(rows(client, &terminate(condition), &[&name, &pid]).await?.len())
}

/// Flynn's dumps, restores and checksums run as a database's owner, who may otherwise not run [`UNTRACKED`].
pub(crate) async fn allow_untracked_sessions(client: &Client) -> Result<()> {
    // Requests that run at the same time would fail on each other's change.
    let grant = "DO $$BEGIN IF NOT has_parameter_privilege('public', 'pg_stat_statements.track', 'SET') THEN \
         LOCK TABLE pg_parameter_acl IN SHARE ROW EXCLUSIVE MODE; \
         GRANT SET ON PARAMETER pg_stat_statements.track TO PUBLIC; END IF; END$$";
    order(client, grant).await
}

/// The server collects statistics of all databases. Their view is created in `postgres`, which apps cannot enter.
pub(crate) async fn slow_queries(client: &Client, name: &str) -> Result<Vec<SlowQuery>> {
    if rows(client, "SELECT FROM pg_extension WHERE extname = 'pg_stat_statements'", &[])
        .await?
        .is_empty()
    {
        order(client, "CREATE EXTENSION IF NOT EXISTS pg_stat_statements SCHEMA public").await?;
    }
    let query = format!(
        "SELECT left(coalesce(query, ''), {}), calls, total_exec_time, max_exec_time FROM pg_stat_statements \
         WHERE dbid = (SELECT oid FROM pg_database WHERE datname = $1) AND userid NOT IN {SUPERUSERS} \
         AND query NOT LIKE 'SET pg_stat_statements.track %' ORDER BY total_exec_time DESC LIMIT {MAX_SLOW_QUERIES}",
        DatabaseSession::MAX_QUERY
    );
    let found = rows(client, &query, &[&name]).await?;
    let queries = found.iter().map(|row| SlowQuery {
        query: row.get(0),
        calls: row.get::<_, i64>(1).unsigned_abs(),
        total_ms: row.get(2),
        max_ms: row.get(3),
    });
    Ok(queries.collect())
}
