//! Replays a base backup up to a point in time in a temporary server, and reads databases from it.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use appliance_api::DatabaseRestoreRequest;
use chrono::{DateTime, Utc};
use tokio_postgres::Client;

use super::catalog::Catalog;
use super::context::{BackupError, Context};
use crate::data::{DataDirectory, create_owned};
use crate::databases::{Connection, Database, Secret};
use crate::load::{DUMP_OPTIONS, LoadError, Report, Target};
use crate::server::{Program, Server, ServerError};
use crate::sql;

/// Only a part of the socket's name: the server listens on no address.
const PORT: u16 = 5432;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STOP_GRACE: Duration = Duration::from_secs(10);
/// The superuser needs no password. The drill's role does, so that the code it runs cannot log in as anyone else.
const PG_HBA: &str = "local all postgres trust\nlocal all all scram-sha-256\n";

/// Fills an empty database with another one's contents at some time, and returns the warnings.
pub(super) async fn restore(
    context: &Context,
    request: &DatabaseRestoreRequest,
) -> Result<Vec<String>, BackupError> {
    let variable = |name: &str| request.into.get(name).cloned().unwrap_or_default();
    let password = Secret(variable("PGPASSWORD"));
    let into = Database { user: variable("PGUSER"), password, name: variable("PGDATABASE") };
    let work = |dir: PathBuf| async move {
        let (dump, owner) = dump_at(context, &dir, request).await?;
        let target = Target { tasks: &context.tasks, connection: &context.config.connection };
        let dump = File::open(dump)?;
        warnings(match request.untrusted {
            true => target.load_untrusted(&into, dump).await?,
            false => target.load(&into, &owner, dump).await?,
        })
    };
    context.in_workspace(work).await
}

/// Stores a database's dump at some time as the file `name` in the storage.
pub(super) async fn store_dump(
    context: &Context,
    request: &DatabaseRestoreRequest,
    name: &str,
) -> Result<(), BackupError> {
    let work = |dir: PathBuf| async move {
        let (dump, _) = dump_at(context, &dir, request).await?;
        context.store(name, &dump).await
    };
    context.in_workspace(work).await
}

/// Returns the dump's file and the database's owner.
async fn dump_at(
    context: &Context,
    dir: &Path,
    request: &DatabaseRestoreRequest,
) -> Result<(PathBuf, String), BackupError> {
    let mut past = PastServer::start(context, dir, request.at.0).await?;
    let dumped = async {
        let found = past.databases.iter().find(|(name, _)| *name == request.database);
        let (name, owner) = found.ok_or(BackupError::NoDatabase(request.at.0))?;
        Ok::<_, BackupError>((past.dump(name).await?, owner.clone()))
    };
    let dumped = dumped.await;
    past.server.stop(STOP_GRACE).await;
    dumped
}

/// A load that lacks data has failed.
fn warnings(report: Report) -> Result<Vec<String>, BackupError> {
    if report.errors.is_empty() {
        Ok(report.warnings)
    } else {
        Err(BackupError::Incomplete([report.errors, report.warnings].concat().join("; ")))
    }
}

