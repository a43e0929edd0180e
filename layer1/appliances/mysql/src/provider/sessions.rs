//! The sessions of a database's user and its read-only login.

use appliance_provider::{ApiError, DatabaseSession, Result};

use super::rotation::end_sessions;
use super::{Databases, find};
use crate::accounts::READER;

impl Databases {
    pub(super) async fn list_sessions(&self, id: &str) -> Result<Vec<DatabaseSession>> {
        let mut server = self.connect().await?;
        let owner = find(&mut server, id, "owner").await?.at(0).to_owned();
        let query = format!(
            "SELECT id, host, COALESCE(NULLIF(state, ''), command), time, LEFT(info, {}) \
             FROM information_schema.processlist WHERE BINARY user IN ('{owner}', '{owner}{READER}') \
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
        let condition = format!("BINARY user IN ('{owner}', '{owner}{READER}'){only}");
        let list = format!("SELECT id FROM information_schema.processlist WHERE {condition}");
        let count = server.query(&list).await?.len();
        end_sessions(&mut server, &condition).await.map(|()| count)
    }
}
