//! Restores a dump that a user uploaded.
//!
//! The dump is never given to psql. Each statement goes to the server on a connection that logged in as the database's
//! owner, so a dump can do exactly what the app can: it has no meta-commands, variables, files or programs.

pub(crate) mod streamed;

use std::io::{self, Read};

use appliance_api::transfer::REASON_STATEMENT_FAILED;
use appliance_provider::{ApiError, Progress, Result, empty_dump, failure, space};
use tokio::sync::oneshot;
use tokio_postgres::NoTls;
use tokio_postgres::error::SqlState;

use super::roles::{PUBLIC, Roles};
use super::script::{Item, Script, Statement, split_identifier};
use super::session::Session;
use super::statement::{Action, classify};
use super::{HAS_OBJECTS, LoadError, Report, SESSION_OPTIONS, Target, adapt, downgrade, one_line};
use crate::databases::Database;
use crate::{logins, sql};

/// Drops all objects in the database.
const EMPTY: &str = "DO $$ DECLARE name text; BEGIN \
    FOR name IN SELECT nspname FROM pg_catalog.pg_namespace \
        WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' LOOP \
    EXECUTE pg_catalog.format('DROP SCHEMA %I CASCADE', name); END LOOP; \
    PERFORM pg_catalog.lo_unlink(oid) FROM pg_catalog.pg_largeobject_metadata; \
    CREATE SCHEMA public; END $$";
const HAS_SETTINGS: &str = "EXISTS (SELECT FROM pg_catalog.pg_db_role_setting, pg_catalog.pg_database d \
     WHERE d.oid = setdatabase AND datname = pg_catalog.current_database())";
/// The objects that can have default privileges.
const OBJECTS: &str = "SELECT ARRAY(SELECT oid FROM pg_catalog.pg_class UNION ALL SELECT oid FROM pg_catalog.pg_proc \
     UNION ALL SELECT oid FROM pg_catalog.pg_type UNION ALL SELECT oid FROM pg_catalog.pg_namespace)";
const REVOKE_INHERITED: &str = include_str!("inherited.sql");
/// While a restore waits for a lock, the app's queries wait behind it.
const SETUP: &str = "SET synchronous_commit = on; SET lock_timeout = '2min'";
/// What `pg_dump` writes to reconnect and to protect psql.
const SKIPPED_COMMANDS: [&str; 4] = [r"\connect", r"\c", r"\restrict", r"\unrestrict"];
const DUPLICATES: [SqlState; 3] =
    [SqlState::DUPLICATE_TABLE, SqlState::DUPLICATE_OBJECT, SqlState::DUPLICATE_FUNCTION];

/// How a dump is loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// In one transaction, which leaves the objects that are not in the dump.
    Merge,
    /// In one transaction, which drops all objects first.
    Clean,
    /// Into a database that nobody uses yet, without a transaction. Only a loss of data is an error.
    Lenient,
}

