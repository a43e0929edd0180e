//! A database's read-only login. Its name and password are derived from the owner's, so nothing else is stored.

use appliance_provider::{Database, DatabaseLogin, LoginRequest, Provisioned, Result};

use super::rotation::end_sessions;
use super::{Databases, console, create_account, find};
use crate::accounts::READER;
use crate::wire::Connection;

const CONNECTIONS: u16 = 20;

impl Databases {
    pub(super) async fn run_login_request(
        &self,
        resource: &Provisioned,
        request: LoginRequest,
    ) -> Result<Option<DatabaseLogin>> {
        let database = Database::from_resource(resource, "MYSQL_PWD")?;
        let mut server = match request {
            LoginRequest::GetReadOnly => self.connect().await?,
            LoginRequest::AddReadOnly | LoginRequest::RemoveReadOnly | LoginRequest::Console => {
                self.connect_and_lock(&database.name).await?
            }
        };
        find(&mut server, &resource.id, "1").await?;
        match request {
            LoginRequest::GetReadOnly => {
                Ok(exists(&mut server, &database.user).await?.then(|| login(&database)))
            }
            LoginRequest::AddReadOnly => add(&mut server, &database).await.map(Some),
            LoginRequest::RemoveReadOnly => {
                remove(&mut server, &database.user).await.map(|()| None)
            }
            LoginRequest::Console => console::add(&mut server, &database).await.map(Some),
        }
    }
}

fn login(Database { user, password, .. }: &Database) -> DatabaseLogin {
    DatabaseLogin { user: format!("{user}{READER}"), password: password.derive(READER).0 }
}

pub(super) async fn exists(server: &mut Connection, owner: &str) -> Result<bool> {
    let query = format!("SELECT 1 FROM mysql.user WHERE User = '{owner}{READER}'");
    Ok(!server.query(&query).await?.is_empty())
}

/// Creates the login, or gives it its password and privileges again.
async fn add(server: &mut Connection, database: &Database) -> Result<DatabaseLogin> {
    let reader = login(database);
    let (user, name) = (&reader.user, &database.name);
    create_account(server, user, &reader.password, CONNECTIONS).await?;
    server.execute(format!("GRANT SELECT, SHOW VIEW ON `{name}`.* TO `{user}`")).await?;
    Ok(reader)
}

/// Updates an existing login after the owner got another password.
pub(super) async fn refresh(server: &mut Connection, database: &Database) -> Result<()> {
    if exists(server, &database.user).await? {
        add(server, database).await?;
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
    disconnect(server, owner).await
}

/// Its transactions block statements that replace tables.
pub(super) async fn disconnect(server: &mut Connection, owner: &str) -> Result<()> {
    end_sessions(server, &format!("user = '{owner}{READER}'")).await
}
