//! The stream of a move. It is a dump, which the target runs in the resource's own database while it arrives.

use std::time::Duration;

use appliance_api::transfer::REASON_YIELDED;
use appliance_provider::{ApiError, CopyMode, Database, Input, Output, Provisioned, Result};

use super::load::{invalid, load_script};
use super::rotation::{end_sessions, lock_out};
use super::tables::drop_placeholders;
use super::warnings::Warnings;
use super::{Databases, SLOW, find, reader, swap};
use crate::accounts::CONSOLE;
use crate::wire::Connection;

/// How long a statement of the app may wait for a rehearsal.
const YIELD_INTERVAL: Duration = Duration::from_millis(100);

/// Kills a session when it is dropped. The server finishes a statement even if its client has disconnected.
pub(super) struct KillOnDrop {
    databases: Databases,
    condition: String,
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let databases = self.databases.clone();
        let condition = std::mem::take(&mut self.condition);
        self.databases.tasks.spawn_until_stop("kill a session", async move {
            let killed = async { end_sessions(&mut databases.connect().await?, &condition).await };
            if let Err(error) = killed.await {
                tracing::warn!(error = %error.message, "cannot stop a statement of a dump or move");
            }
        });
    }
}

impl Databases {
    pub(super) async fn kill_on_drop(
        &self,
        session: &mut Connection,
        user: &str,
    ) -> Result<KillOnDrop> {
        let id = session.row("SELECT CONNECTION_ID()").await?;
        // After a failover, the ID may be that of another user's session.
        let condition = format!("id = {} AND user = '{user}'", id.at(0));
        Ok(KillOnDrop { databases: self.clone(), condition })
    }

    pub(super) async fn export_stream(
        &self,
        id: &str,
        mode: CopyMode,
        output: &mut Output,
    ) -> Result<()> {
        let dump = self.write_dump(id, mode, output);
        match mode {
            CopyMode::Locked => dump.await,
            CopyMode::Rehearsal => self.yield_to_app(&Database::parse_id(id)?.0, dump).await,
        }
    }

    /// Drops `read` when a statement of the app waits for a table's lock, because all its queries of that table would
    /// queue up behind it. The server does not say who holds the lock.
    pub(super) async fn yield_to_app<T>(
        &self,
        user: &str,
        read: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let mut server = self.connect().await?;
        let waiting = format!(
            "SELECT 1 FROM information_schema.processlist WHERE user IN ('{user}', '{user}{CONSOLE}') \
             AND state LIKE 'Waiting for % metadata lock'"
        );
        let blocked = async {
            while server.query(&waiting).await?.is_empty() {
                tokio::time::sleep(YIELD_INTERVAL).await;
            }
            let message = "a statement of the app was waiting for a table's lock";
            Err(ApiError::conflict(message).with_reason(REASON_YIELDED))
        };
        tokio::select! {
            result = read => result,
            result = blocked => result,
        }
    }

    /// The stream runs as the owner, who must be the definer of its objects, and has privileges on this database only.
    pub(super) async fn import_stream(
        &self,
        resource: &Provisioned,
        input: &mut Input,
    ) -> Result<Vec<String>> {
        let database = Database::from_resource(resource, "MYSQL_PWD")?;
        let Database { user, password, name } = &database;
        let mut server = self.connect_for_change(name).await?;
        find(&mut server, &resource.id, "1").await?;
        if !swap::is_empty(&mut server, name).await? {
            return Err(ApiError::conflict("cannot import the stream: the database is not empty"));
        }
        // The lock is kept, because this session must not count as the client that starts the events.
        server.execute(format!("SET wait_timeout = {}", 30 * SLOW.as_secs())).await?;

        let mut session = self.log_in(&database).await?;
        let _kill = self.kill_on_drop(&mut session, user).await?;
        let marker = swap::staging_name(name);
        let mut warnings = Warnings::default();
        if !load_script(&mut session, &marker, &mut *input.reader(), |_| {}, &mut warnings).await? {
            return Err(invalid("the stream is not an export of a MySQL resource"));
        }
        drop(session);

        // A restore drops the user that ran the dump, and with it all access that the dump has arranged.
        swap::set_password(&mut server, user, name, password).await?;
        // The read-only login is created again, so that only its own privileges remain.
        let salt = reader::salt(&mut server, user).await?;
        reader::remove(&mut server, user).await?;
        if !lock_out(&mut server, user, name).await? {
            return Err(invalid("the stream has granted access to other users"));
        }
        if let Some(salt) = salt {
            reader::add(&mut server, &database, salt).await?;
        }
        drop_placeholders(&mut server, &marker, name).await?;
        Ok(warnings.into_vec())
    }
}
