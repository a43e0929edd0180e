//! Decides which events run.
//!
//! Only a writable primary runs the event scheduler. An event that must not run there has the status
//! `SLAVESIDE_DISABLED`: it is *suspended*. A load creates its events suspended, and a move or a removal suspends those
//! of the copy that it leaves. They are resumed when a client logs in, which is how a restored copy is started.
//!
//! A replica gives that status to every event that it creates or alters, even to a disabled one, and keeps it after its
//! promotion. So the primary writes the status of each event that is not enabled to `mysql.event` itself, with the
//! originator 0. CREATE EVENT and ALTER EVENT reset the originator to the primary's ID. An event that is suspended and has
//! another server's ID was therefore enabled on a former primary, and is resumed at once.

use std::collections::BTreeMap;
use std::time::Duration;

use appliance_provider::Result;

use super::{Databases, swap};
use crate::wire::{Connection, Row, identifier, quoted};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const ENABLED: &str = "status = 'ENABLED'";
const SUSPENDED: &str = "status = 'SLAVESIDE_DISABLED'";
const FROM_FORMER_PRIMARY: &str = "originator NOT IN (0, @@server_id)";
const IN_USE: &str = "BINARY db IN (SELECT name FROM flynn.resources WHERE removed_at IS NULL)";

/// How often the owner of each database with suspended events had logged in at the last check.
type Logins = BTreeMap<String, String>;

impl Databases {
    pub(super) async fn watch_events(self) {
        let mut logins = Logins::new();
        loop {
            if let Err(error) = self.check_events(&mut logins).await {
                tracing::debug!(error = %error.message, "cannot check the events");
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn check_events(&self, logins: &mut Logins) -> Result<()> {
        let previous = std::mem::take(logins);
        let mut server = self.connect().await?;
        let state =
            "SELECT NOT @@read_only, @@event_scheduler, @@userstat, COUNT(*) FROM mysql.event";
        let state = server.row(state).await?;
        if state.at(0) != "1" {
            return Ok(());
        }
        if state.at(3) != "0" {
            alter_all(&mut server, &format!("{ENABLED} AND NOT {IN_USE}"), "DISABLE ON SLAVE")
                .await?;
            replicate_statuses(&mut server).await?;
            *logins = self.resume_started(&mut server, &previous).await?;
        }

        // The server counts logins only with these statistics, which cost every statement a lock.
        let counts_logins = !logins.is_empty();
        if counts_logins != (state.at(2) == "1") {
            server.execute(format!("SET GLOBAL userstat = {counts_logins}")).await?;
        }
        if state.at(1) != "ON" {
            server.execute("SET GLOBAL event_scheduler = IF(@@read_only, 'OFF', 'ON')").await?;
        }
        Ok(())
    }

    /// Returns the databases that still wait for a client.
    async fn resume_started(&self, server: &mut Connection, previous: &Logins) -> Result<Logins> {
        let mut waiting = Logins::new();
        let list = format!("SELECT DISTINCT db FROM mysql.event WHERE {SUSPENDED} AND {IN_USE}");
        for database in server.query(&list).await? {
            let name = database.at(0);
            // The provider itself logs in as the owner only while it holds this lock.
            let mut locked = self.connect().await?;
            if !swap::lock(&mut locked, name, 0).await? {
                continue;
            }
            let clients = format!(
                "SELECT (SELECT SUM(total_connections) FROM information_schema.user_statistics s WHERE s.user = owner), \
                 EXISTS (SELECT 1 FROM information_schema.processlist p WHERE p.user = owner) \
                 FROM flynn.resources JOIN mysql.global_priv g ON BINARY g.User = owner \
                 WHERE name = '{name}' AND pending_swap IS NULL \
                 AND JSON_CONTAINS(Priv, 'true', '$.account_locked') IS NOT TRUE"
            );
            let Some(clients) = locked.query(&clients).await?.pop() else { continue };
            let count = clients.at(0);
            if previous.get(name).is_some_and(|before| before != count || clients.at(1) == "1") {
                resume(&mut locked, name).await?;
            } else {
                let promoted = format!("db = '{name}' AND {SUSPENDED} AND {FROM_FORMER_PRIMARY}");
                alter_all(&mut locked, &promoted, "ENABLE").await?;
                waiting.insert(name.to_owned(), count.to_owned());
            }
        }
        Ok(waiting)
    }
}

/// Keeps a database's events from starting. Those that are running continue.
pub(super) async fn suspend(server: &mut Connection, name: &str) -> Result<()> {
    alter_all(server, &format!("db = '{name}' AND {ENABLED}"), "DISABLE ON SLAVE").await
}

pub(super) async fn resume(server: &mut Connection, name: &str) -> Result<()> {
    alter_all(server, &format!("db = '{name}' AND {SUSPENDED}"), "ENABLE").await
}

/// An event that was changed in this second is left for the next check, because its statement may not be logged yet.
async fn replicate_statuses(server: &mut Connection) -> Result<()> {
    let list = format!(
        "SELECT db, name, status FROM mysql.event WHERE modified < NOW() \
         AND (status = 'DISABLED' AND originator <> 0 OR {SUSPENDED} AND originator = @@server_id)"
    );
    for event in server.query(&list).await? {
        let status = quoted(event.at(2));
        let values = format!(
            "originator = IF({ENABLED}, originator, 0), status = IF({ENABLED}, status, {status})"
        );
        update(server, &event, &values).await?;
    }
    Ok(())
}

/// Changes the row of an event, whose database and name are the first columns of `event`. It is logged as a statement,
/// because a logged row would overwrite a replica's other columns, and stop a replica that lacks the event.
async fn update(server: &mut Connection, event: &Row, values: &str) -> Result<()> {
    let [database, name] = [event.at(0), event.at(1)].map(quoted);
    let update = format!(
        "UPDATE mysql.event SET {values}, created = created WHERE db = {database} AND name = {name}"
    );
    server.execute("SET binlog_format = STATEMENT").await?;
    let updated = server.execute(update).await;
    server.execute("SET binlog_format = DEFAULT").await?;
    Ok(updated?)
}

/// Sets the status of the events that match a condition. ALTER EVENT also gives an event the session's user and
/// character set, so both are kept explicitly.
async fn alter_all(server: &mut Connection, condition: &str, status: &str) -> Result<()> {
    const NO_SUCH_EVENT: u16 = 1539;
    let list = format!(
        "SELECT db, name, definer, character_set_client, collation_connection, db_collation FROM mysql.event \
         WHERE {condition}"
    );
    for event in server.query(&list).await? {
        let (user, host) = event.at(2).rsplit_once('@').unwrap_or((event.at(2), "%"));
        let [user, host, database, name] = [user, host, event.at(0), event.at(1)].map(identifier);
        let alter = format!("ALTER DEFINER = {user}@{host} EVENT {database}.{name} {status}");
        match server.execute(alter).await {
            Err(error) if error.code() == Some(NO_SUCH_EVENT) => continue,
            altered => altered?,
        }
        let [client, connection, default] = [event.at(3), event.at(4), event.at(5)].map(quoted);
        let values = format!(
            "character_set_client = {client}, collation_connection = {connection}, db_collation = {default}"
        );
        update(server, &event, &values).await?;
    }
    Ok(())
}
