//! Loads plain-text dumps. Cluster restores, point-in-time restores, the restore drill and users' uploads use this loader.
//!
//! An app's dump contains the app's code, which runs while the dump is loaded: CHECK constraints, generated columns, index
//! expressions and materialized views. So the dump runs in a session of the database's owner. The superuser only creates
//! the database, the extensions and foreign servers that an operator had set up, and the database's settings.

mod adapt;
mod cluster;
mod connection;
mod downgrade;
mod lexer;
mod roles;
mod script;
mod session;
mod statement;
pub(crate) mod upload;

use std::io::{Read, Write};

use appliance_api::settings::MAX_LOCKS;
use kit_tasks::Tasks;
use serde::Serialize;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

pub use self::cluster::load_cluster;
use self::roles::{PRIVILEGES, Roles};
use self::script::Script;
use self::session::Session;
use crate::databases::{Connection, Database, Secret};
use crate::sql::{self, SqlError};

/// Overrides what an app may have set for its role or database. The timeout ends a statement that would never finish.
const SESSION_OPTIONS: &str = "-c role=none -c default_transaction_read_only=off -c synchronous_commit=off \
     -c local_preload_libraries= -c idle_session_timeout=0 -c statement_timeout=12h -c exit_on_error=off \
     -c array_nulls=on";
/// The same for `pg_dump`, which connects to an app's database as the superuser.
pub(crate) const DUMP_OPTIONS: &str = "-c role=none -c search_path=pg_catalog -c local_preload_libraries= -c statement_timeout=0 \
     -c idle_session_timeout=0";
/// How many warnings, and how many errors, are listed for one database.
const MAX_PROBLEMS: usize = 20;
/// How many warnings are listed for a dump that a user uploaded.
const MAX_UPLOAD_WARNINGS: usize = 300;
/// Whether a database has relations, functions or large objects besides those of extensions.
const HAS_OBJECTS: &str = "EXISTS (SELECT FROM (\
      SELECT tableoid, oid FROM pg_catalog.pg_class WHERE relkind IN ('r', 'p', 'f', 'v', 'm', 'S') \
      UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_proc \
      UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_largeobject_metadata) o \
    WHERE o.oid >= 16384 AND NOT EXISTS (\
      SELECT FROM pg_catalog.pg_depend WHERE classid = o.tableoid AND objid = o.oid AND deptype = 'e'))";
/// The starts of the statements without which a database still has all its objects.
const NOT_OBJECTS: [&str; 7] = [
    "COMMENT ",
    "GRANT ",
    "REVOKE ",
    "ALTER DEFAULT PRIVILEGES ",
    "ALTER DATABASE ",
    "ALTER ROLE ",
    "SET ",
];
/// How many characters of a statement or of an error message are quoted.
const MAX_QUOTE: usize = 300;

/// Why a load stopped.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("cannot read the dump")]
    Read(#[from] std::io::Error),
    #[error("cannot connect to the database server")]
    Connect(#[from] SqlError),
    #[error("a statement failed")]
    Statement(#[from] tokio_postgres::Error),
    #[error("the dump does not name the database's owner")]
    NoOwner,
    #[error("the dump is empty or damaged: it contains no database")]
    NoDatabase,
    #[error("cannot restore the platform's database {name}: {problem}")]
    Platform { name: String, problem: String },
}

impl LoadError {
    fn describe(&self) -> String {
        kit_diagnostics::with_causes(self)
    }
}

/// What could not be restored in one database.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub database: String,
    /// Constraints that are NOT VALID now, and objects without data, such as indexes, that were not created.
    pub warnings: Vec<String>,
    /// Data that was not loaded.
    pub errors: Vec<String>,
    /// The first warnings about objects that were not created. Comments, privileges and settings do not count.
    #[serde(skip)]
    omitted: Vec<String>,
    /// The first failure that was not the dump's fault, such as a lost connection or a full disk.
    #[serde(skip)]
    interruption: Option<String>,
    #[serde(skip)]
    is_disk_full: bool,
    /// Whether it lists up to [`MAX_UPLOAD_WARNINGS`].
    #[serde(skip)]
    is_long: bool,
}

impl Report {
    /// Describes an error, and records it if it may not recur.
    fn cause(&mut self, error: &tokio_postgres::Error) -> String {
        // Lost connections, a read-only database, deadlocks, exhausted resources, timeouts, shutdowns and I/O errors.
        const TRANSIENT: [&str; 7] = ["08", "25006", "40", "53", "55P03", "57", "58030"];
        let is_transient =
            |state: &SqlState| TRANSIENT.iter().any(|it| state.code().starts_with(it));
        self.is_disk_full |= error.code() == Some(&SqlState::DISK_FULL);
        if error.code().is_none_or(is_transient) {
            self.interruption.get_or_insert_with(|| one_line(&describe(error)));
        }
        describe(error)
    }

    fn warn(&mut self, outcome: &str, sql: &str, reason: &str) {
        self.note(&problem(outcome, sql, reason));
    }

    /// Reports a statement that has failed.
    fn skip(&mut self, sql: &str, reason: &str) {
        let text = problem("not restored", sql, reason);
        let is_object = !NOT_OBJECTS.iter().any(|start| sql.starts_with(start));
        if is_object && self.omitted.len() < MAX_UPLOAD_WARNINGS {
            self.omitted.push(text.clone());
        }
        self.note(&text);
    }

    pub(crate) fn omitted(&self) -> &[String] {
        &self.omitted
    }

    fn note(&mut self, text: &str) {
        let limit = if self.is_long { MAX_UPLOAD_WARNINGS } else { MAX_PROBLEMS };
        push_problem(&mut self.warnings, text, limit);
    }

    fn fail(&mut self, sql: &str, reason: &str) {
        push_problem(&mut self.errors, &problem("data not loaded", sql, reason), MAX_PROBLEMS);
    }
}

/// Writes the reports that have a problem, each as one line of JSON.
pub fn write_reports(reports: &[Report], mut output: impl Write) -> std::io::Result<()> {
    for report in reports.iter().filter(|it| !it.warnings.is_empty() || !it.errors.is_empty()) {
        serde_json::to_writer(&mut output, report)?;
        writeln!(output)?;
    }
    output.flush()
}

fn problem(outcome: &str, sql: &str, reason: &str) -> String {
    // A user mapping's options have a password.
    let sql = sql.split(" OPTIONS (").next().unwrap_or(sql);
    format!("{outcome}: {}: {}", one_line(sql), one_line(reason))
}

fn push_problem(problems: &mut Vec<String>, text: &str, limit: usize) {
    if problems.len() < limit {
        problems.push(text.to_owned());
    } else if problems.len() == limit {
        problems.push("further problems are not listed".to_owned());
    }
}

fn one_line(text: &str) -> String {
    let words = text.trim_end_matches(';').split_whitespace();
    let characters = words.flat_map(|word| word.chars().chain([' '])).filter(|c| !c.is_control());
    characters.take(MAX_QUOTE).collect::<String>().trim_end().to_owned()
}

/// The server's message without its detail, which would quote the app's rows.
pub(crate) fn describe(error: &tokio_postgres::Error) -> String {
    let Some(error) = error.as_db_error() else { return error.to_string() };
    let message = error.message();
    // Only the hint tells a full lock table from other shortages of memory.
    match error.hint().is_some_and(|hint| hint.contains(MAX_LOCKS)) {
        true => format!("{message}: raise {MAX_LOCKS} with flynn pg settings"),
        false => message.to_owned(),
    }
}

/// The server that is loaded, with the superuser's credentials.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub(crate) tasks: &'a Tasks,
    pub(crate) connection: &'a Connection,
}

