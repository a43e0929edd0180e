//! Loads the objects and rows of one database.

use bytes::Bytes;
use futures_util::SinkExt as _;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::script::{Script, copy_target, quote_identifier, split_identifier};
use super::{LoadError, Report, adapt};

const SUSPEND: &str = include_str!("suspend.sql");
const SUSPENDED: &str = "SELECT * FROM pg_catalog.jsonb_to_recordset(pg_catalog.current_setting('flynn.suspended')::jsonb) \
     AS (resume text, validate text, comment text)";
/// The first of these statements after a `COPY` follows the last row.
const AFTER_ROWS: [&str; 4] = ["CREATE ", "ALTER TABLE ", "REFRESH ", "REVOKE "];
/// What `pg_restore --create` writes about the dumped database itself.
const DATABASE: [&str; 4] =
    ["CREATE DATABASE ", "COMMENT ON DATABASE ", "ALTER DATABASE ", "ALTER ROLE "];
/// The connection has a timeout of its own, and an extension comes with its comment. The dump qualifies all names and
/// empties the search path, but the functions that generated columns and constraints call may depend on it.
const SKIPPED: [&str; 3] = [
    "SET statement_timeout ",
    "COMMENT ON EXTENSION ",
    "SELECT pg_catalog.set_config('search_path'",
];
/// The statements that `pg_dump` writes before its last `CREATE EXTENSION`. None of them creates code.
const BEFORE_EXTENSIONS: [&str; 8] = [
    "SET ",
    "CREATE SCHEMA ",
    "ALTER SCHEMA ",
    "COMMENT ON ",
    "CREATE COLLATION ",
    "ALTER COLLATION ",
    "CREATE EXTENSION ",
    "SECURITY LABEL ",
];
/// Foreign servers are set up by an operator. These statements run no code but the wrapper's validator.
const FOREIGN_SERVERS: [&str; 5] = [
    "CREATE SERVER ",
    "ALTER SERVER ",
    "CREATE USER MAPPING ",
    "GRANT ALL ON FOREIGN ",
    "COMMENT ON SERVER ",
];
/// The statements that give the role `$2` access to the dumped tables and sequences of extension `$1`.
const EXTENSION_GRANTS: &str = "SELECT format('GRANT %s ON %s TO %I', \
     CASE relkind WHEN 'S' THEN 'SELECT, UPDATE' ELSE 'SELECT, INSERT, UPDATE, DELETE' END, oid::regclass, $2::text) \
     FROM pg_class WHERE oid IN (SELECT unnest(extconfig) FROM pg_extension WHERE extname = $1::text)";

/// How to restore what [`SUSPEND`] has suspended while the rows are loaded.
struct Suspended {
    resume: String,
    /// For a constraint that can be NOT VALID, the statement that validates it.
    validate: Option<String>,
    comment: Option<String>,
}

/// Since version 17, indexes and materialized views are built without the search path that their functions may need.
fn search_path_hint(error: &tokio_postgres::Error) -> Option<String> {
    const UNDEFINED: [SqlState; 3] =
        [SqlState::UNDEFINED_FUNCTION, SqlState::UNDEFINED_OBJECT, SqlState::UNDEFINED_TABLE];
    let error = error.as_db_error().filter(|error| UNDEFINED.contains(error.code()))?;
    let function = error.where_()?.lines().find_map(|line| {
        if let Some(rest) = line.strip_prefix("SQL function \"") {
            let (name, _) = rest.rsplit_once('"')?;
            return Some(quote_identifier(name));
        }
        let (signature, _) = line.strip_prefix("PL/pgSQL function ")?.split_once(") ")?;
        Some(format!("{signature})"))
    })?;
    Some(format!(
        ". If its function relies on the search path, run ALTER FUNCTION {function} SET search_path FROM CURRENT"
    ))
}

/// The load of one database. A statement that fails is reported, and the load continues.
pub(super) struct Session {
    /// Logged in as the owner. `SET ROLE` would not do, because the app's functions could reset it.
    pub(super) client: Client,
    /// A superuser's connection to the same database, for extensions and foreign servers. Without one, the owner
    /// runs those statements too.
    admin: Option<Client>,
    owner: String,
    /// The owner of the dumped database, if this is a copy. Its user mappings go to the new owner.
    former_owner: Option<String>,
    /// Whether the database may have objects that an extension's script could call.
    has_objects: bool,
    /// `Some` while rows are loaded.
    suspended: Option<Vec<Suspended>>,
    /// Whether the load is one transaction, in which a statement that may fail needs a savepoint.
    pub(super) in_transaction: bool,
    /// The encoding of rows, unless it is UTF-8.
    pub(super) encoding: Option<String>,
    pub(super) report: Report,
}

