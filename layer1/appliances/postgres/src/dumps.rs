//! Dumps and restores one database for the provider API.
//!
//! To replace a database, a dump is loaded into a second one of the same owner, which then takes the first one's name in
//! one transaction.

mod archive;
mod format;

use std::path::Path;
use std::time::Duration;

use appliance_provider::{
    ApiError, Database, Output, Progress, Result, SourceCopy, empty_dump, failure, space, tool,
};
use tokio::process::Command;
use tokio_postgres::Client;

use crate::Account;
use crate::databases::{Connection, connect, create_empty, drop_database, order, rows};
use crate::disk_guard::IS_STOPPED;
use crate::load::upload::{Mode, unreadable};
use crate::load::{DUMP_OPTIONS, Target};
use crate::locale::Locale;
use crate::logins::{self, Change};
use crate::server::Installation;
use crate::source;

/// The prefixes of the database that is being loaded, and of the one that it replaced.
const STAGED: &str = "staged_";
const REPLACED: &str = "replaced_";
const TERMINATE_INTERVAL: Duration = Duration::from_millis(100);
/// Makes a client fail when the server's host loses power, which closes no connections. Only for clients that send little:
/// `tcp_user_timeout` also expires while a busy server does not read.
pub(crate) const TCP_TIMEOUTS: &str =
    "--dbname=keepalives_idle=10 keepalives_interval=5 tcp_user_timeout=30000";

