//! A database's read-only login. Its name and password are derived from the owner's, the password with a salt in
//! the user's custom data.

use appliance_provider::{
    ApiError, Database, DatabaseLogin, LoginRequest, Provisioned, Result, random_salt,
};
use serde_json::json;

use super::MongoDb;
use crate::extjson::{items, text};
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
                Ok(salt(&mut admin, &database).await?.map(|salt| login(&database, salt)))
            }
            LoginRequest::AddReadOnly => {
                let salt = salt(&mut admin, &database).await?.unwrap_or_else(random_salt);
                add(&mut admin, &database, salt).await.map(Some)
            }
            LoginRequest::RestoreReadOnly { salt } => {
                add(&mut admin, &database, salt).await.map(Some)
            }
            LoginRequest::RemoveReadOnly => {
                remove(&mut admin, &database.name, &database.user).await.map(|()| None)
            }
            LoginRequest::Console => {
                Err(ApiError::validation_plain("MongoDB has no separate login for consoles"))
            }
        }
    }
}

fn login(Database { user, password, .. }: &Database, salt: u64) -> DatabaseLogin {
    DatabaseLogin {
        user: format!("{user}{READER}"),
        password: password.derive_salted(READER, salt).0,
    }
}

/// `None` if the database has no read-only login.
pub(super) async fn salt(admin: &mut Connection, database: &Database) -> Result<Option<u64>> {
    let user = format!("{}{READER}", database.user);
    let found = admin.run(&database.name, json!({"usersInfo": user})).await?;
    Ok(items(&found["users"])
        .first()
        .map(|user| text(&user["customData"]["salt"]).parse().unwrap_or(0)))
}

/// Creates the login, or sets its password.
pub(super) async fn add(
    admin: &mut Connection,
    database: &Database,
    salt: u64,
) -> Result<DatabaseLogin> {
    let exists = self::salt(admin, database).await?.is_some();
    let verb = if exists { "updateUser" } else { "createUser" };
    let reader = login(database, salt);
    let command = json!({
        verb: reader.user, "pwd": reader.password, "roles": ["read"],
        "customData": {"salt": salt.to_string()},
    });
    admin.run(&database.name, command).await?;
    Ok(reader)
}

/// Takes its role until the next [`add`]. Open connections lose their access too, and get it back then.
pub(super) async fn lock(admin: &mut Connection, database: &Database) -> Result<()> {
    let command = json!({"updateUser": format!("{}{READER}", database.user), "roles": []});
    Ok(ignore(code::USER_NOT_FOUND, admin.run(&database.name, command).await)?)
}

/// Open connections lose their access too.
pub(super) async fn remove(admin: &mut Connection, database: &str, owner: &str) -> Result<()> {
    let command = json!({"dropUser": format!("{owner}{READER}")});
    Ok(ignore(code::USER_NOT_FOUND, admin.run(database, command).await)?)
}