impl Session {
    pub(super) fn new(
        client: Client,
        admin: Option<Client>,
        (owner, former_owner): (String, Option<String>),
        report: Report,
    ) -> Self {
        Self {
            client,
            admin,
            owner,
            former_owner,
            has_objects: false,
            suspended: None,
            in_transaction: false,
            encoding: None,
            report,
        }
    }

    /// Runs a statement, and reads its data from `script` if it is a `COPY`.
    pub(super) async fn run(&mut self, sql: &[u8], script: &mut Script) -> Result<(), LoadError> {
        let Ok(sql) = str::from_utf8(sql) else {
            self.report.fail(&String::from_utf8_lossy(sql), "the statement is not valid UTF-8");
            return Ok(());
        };
        if script.is_empty_copy()? {
            return Ok(());
        }
        if script.in_copy() {
            if let Err(error) = self.suspend().await {
                self.warn("suspend the constraints", &error);
            }
            return self.copy(sql, script).await;
        }
        let starts_with = |prefixes: &[&str]| prefixes.iter().any(|prefix| sql.starts_with(prefix));
        if starts_with(&SKIPPED) {
            return Ok(());
        }
        if starts_with(&AFTER_ROWS) {
            self.resume().await;
        }
        if self.former_owner.is_some() && starts_with(&DATABASE) {
            self.copy_setting(sql).await;
            return Ok(());
        }
        self.has_objects |= !starts_with(&BEFORE_EXTENSIONS);
        let result = if sql.starts_with("CREATE EXTENSION ") {
            self.create_extension(sql).await
        } else if starts_with(&FOREIGN_SERVERS) {
            self.set_up_foreign_server(sql).await
        } else if starts_with(&["ALTER TABLE ", "ALTER DOMAIN "])
            && sql.contains(" ADD CONSTRAINT ")
        {
            self.add_constraint(sql.trim_end_matches(';'), None).await
        } else {
            self.client.batch_execute(sql).await
        };
        match result {
            Ok(()) => {}
            // The statement's values are the app's data.
            Err(error) if sql.starts_with("INSERT INTO ") => {
                self.fail(sql.split(" VALUES").next().unwrap_or_default(), &error);
            }
            Err(error) if starts_with(&["SELECT pg_catalog.lo", "SELECT pg_catalog.setval("]) => {
                self.fail(sql, &error);
            }
            Err(error) => self.warn(sql, &error),
        }
        Ok(())
    }

    pub(super) async fn finish(mut self) -> Report {
        self.resume().await;
        self.report
    }

    /// Unlike `batch_execute`, this accepts a single statement only.
    pub(super) async fn execute(&self, sql: &str) -> Result<(), tokio_postgres::Error> {
        self.client.execute_typed(sql, &[]).await.map(drop)
    }

    /// Runs a statement whose failure does not end the load.
    pub(super) async fn attempt(&self, sql: &str) -> Result<(), tokio_postgres::Error> {
        if !self.in_transaction {
            return self.client.batch_execute(sql).await;
        }
        self.client.batch_execute("SAVEPOINT flynn").await?;
        let result = self.execute(sql).await;
        let end = if result.is_ok() { "RELEASE flynn" } else { "ROLLBACK TO flynn; RELEASE flynn" };
        result.and(self.client.batch_execute(end).await)
    }

    /// Gives this database a setting of the dumped one.
    pub(super) async fn copy_setting(&mut self, sql: &str) {
        for sql in adapt::setting(sql, &self.report.database) {
            if let Err(error) = self.attempt(&sql).await {
                self.warn(&sql, &error);
            }
        }
    }

    fn admin(&self) -> &Client {
        self.admin.as_ref().unwrap_or(&self.client)
    }

    pub(super) fn warn(&mut self, sql: &str, error: &tokio_postgres::Error) {
        if self.client.is_closed() || error.is_closed() {
            return self.fail(sql, error);
        }
        let cause = self.report.cause(error) + &search_path_hint(error).unwrap_or_default();
        self.report.skip(sql, &cause);
    }

    fn fail(&mut self, sql: &str, error: &tokio_postgres::Error) {
        let cause = self.report.cause(error);
        self.report.fail(sql, &cause);
    }

    async fn copy(&mut self, sql: &str, script: &mut Script) -> Result<(), LoadError> {
        // tokio-postgres loses the connection if the server refuses a COPY at its start, so the causes are checked first.
        let (table, columns) = copy_target(sql);
        let allowed = async {
            self.client.prepare(&format!("SELECT {columns} FROM {table}")).await?;
            let query = "SELECT pg_catalog.has_table_privilege($1::text, 'INSERT')";
            self.client.query_one(query, &[&table]).await?.try_get::<_, bool>(0)
        };
        let refusal = match allowed.await {
            Ok(true) => None,
            Ok(false) => Some("permission denied".to_owned()),
            Err(error) => Some(self.report.cause(&error)),
        };
        if let Some(reason) = refusal {
            self.report.fail(sql, &reason);
            return Ok(());
        }
        match self.send_rows(sql, script).await {
            Err(LoadError::Statement(error)) => self.fail(sql, &error),
            other => other?,
        }
        Ok(())
    }