/// Restores every database at `time` within the temporary server; returns the number of databases.
pub(super) async fn drill(context: &Context, time: DateTime<Utc>) -> Result<usize, BackupError> {
    let work = |dir: PathBuf| async move {
        let mut past = PastServer::start(context, &dir, time).await?;
        let mut failures = Vec::new();
        for (name, owner) in &past.databases {
            match past.reload(name, owner).await {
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
        past.server.stop(STOP_GRACE).await;
        if failures.is_empty() {
            Ok(past.databases.len())
        } else {
            Err(BackupError::Drill(failures.join("\n")))
        }
    };
    context.in_workspace(work).await
}

/// A server with all databases as they were at some time.
struct PastServer<'a> {
    context: &'a Context,
    server: Server,
    socket_dir: String,
    client: Client,
    /// The name and the owner of each database.
    databases: Vec<(String, String)>,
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
        if context.check_keys().await.is_ok() {
            let _archived = context.wait_for_archive(time).await;
        }
        let (data, unreadable) = fetch(context, dir, time).await?;
        let socket_dir = dir.to_string_lossy().into_owned();
        data.write("postgresql.conf", &settings(&socket_dir, time))?;
        data.write("postgresql.auto.conf", "")?;
        data.write("pg_hba.conf", PG_HBA)?;
        data.write("recovery.signal", "")?;
        let mut server = Server::start(context.installation, &data).await?;
        // It accepts connections once it has reached the time, and ends if it cannot.
        while server.exit_status().is_none() {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Ok(client) = sql::connect_local(&context.tasks, &socket_dir, PORT).await {
                let databases = databases(&client).await?;
                return Ok(Self { context, server, socket_dir, client, databases });
            }
        }
        Err(unreadable.unwrap_or(BackupError::Replay(time)))
    }

    /// Returns the file, which the next dump replaces.
    async fn dump(&self, database: &str) -> Result<PathBuf, ServerError> {
        let file = Path::new(&self.socket_dir).join("dump.sql.gz");
        let dump = self.context.installation.command("pg_dump", self.context.account);
        let dump = dump.env("PGHOST", &self.socket_dir).env("PGPORT", &PORT.to_string());
        let dump = dump.env("PGUSER", "postgres").env("PGDATABASE", database);
        let options = ["--no-owner", "--no-acl", "--encoding=UTF8", "--compress=1", "--no-sync"];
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
        for statement in [
            format!("ALTER DATABASE \"{original}\" IS_TEMPLATE false"),
            format!("DROP DATABASE \"{original}\" WITH (FORCE)"),
            format!("CREATE ROLE \"{user}\" LOGIN PASSWORD {}", sql::literal(&password.0)),
            format!("CREATE DATABASE \"{name}\" OWNER \"{user}\" TEMPLATE template0"),
        ] {
            self.client.batch_execute(&statement).await.map_err(LoadError::from)?;
        }
        let connection = Connection {
            host: self.socket_dir.clone(),
            port: PORT,
            user: "postgres".to_owned(),
            password: Secret(String::new()),
        };
        let target = Target { tasks: &self.context.tasks, connection: &connection };
        let report = target.load(&copy, owner, File::open(dump)?).await;
        let drop_copy = format!("DROP DATABASE \"{name}\" WITH (FORCE)");
        self.client.batch_execute(&drop_copy).await.map_err(LoadError::from)?;
        warnings(report?)
    }
}

/// Unpacks the base backup for `time`, and puts its WAL beside it. A WAL file that cannot be decrypted is left out,
/// because the replay may not need it. The first such error is returned for a replay that fails.
async fn fetch(
    context: &Context,
    dir: &Path,
    time: DateTime<Utc>,
) -> Result<(DataDirectory, Option<BackupError>), BackupError> {
    let catalog = context.catalog().await?;
    let (base, wal) = catalog.needed_for(time).ok_or(BackupError::TooEarly(time))?;
    let (account, packed) = (context.account, dir.join("base.tar.gz"));
    fetch_file(context, &catalog, base.stored_name(), &packed).await?;
    let data = DataDirectory::new(dir, account);
    create_owned(data.path(), 0o700, account)?;
    let tar = Program::new("tar", Path::new("tar"), account).args(["-xzf"]).args([&packed]);
    tar.args(["-C"]).args([data.path()]).run().await?;
    std::fs::remove_file(&packed)?;
    let mut unreadable = None;
    for file in wal {
        match fetch_file(context, &catalog, file.stored_name(), &dir.join(file.name + ".gz")).await
        {
            Err(error @ (BackupError::NoKey | BackupError::Decrypt { .. })) => {
                tracing::warn!(%error, "replaying without a WAL file");
                unreadable.get_or_insert(error);
            }
            fetched => fetched?,
        }
    }
    Ok((data, unreadable))
}

async fn fetch_file(
    context: &Context,
    catalog: &Catalog,
    name: String,
    file: &Path,
) -> Result<(), BackupError> {
    let stored = catalog.versions(name.clone()).next().unwrap_or(name);
    context.fetch(&stored, file).await?;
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
