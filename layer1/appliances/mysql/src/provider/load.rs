//! Checks a dump and runs its statements in a session.
//!
//! A routine, view, trigger, event, index or foreign key that cannot be created is reported as missing, and a row that violates
//! a CHECK causes a warning. A unique index in a syntax that MariaDB lacks, any other failure, and any change of a value refuse the dump.

mod changes;
mod databases;
mod dialect;

use std::path::Path;

use appliance_provider::{ApiError, Progress, Result, failure, space};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, BufReader};

use self::databases::Databases;
use super::dump::FIRST_LINE;
use super::objects::{Name, not_restored};
use super::rewrite::{
    Action, adapt, created_database, created_object, creates_unique_index, default_sequences,
    split_foreign_keys, unqualify,
};
use super::script::{Item, Splitter};
use super::tables::placeholder_option;
use super::warnings::{Warnings, excerpt};
use crate::wire::{Connection, MAX_MESSAGE, SqlError, identifier};

/// The first bytes of other engines' files.
const FOREIGN: [(&[u8], &str); 5] = [
    (b"PGDMP", "PostgreSQL"),
    (b"REDIS0", "Redis"),
    (b"VALKEY0", "Redis"),
    (b"\x6d\xe2\x99\x81", "MongoDB"),
    (b"SQLite format", "SQLite"),
];
/// The server's errors for a full disk, a full table and too many temporary files.
const DISK_FULL: [u16; 5] = [28, 201, 1021, 1114, 1026];
/// The server's errors for a shutdown, a lock that it could not get, a read-only server and a killed session.
const INTERRUPTED: [u16; 6] = [1053, 1205, 1213, 1290, 1317, 1927];
const SYNTAX_ERROR: u16 = 1064;
pub(super) const NO_SUCH_TABLE: u16 = 1146;
const CANNOT_CREATE_TABLE: u16 = 1005;
/// The server's errors for missing privileges on a database, table or routine.
const DENIED: [u16; 4] = [1044, 1142, 1143, 1370];
/// The starts of lines that `2>&1` or a terminal, as in `docker exec -t`, mixes into a dump. Errors are not among them.
const CHATTER: [&str; 6] = [
    "mysqldump: [Warning] ",
    "mysqldump: Deprecated program name",
    "/usr/bin/mysqldump: Deprecated program name",
    "Warning: ",
    "WARNING: ",
    "Enter password:",
];

/// What the comments and statements of a dump say about it.
#[derive(Debug, Default)]
struct Checks {
    is_own: bool,
    /// Whether it has the header of `mysqldump`, and not yet its last line.
    expects_trailer: bool,
    /// Whether it saved the session's settings, and has not yet restored them.
    expects_reset: bool,
    databases: Databases,
    /// What to add to an error, if it is from a newer MariaDB.
    origin: String,
    /// The database in its header.
    dumped: Option<String>,
}

/// Loads a dump into `staging`, the session's database. Returns whether the dump was made by this provider.
pub(super) async fn load(
    session: &mut Connection,
    staging: &str,
    dump: &Path,
    progress: &Progress,
    warnings: &mut Warnings,
) -> Result<bool> {
    let file = tokio::fs::File::open(dump).await.map_err(unreadable)?;
    let size = file.metadata().await.map_err(unreadable)?.len().max(1);
    let mut file = BufReader::with_capacity(256 << 10, file);
    let report = |read: u64| progress.set(format!("loading: {}%", read * 100 / size));
    let is_own = load_script(session, staging, &mut file, report, warnings).await?;
    progress.set("checking the constraints");
    check_constraints(session, warnings).await?;
    Ok(is_own)
}

