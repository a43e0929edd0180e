//! The sessions of a database's logins, and the statistics of their statements.

use appliance_provider::{ApiError, DatabaseSession, Result, SlowQuery};

use super::rotation::end_sessions;
use super::{Databases, find};
use crate::accounts::{CONSOLE, READER};

const STATISTICS: &str = "performance_schema.events_statements_summary_by_digest";

impl Databases {
    pub(super) async fn list_sessions(&self, id: &str) -> Result<Vec<DatabaseSession>> {
        let mut server = self.connect().await?;
        let owner = find(&mut server, id, "owner").await?.at(0).to_owned();
        let query = format!(
            "SELECT id, host, COALESCE(NULLIF(state, ''), command), time, LEFT(info, {}) \
             FROM information_schema.processlist WHERE BINARY user IN ('{owner}', '{owner}{READER}', '{owner}{CONSOLE}') \
             ORDER BY time DESC, id LIMIT {}",
            DatabaseSession::MAX_QUERY,
            DatabaseSession::MAX_LISTED
        );
        let rows = server.query(&query).await?;
        let sessions = rows.iter().map(|row| DatabaseSession {
            id: row.at(0).to_owned(),
            client: row.at(1).to_owned(),
            state: row.at(2).to_owned(),
            seconds: row.at(3).parse().unwrap_or(0),
            query: row.at(4).to_owned(),
            ..DatabaseSession::default()
        });
        Ok(sessions.collect())
    }

    pub(super) async fn kill_sessions(&self, id: &str, session: Option<&str>) -> Result<usize> {
        let session = session.map(str::parse::<u64>).transpose();
        let session = session.map_err(|_| ApiError::validation("session", "must be a number"))?;
        let mut server = self.connect().await?;
        let owner = find(&mut server, id, "owner").await?.at(0).to_owned();
        let only = session.map(|session| format!(" AND id = {session}")).unwrap_or_default();
        let condition =
            format!("BINARY user IN ('{owner}', '{owner}{READER}', '{owner}{CONSOLE}'){only}");
        let list = format!("SELECT id FROM information_schema.processlist WHERE {condition}");
        let count = server.query(&list).await?.len();
        end_sessions(&mut server, &condition).await.map(|()| count)
    }

    /// A statement counts for its session's default database, which only a user with privileges on it can select.
    pub(super) async fn list_slow_queries(&self, id: &str) -> Result<Vec<SlowQuery>> {
        let mut server = self.connect().await?;
        let database = find(&mut server, id, "name").await?;
        // The timers count picoseconds.
        let query = format!(
            "SELECT LEFT(digest_text, {}), count_star, sum_timer_wait / 1e9, max_timer_wait / 1e9 FROM {STATISTICS} \
             WHERE schema_name = '{}' ORDER BY sum_timer_wait DESC LIMIT {}",
            DatabaseSession::MAX_QUERY,
            database.at(0),
            SlowQuery::MAX_LISTED
        );
        let rows = server.query(&query).await?;
        let queries = rows.iter().map(|row| SlowQuery {
            query: row.at(0).trim_end().to_owned(),
            calls: row.at(1).parse().unwrap_or(0),
            total_ms: row.at(2).parse().unwrap_or(0.0),
            max_ms: row.at(3).parse().unwrap_or(0.0),
        });
        Ok(queries.collect())
    }

    /// The server evicts nothing: once the table is full, it adds all new statements to one row without a digest.
    pub(super) async fn reset_full_statistics(&self) -> Result<()> {
        let mut server = self.connect().await?;
        if !server
            .query(&format!("SELECT 1 FROM {STATISTICS} WHERE digest IS NULL"))
            .await?
            .is_empty()
        {
            server.execute("SET sql_log_bin = 0").await?;
            server.execute(format!("TRUNCATE {STATISTICS}")).await?;
        }
        Ok(())
    }
}
