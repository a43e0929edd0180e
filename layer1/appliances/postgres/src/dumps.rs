//! Dumps one database for the provider API, and replaces one with a dump or with an empty database.
//!
//! A dump is loaded into a second database of the same owner, which then takes the first one's name in one transaction.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use appliance_provider::{ApiError, Database, Output, Result, empty_dump, failure, tool};
use tokio::process::Command;
use tokio_postgres::Client;

use crate::Account;
use crate::databases::{Connection, connect, drop_database, order, rows};
use crate::load::{DUMP_OPTIONS, Target};
use crate::server::Installation;

const CUSTOM_FORMAT: [u8; 5] = *b"PGDMP";
/// The prefixes of the database that is being loaded, and of the one that it replaced.
const STAGED: &str = "staged_";
const REPLACED: &str = "replaced_";
const TERMINATE_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) async fn dump(server: &Connection, name: &str, output: &mut Output) -> Result<()> {
    let (mut command, _) = client_tool("pg_dump")?;
    command.args([
        "--format=custom",
        "--no-owner",
        "--no-acl",
        "--encoding=UTF8",
        "--lock-wait-timeout=60s",
    ]);
    command.env("PGHOST", &server.host).env("PGPORT", server.port.to_string());
    command.env("PGUSER", &server.user).env("PGPASSWORD", &server.password.0);
    output.run(command.env("PGDATABASE", name).env("PGOPTIONS", DUMP_OPTIONS)).await
}

/// Returns warnings. All open connections to the database are closed.
pub(crate) async fn restore(
    target: Target<'_>,
    database: &Database,
    dump: &Path,
) -> Result<Vec<String>> {
    replace(target, database, Some(to_script(dump).await?)).await
}

/// Replaces the database with a new one, which is empty without a script. Its settings are kept; if it has none,
/// it gets those of the script.
pub(crate) async fn replace(
    target: Target<'_>,
    database: &Database,
    script: Option<File>,
) -> Result<Vec<String>> {
    let Database { user, name, .. } = database;
    let client = connect(target.tasks, target.connection).await?;
    if !try_lock(&client, name).await? {
        return Err(ApiError::conflict("another restore of this database is running"));
    }
    let is_open = "SELECT 1 FROM pg_database WHERE datname = $1 AND datallowconn \
                   AND pg_get_userbyid(datdba) = $2";
    if rows(&client, is_open, &[name, user]).await?.is_empty() {
        return Err(ApiError::not_found("database not found"));
    }
    drop_copies(target, &client, name).await?;
    let staged = Database { name: format!("{STAGED}{name}"), ..database.clone() };
    let restored = async {
        let create = format!("CREATE DATABASE {STAGED}{name} OWNER \"{user}\" TEMPLATE template0");
        order(&client, &create).await?;
        order(&client, &format!("REVOKE ALL ON DATABASE {STAGED}{name} FROM PUBLIC")).await?;
        let Some(script) = script else {
            return swap(target, &client, name).await.map(|()| Vec::new());
        };
        let report = target.load_untrusted(&staged, script).await;
        let report = report.map_err(|error| failure("cannot load the dump", &error))?;
        if let Some(cause) = report.interruption {
            return Err(ApiError::conflict(format!(
                "the restore was interrupted ({cause}): run it again"
            )));
        }
        if let Some(error) = report.errors.first() {
            return Err(ApiError::validation_plain(format!("cannot load the dump: {error}")));
        }
        let is_empty = async |name: &str| {
            target.is_empty(name).await.map_err(|error| failure("cannot list the tables", &error))
        };
        if is_empty(&staged.name).await? && !is_empty(name).await? {
            return Err(empty_dump("pg"));
        }
        swap(target, &client, name).await.map(|()| report.warnings)
    };
    let restored = restored.await;
    if let Err(error) = drop_copies(target, &client, name).await {
        tracing::warn!(%error, "cannot drop a temporary database, retrying later");
    }
    restored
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

/// Converts an archive to SQL in a file without a name, which also finds a truncated one.
async fn to_script(dump: &Path) -> Result<File> {
    let unusable = |error: std::io::Error| failure("cannot read the dump", &error);
    let mut magic = [0; CUSTOM_FORMAT.len()];
    if File::open(dump).map_err(unusable)?.read_exact(&mut magic).is_err() || magic != CUSTOM_FORMAT
    {
        return Err(ApiError::validation_plain(
            "the file is not a PostgreSQL dump in the custom format: use `flynn pg restore` for the other formats",
        ));
    }
    let (mut command, account) = client_tool("pg_restore")?;
    let script =
        tempfile::NamedTempFile::new_in(dump.parent().unwrap_or(dump)).map_err(unusable)?;
    std::os::unix::fs::chown(script.path(), Some(account.uid), None).map_err(unusable)?;
    // With --create, the script has the database's settings.
    command.args(["--no-owner", "--no-acl", "--create", "--file"]).arg(script.path());
    let converted = tool::run(command.stdin(File::open(dump).map_err(unusable)?)).await;
    converted.map_err(|error| ApiError::validation_plain(error.message))?;
    Ok(script.into_file())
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

fn client_tool(name: &str) -> Result<(Command, Account)> {
    let installation = Installation::newest().map_err(|error| failure(name, &error))?;
    let account = Account::named("postgres").map_err(|error| failure(name, &error))?;
    let mut command = tool::command(installation.program(name));
    command.uid(account.uid).gid(account.gid).current_dir("/");
    Ok((command, account))
}