/// What replaces a database's data.
#[derive(Clone, Copy)]
pub(crate) enum Content<'a> {
    Dump(&'a Path),
    Source(&'a SourceCopy),
}

pub(crate) async fn dump(server: &Connection, name: &str, output: &mut Output) -> Result<()> {
    let compression = output.is_uncompressed.then_some("--compress=0");
    let options = ["--format=custom", "--no-owner"].into_iter().chain(compression);
    output.run(pg_dump(server, name)?.args(options)).await
}

/// A command that dumps the database `name` as the superuser.
pub(crate) fn pg_dump(server: &Connection, name: &str) -> Result<Command> {
    let mut command = client_tool("pg_dump")?;
    command.args(["--encoding=UTF8", "--lock-wait-timeout=60s"]);
    command.arg(TCP_TIMEOUTS).env("PGHOST", &server.host).env("PGPORT", server.port.to_string());
    command.env("PGUSER", &server.user).env("PGPASSWORD", &server.password.0);
    command.env("PGDATABASE", name).env("PGOPTIONS", DUMP_OPTIONS);
    Ok(command)
}

/// Restores a dump into the database itself, in one transaction, and returns warnings.
pub(crate) async fn load(
    target: Target<'_>,
    database: &Database,
    dump: &Path,
    clean: bool,
    progress: &Progress,
) -> Result<Vec<String>> {
    let _lock = lock(target, database).await?;
    let mode = if clean { Mode::Clean } else { Mode::Merge };
    target.restore(database, open(dump, true).await?.reader, mode, progress).await
}

/// Replaces the database with a new one, which is empty without a dump, and returns warnings. Its locale and
/// settings are kept; if it has no settings, it gets those of the dump. All open connections to it are closed.
pub(crate) async fn replace(
    target: Target<'_>,
    database: &Database,
    content: Option<(Content<'_>, &Progress)>,
) -> Result<Vec<String>> {
    let Database { user, name, .. } = database;
    let client = lock(target, database).await?;
    drop_copies(target, &client, name).await?;
    let staged = Database { name: format!("{STAGED}{name}"), ..database.clone() };
    let hides_tables = logins::hides_tables(target, &client, database).await?;
    if hides_tables && content.is_none() {
        return Err(ApiError::validation_plain(
            "cannot reset the database while tables are hidden from its read-only login, which could read them once \
             they are created again: run `flynn pg read-only remove` first",
        ));
    }

    let restored = async {
        create_empty(&client, &staged.name, user, &Locale::read(&client, name).await?).await?;
        order(&client, &format!("REVOKE ALL ON DATABASE {STAGED}{name} FROM PUBLIC")).await?;
        let Some((content, progress)) = content else {
            return swap(target, &client, name).await.map(|()| Vec::new());
        };
        let loaded = match content {
            Content::Dump(dump) => {
                let sql = open(dump, false).await?;
                // Only in the output of pg_restore is it known which statements have data.
                let mode = if sql.is_archive { Mode::Lenient } else { Mode::Merge };
                progress.abortable(target.restore(&staged, sql.reader, mode, progress)).await
            }
            Content::Source(copy) => {
                progress.abortable(Box::pin(source::load(target, &staged, copy, progress))).await
            }
        };
        let mut warnings = match loaded {
            Err(_) if is_stopped(&client, &staged.name).await => return Err(space::exhausted()),
            loaded => loaded?,
        };
        let is_empty = async |name: &str| {
            target.is_empty(name).await.map_err(|error| failure("cannot list the tables", &error))
        };
        if is_empty(&staged.name).await? && !is_empty(name).await? {
            return Err(empty_dump("pg"));
        }
        if hides_tables && !logins::has_privileges(&client, &staged).await? {
            warnings.push(logins::check_exposure(progress)?.to_owned());
        }
        swap(target, &client, name).await.map(|()| warnings)
    };
    let restored = restored.await;
    if restored.is_ok() {
        logins::refresh_reader(target, database, Change::Database).await;
    }
    if let Err(error) = drop_copies(target, &client, name).await {
        tracing::warn!(%error, "cannot drop a temporary database, retrying later");
    }
    restored
}

/// Whether the server's disk guard has stopped a database. It does so by closing its connections.
pub(crate) async fn is_stopped(client: &Client, name: &str) -> bool {
    let query = format!("SELECT FROM pg_database WHERE datname = $1 AND {IS_STOPPED}");
    rows(client, &query, &[&name]).await.is_ok_and(|rows| !rows.is_empty())
}

/// Drops the databases that interrupted restores left.
pub(crate) async fn drop_leftovers(target: Target<'_>, client: &Client) -> Result<()> {
    let query = format!(
        "SELECT right(datname, 32) FROM pg_database WHERE datname ~ '^({STAGED}|{REPLACED})[0-9a-f]{{32}}$'"
    );
    for row in rows(client, &query, &[]).await? {
        let name: String = row.get(0);
        if try_lock(client, &name).await? {
            drop_copies(target, client, &name).await?;
        }
    }
    Ok(())
}

/// Returns the connection that holds the lock of an open database.
pub(crate) async fn lock(
    target: Target<'_>,
    Database { user, name, .. }: &Database,
) -> Result<Client> {
    let client = connect(target.tasks, target.connection).await?;
    if !try_lock(&client, name).await? {
        return Err(ApiError::conflict("another restore of this database is running"));
    }
    let is_open = "SELECT 1 FROM pg_database WHERE datname = $1 AND datallowconn \
                   AND pg_get_userbyid(datdba) = $2";
    if rows(&client, is_open, &[name, user]).await?.is_empty() {
        return Err(ApiError::not_found("database not found"));
    }
    Ok(client)
}

async fn open(dump: &Path, drops: bool) -> Result<format::Sql> {
    let dump = dump.to_owned();
    let opened = tokio::task::spawn_blocking(move || format::open(&dump, drops)).await;
    opened.map_err(|error| failure("cannot read the dump", &error))?.map_err(|it| unreadable(&it))
}

/// Renaming blocks new connections and waits for the open ones, which a second session closes meanwhile.
async fn swap(target: Target<'_>, client: &Client, name: &str) -> Result<()> {
    let oid =
        |prefix: &str| format!("(SELECT oid FROM pg_database WHERE datname = '{prefix}{name}')");
    let (old, new) = (oid(""), oid(STAGED));
    let rename = format!(
        "DELETE FROM pg_db_role_setting WHERE setdatabase = {new} \
           AND EXISTS (SELECT FROM pg_db_role_setting WHERE setdatabase = {old}); \
         UPDATE pg_db_role_setting SET setdatabase = {new} WHERE setdatabase = {old}; \
         ALTER DATABASE \"{name}\" RENAME TO {REPLACED}{name}; ALTER DATABASE {STAGED}{name} RENAME TO \"{name}\""
    );
    let other = connect(target.tasks, target.connection).await?;
    let found = rows(&other, &format!("SELECT {old}"), &[]).await?;
    let old: Option<u32> = found.first().and_then(|row| row.get(0));
    let terminate = async {
        let query = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datid = $1";
        loop {
            // If this fails, so does the renaming.
            drop(rows(&other, query, &[&old]).await);
            tokio::time::sleep(TERMINATE_INTERVAL).await;
        }
    };
    tokio::select! {
        renamed = order(client, &rename) => renamed,
        never = terminate => never,
    }
}

/// The provider has several jobs. The lock is held until the connection closes.
pub(crate) async fn try_lock(client: &Client, name: &str) -> Result<bool> {
    let query = "SELECT 1 WHERE pg_try_advisory_lock(hashtextextended($1, 0))";
    Ok(!rows(client, query, &[&name]).await?.is_empty())
}

async fn drop_copies(target: Target<'_>, client: &Client, name: &str) -> Result<()> {
    for prefix in [STAGED, REPLACED] {
        drop_database(target, client, &format!("{prefix}{name}")).await?;
    }
    Ok(())
}

pub(crate) fn client_tool(name: &str) -> Result<Command> {
    let installation = Installation::newest().map_err(|error| failure(name, &error))?;
    let account = Account::named("postgres").map_err(|error| failure(name, &error))?;
    let mut command = tool::command(installation.program(name));
    command.uid(account.uid).gid(account.gid).current_dir("/");
    Ok(command)
}