impl Target<'_> {
    /// Returns warnings. Except in [`Mode::Lenient`], a failure changes nothing, and neither does dropping the future
    /// before the commit.
    pub(crate) async fn restore(
        self,
        into: &Database,
        input: impl Read + Send + 'static,
        mode: Mode,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        let progress = progress.clone();
        self.upload(into, input, mode, move |upload| upload.run(progress)).await
    }

    /// Runs `work` in a thread of its own.
    async fn upload<T: Send + 'static, F: Future<Output = Result<T>> + 'static>(
        self,
        into: &Database,
        input: impl Read + Send + 'static,
        mode: Mode,
        work: impl FnOnce(Upload) -> F + Send + 'static,
    ) -> Result<T> {
        // A database that the disk guard made read-only stays so.
        let options = SESSION_OPTIONS.replace("-c default_transaction_read_only=off", "");
        let options = if mode == Mode::Lenient { SESSION_OPTIONS } else { &options };
        let client = self.connect(&into.name, (&into.user, &into.password), options).await;
        let client = client.map_err(|error| failure("cannot connect to the database", &error))?;
        let roles = Roles::new(&client, &into.user, None).await;
        let roles = roles.map_err(|error| failure("cannot list the roles", &error))?;
        let old_objects = client.query_one(OBJECTS, &[]).await.and_then(|row| row.try_get(0));
        let old_objects =
            old_objects.map_err(|error| failure("cannot list the objects", &error))?;
        let (cancel, (_waiting, abandoned)) = (client.cancel_token(), oneshot::channel::<()>());
        let report = Report { database: into.name.clone(), is_long: true, ..Report::default() };
        let mut session = Session::new(client, None, (into.user.clone(), None), report);
        session.in_transaction = mode != Mode::Lenient;
        // Reading the dump blocks, on a file or on pg_restore.
        let runtime = tokio::runtime::Handle::current();
        let restored = tokio::task::spawn_blocking(move || {
            let script = Script::new(input).map_err(|error| unreadable(&error))?;
            let upload = Upload {
                session,
                script,
                mode,
                roles,
                old_objects,
                reset_roles: Vec::new(),
                has_settings: false,
                in_pg_dump: false,
                newer: None,
            };
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    _ = abandoned => {}
                    result = work(upload) => return result,
                }
                // The connection closes only after its running statement, which keeps its locks until then.
                drop(sql::with_timeout(cancel.cancel_query(NoTls)).await);
                Err(ApiError::conflict("the restore was canceled"))
            })
        });
        restored.await.map_err(|error| failure("the restore stopped", &error))?
    }
}

struct Upload {
    session: Session,
    script: Script,
    mode: Mode,
    roles: Roles,
    /// The OIDs of the objects that the database had before.
    old_objects: Vec<u32>,
    /// The roles that have only the dump's privileges on all other objects.
    reset_roles: Vec<String>,
    /// Whether the database has settings of its own, which those of the dump do not replace.
    has_settings: bool,
    /// Set between the first and the last comment that `pg_dump` writes.
    in_pg_dump: bool,
    /// The major version of the dumped server, if it is newer than this one.
    newer: Option<u32>,
}

impl Upload {
    async fn run(mut self, progress: Progress) -> Result<Vec<String>> {
        self.execute(SETUP).await?;
        self.has_settings = self.is_true(HAS_SETTINGS).await?;
        let had_objects = self.is_true(HAS_OBJECTS).await?;
        let hid_tables = self.hides_tables_from_reader().await?;
        if self.session.in_transaction {
            self.execute("BEGIN").await?;
        }
        if self.mode == Mode::Clean {
            self.execute(EMPTY).await?;
        }
        while let Some(item) = self.script.next_item().map_err(|error| unreadable(&error))? {
            match item {
                Item::Comment(text) => self.comment(&text).await?,
                Item::Command(line) => command(&line)?,
                Item::Statement(statement) => self.statement(statement).await?,
            }
            self.check_report()?;
        }
        if self.in_pg_dump {
            return Err(ApiError::validation_plain("the dump is truncated"));
        }
        progress.check_omissions(self.session.report.omitted())?;
        if self.session.in_transaction {
            if hid_tables && self.lacks_privileges_of_reader() {
                self.session.report.note(logins::check_exposure(&progress)?);
            }
            self.commit(had_objects).await?;
        }
        Ok(self.session.report.warnings)
    }

    async fn hides_tables_from_reader(&mut self) -> Result<bool> {
        let Some(reader) = &self.roles.reader else { return Ok(false) };
        let row = self.session.client.query_one(logins::HIDES_TABLES, &[reader]).await;
        row.and_then(|row| row.try_get(0))
            .map_err(|error| failure("cannot list the privileges", &error))
    }

    /// Whether the database has a read-only login that the dump does not mention.
    fn lacks_privileges_of_reader(&self) -> bool {
        self.roles.reader.as_ref().is_some_and(|reader| !self.reset_roles.contains(reader))
    }

