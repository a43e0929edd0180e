//! Replays a base backup up to a point in time in a temporary server, and reads databases from it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use chrono::{DateTime, Utc};
use controller_api::DatabaseRestoreRequest;
use tokio_postgres::Client;

use super::context::{BackupError, Context};
use crate::data::{DataDirectory, create_owned};
use crate::server::{Program, Server, ServerError};
use crate::sql;

/// Only a part of the socket's name: the server listens on no address.
const PORT: u16 = 5432;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STOP_GRACE: Duration = Duration::from_secs(10);

/// Fills an empty database with what another one had at some time, in one transaction.
pub(super) async fn restore(
    context: &Context,
    request: &DatabaseRestoreRequest,
) -> Result<(), BackupError> {
    let (database, time) = (&request.database, request.at.0);
    let work = |dir: PathBuf| async move {
        let mut past = PastServer::start(context, &dir, time).await?;
        let dump = dir.join("dump");
        let dumped = match past.databases.contains(database) {
            true => past.dump(database, &dump).await.map_err(BackupError::from),
            false => Err(BackupError::NoDatabase(time)),
        };
        past.server.stop(STOP_GRACE).await;
        dumped?;
        // As the new owner: a dump has functions that the app wrote, which must not run as a superuser.
        let mut program = context.client("pg_restore");
        for name in ["PGUSER", "PGPASSWORD", "PGDATABASE"] {
            program = program.env(name, request.into.get(name).map_or("", String::as_str));
        }
        let options =
            ["--no-owner", "--no-acl", "--single-transaction", "--dbname=keepalives_idle=30"];
        Ok(program.args(options).args([&dump]).run().await?)
    };
    context.in_workspace(work).await
}

/// Restores `time` and reads every row of every database; returns the number of databases.
pub(super) async fn drill(context: &Context, time: DateTime<Utc>) -> Result<usize, BackupError> {
    let work = |dir: PathBuf| async move {
        let mut past = PastServer::start(context, &dir, time).await?;
        let mut read = Ok(());
        for database in &past.databases {
            read = read.and(past.dump(database, Path::new("/dev/null")).await);
        }
        past.server.stop(STOP_GRACE).await;
        Ok(read.map(|()| past.databases.len())?)
    };
    context.in_workspace(work).await
}

/// A server with all databases as they were at some time.
struct PastServer<'a> {
    context: &'a Context,
    server: Server,
    socket_dir: String,
    databases: Vec<String>,
}

impl<'a> PastServer<'a> {
    async fn start(
        context: &'a Context,
        dir: &Path,
        time: DateTime<Utc>,
    ) -> Result<Self, BackupError> {
        let head = context.head().await?;
        if time > head.time {
            return Err(BackupError::Future(time));
        }
        // An archiver that fails must not prevent the restore of what it has stored.
        let _archived = context.wait_for_archive(time).await;
        let data = fetch(context, dir, time).await?;
        let socket_dir = dir.to_string_lossy().into_owned();
        data.write("postgresql.conf", &settings(&socket_dir, time))?;
        data.write("postgresql.auto.conf", "")?;
        data.write("recovery.signal", "")?;
        let mut server = Server::start(context.installation, &data).await?;
        // It accepts connections once it has reached the time, and ends if it cannot.
        while server.exit_status().is_none() {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Ok(client) = sql::connect_local(&context.tasks, &socket_dir, PORT).await {
                return Ok(Self {
                    context,
                    server,
                    socket_dir,
                    databases: databases(&client).await?,
                });
            }
        }
        Err(BackupError::Replay(time))
    }

    async fn dump(&self, database: &str, file: &Path) -> Result<(), ServerError> {
        let dump = self.context.installation.command("pg_dump", self.context.account);
        let dump = dump.env("PGHOST", &self.socket_dir).env("PGPORT", &PORT.to_string());
        let dump = dump.env("PGUSER", "postgres").env("PGDATABASE", database);
        dump.args(["--format=custom", "--compress=1", "--no-sync", "--file"])
            .args([file])
            .run()
            .await
    }
}

/// Unpacks the base backup for `time`, and puts its WAL beside it.
async fn fetch(
    context: &Context,
    dir: &Path,
    time: DateTime<Utc>,
) -> Result<DataDirectory, BackupError> {
    let (base, wal) =
        context.catalog().await?.needed_for(time).ok_or(BackupError::TooEarly(time))?;
    let (account, packed) = (context.account, dir.join("base.tar.gz"));
    fetch_file(context, &base.stored_name(), &packed).await?;
    let data = DataDirectory::new(dir, account);
    create_owned(data.path(), 0o700, account)?;
    let tar = Program::new("tar", Path::new("tar"), account).args(["-xzf"]).args([&packed]);
    tar.args(["-C"]).args([data.path()]).run().await?;
    std::fs::remove_file(&packed)?;
    for file in wal {
        fetch_file(context, &file.stored_name(), &dir.join(file.name + ".gz")).await?;
    }
    Ok(data)
}

async fn fetch_file(context: &Context, name: &str, file: &Path) -> Result<(), BackupError> {
    context.config.storage.fetch(name, file).await?;
    Ok(std::os::unix::fs::chown(file, Some(context.account.uid), None)?)
}

fn settings(socket_dir: &str, time: DateTime<Utc>) -> String {
    format!(
        "listen_addresses = ''\n\
         port = {PORT}\n\
         unix_socket_directories = '{socket_dir}'\n\
         hot_standby = off\n\
         fsync = off\n\
         autovacuum = off\n\
         max_locks_per_transaction = 1024\n\
         log_timezone = 'UTC'\n\
         restore_command = 'test -f ../%f.gz && gzip -dc ../%f.gz > %p'\n\
         recovery_target_time = '{}'\n\
         recovery_target_action = promote\n",
        time.format("%Y-%m-%d %H:%M:%S%.6f+00")
    )
}

async fn databases(client: &Client) -> Result<Vec<String>, BackupError> {
    let question = "SELECT datname::text FROM pg_database \
                    WHERE datallowconn AND NOT datistemplate AND datname <> 'postgres'";
    let rows = sql::with_timeout(client.query(question, &[])).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}
