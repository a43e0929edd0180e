//! The running operations of a database's user. The server cannot close a connection, so they stand for its sessions.

use appliance_provider::{ApiError, Database, DatabaseSession, Provisioned, Result};
use serde_json::{Value, json};

use super::MongoDb;
use crate::extjson::{integer, text};
use crate::users::READER;
use crate::wire::Connection;

impl MongoDb {
    pub(super) async fn list_operations(
        &self,
        resource: &Provisioned,
    ) -> Result<Vec<DatabaseSession>> {
        let (mut admin, database) = self.open(resource).await?;
        let found = operations(&mut admin, &database).await?;
        let sessions = found.iter().map(|operation| DatabaseSession {
            id: integer(&operation["opid"]).unwrap_or(0).to_string(),
            client: text(&operation["client"]).to_owned(),
            application: text(&operation["appName"]).to_owned(),
            state: text(&operation["op"]).to_owned(),
            seconds: integer(&operation["secs_running"]).unwrap_or(0).unsigned_abs(),
            query: operation["command"]
                .to_string()
                .chars()
                .take(DatabaseSession::MAX_QUERY)
                .collect(),
            blocked_by: Vec::new(),
        });
        Ok(sessions.collect())
    }

    pub(super) async fn kill_operations(
        &self,
        resource: &Provisioned,
        id: Option<&str>,
    ) -> Result<usize> {
        let id = id.map(str::parse::<i64>).transpose();
        let id = id.map_err(|_| ApiError::validation("session", "must be a number"))?;
        let (mut admin, database) = self.open(resource).await?;
        let mut found = operations(&mut admin, &database).await?;
        found.retain(|operation| id.is_none() || integer(&operation["opid"]) == id);
        for operation in &found {
            admin.admin(json!({"killOp": 1, "op": operation["opid"]})).await?;
        }
        Ok(found.len())
    }
}

async fn operations(admin: &mut Connection, database: &Database) -> Result<Vec<Value>> {
    let users = json!({"$in": [database.user, format!("{}{READER}", database.user)]});
    let pipeline = json!([
        {"$currentOp": {"allUsers": true, "idleSessions": false, "truncateOps": true}},
        // A driver monitors the server with a request that waits for changes.
        {"$match": {"effectiveUsers.user": users, "command.maxAwaitTimeMS": {"$exists": false}}},
        {"$sort": {"secs_running": -1}},
        {"$limit": DatabaseSession::MAX_LISTED},
    ]);
    Ok(admin.query("admin", json!({"aggregate": 1, "pipeline": pipeline, "cursor": {}})).await?)
}
