//! Replays a base backup up to a point in time in a temporary server, and reads databases from it.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use appliance_api::Timestamp;
use chrono::{DateTime, Utc};
use kit_tasks::Tasks;
use serde::{Deserialize, Serialize};
use tokio_postgres::Client;

use super::context::BackupError;
use crate::Account;
use crate::data::{DataDirectory, create_owned};
use crate::databases::{Connection, Database, Secret};
use crate::load::{DUMP_OPTIONS, LoadError, Report, Target};
use crate::server::{Installation, Program, Server, ServerError};
use crate::sql;

/// The base backup in the directory of a replay. Each WAL file is beside it, as `NAME.gz`.
pub(super) const BASE: &str = "base.tar.gz";
/// The dump that a replay leaves in its directory.
pub(super) const DUMP: &str = "dump.sql.gz";
/// Only a part of the socket's name: the server listens on no address.
const PORT: u16 = 5432;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STOP_GRACE: Duration = Duration::from_secs(10);
/// The superuser needs no password. The drill's role does, so that the code it runs cannot log in as anyone else.
const PG_HBA: &str = "local all postgres trust\nlocal all all scram-sha-256\n";

/// What to read from a backup.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Replay {
    pub(super) at: Timestamp,
    /// The database to dump. Without one, it is a drill: every database is dumped and loaded again.
    pub(super) database: Option<String>,
}

/// The result of a [`Replay`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Replayed {
    /// The owner of the database that was dumped.
    pub(super) owner: String,
    /// How many databases the server had.
    pub(super) databases: usize,
}

/// Replays the files in `dir` with the PostgreSQL of this image.
pub(super) async fn replay(
    tasks: &Tasks,
    dir: &Path,
    request: &Replay,
) -> Result<Replayed, BackupError> {
    let mut past = PastServer::start(tasks, dir, request.at.0).await?;
    let owner = match &request.database {
        Some(database) => past.dump_existing(database, request.at.0).await,
        None => past.drill().await.map(|()| String::new()),
    };
    past.server.stop(STOP_GRACE).await;
    Ok(Replayed { owner: owner?, databases: past.databases.len() })
}

/// A load that lacks data has failed.
pub(super) fn warnings(report: Report) -> Result<Vec<String>, BackupError> {
    if report.errors.is_empty() {
        Ok(report.warnings)
    } else {
        Err(BackupError::Incomplete([report.errors, report.warnings].concat().join("; ")))
    }
}

/// A server with all databases as they were at some time.
struct PastServer<'a> {
    tasks: &'a Tasks,
    account: Account,
    installation: Installation,
    server: Server,
    socket_dir: String,
    client: Client,
    /// The name and the owner of each database.
    databases: Vec<(String, String)>,
}

impl<'a> PastServer<'a> {
    async fn start(tasks: &'a Tasks, dir: &Path, time: DateTime<Utc>) -> Result<Self, BackupError> {
        let (account, installation) = (Account::named("postgres")?, Installation::newest()?);
        let data = unpack(dir, account).await?;
        let socket_dir = dir.to_string_lossy().into_owned();
        data.write("postgresql.conf", &settings(&socket_dir, time))?;
        data.write("postgresql.auto.conf", "")?;
        data.write("pg_hba.conf", PG_HBA)?;
        data.write("recovery.signal", "")?;
        let mut server = Server::start(installation, &data).await?;
        // It accepts connections once it has reached the time, and exits if it cannot.
        while server.exit_status().is_none() {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Ok(client) = sql::connect_local(tasks, &socket_dir, PORT).await {
                let databases = databases(&client).await?;
                return Ok(Self {
                    tasks,
                    account,
                    installation,
                    server,
                    socket_dir,
                    client,
                    databases,
                });
            }
        }
        Err(BackupError::Replay(time))
    }

    /// Returns the database's owner.
    async fn dump_existing(&self, name: &str, time: DateTime<Utc>) -> Result<String, BackupError> {
        let found = self.databases.iter().find(|(other, _)| other == name);
        let (_, owner) = found.ok_or(BackupError::NoDatabase(time))?;
        self.dump(name).await?;
        Ok(owner.clone())
    }

    async fn drill(&self) -> Result<(), BackupError> {
        let mut failures = Vec::new();
        for (name, owner) in &self.databases {
            match self.reload(name, owner).await {
                Ok(warnings) if warnings.is_empty() => {}
                Ok(warnings) => {
                    tracing::warn!(database = name, ?warnings, "restored with warnings")
                }
                Err(error) => {
                    failures
                        .push(format!("database {name}: {}", kit_diagnostics::with_causes(&error)));
                }
            }
        }
        if failures.is_empty() { Ok(()) } else { Err(BackupError::Reported(failures.join("\n"))) }
    }

