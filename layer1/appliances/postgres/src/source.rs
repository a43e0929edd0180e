//! Replaces a database with a verified copy of one outside the cluster.
//!
//! The source's server may be hostile. Only `trust`, `psql` and `pg_dump` talk to it, without this server's credentials, and at
//! the one address that the controller has checked. The dump is loaded like an uploaded one, in a session of the owner.
//!
//! A session holds the dump's snapshot, in which the source computes its own checksums. So the source may take writes,
//! and its rows are transferred once.

mod session;
mod trust;

use std::collections::BTreeMap;
use std::time::Duration;

use appliance_provider::{
    ApiError, Database, Inventory, Progress, Result, Source, SourceCopy, SourceInfo, failure, tool,
};
use tokio::process::Command;
use tokio::time::{Instant, timeout};
use tokio_postgres::Client;

use self::session::Session;
use crate::databases::{connect, order, rows};
use crate::dumps::{TCP_TIMEOUTS, client_tool, try_lock};
use crate::load::upload::Mode;
use crate::load::{Target, describe};
use crate::sql::literal;

/// The oldest major version that runs the statements of the comparison.
const MIN_VERSION: u32 = 12;
const OPEN_TIMEOUT: Duration = Duration::from_secs(120);
const COPY_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// How long to wait for a restore that is deleting its staged data.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const LOCK_INTERVAL: Duration = Duration::from_millis(100);
const MAX_DIFFERENCES: usize = 10;
const SYSTEM_ROOTS: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Overrides, until the end of the transaction, the settings that affect the text of values or would end the session.
const SETTINGS: &str = "SET LOCAL search_path = pg_catalog; DO $$ BEGIN PERFORM set_config(name, value, true) FROM ( \
     VALUES ('DateStyle', 'ISO'), ('IntervalStyle', 'postgres'), ('TimeZone', 'UTC'), ('extra_float_digits', '3'), \
     ('bytea_output', 'hex'), ('lc_monetary', 'C'), ('quote_all_identifiers', 'off'), ('row_security', 'off'), \
     ('statement_timeout', '0'), ('lock_timeout', '60s'), ('transaction_timeout', '0'), ('jit', 'off'), \
     ('idle_in_transaction_session_timeout', '0')) \
     wanted (name, value) WHERE current_setting(name, true) IS NOT NULL; END $$;";
const DESCRIBE: &str = "SELECT json_build_array(current_setting('server_version_num')::int / 10000, \
     pg_database_size(current_database()), pg_export_snapshot());";
/// The statements that each return the name and the state of a sequence, as a JSON array.
const SEQUENCES: &str = include_str!("source/sequences.sql");
/// The same for the tables and the large objects.
const TABLES: &str = include_str!("source/tables.sql");
/// The statements that let the owner read all rows.
const UNFORCE: &str = "SELECT format('ALTER TABLE ONLY %s NO FORCE ROW LEVEL SECURITY', oid::regclass) \
     FROM pg_class WHERE relforcerowsecurity";

type Contents = BTreeMap<String, String>;

/// Fails unless the source accepts its credentials, and has a version that can be copied to this server.
pub(crate) async fn inspect(target: Target<'_>, source: &Source) -> Result<SourceInfo> {
    let trusted = Box::pin(trust::establish(target.tasks, source)).await?;
    let (_, info, _) = open(target, &trusted.source).await?;
    Ok(info)
}