    async fn commit(&mut self, had_objects: bool) -> Result<()> {
        // This also fails in an aborted transaction, whose COMMIT would pass for a success.
        let has_data =
            format!("pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL AND {HAS_OBJECTS}");
        if !self.is_true(&has_data).await? && had_objects {
            return Err(empty_dump("pg"));
        }
        if self.lacks_privileges_of_reader() {
            self.execute(logins::CLOSE_FUNCTIONS).await?;
        }
        // A constraint that fails here is the dump's fault. After any other failure, the outcome is unknown.
        self.execute("SET CONSTRAINTS ALL IMMEDIATE").await?;
        let committed = self.session.client.batch_execute("COMMIT").await;
        committed.map_err(|error| failure("the commit was not confirmed", &error))
    }

    async fn comment(&mut self, text: &str) -> Result<()> {
        if let Some(major) = downgrade::dumped_version(text) {
            let is_newer =
                format!("{major} > pg_catalog.current_setting('server_version_num')::int / 10000");
            self.newer = self.is_true(&is_newer).await?.then_some(major);
        }
        match text {
            "-- PostgreSQL database dump" => self.in_pg_dump = true,
            "-- PostgreSQL database dump complete" => {
                self.in_pg_dump = false;
                self.session.resume().await;
            }
            "-- PostgreSQL database cluster dump" => {
                return Err(ApiError::validation_plain(
                    "the output of pg_dumpall is not supported: dump one database with pg_dump",
                ));
            }
            _ if self.in_pg_dump
                && self.session.in_transaction
                && text.starts_with("-- Data for Name: ") =>
            {
                let suspended = self.session.suspend().await;
                suspended.map_err(|error| self.failed("suspend the constraints", &error))?;
            }
            _ => {}
        }
        Ok(())
    }

    async fn statement(&mut self, Statement { sql, words, .. }: Statement) -> Result<()> {
        if self.script.is_empty_copy().map_err(|error| unreadable(&error))? {
            return Ok(());
        }
        let mut sql = self.decode(sql).await?;
        if self.newer.is_some() {
            if downgrade::is_statistics(&sql) {
                return Ok(());
            }
            sql = downgrade::table(sql, |note| self.session.report.note(&note));
        }
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        if ends_rows(&words) {
            self.session.resume().await;
        }
        if let Some((name, _)) = sql.strip_prefix("CREATE SCHEMA ").and_then(split_identifier) {
            self.adopt_schema(&name).await.map_err(|error| self.failed(&sql, &error))?;
        }
        let Some(sql) = self.roles.policy(sql, &mut self.session.report) else { return Ok(()) };
        let result = match classify(&sql, &words) {
            Action::Privilege => self.privilege(&sql).await,
            Action::DatabaseComment if self.mode == Mode::Lenient => {
                match adapt::comment(&sql, &self.session.report.database) {
                    Some(comment) => self.session.execute(&comment).await,
                    None => Ok(()),
                }
            }
            Action::Skip | Action::DatabaseComment => Ok(()),
            Action::Transaction if self.session.in_transaction => Ok(()),
            Action::Rollback => {
                return Err(ApiError::validation_plain(format!(
                    "the dump contains {}, but a restore is one transaction: run it with flynn pg psql < FILE",
                    one_line(&sql)
                )));
            }
            Action::HerokuSchema => {
                self.session.report.note("skipping Heroku's schema _heroku and its event triggers");
                Ok(())
            }
            Action::Setting => {
                self.roles.detect_owner(&sql);
                if !self.has_settings {
                    self.session.copy_setting(&sql).await;
                }
                Ok(())
            }
            Action::Encoding(name) => {
                self.session.encoding = Some(name).filter(|name| name != "utf8");
                Ok(())
            }
            Action::Escapes(has_escapes) => {
                self.script.has_escapes = has_escapes;
                self.session.execute(&sql).await
            }
            Action::Ignore(states) => self.session.attempt(&sql).await.or_else(|error| {
                if error.code().is_some_and(|state| states.contains(state)) {
                    return Ok(());
                }
                Err(error)
            }),
            _ if self.mode == Mode::Lenient => {
                let done = self.session.run(sql.as_bytes(), &mut self.script).await;
                return done.map_err(|error| self.stopped(&sql, error));
            }
            _ if self.script.in_copy() => {
                let done = self.session.send_rows(&sql, &mut self.script).await;
                return done.map_err(|error| self.stopped(&sql, error));
            }
            Action::EmptyView if self.in_pg_dump => {
                if let Err(error) = self.session.attempt(&sql).await {
                    self.session.report.cause(&error);
                }
                Ok(())
            }
            Action::Attempt if self.in_pg_dump => self.attempt(&sql).await,
            Action::Run | Action::Transaction | Action::EmptyView | Action::Attempt => {
                self.session.execute(&sql).await
            }
        };
        match result {
            Err(error) if self.mode == Mode::Lenient => self.session.warn(&sql, &error),
            Err(error) => return Err(self.failed(&sql, &error)),
            Ok(()) => {}
        }
        Ok(())
    }