/// Runs the statements of a dump in the session's database, and marks its placeholders with `staging`. `report` gets the
/// number of bytes that were read.
pub(super) async fn load_script(
    session: &mut Connection,
    staging: &str,
    file: &mut (dyn AsyncBufRead + Send + Unpin),
    report: impl Fn(u64),
    warnings: &mut Warnings,
) -> Result<bool> {
    let start = file.fill_buf().await.map_err(unreadable)?;
    if let Some((_, engine)) = FOREIGN.iter().find(|(magic, _)| start.starts_with(magic)) {
        return Err(foreign(engine));
    }
    if start.starts_with(b"\xff\xfe") || start.starts_with(b"\xfe\xff") {
        return Err(invalid(
            "the dump is UTF-16, as PowerShell's > writes it, which damages binary data: dump again with mysqldump --result-file",
        ));
    }
    let version = session.row("SELECT @@version").await?.at(0).to_owned();
    let max_warnings = changes::MAX_WARNINGS;
    session
        .execute(format!("SET check_constraint_checks = 0, max_error_count = {max_warnings}"))
        .await?;
    let (mut splitter, mut checks, mut line, mut read) =
        (Splitter::new(), Checks::default(), Vec::new(), 0);
    loop {
        line.clear();
        let mut limited = (&mut *file).take(MAX_MESSAGE as u64);
        if limited.read_until(b'\n', &mut line).await.map_err(unreadable)? == 0 {
            break;
        }
        if splitter.pending() + line.len() >= MAX_MESSAGE {
            return Err(invalid(format!(
                "the dump has a statement larger than {} MiB",
                MAX_MESSAGE >> 20
            )));
        }
        read += line.len() as u64;
        if splitter.is_complete() && CHATTER.iter().any(|start| line.starts_with(start.as_bytes()))
        {
            line.splice(..0, *b"-- ");
        }
        splitter.escaping_quotes = session.escaping_quotes();
        for item in splitter.push(&line) {
            match item {
                Item::Comment(text) => checks.comment(&text, &version)?,
                Item::Statement(line, sql) => {
                    let Some(sql) = checks.statement(sql, warnings)? else { continue };
                    let sql = dialect::adapt_table(sql, line, warnings)?;
                    report(read);
                    let ran = run(session, staging, (line, &sql), &checks, warnings).await;
                    // Users do not know the staging database.
                    ran.map_err(|error| ApiError {
                        message: without_name(&error.message, staging) + &checks.origin,
                        ..error
                    })?;
                }
            }
        }
    }
    if !splitter.is_complete() {
        return Err(invalid("the dump is truncated or not SQL: it ends inside a statement"));
    }
    if checks.expects_trailer || checks.expects_reset {
        return Err(invalid("the dump is truncated: its last lines are missing"));
    }
    session.execute("COMMIT").await?;
    Ok(checks.is_own)
}

fn unreadable(error: impl std::error::Error + 'static) -> ApiError {
    failure("cannot read the dump", &error)
}

fn without_name(message: &str, staging: &str) -> String {
    message.replace(&format!("`{staging}`."), "").replace(&format!("{staging}."), "")
}

async fn run(
    session: &mut Connection,
    staging: &str,
    (line, sql): (u64, &[u8]),
    checks: &Checks,
    warnings: &mut Warnings,
) -> Result<()> {
    let (object, failed) = (created_object(sql), |error| failed_statement(line, &error));
    let skipped = |name: &Name, error: &SqlError| {
        format!("{}, at line {line}", not_restored(name, &without_name(&excerpt(error), staging)))
    };
    changes::check_encoding(session, (line, sql), warnings).await.map_err(failed)?;
    if object.is_some() {
        // An error can roll back the whole transaction of a bulk insert.
        session.execute("COMMIT").await.map_err(failed)?;
        // Only a note says that an event was dropped because its time has passed.
        session.execute("SET sql_notes = 1, note_verbosity = DEFAULT").await.map_err(failed)?;
    }
    match (execute(session, sql, checks.source()).await, object) {
        // MariaDB cannot parse a functional index, and the table would accept duplicates without a unique one.
        (Err(error), Some(_))
            if error.code() == Some(SYNTAX_ERROR) && creates_unique_index(sql) =>
        {
            return Err(failed(error));
        }
        (Err(error), Some(object)) if is_permanent(&error) => {
            warnings.push_missing(skipped(&object, &error));
            return Ok(());
        }
        (Err(error), None) if error.code() == Some(NO_SUCH_TABLE) => {
            if !create_missing_sequences(session, staging, sql, warnings).await.map_err(failed)? {
                return Err(failed(error));
            }
            execute(session, sql, checks.source()).await.map_err(failed)?;
        }
        // A foreign key outlives the index of its parent, but cannot be created without it.
        (Err(error), None) if error.code() == Some(CANNOT_CREATE_TABLE) => {
            let (table, keys) = split_foreign_keys(sql);
            execute(session, &table, checks.source()).await.map_err(failed)?;
            changes::check(session, (line, &table), checks.is_own, warnings).await?;
            for (key, add) in keys {
                match execute(session, &add, checks.source()).await {
                    Err(error) if is_permanent(&error) => {
                        warnings.push_missing(skipped(&key, &error))
                    }
                    added => added.map_err(failed)?,
                }
            }
            return Ok(());
        }
        (executed, _) => executed.map_err(failed)?,
    }
    changes::check(session, (line, sql), checks.is_own, warnings).await
}