/// Returns a read-only transaction, and the name of its snapshot.
async fn open(target: Target<'_>, source: &Source) -> Result<(Session, SourceInfo, String)> {
    let mut session = Session::start(command("psql", source)?)?;
    let script = format!("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; {SETTINGS} {DESCRIBE}");
    let described = timeout(OPEN_TIMEOUT, session.query::<(u32, u64, String)>(&script)).await;
    let described = described.map_err(|_| unreadable("it does not respond"))??.pop();
    let (version, bytes, snapshot) = described.ok_or_else(|| unreadable("it sent no version"))?;
    let client = connect(target.tasks, target.connection).await?;
    let own =
        rows(&client, "SELECT current_setting('server_version_num')::int / 10000", &[]).await?;
    let own = own.first().ok_or_else(ApiError::unknown)?.get::<_, i32>(0).unsigned_abs();
    if !(MIN_VERSION..=own).contains(&version) {
        return Err(ApiError::validation_plain(format!(
            "the source runs PostgreSQL {version}, and this server can copy only versions {MIN_VERSION} to {own}: dump \
             it with its own pg_dump, and restore the file. For Heroku, run `heroku pg:backups:capture`, \
             `heroku pg:backups:download -o latest.dump` and `flynn pg restore --clean -f latest.dump`"
        )));
    }
    Ok((session, SourceInfo { bytes, version }, snapshot))
}

/// Loads the source into the empty database `into`, compares the two, and returns warnings.
pub(crate) async fn load(
    target: Target<'_>,
    into: &Database,
    request: &SourceCopy,
    progress: &Progress,
) -> Result<Vec<String>> {
    let trusted = Box::pin(trust::establish(target.tasks, &request.source)).await?;
    let copied = timeout(COPY_TIMEOUT, copy_and_compare(target, into, &trusted.source, progress));
    let warnings = copied.await.map_err(|_| unreadable("the copy takes more than a day"))??;
    let comment =
        format!("COMMENT ON DATABASE \"{}\" IS {}", into.name, literal(&mark(&request.key)));
    order(&connect(target.tasks, target.connection).await?, &comment).await?;
    Ok(warnings)
}

/// Waits until no restore of the database is running, and returns whether it is the copy with this key.
pub(crate) async fn is_copied(target: Target<'_>, name: &str, key: &str) -> Result<bool> {
    let client = connect(target.tasks, target.connection).await?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    while !try_lock(&client, name).await? {
        if Instant::now() > deadline {
            return Err(ApiError::conflict("another restore of this database is running"));
        }
        tokio::time::sleep(LOCK_INTERVAL).await;
    }
    let query =
        "SELECT FROM pg_database WHERE datname = $1 AND shobj_description(oid, 'pg_database') = $2";
    let found = rows(&client, query, &[&name, &mark(key)]).await?;
    // The caller's next request must find the lock free.
    order(&client, "SELECT pg_advisory_unlock_all()").await?;
    Ok(!found.is_empty())
}

/// The comment of a copy.
fn mark(key: &str) -> String {
    format!("restored by operation {key}")
}

async fn copy_and_compare(
    target: Target<'_>,
    into: &Database,
    source: &Source,
    progress: &Progress,
) -> Result<Vec<String>> {
    let (mut session, _, snapshot) = open(target, source).await?;
    progress.set("Copying the data");
    let before = session.contents(SEQUENCES).await?;
    let (mut warnings, mut contents) = tokio::try_join!(
        restore(target, into, source, &snapshot, progress),
        session.contents(TABLES)
    )?;
    // A snapshot does not cover sequences, so the dump's value is known only for those that have not changed.
    let mut sequences = session.contents(SEQUENCES).await?;
    drop(session);
    sequences.retain(|name, state| before.get(name) == Some(state));
    if sequences != before {
        warnings.push(
            "the source took writes during the copy, and the copy lacks them: stop its clients and repeat the \
             restore before you switch"
                .to_owned(),
        );
    }
    contents.append(&mut sequences);
    progress.set("Comparing the copy with its source");
    let owner = target.connect_owner(&into.name, &into.user, &into.password).await;
    let owner = owner.map_err(|error| failure("cannot connect to the database", &error))?;
    let copy = Inventory { contents: read_copy(&owner).await?, ..Inventory::default() };
    let mut differences = Inventory { contents, ..Inventory::default() }.differences(&copy);
    if differences.is_empty() {
        return Ok(warnings);
    }
    differences.truncate(MAX_DIFFERENCES);
    Err(ApiError::validation_plain(format!(
        "the copy differs from its source. If a table was altered or truncated during the copy, try again: {}",
        String::from_iter(differences.join("; ").chars().take(2000))
    )))
}

