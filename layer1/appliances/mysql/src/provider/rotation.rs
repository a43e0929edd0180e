//! Replaces a password, and removes the access that its holders may have arranged.
//!
//! A session can set its user's password. It can also grant its privileges to other users, because MariaDB lets every
//! user take the grant option with `GRANT PROXY`. Others can act as the user through objects that have it as their
//! definer. So the account is locked, and gets its password only when none of this is left.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use appliance_provider::{ApiError, Database, Provisioned, Result, Secret};

use super::{Databases, console, find, reader, swap};
use crate::accounts::{ADMIN, CONSOLE, DUMPER};
use crate::wire::{Connection, identifier, quoted};

const TIMEOUT: Duration = Duration::from_secs(60);
/// A killed session that takes longer to end is rolling back a transaction, and runs no further statement.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The server's errors for a session, and for a grant on a database, table and routine, that does not exist.
const IS_GONE: [u16; 4] = [1094, 1141, 1147, 1403];

impl Databases {
    /// After an error, the account may be locked until a call succeeds.
    pub(super) async fn replace_password(&self, id: &str, password: Secret) -> Result<Provisioned> {
        let (user, name) = Database::parse_id(id)?;
        let mut server = self.connect_and_lock(&name).await?;
        find(&mut server, id, "1").await?;
        server.execute("SET lock_wait_timeout = 10").await?;
        server.execute(format!("ALTER USER `{user}` ACCOUNT LOCK")).await?;
        console::remove(&mut server, &user).await?;
        reader::lock(&mut server, &user).await?;
        let started = Instant::now();
        while !lock_out(&mut server, &user, &name).await? {
            if started.elapsed() > TIMEOUT {
                return Err(ApiError::service_unavailable("other users keep granting access"));
            }
        }
        // During a swap, the account gets a password that nobody has.
        swap::set_password(&mut server, &user, &name, &password).await?;
        server.execute(format!("ALTER USER `{user}` ACCOUNT UNLOCK")).await?;
        let database = Database { user, password, name };
        reader::refresh(&mut server, &database).await?;
        Ok(self.provisioned(&database))
    }
}

/// Returns false if it has to be repeated, because it found something that a session may have used meanwhile.
pub(super) async fn lock_out(server: &mut Connection, user: &str, name: &str) -> Result<bool> {
    // A login has the user's name before it reads the account. A session caches its privileges on its database.
    let sessions = format!("user = '{user}' OR (db = '{name}' AND user <> '{DUMPER}{name}')");
    end_sessions(server, &sessions).await?;
    let (revocations, objects) =
        (revocations(server, user, name).await?, objects(server, user, name).await?);
    for (grantee, statements) in &revocations {
        // An open HANDLER or transaction outlasts its privileges. After an interruption, the grantee would be unknown.
        let sessions = format!("user = {}", quoted(grantee));
        end_sessions(server, &sessions).await?;
        for statement in statements {
            execute_unless_gone(server, statement).await?;
        }
        end_sessions(server, &sessions).await?;
    }
    for (database, drop) in &objects {
        // Sessions may lock the object or be running it.
        let database = quoted(database);
        let owner = format!("SELECT owner FROM flynn.resources WHERE name = {database}");
        let owner = quoted(server.row(&owner).await?.at(0));
        let users = format!("db = {database} OR user = {owner}");
        end_sessions(server, &users).await?;
        server.execute(drop).await?;
        end_sessions(server, &users).await?;
    }
    Ok(revocations.is_empty() && objects.is_empty())
}

/// The statements that revoke the privileges of others on a database, by user. The platform's accounts are skipped: they
/// are not replicated, so a replica could not apply the statement.
async fn revocations(
    server: &mut Connection,
    user: &str,
    name: &str,
) -> Result<BTreeMap<String, Vec<String>>> {
    let foreign = format!(
        "WHERE Db = '{name}' AND User NOT IN ('{user}', '{DUMPER}{name}') AND User NOT LIKE '{ADMIN}%'"
    );
    let grants = format!(
        "SELECT User, Host, 'TABLE', '' FROM mysql.db {foreign} \
         UNION SELECT User, Host, 'TABLE', Table_name FROM mysql.tables_priv {foreign} \
         UNION SELECT User, Host, Routine_type, CONVERT(Routine_name USING utf8mb3) COLLATE utf8mb3_bin \
         FROM mysql.procs_priv {foreign}"
    );
    let mut by_user = BTreeMap::<_, Vec<_>>::new();
    for grant in server.query(&grants).await? {
        let object = if grant.at(3).is_empty() { "*".to_owned() } else { identifier(grant.at(3)) };
        // A role has no host.
        let parts = [grant.at(0), grant.at(1)].into_iter().filter(|part| !part.is_empty());
        let grantee = parts.map(identifier).collect::<Vec<_>>().join("@");
        let statements = by_user.entry(grant.at(0).to_owned()).or_default();
        statements.extend(["GRANT OPTION", "ALL"].map(|privileges| {
            format!("REVOKE {privileges} ON {} `{name}`.{object} FROM {grantee}", grant.at(2))
        }));
    }
    Ok(by_user)
}

/// The database and the DROP statement of each object that runs as the user in another database, and of each trigger
/// that runs as another app's user in its own. Reading further columns of a view could run its functions.
async fn objects(server: &mut Connection, user: &str, name: &str) -> Result<Vec<(String, String)>> {
    let abroad = |database: &str| {
        format!("definer IN ('{user}@%', '{user}{CONSOLE}@%') AND {database} <> '{name}'")
    };
    let mut objects = Vec::new();
    for list in [
        format!("db, name, type FROM mysql.proc WHERE {}", abroad("db")),
        format!("db, name, 'EVENT' FROM mysql.event WHERE {}", abroad("db")),
        format!(
            "table_schema, table_name, 'VIEW' FROM information_schema.views WHERE {}",
            abroad("table_schema")
        ),
        format!(
            "trigger_schema, trigger_name, 'TRIGGER' FROM information_schema.triggers WHERE {} \
             OR trigger_schema = '{name}' AND definer <> '{user}@%' AND definer REGEXP '^[0-9a-f]{{32}}@'",
            abroad("trigger_schema")
        ),
    ] {
        for row in server.query(&format!("SELECT {list}")).await? {
            let (database, object) = (identifier(row.at(0)), identifier(row.at(1)));
            objects.push((
                row.at(0).to_owned(),
                format!("DROP {} IF EXISTS {database}.{object}", row.at(2)),
            ));
        }
    }
    Ok(objects)
}

/// Kills the sessions that match a condition now, except the platform's, and waits until they are gone.
pub(super) async fn end_sessions(server: &mut Connection, condition: &str) -> Result<()> {
    let list = format!(
        "SELECT id FROM information_schema.processlist WHERE ({condition}) AND user NOT LIKE '{ADMIN}%'"
    );
    let ids: Vec<_> = server.query(&list).await?.iter().map(|row| row.at(0).to_owned()).collect();
    for id in &ids {
        execute_unless_gone(server, &format!("KILL {id}")).await?;
    }
    let left =
        format!("SELECT 1 FROM information_schema.processlist WHERE id IN ({})", ids.join(", "));
    let started = Instant::now();
    while !ids.is_empty()
        && started.elapsed() < EXIT_TIMEOUT
        && !server.query(&left).await?.is_empty()
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn execute_unless_gone(server: &mut Connection, statement: &str) -> Result<()> {
    match server.execute(statement).await {
        Err(error) if error.code().is_some_and(|code| IS_GONE.contains(&code)) => Ok(()),
        result => Ok(result?),
    }
}