/// A table outlives the sequence of its default, but cannot be created without it. Returns whether `sql` has such a default.
async fn create_missing_sequences(
    session: &mut Connection,
    staging: &str,
    sql: &[u8],
    warnings: &mut Warnings,
) -> Result<bool, SqlError> {
    let sequences = default_sequences(sql);
    for sequence in &sequences {
        let create =
            format!("CREATE SEQUENCE {} {}", identifier(sequence), placeholder_option(staging));
        match session.execute(create).await {
            Ok(()) => warnings.push(format!(
                "the sequence {sequence:?} does not exist, but the default of a column uses it"
            )),
            Err(error) if is_permanent(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(!sequences.is_empty())
}

/// Warns of each CHECK constraint that a loaded row violates.
async fn check_constraints(session: &mut Connection, warnings: &mut Warnings) -> Result<()> {
    session.execute("SET sql_mode = DEFAULT, time_zone = DEFAULT, NAMES utf8mb4").await?;
    // The catalog has four question marks for an emoji, so such a condition cannot be tested.
    let list = "SELECT table_name, constraint_name, check_clause FROM information_schema.check_constraints \
                WHERE constraint_schema = DATABASE() AND check_clause NOT LIKE '%????%' ORDER BY 1, 2";
    for constraint in session.query(list).await? {
        let (table, name, clause) = (constraint.at(0), constraint.at(1), constraint.at(2));
        let query = format!("SELECT 1 FROM {} WHERE NOT ({clause}) LIMIT 1", identifier(table));
        let is_violated = match session.query(&query).await {
            Err(error) if is_permanent(&error) => true,
            rows => !rows?.is_empty(),
        };
        if is_violated {
            warnings.push(format!(
                "rows of the table {table:?} violate the constraint {name:?}: they were restored, and it applies when they are updated"
            ));
        }
    }
    Ok(())
}

/// Whether the server refused a statement because of what it says, so that repeating it would not help.
pub(super) fn is_permanent(error: &SqlError) -> bool {
    error.code().is_some_and(|code| !INTERRUPTED.contains(&code) && !DISK_FULL.contains(&code))
}

/// A statement may name the `source` database. The name is removed only after a refusal, because a table or an alias may
/// have it too.
async fn execute(
    session: &mut Connection,
    sql: &[u8],
    source: Option<&str>,
) -> Result<(), SqlError> {
    match (session.execute(sql).await, source) {
        (Err(SqlError::Server { code, .. }), Some(source)) if DENIED.contains(&code) => {
            session.execute(unqualify(sql, source)).await
        }
        (result, _) => result,
    }
}

impl Checks {
    /// The name of the database that was dumped.
    fn source(&self) -> Option<&str> {
        self.databases.selected.as_deref().or(self.dumped.as_deref())
    }

    fn comment(&mut self, text: &str, server: &str) -> Result<()> {
        if text == FIRST_LINE {
            (self.is_own, self.expects_trailer) = (true, true);
        } else if text.starts_with("-- MySQL dump ") || text.starts_with("-- MariaDB dump ") {
            self.expects_trailer = true;
        } else if text.starts_with("-- Dump completed") {
            self.expects_trailer = false;
        } else if let Some((_, name)) = text.split_once(" Database: ") {
            self.dumped = Some(name.trim_matches('`').to_owned());
        } else if text.starts_with("-- PostgreSQL database") {
            return Err(foreign("PostgreSQL"));
        } else if let Some(version) = text.strip_prefix("-- Server version")
            && let Some((dumped, running)) = series(version).zip(series(server))
            && dumped > running
        {
            self.origin = format!(
                " (the dump is from MariaDB {}.{}, which is newer than this server's {}.{})",
                dumped.0, dumped.1, running.0, running.1
            );
        }
        Ok(())
    }

    /// The statement to run instead, if any.
    fn statement(&mut self, sql: Vec<u8>, warnings: &mut Warnings) -> Result<Option<Vec<u8>>> {
        if sql.starts_with(b"/*!40101 SET @OLD_CHARACTER_SET_CLIENT=") {
            self.expects_reset = true;
        } else if sql.starts_with(b"/*!40101 SET CHARACTER_SET_CLIENT=@OLD_") {
            self.expects_reset = false;
        }
        let is_skipped = created_database(&sql)
            .map_or(self.databases.is_in_system, |name| databases::is_system(&name));
        match adapt(sql) {
            Action::Run(sql) => Ok((!is_skipped).then_some(sql)),
            Action::Use(name) => self.databases.enter(&name, warnings).map(|()| None),
            Action::Skip => Ok(None),
        }
    }
}

/// The major and minor number of a version of MariaDB. `None` for MySQL.
fn series(version: &str) -> Option<(u32, u32)> {
    let mut numbers =
        version.split_once("-MariaDB")?.0.trim_start_matches([':', ' ', '\t']).split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// An error after which the resource has its old data.
pub(super) fn invalid(problem: impl std::fmt::Display) -> ApiError {
    ApiError::validation_plain(problem.to_string())
}

/// Like [`invalid`], but the same dump may load later.
fn temporary(problem: impl std::fmt::Display) -> ApiError {
    ApiError::conflict(invalid(problem).message)
}

fn foreign(engine: &str) -> ApiError {
    invalid(format!("the file is a {engine} dump, not a MySQL dump"))
}

fn failed_statement(line: u64, error: &SqlError) -> ApiError {
    if error.code().is_some_and(|code| DISK_FULL.contains(&code)) {
        return space::exhausted();
    }
    if !is_permanent(error) {
        return temporary(format!(
            "the server became unavailable at line {line} of the dump: {error}"
        ));
    }
    let is_denied = error.code().is_some_and(|code| DENIED.contains(&code));
    let error = excerpt(error);
    let hint = if is_denied {
        ": remove the names of other databases from the dump".to_owned()
    } else {
        changes::encoding_hint(&error)
    };
    invalid(format!("line {line} of the dump failed: {error}{hint}"))
}
