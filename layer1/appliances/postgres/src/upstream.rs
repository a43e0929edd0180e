//! The server that a replica receives its log and its first copy of the data from.

use std::path::Path;

use appliance_driver::Neighbour;
use kit_tasks::Tasks;
use tokio_postgres::{Client, Config};

use crate::data::{DataDirectory, sync};
use crate::databases::Secret;
use crate::engine::PostgresError;
use crate::replication::conninfo;
use crate::server::{Installation, ServerError};
use crate::space;
use crate::sql::{self, SqlError};

/// The account of replicas.
const USER: &str = "flynn";

/// An upstream with the password of its platform account.
#[derive(Clone, Debug)]
pub(crate) struct Upstream {
    pub server: Neighbour,
    pub password: Secret,
    /// The replication slot of this replica. Connections are named after it: see [`crate::slots`].
    pub slot: String,
}

impl Upstream {
    /// The connection string of a replica that connects with `name`, and with the password in a file.
    pub(crate) fn conninfo(&self, name: &str, passwords: &Path) -> String {
        let passwords = passwords.to_string_lossy();
        self.conninfo_with(&[("passfile", &passwords), ("application_name", name)])
    }

    /// The contents of that file.
    pub(crate) fn passwords(&self) -> String {
        let password = self.password.0.replace('\\', r"\\").replace(':', r"\:");
        format!("*:*:*:{USER}:{password}\n")
    }

    fn conninfo_with(&self, more: &[(&str, &str)]) -> String {
        let port = self.server.port.to_string();
        let mut pairs = vec![("host", self.server.host.as_str()), ("port", &port), ("user", USER)];
        pairs.extend([("connect_timeout", "5"), ("keepalives_idle", "5")]);
        pairs.extend(more);
        conninfo(&pairs)
    }

    pub(crate) async fn connect(&self, tasks: &Tasks) -> Result<Client, SqlError> {
        let mut config = Config::new();
        config.host(&self.server.host).port(self.server.port).user(USER);
        config.password(&self.password.0).dbname("postgres").application_name(&self.slot);
        sql::connect(tasks, config).await
    }

    /// Copies all data of the upstream to `data`. The copy is abandoned if it fills the disk up to its reserve.
    pub(crate) async fn copy(
        &self,
        installation: Installation,
        data: &DataDirectory,
    ) -> Result<(), PostgresError> {
        let staged = data.stage()?;
        let dbname = format!("--dbname={}", self.conninfo_with(&[]));
        let backup = installation.command("pg_basebackup", data.account()).args([
            dbname.as_str(),
            "--wal-method=stream",
            "--checkpoint=fast",
            "--no-password",
            "--no-sync",
            "--slot",
            &self.slot,
            "--pgdata",
        ]);
        let copied = tokio::select! {
            copied = backup.args([&staged]).env("PGPASSWORD", &self.password.0).run() => {
                copied.map_err(PostgresError::from)
            }
            () = space::wait_until_exhausted(data) => Err(PostgresError::SpaceExhausted),
        };
        if copied.is_err() {
            data.remove_staged()?;
        }
        copied?;
        Ok(data.replace_by(&staged).await?)
    }

    /// Undoes the writes in `data` that the upstream does not have, by copying the changed blocks.
    pub(crate) async fn rewind(
        &self,
        installation: Installation,
        data: &DataDirectory,
    ) -> Result<(), ServerError> {
        // pg_rewind would recover the data as a primary's, which adds a checkpoint to the log. It compares only timelines,
        // so it may not undo that, and the replica could then never follow again.
        if (data.is_replica() || data.has_backup_label()) && !data.was_shut_down()? {
            return Err(ServerError::CrashedReplica);
        }
        data.note_incomplete()?;
        let source = format!("--source-server={}", self.conninfo_with(&[("dbname", "postgres")]));
        let rewind = installation.command("pg_rewind", data.account()).args([&source]);
        let rewind = rewind.args(["--no-sync", "--target-pgdata"]).args([data.path()]);
        rewind.env("PGPASSWORD", &self.password.0).run().await?;
        data.become_replica()?;
        sync(data.path()).await?;
        data.note_complete()
    }
}