    /// Returns the file, which the next dump replaces.
    async fn dump(&self, database: &str) -> Result<PathBuf, ServerError> {
        let file = Path::new(&self.socket_dir).join(DUMP);
        let dump = self.installation.command("pg_dump", self.account);
        let dump = dump.env("PGHOST", &self.socket_dir).env("PGPORT", &PORT.to_string());
        let dump = dump.env("PGUSER", "postgres").env("PGDATABASE", database);
        let options = ["--no-owner", "--encoding=UTF8", "--compress=1", "--no-sync"];
        dump.env("PGOPTIONS", DUMP_OPTIONS)
            .args(options)
            .args(["--file"])
            .args([&file])
            .run()
            .await?;
        Ok(file)
    }

    /// Dumps a database and loads it as a restore does. The copy replaces the original, to save disk space.
    async fn reload(&self, database: &str, owner: &str) -> Result<Vec<String>, BackupError> {
        let dump = self.dump(database).await?;
        let (original, copy) = (database.replace('"', "\"\""), Database::random());
        let Database { user, password, name } = &copy;
        let locale = "SELECT quote_literal(datcollate) FROM pg_database WHERE datname = $1";
        let locale: String =
            sql::with_timeout(self.client.query_one(locale, &[&database])).await?.get(0);
        for statement in [
            format!("ALTER DATABASE \"{original}\" IS_TEMPLATE false"),
            format!("DROP DATABASE \"{original}\" WITH (FORCE)"),
            format!("CREATE ROLE \"{user}\" LOGIN PASSWORD {}", sql::literal(&password.0)),
            format!(
                "CREATE DATABASE \"{name}\" OWNER \"{user}\" TEMPLATE template0 LOCALE {locale}"
            ),
        ] {
            self.client.batch_execute(&statement).await.map_err(LoadError::from)?;
        }
        let connection = Connection {
            host: self.socket_dir.clone(),
            port: PORT,
            user: "postgres".to_owned(),
            password: Secret(String::new()),
        };
        let target = Target { tasks: self.tasks, connection: &connection };
        let report = target.load(&copy, owner, File::open(dump)?).await;
        let drop_copy = format!("DROP DATABASE \"{name}\" WITH (FORCE)");
        self.client.batch_execute(&drop_copy).await.map_err(LoadError::from)?;
        warnings(report?)
    }
}

/// Gives the files in `dir` to the server's account, and replaces the base backup with its data directory.
async fn unpack(dir: &Path, account: Account) -> Result<DataDirectory, BackupError> {
    for entry in std::fs::read_dir(dir)? {
        std::os::unix::fs::chown(entry?.path(), Some(account.uid), None)?;
    }
    let (data, packed) = (DataDirectory::new(dir, account), dir.join(BASE));
    create_owned(dir, 0o700, account)?;
    create_owned(data.path(), 0o700, account)?;
    let tar = Program::new("tar", Path::new("tar"), account).args(["-xzf"]).args([&packed]);
    tar.args(["-C"]).args([data.path()]).run().await?;
    std::fs::remove_file(&packed)?;
    Ok(data)
}

/// Without `hot_standby`, the server replays the log of a primary with any connection and lock limits.
fn settings(socket_dir: &str, time: DateTime<Utc>) -> String {
    format!(
        "listen_addresses = ''\n\
         port = {PORT}\n\
         unix_socket_directories = '{socket_dir}'\n\
         hot_standby = off\n\
         fsync = off\n\
         autovacuum = off\n\
         full_page_writes = off\n\
         max_locks_per_transaction = 1024\n\
         log_timezone = 'UTC'\n\
         restore_command = 'test -f ../%f.gz && gzip -dc ../%f.gz > %p'\n\
         recovery_target_time = '{}'\n\
         recovery_target_action = promote\n",
        time.format("%Y-%m-%d %H:%M:%S%.6f+00")
    )
}

async fn databases(client: &Client) -> Result<Vec<(String, String)>, BackupError> {
    let question = "SELECT datname::text, pg_get_userbyid(datdba)::text FROM pg_database \
                    WHERE datallowconn AND datname NOT IN ('postgres', 'template0', 'template1')";
    let rows = sql::with_timeout(client.query(question, &[])).await?;
    Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
}