impl Target<'_> {
    /// Loads a dump that was made with `--no-owner` into an empty database.
    pub(crate) async fn load(
        self,
        into: &Database,
        former_owner: &str,
        input: impl Read + Send + 'static,
    ) -> Result<Report, LoadError> {
        self.load_with(Some(self.connect_admin(&into.name).await?), into, former_owner, input).await
    }

    /// Like [`load`](Self::load), for a user who is not a cluster admin: the superuser runs none of its statements.
    pub(crate) async fn load_untrusted(
        self,
        into: &Database,
        former_owner: &str,
        input: impl Read + Send + 'static,
    ) -> Result<Report, LoadError> {
        self.load_with(None, into, former_owner, input).await
    }

    async fn load_with(
        self,
        admin: Option<Client>,
        into: &Database,
        former_owner: &str,
        input: impl Read + Send + 'static,
    ) -> Result<Report, LoadError> {
        let client = self.connect_owner(&into.name, &into.user, &into.password).await?;
        // The app uses the database as soon as this returns.
        client.batch_execute("SET synchronous_commit = on").await?;
        let report = Report { database: into.name.clone(), ..Report::default() };
        let owners = (into.user.clone(), Some(former_owner.to_owned()));
        let roles = Roles::new(&client, &into.user, Some(former_owner)).await?;
        let mut session = Session::new(client, admin, owners, report);
        let mut script = Script::new(input)?;
        while let Some(sql) = script.next_statement()? {
            let sql = match String::from_utf8(sql) {
                Ok(sql) if PRIVILEGES.iter().any(|prefix| sql.starts_with(prefix)) => roles
                    .privilege(&sql, script.version, &mut session.report)
                    .map(|(sql, _)| sql.into_bytes()),
                // The owner grants what another role had passed on.
                Ok(sql) if sql.starts_with("SET SESSION AUTHORIZATION ") => None,
                Ok(sql) => roles.policy(sql, &mut session.report).map(String::into_bytes),
                Err(invalid) => Some(invalid.into_bytes()),
            };
            if let Some(sql) = sql {
                session.run(&sql, &mut script).await?;
            }
        }
        Ok(session.finish().await)
    }

    /// Whether a database has no relations, functions or large objects besides those of extensions.
    pub(crate) async fn is_empty(self, database: &str) -> Result<bool, SqlError> {
        let query = format!("SELECT 1 WHERE {HAS_OBJECTS}");
        let client = self.connect_admin(database).await?;
        Ok(sql::with_timeout(client.query(&query, &[])).await?.is_empty())
    }

    pub(crate) async fn connect_admin(self, database: &str) -> Result<Client, SqlError> {
        let options = format!("{SESSION_OPTIONS} -c search_path=pg_catalog");
        self.connect(database, (&self.connection.user, &self.connection.password), &options).await
    }

    pub(crate) async fn connect_owner(
        self,
        database: &str,
        user: &str,
        password: &Secret,
    ) -> Result<Client, SqlError> {
        self.connect(database, (user, password), SESSION_OPTIONS).await
    }

    async fn connect(
        self,
        database: &str,
        (user, password): (&str, &Secret),
        options: &str,
    ) -> Result<Client, SqlError> {
        let mut config = tokio_postgres::Config::new();
        config.dbname(database);
        config.user(user).password(&password.0).options(options).application_name("flynn-restore");
        let client = connection::connect(self.tasks, self.connection, config).await?;
        // A server that no provider has prepared refuses this to an owner.
        drop(sql::with_timeout(client.batch_execute(crate::activity::UNTRACKED)).await);
        Ok(client)
    }
}