    /// A schema that exists already is reused, but gets the dump's privileges like a new one.
    async fn adopt_schema(&mut self, name: &str) -> Result<(), tokio_postgres::Error> {
        let query = "SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = $1::text";
        if let Some(row) = self.session.client.query_opt(query, &[&name]).await? {
            let schema: u32 = row.try_get(0)?;
            self.old_objects.retain(|object| *object != schema);
        }
        Ok(())
    }

    async fn privilege(&mut self, sql: &str) -> Result<(), tokio_postgres::Error> {
        let rewritten = self.roles.privilege(sql, self.script.version, &mut self.session.report);
        let Some((sql, grantee)) = rewritten else { return Ok(()) };
        // A read-only login that the dump never names keeps its default privileges.
        let reader = self.roles.reader.clone().filter(|reader| *reader == grantee);
        for role in reader.into_iter().chain([PUBLIC.to_owned()]) {
            if !self.reset_roles.contains(&role) {
                for row in
                    self.session.client.query(REVOKE_INHERITED, &[&self.old_objects, &role]).await?
                {
                    self.session.execute(row.try_get(0)?).await?;
                }
                self.reset_roles.push(role);
            }
        }
        if let Err(error) = self.session.attempt(&sql).await {
            self.session.warn(&sql, &error);
        }
        Ok(())
    }

    /// An index, constraint or materialized view that does not fit the rows is reported as omitted.
    async fn attempt(&mut self, sql: &str) -> Result<(), tokio_postgres::Error> {
        let result = if sql.starts_with("ALTER TABLE ") && sql.contains(" ADD CONSTRAINT ") {
            self.session.add_constraint(sql.trim_end_matches(';'), None).await
        } else {
            self.session.attempt(sql).await
        };
        let Err(error) = result else { return Ok(()) };
        // A materialized view may lack a privilege: it cannot read a table whose row-level security is forced.
        let is_fatal = |state: &SqlState| {
            DUPLICATES.contains(state)
                || *state == SqlState::INSUFFICIENT_PRIVILEGE && !sql.starts_with("REFRESH ")
        };
        if error.code().is_some_and(is_fatal) {
            return Err(error);
        }
        self.session.warn(sql, &error);
        Ok(())
    }

    /// The connection always uses UTF-8, so the server converts a statement of another encoding first.
    async fn decode(&mut self, sql: Vec<u8>) -> Result<String> {
        let Some(encoding) = self.session.encoding.clone().filter(|_| !sql.is_ascii()) else {
            return String::from_utf8(sql).map_err(|_| {
                ApiError::validation_plain(
                    "the dump is not valid UTF-8: convert it, or add SET client_encoding at its start",
                )
            });
        };
        let query = "SELECT pg_catalog.convert_from($1, $2::text::name)";
        let row = self.session.client.query_one(query, &[&sql, &encoding]).await;
        row.and_then(|row| row.try_get(0))
            .map_err(|error| self.failed("decode a statement", &error))
    }

