//! Replaces a password by creating the user again. The server cannot close a client's connection, but every member logs
//! it out when its user has a new ID. A user cannot set a password, create users or grant roles.

use std::time::Duration;

use appliance_provider::{Database, Provisioned, Result, Secret};
use futures_util::future::join_all;
use serde_json::json;

use super::{MongoDb, reader};
use crate::extjson::{items, text};
use crate::users::READER;
use crate::wire::{self, Connection, code, ignore};

const SECONDARY_TIMEOUT: Duration = Duration::from_secs(5);

impl MongoDb {
    /// After an error, the user may be missing until a call succeeds.
    pub(super) async fn replace_user(
        &self,
        resource: &Provisioned,
        password: Secret,
    ) -> Result<Provisioned> {
        let (mut admin, old) = self.open(resource).await?;
        let database = Database { password, ..old };
        let Database { user, password, name } = &database;
        let found = admin.run(name, json!({"usersInfo": user})).await?;
        if let Some(former) = items(&found["users"]).first() {
            // A restriction by the guard or by a restore stays in force.
            let restricted = &former["customData"]["restricted"];
            let create = json!({
                "createUser": user, "pwd": password.0, "roles": former["roles"],
                "customData": {"restricted": restricted},
            });
            admin.run(name, json!({"dropUser": user})).await?;
            admin.run(name, create).await?;
        } else {
            self.provision(&database).await?;
        }
        if let Some(salt) = reader::salt(&mut admin, &database).await? {
            reader::remove(&mut admin, name, user).await?;
            reader::add(&mut admin, &database, salt).await?;
        }
        self.end_all_operations(&mut admin, &database).await?;
        Ok(self.resource(&database))
    }

    /// Like [`end_operations`], on every member that responds.
    pub(super) async fn end_all_operations(
        &self,
        primary: &mut Connection,
        database: &Database,
    ) -> Result<()> {
        end_operations(primary, database).await?;
        let hello = primary.admin(json!({"hello": 1})).await?;
        let members = items(&hello["hosts"]).iter().chain(items(&hello["passives"]));
        let mut secondaries = Vec::new();
        for member in members.filter(|member| **member != hello["me"]) {
            secondaries.push(self.end_operations_of_secondary(text(member), database));
        }
        join_all(secondaries).await;
        Ok(())
    }

    /// A secondary that is down must not prevent a rotation or a move. Its queries return at most one more batch.
    async fn end_operations_of_secondary(&self, member: &str, database: &Database) {
        let ended = async {
            let mut secondary = Connection::open(member, &self.admin_login()).await?;
            end_operations(&mut secondary, database).await
        };
        let ended = tokio::time::timeout(SECONDARY_TIMEOUT, ended).await;
        if let Err(error) = ended.unwrap_or(Err(wire::Error::Timeout(SECONDARY_TIMEOUT))) {
            tracing::warn!(member, %error, "cannot end a user's operations on a secondary");
        }
    }
}

/// Ends the transactions, cursors and running operations of the user and its read-only login on one member.
pub(super) async fn end_operations(
    member: &mut Connection,
    database: &Database,
) -> Result<(), wire::Error> {
    for user in [database.user.clone(), format!("{}{READER}", database.user)] {
        let user = json!({"user": user, "db": database.name});
        ignore(code::USER_NOT_FOUND, member.admin(json!({"killAllSessions": [user]})).await)?;
        let running = member.admin(json!({"currentOp": 1, "effectiveUsers": user})).await?;
        for operation in items(&running["inprog"]) {
            member.admin(json!({"killOp": 1, "op": operation["opid"]})).await?;
        }
    }
    Ok(())
}