/// Loads the dump as it arrives.
async fn restore(
    target: Target<'_>,
    into: &Database,
    source: &Source,
    snapshot: &str,
    progress: &Progress,
) -> Result<Vec<String>> {
    let broken = |error| failure("cannot create a pipe", &error);
    let (reader, writer) = std::io::pipe().map_err(broken)?;
    // A failed load must not be reported as the broken pipe that it would cause.
    let _open = reader.try_clone().map_err(broken)?;
    let mut command = command("pg_dump", source)?;
    command.args(["--create", "--encoding=UTF8", "--lock-wait-timeout=60s"]);
    command.arg(format!("--snapshot={snapshot}")).stdout(writer);
    // The pipe ends only when the command is dropped.
    let dump = async move {
        tool::run_redirected(&mut command).await.map_err(|error| unreadable(&error.message))
    };
    let (_, warnings) =
        tokio::try_join!(biased; dump, target.restore(into, reader, Mode::Merge, progress))?;
    Ok(warnings)
}

/// It changes nothing, because its transaction is never committed.
async fn read_copy(owner: &Client) -> Result<Contents> {
    let read = async {
        owner
            .batch_execute(&format!("BEGIN; {SETTINGS} SET LOCAL statement_timeout = '12h'"))
            .await?;
        let mut entries = Vec::<String>::new();
        for list in [UNFORCE, SEQUENCES, TABLES] {
            for statement in owner.query(list, &[]).await? {
                for row in owner.query_typed(statement.try_get(0)?, &[]).await? {
                    entries.push(row.try_get(0)?);
                }
            }
        }
        owner.batch_execute("ROLLBACK").await.map(|()| entries)
    };
    let entries = read.await.map_err(|error| {
        ApiError::validation_plain(format!("cannot read the copy: {}", describe(&error)))
    })?;
    let parsed = entries.iter().map(|entry| serde_json::from_str::<(String, String)>(entry));
    parsed.collect::<Result<_, _>>().map_err(|error| failure("cannot read the copy", &error))
}

/// A client of the source. libpq reads no options from these variables, and no files without a home directory.
fn command(program: &str, source: &Source) -> Result<Command> {
    let mut command = client_tool(program)?;
    command.args([TCP_TIMEOUTS, "--no-password"]).envs([
        ("PGHOST", source.host.as_str()),
        ("PGHOSTADDR", &source.address.to_string()),
        ("PGPORT", &source.port.to_string()),
        ("PGUSER", &source.user),
        ("PGPASSWORD", &source.password),
        ("PGDATABASE", &source.database),
        ("PGSSLMODE", &source.ssl_mode),
        ("PGCHANNELBINDING", &source.channel_binding),
        ("PGGSSENCMODE", "disable"),
        ("PGCLIENTENCODING", "UTF8"),
        ("PGCONNECT_TIMEOUT", "30"),
        ("PGAPPNAME", "flynn-restore"),
        ("HOME", "/nonexistent"),
    ]);
    // With root certificates, the mode `require` would verify too.
    if source.ssl_mode == "verify-full" {
        command.env("PGSSLROOTCERT", SYSTEM_ROOTS);
    }
    Ok(command)
}

/// `cause` may be the output of a client, which quotes the source's server.
fn unreadable(cause: &str) -> ApiError {
    let cause = Vec::from_iter(cause.split_whitespace()).join(" ").replace(char::is_control, "");
    let hint = match cause.contains("server does not support SSL") {
        true => ". To copy it without encryption, add ?sslmode=disable to the URL",
        false => "",
    };
    ApiError::validation_plain(format!("cannot read the source database: {cause}{hint}"))
}
