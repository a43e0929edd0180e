//! Dumps a database as SQL from one snapshot, without the names of the database and its user.
//!
//! `mariadb-dump` is not used, because it rounds `FLOAT` values, converts all text to one character set, and stops at a
//! broken view. Its snapshot cannot be shared with a second session that would read those values.

mod columns;
mod generated;
mod objects;
mod tables;

use appliance_provider::{ApiError, CopyMode, Database, Output, Result, Secret};

use super::swap::WAY_OUT;
use super::warnings::Warnings;
use super::{Databases, Defaults, create_user, find};
use crate::accounts::{self, DUMPER};
use crate::wire::{Connection, quoted};

/// The first line of a dump. Only such a dump may be empty, if the database is too.
pub(super) const FIRST_LINE: &str = "-- Dump of a Flynn MySQL resource";
const CHUNK: usize = 64 << 10;
/// With these, the server accepts every row that a table can hold, in any order.
const LOAD_SETTINGS: &str = "SET NAMES utf8mb4;
SET time_zone = '+00:00', sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES';
SET foreign_key_checks = 0, unique_checks = 0, autocommit = 0;
/*M!101100 SET check_constraint_checks = 0, system_versioning_insert_history = 1, system_versioning_alter_history = KEEP */;
";
/// The server waits for an hour while the dump's client does not read.
const DUMP_SETTINGS: &str = "SET sql_mode = '', time_zone = '+00:00', net_write_timeout = 3600";

/// A dump that is being written.
struct Dump<'a> {
    session: Connection,
    database: &'a str,
    mode: CopyMode,
    output: &'a mut Output,
    /// What has not been written to the output yet.
    buffer: Vec<u8>,
    warnings: Warnings,
}

impl Dump<'_> {
    async fn write(&mut self, text: impl AsRef<[u8]>) -> Result<()> {
        self.buffer.extend_from_slice(text.as_ref());
        if self.buffer.len() >= CHUNK {
            self.output.write(std::mem::take(&mut self.buffer).into()).await?;
        }
        Ok(())
    }
}

impl Databases {
    /// The account that dumps a database. The app's own may have no free connection, and the platform's must not read
    /// the app's views, which can run functions with the reader's privileges.
    pub(super) fn dumper(&self, name: &str) -> Database {
        let user = format!("{DUMPER}{name}");
        let password = Secret(accounts::derive(&self.password, &user));
        Database { user, password, name: name.to_owned() }
    }

    /// A session with privileges on this database only, which works while the app is locked out.
    pub(super) async fn reader(&self, name: &str) -> Result<Connection> {
        let dumper = self.dumper(name);
        let mut server = self.connect().await?;
        let session = match self.log_in(&dumper).await {
            Ok(session) => session,
            // The platform's password, from which this one is derived, may have changed.
            Err(_) => {
                create_user(&mut server, &dumper, 0).await?;
                self.log_in(&dumper).await?
            }
        };
        // Its statements would otherwise count among the app's slow queries.
        let user = quoted(&dumper.user);
        server.execute("SET sql_log_bin = 0").await?;
        let untrack = format!(
            "UPDATE performance_schema.threads SET instrumented = 'NO' WHERE processlist_user = {user}"
        );
        if let Err(error) = server.execute(untrack).await {
            tracing::warn!(%error, "cannot keep a session out of the statistics");
        }
        Ok(session)
    }

    pub(super) async fn write_dump(
        &self,
        id: &str,
        mode: CopyMode,
        output: &mut Output,
    ) -> Result<()> {
        let (_, name) = Database::parse_id(id)?;
        let restores = self.count_restores(id).await?;
        let mut session = self.reader(&name).await?;
        let _kill = self.kill_on_drop(&mut session, &self.dumper(&name).user).await?;
        session.execute(DUMP_SETTINGS).await?;
        let version = session.row("SELECT @@version").await?.at(0).to_owned();
        let Defaults { collation, comment } = Defaults::read(&mut session, &name).await?;
        let header = format!(
            "{FIRST_LINE}\n-- Server version\t{version}\n\n{LOAD_SETTINGS}ALTER DATABASE COLLATE {collation};\n\
             /*M!100500 ALTER DATABASE COMMENT {} */;\n",
            quoted(&comment)
        );
        let (buffer, warnings) = (header.into_bytes(), Warnings::default());
        let mut dump = Dump { session, database: &name, mode, output, buffer, warnings };
        // All rows come first, so that no trigger fires and no broken object stops a client before it has loaded them.
        dump.write_tables().await?;
        dump.write_objects(&collation).await?;
        if self.count_restores(id).await? != restores {
            return Err(being_restored());
        }
        let Dump { mut buffer, warnings, .. } = dump;
        let now = chrono::Utc::now().format("%F %T");
        buffer.extend(format!("\n-- Dump completed on {now}\n").bytes());
        warnings.into_vec().into_iter().for_each(|warning| output.warn(warning));
        output.write(buffer.into()).await
    }

    /// Fails while a restore replaces the tables, because a dump would miss some.
    async fn count_restores(&self, id: &str) -> Result<String> {
        let row = find(&mut self.connect().await?, id, "restores, pending_swap IS NULL").await?;
        if row.at(1) == "1" { Ok(row.at(0).to_owned()) } else { Err(being_restored()) }
    }
}

fn being_restored() -> ApiError {
    ApiError::conflict(format!(
        "a restore replaced the database during the dump: try again; {WAY_OUT}"
    ))
}
