//! The login for a console while the app has used all its connections. Whatever locks the owner out drops it.

use appliance_provider::{ApiError, Database, DatabaseLogin, Result};

use super::rotation::end_sessions;
use super::{create_account, is_restricted};
use crate::accounts::{CONSOLE, GROWING};
use crate::wire::{Connection, password_hash};

const CONNECTIONS: u16 = 5;
/// It cannot create objects with a definer, which would stop working when it is dropped. It lacks `DROP`, so that a
/// script does not delete a view or trigger and then fail to create it again.
const PRIVILEGES: &str = "SELECT, DELETE, EXECUTE, LOCK TABLES, REFERENCES, SHOW VIEW";

/// `server` must hold the resource's lock.
pub(super) async fn add(server: &mut Connection, database: &Database) -> Result<DatabaseLogin> {
    let Database { user, password, name } = database;
    let can_log_in = format!(
        "SELECT 1 FROM mysql.global_priv WHERE User = '{user}' AND JSON_VALUE(Priv, '$.authentication_string') = '{}' \
         AND JSON_CONTAINS(Priv, 'true', '$.account_locked') IS NOT TRUE",
        password_hash(&password.0)
    );
    if server.query(&can_log_in).await?.is_empty() {
        return Err(ApiError::conflict("the database's user is locked, or has another password"));
    }
    let (user, password) = (format!("{user}{CONSOLE}"), password.derive(CONSOLE).0);
    create_account(server, &user, &password, CONNECTIONS).await?;
    let privileges = match is_restricted(server, name).await? {
        true => PRIVILEGES.to_owned(),
        false => format!("{PRIVILEGES}, {GROWING}"),
    };
    server.execute(format!("GRANT {privileges} ON `{name}`.* TO `{user}`")).await?;
    Ok(DatabaseLogin { user, password })
}

pub(super) async fn remove(server: &mut Connection, owner: &str) -> Result<()> {
    server.execute(format!("DROP USER IF EXISTS `{owner}{CONSOLE}`")).await?;
    end_sessions(server, &format!("user = '{owner}{CONSOLE}'")).await
}
