//! A database's read-only login. Its name and password are derived from the owner's, the password with a salt that
//! lasts as long as the login.

use appliance_provider::{Database, DatabaseLogin, LoginRequest, Provisioned, Result, random_salt};

use super::rotation::end_sessions;
use super::{Databases, console, create_account, find};
use crate::accounts::READER;
use crate::wire::Connection;

const CONNECTIONS: u16 = 20;
/// The first login creates it, so a data directory may lack it.
const SALTS: &str = "flynn.read_only_salts";
/// The server's error for a table that does not exist.
const NO_SUCH_TABLE: u16 = 1146;

impl Databases {
    pub(super) async fn run_login_request(
        &self,
        resource: &Provisioned,
        request: LoginRequest,
    ) -> Result<Option<DatabaseLogin>> {
        let database = Database::from_resource(resource, "MYSQL_PWD")?;
        let mut server = match request {
            LoginRequest::GetReadOnly => self.connect().await?,
            LoginRequest::AddReadOnly
            | LoginRequest::RestoreReadOnly { .. }
            | LoginRequest::RemoveReadOnly
            | LoginRequest::Console => self.connect_and_lock(&database.name).await?,
        };
        find(&mut server, &resource.id, "1").await?;
        match request {
            LoginRequest::GetReadOnly => {
                Ok(salt(&mut server, &database.user).await?.map(|salt| login(&database, salt)))
            }
            LoginRequest::AddReadOnly => {
                let salt = salt(&mut server, &database.user).await?.unwrap_or_else(random_salt);
                add(&mut server, &database, salt).await.map(Some)
            }
            LoginRequest::RestoreReadOnly { salt } => {
                add(&mut server, &database, salt).await.map(Some)
            }
            LoginRequest::RemoveReadOnly => {
                remove(&mut server, &database.user).await.map(|()| None)
            }
            LoginRequest::Console => console::add(&mut server, &database).await.map(Some),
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
pub(super) async fn salt(server: &mut Connection, owner: &str) -> Result<Option<u64>> {
    let query = format!("SELECT 1 FROM mysql.user WHERE User = '{owner}{READER}'");
    if server.query(&query).await?.is_empty() {
        return Ok(None);
    }
    let rows =
        match server.query(&format!("SELECT salt FROM {SALTS} WHERE owner = '{owner}'")).await {
            Err(error) if error.code() == Some(NO_SUCH_TABLE) => return Ok(Some(0)),
            rows => rows?,
        };
    Ok(Some(rows.first().and_then(|row| row.at(0).parse().ok()).unwrap_or(0)))
}

/// Stores the salt first, because an account without one would get the password of an earlier login.
pub(super) async fn add(
    server: &mut Connection,
    database: &Database,
    salt: u64,
) -> Result<DatabaseLogin> {
    let columns = "owner CHAR(32) PRIMARY KEY, salt BIGINT UNSIGNED NOT NULL";
    server.execute(format!("CREATE TABLE IF NOT EXISTS {SALTS} ({columns})")).await?;
    server.execute(format!("REPLACE INTO {SALTS} VALUES ('{}', {salt})", database.user)).await?;
    ensure_account(server, database, salt).await
}

/// Creates the account, or gives it its password and privileges again.
async fn ensure_account(
    server: &mut Connection,
    database: &Database,
    salt: u64,
) -> Result<DatabaseLogin> {
    let reader = login(database, salt);
    let (user, name) = (&reader.user, &database.name);
    create_account(server, user, &reader.password, CONNECTIONS).await?;
    server.execute(format!("GRANT SELECT, SHOW VIEW ON `{name}`.* TO `{user}`")).await?;
    Ok(reader)
}

/// Updates an existing login after the owner got another password.
pub(super) async fn refresh(server: &mut Connection, database: &Database) -> Result<()> {
    if let Some(salt) = salt(server, &database.user).await? {
        ensure_account(server, database, salt).await?;
    }
    Ok(())
}

/// Keeps it out until the next [`refresh`]. A session could otherwise set a password of its own.
pub(super) async fn lock(server: &mut Connection, owner: &str) -> Result<()> {
    server.execute(format!("ALTER USER IF EXISTS `{owner}{READER}` ACCOUNT LOCK")).await?;
    disconnect(server, owner).await
}

pub(super) async fn remove(server: &mut Connection, owner: &str) -> Result<()> {
    server.execute(format!("DROP USER IF EXISTS `{owner}{READER}`")).await?;
    disconnect(server, owner).await?;
    match server.execute(format!("DELETE FROM {SALTS} WHERE owner = '{owner}'")).await {
        Err(error) if error.code() == Some(NO_SUCH_TABLE) => Ok(()),
        deleted => Ok(deleted?),
    }
}

/// Its transactions block statements that replace tables.
pub(super) async fn disconnect(server: &mut Connection, owner: &str) -> Result<()> {
    end_sessions(server, &format!("user = '{owner}{READER}'")).await
}