    async fn execute(&mut self, sql: &str) -> Result<()> {
        self.session.client.batch_execute(sql).await.map_err(|error| self.failed(sql, &error))
    }

    async fn is_true(&mut self, condition: &str) -> Result<bool> {
        let row = self.session.client.query_one(&format!("SELECT {condition}"), &[]).await;
        row.and_then(|row| row.try_get(0))
            .map_err(|error| self.failed("check the database", &error))
    }

    fn check_report(&self) -> Result<()> {
        let Report { interruption, is_disk_full, errors, .. } = &self.session.report;
        if *is_disk_full {
            return Err(space::exhausted());
        }
        if let Some(cause) = interruption {
            return Err(ApiError::conflict(format!(
                "the restore was interrupted ({cause}): run it again"
            )));
        }
        errors.first().map_or(Ok(()), |error| Err(self.statement_failed(error)))
    }

    fn stopped(&mut self, sql: &str, error: LoadError) -> ApiError {
        match error {
            LoadError::Read(error) => unreadable(&error),
            LoadError::Statement(error) => self.failed(sql, &error),
            LoadError::Connect(_)
            | LoadError::NoOwner
            | LoadError::NoDatabase
            | LoadError::Platform { .. } => failure("cannot load the dump", &error),
        }
    }

    /// The message is logged, so it leaves out the values of rows and the passwords in options.
    fn failed(&mut self, sql: &str, error: &tokio_postgres::Error) -> ApiError {
        let cause = one_line(&self.session.report.cause(error));
        if let Err(interrupted) = self.check_report() {
            return interrupted;
        }
        let context = error.as_db_error().and_then(|error| error.where_());
        let place = match context.and_then(|context| context.lines().last()) {
            Some(row) if row.starts_with("COPY ") => row.split(':').next(),
            _ => sql.split('\'').next(),
        };
        let exists = error.code().is_some_and(|state| DUPLICATES.contains(state));
        let advice = match self.mode {
            Mode::Merge if exists => ". Use --clean to empty the database first",
            Mode::Merge | Mode::Clean | Mode::Lenient => "",
        };
        self.statement_failed(&format!("{}: {cause}{advice}", one_line(place.unwrap_or_default())))
    }

    fn statement_failed(&self, problem: &str) -> ApiError {
        let origin = self.newer.map(|major| format!(" (from the newer PostgreSQL {major})"));
        let origin = origin.unwrap_or_default();
        ApiError::validation_plain(format!("cannot load the dump{origin}: {problem}"))
            .with_reason(REASON_STATEMENT_FAILED)
    }
}

/// Whether a statement that follows a `COPY` follows the last row.
fn ends_rows(words: &[&str]) -> bool {
    matches!(words, ["create" | "refresh" | "revoke", ..] | ["alter", "table", ..])
        && !is_large_object_privilege(words)
}

fn is_large_object_privilege(words: &[&str]) -> bool {
    matches!(words, ["grant" | "revoke", ..])
        && words.windows(3).any(|it| it == ["on", "large", "object"])
}

/// Skips the meta-commands that `pg_dump` writes, and refuses all others.
fn command(line: &str) -> Result<()> {
    let name = line.split_whitespace().next().unwrap_or_default();
    // A second backslash would start another command.
    let is_skipped = SKIPPED_COMMANDS.contains(&name) && line.matches('\\').count() == 1;
    if is_skipped || line == r"\encoding SQL_ASCII" {
        return Ok(());
    }
    Err(ApiError::validation_plain(format!(
        "the dump contains the psql meta-command {}: run it with flynn pg psql < FILE",
        one_line(line)
    )))
}

/// An error of the operating system may pass. Any other describes the file.
pub(crate) fn unreadable(error: &io::Error) -> ApiError {
    match error.raw_os_error() {
        Some(_) => failure("cannot read the dump", error),
        None => ApiError::validation_plain(error.to_string()),
    }
}
