//! A database's read-only login. Its name and password are derived from the owner's, so nothing else is stored.

use appliance_provider::{ApiError, Database, DatabaseLogin, LoginRequest, Provisioned, Result};
use serde_json::json;

use super::MongoDb;
use crate::extjson::items;
use crate::users::READER;
use crate::wire::{Connection, code, ignore};

impl MongoDb {
    pub(super) async fn run_login_request(
        &self,
        resource: &Provisioned,
        request: LoginRequest,
    ) -> Result<Option<DatabaseLogin>> {
        let (mut admin, database) = self.open(resource).await?;
        match request {
            LoginRequest::GetReadOnly => {
                Ok(exists(&mut admin, &database).await?.then(|| login(&database)))
            }
            LoginRequest::AddReadOnly => add(&mut admin, &database).await.map(Some),
            LoginRequest::RemoveReadOnly => {
                remove(&mut admin, &database.name, &database.user).await.map(|()| None)
            }
            LoginRequest::Console => {
                Err(ApiError::validation_plain("MongoDB has no separate login for consoles"))
            }
        }
    }
}

fn login(Database { user, password, .. }: &Database) -> DatabaseLogin {
    DatabaseLogin { user: format!("{user}{READER}"), password: password.derive(READER).0 }
}

pub(super) async fn exists(admin: &mut Connection, database: &Database) -> Result<bool> {
    let found = admin.run(&database.name, json!({"usersInfo": login(database).user})).await?;
    Ok(!items(&found["users"]).is_empty())
}

/// Creates the login, or sets its password.
pub(super) async fn add(admin: &mut Connection, database: &Database) -> Result<DatabaseLogin> {
    let verb = if exists(admin, database).await? { "updateUser" } else { "createUser" };
    let reader = login(database);
    let command = json!({verb: reader.user, "pwd": reader.password, "roles": ["read"]});
    admin.run(&database.name, command).await?;
    Ok(reader)
}

/// Open connections lose their access too.
pub(super) async fn remove(admin: &mut Connection, database: &str, owner: &str) -> Result<()> {
    let command = json!({"dropUser": format!("{owner}{READER}")});
    Ok(ignore(code::USER_NOT_FOUND, admin.run(database, command).await)?)
}