    /// Runs a `COPY` with the rows that follow it.
    pub(super) async fn send_rows(&self, sql: &str, script: &mut Script) -> Result<(), LoadError> {
        // The statement itself is UTF-8, so it is parsed before the encoding changes.
        let statement = self.client.prepare(sql).await?;
        if let Some(name) = &self.encoding {
            self.execute(&format!("SET client_encoding = {}", quote_identifier(name))).await?;
        }
        let mut sink = Box::pin(self.client.copy_in::<_, Bytes>(&statement).await?);
        while let Some(chunk) = script.next_data()? {
            sink.send(chunk.into()).await?;
        }
        sink.as_mut().finish().await?;
        if self.encoding.is_some() {
            self.execute("RESET client_encoding").await?;
        }
        Ok(())
    }

    /// `COPY` enforces even a NOT VALID constraint, so the only way to load a row that fails one is to drop it.
    pub(super) async fn suspend(&mut self) -> Result<(), tokio_postgres::Error> {
        if self.suspended.is_some() {
            return Ok(());
        }
        let suspended = self.suspended.insert(Vec::new());
        if !self.in_transaction {
            self.client.batch_execute("SET flynn.is_new_database = on").await?;
        }
        self.client.batch_execute(SUSPEND).await?;
        for row in self.client.query(SUSPENDED, &[]).await? {
            suspended.push(Suspended {
                resume: row.try_get(0)?,
                validate: row.try_get(1)?,
                comment: row.try_get(2)?,
            });
        }
        Ok(())
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.suspended.is_some()
    }

    pub(super) async fn resume(&mut self) {
        for Suspended { resume, validate, comment } in self.suspended.take().unwrap_or_default() {
            let mut result = match validate {
                Some(validate) => self.add_constraint(&resume, Some(&validate)).await,
                None => self.attempt(&resume).await,
            };
            if let (Ok(()), Some(comment)) = (&result, comment) {
                result = self.attempt(&comment).await;
            }
            if let Err(error) = result {
                self.warn(&resume, &error);
            }
        }
    }

    /// Falls back to NOT VALID, which accepts the existing rows and checks new ones.
    pub(super) async fn add_constraint(
        &mut self,
        sql: &str,
        validate: Option<&str>,
    ) -> Result<(), tokio_postgres::Error> {
        let Err(error) = self.attempt(sql).await else { return Ok(()) };
        if self.attempt(&format!("{sql} NOT VALID")).await.is_err() {
            return Err(error);
        }
        let validate = validate.unwrap_or("ALTER TABLE with VALIDATE CONSTRAINT");
        let reason =
            format!("{}. Correct the rows, then run {validate}", self.report.cause(&error));
        self.report.warn("restored as NOT VALID", sql, &reason);
        Ok(())
    }

    /// An extension that the owner may not create was created by an operator, so the superuser creates it again.
    async fn create_extension(&self, sql: &str) -> Result<(), tokio_postgres::Error> {
        let Err(error) = self.client.batch_execute(sql).await else { return Ok(()) };
        let is_denied = error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE);
        let name = sql.strip_prefix("CREATE EXTENSION IF NOT EXISTS ").and_then(split_identifier);
        let Some((name, _)) = name.filter(|_| is_denied && !self.has_objects) else {
            return Err(error);
        };
        // Unlike `batch_execute`, this accepts a single statement only.
        self.admin().execute(sql, &[]).await?;
        for row in self.admin().query(EXTENSION_GRANTS, &[&name, &self.owner]).await? {
            self.admin().batch_execute(row.try_get(0)?).await?;
        }
        Ok(())
    }

    async fn set_up_foreign_server(&self, sql: &str) -> Result<(), tokio_postgres::Error> {
        let owner = quote_identifier(&self.owner);
        let sql = match sql.strip_prefix("CREATE USER MAPPING FOR ").and_then(split_identifier) {
            Some((role, rest)) if Some(&role) == self.former_owner.as_ref() => {
                format!("CREATE USER MAPPING FOR {owner}{rest}")
            }
            _ => sql.to_owned(),
        };
        self.admin().execute(&sql, &[]).await?;
        // The dump's grants come last, but the owner needs this one to create its foreign tables.
        if let Some((server, _)) = sql.strip_prefix("CREATE SERVER ").and_then(split_identifier) {
            let server = quote_identifier(&server);
            let grant = format!("GRANT USAGE ON FOREIGN SERVER {server} TO {owner}");
            self.admin().batch_execute(&grant).await?;
        }
        Ok(())
    }
}
