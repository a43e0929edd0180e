//! Loads the scripts of a cluster backup: roles, and databases as `pg_dump --create` writes them.

use std::io::Read;

use kit_tasks::Tasks;
use tokio_postgres::Client;

use super::script::{Script, quote_identifier, split_identifier};
use super::session::Session;
use super::{LoadError, Report, Target, describe};
use crate::databases::{Connection, Secret};
use crate::sql::literal;

/// How a backup creates a role that the server may have already.
const CREATE_ROLE: &[u8] = b"DO $$BEGIN CREATE ROLE ";
/// Role membership, attributes and settings.
const ROLE_STATEMENTS: [&[u8]; 4] = [CREATE_ROLE, b"ALTER ROLE ", b"GRANT ", b"COMMENT ON ROLE "];

/// Creates and loads the databases of `input`, and returns a report for each app database.
///
/// If `platform` names the platform's own databases, this is the start of a restore: all existing databases are dropped,
/// the script may define roles before its first app database, and any problem in a platform database is an error.
pub async fn load_cluster(
    tasks: &Tasks,
    connection: &Connection,
    platform: &[String],
    input: impl Read + Send + 'static,
) -> Result<Vec<Report>, LoadError> {
    let target = Target { tasks, connection };
    let admin = target.connect_admin("postgres").await?;
    if !platform.is_empty() {
        drop_databases(&admin).await?;
    }
    let mut loader = Loader { target, admin, script: Script::new(input)?, next: None };
    let (mut reports, mut missing) = (Vec::new(), platform.to_vec());
    loader.advance()?;
    while let Some(sql) = loader.next.take() {
        let accepts_roles = !platform.is_empty() && reports.is_empty();
        let text = String::from_utf8_lossy(&sql);
        if let Some((name, _)) = text.strip_prefix("CREATE DATABASE ").and_then(split_identifier) {
            let is_platform = missing.contains(&name);
            missing.retain(|other| *other != name);
            let report = loader.load_database(&name, &text, is_platform).await?;
            if !is_platform {
                reports.push(report);
            } else if let Some(problem) = report.errors.iter().chain(&report.warnings).next() {
                return Err(LoadError::Platform { name, problem: problem.clone() });
            }
            continue;
        }
        if accepts_roles && ROLE_STATEMENTS.iter().any(|prefix| sql.starts_with(prefix)) {
            loader.define_role(&text).await?;
        }
        loader.advance()?;
    }
    if let Some(name) = missing.pop() {
        return Err(LoadError::Platform { name, problem: "it is not in the backup".to_owned() });
    }
    if platform.is_empty() && reports.is_empty() {
        return Err(LoadError::NoDatabase);
    }
    // The loads did not wait for their commits. A commit that does makes all earlier ones durable.
    let flush = "SET synchronous_commit = on; \
                 SELECT pg_logical_emit_message(true, 'flynn', 'restored')";
    loader.admin.batch_execute(flush).await?;
    Ok(reports)
}

/// Removes what an interrupted restore has left.
async fn drop_databases(admin: &Client) -> Result<(), LoadError> {
    let query = "SELECT quote_ident(datname), datistemplate FROM pg_database \
                 WHERE datname NOT IN ('postgres', 'template0', 'template1')";
    for row in admin.query(query, &[]).await? {
        let name: &str = row.try_get(0)?;
        if row.try_get(1)? {
            admin.batch_execute(&format!("ALTER DATABASE {name} IS_TEMPLATE false")).await?;
        }
        admin.batch_execute(&format!("DROP DATABASE {name} WITH (FORCE)")).await?;
    }
    Ok(())
}

struct Loader<'a> {
    target: Target<'a>,
    /// The superuser's connection to the database `postgres`.
    admin: Client,
    script: Script,
    /// The statement that was read and has not run yet.
    next: Option<Vec<u8>>,
}

impl Loader<'_> {
    fn advance(&mut self) -> Result<(), LoadError> {
        self.next = self.script.next_statement()?;
        Ok(())
    }

    /// An app can give its role a setting that is not valid here, which must not block the restore.
    async fn define_role(&self, sql: &str) -> Result<(), LoadError> {
        let role = sql.strip_prefix("ALTER ROLE ").and_then(split_identifier);
        match (self.admin.execute(sql, &[]).await, role) {
            (Err(error), Some((role, rest))) if rest.starts_with(" SET ") => {
                tracing::warn!(role, error = describe(&error), "a role's setting was not restored");
                Ok(())
            }
            (result, _) => Ok(result.map(drop)?),
        }
    }

    /// Loads everything up to the next database.
    async fn load_database(
        &mut self,
        name: &str,
        create: &str,
        is_platform: bool,
    ) -> Result<Report, LoadError> {
        let header = self.read_header()?;
        let mut report = Report { database: name.to_owned(), ..Report::default() };
        let opened = self.open(name, create, &header, is_platform).await;
        let mut session = match opened {
            Ok(session) => Some(session),
            Err(error) => {
                report.fail("create the database", &error.describe());
                None
            }
        };
        if let Some(session) = &mut session {
            for sql in &header.session {
                session.run(sql, &mut self.script).await?;
            }
        }
        let is_end = |sql: &mut Vec<u8>| {
            sql.starts_with(b"CREATE DATABASE ") || (is_platform && sql.starts_with(CREATE_ROLE))
        };
        while let Some(sql) = self.next.take_if(|sql| !is_end(sql)) {
            if let Some(session) = &mut session {
                session.run(&sql, &mut self.script).await?;
            }
            self.advance()?;
        }
        if let Some(session) = session {
            report = session.finish().await;
        }
        // These come last, because they could make the load read-only or change what its sessions run.
        for sql in header.properties() {
            if let Err(error) = self.admin.execute(sql, &[]).await {
                report.warn("not restored", sql, &describe(&error));
            }
        }
        // If the server is down, the app's data is not to blame and the restore has to be repeated.
        self.admin.batch_execute("SELECT 1").await?;
        Ok(report)
    }

    /// Reads the statements between `CREATE DATABASE` and the database's first object.
    fn read_header(&mut self) -> Result<Header, LoadError> {
        let mut header = Header::default();
        loop {
            self.advance()?;
            let Some(sql) = &self.next else { return Ok(header) };
            let text = String::from_utf8_lossy(sql);
            let starts_with = |prefixes: &[&str]| prefixes.iter().any(|it| text.starts_with(it));
            let change = text.strip_prefix("ALTER DATABASE ").and_then(split_identifier);
            let change = change.map_or("", |(_, rest)| rest);
            if change.starts_with(" SET search_path ") {
                header.session.push(change.trim_start().into());
            }
            if let Some(owner) = change.strip_prefix(" OWNER TO ") {
                header.owner = split_identifier(owner).map(|(owner, _)| owner);
            } else if starts_with(&["ALTER DATABASE ", "ALTER ROLE ", "COMMENT ON DATABASE "]) {
                header.properties.push(text.into_owned());
            } else if starts_with(&["SET ", "SELECT pg_catalog.set_config("]) {
                header.session.push(sql.clone());
            } else {
                return Ok(header);
            }
        }
    }

    async fn open(
        &self,
        name: &str,
        create: &str,
        header: &Header,
        is_platform: bool,
    ) -> Result<Session, LoadError> {
        let owner = header.owner.clone().ok_or(LoadError::NoOwner)?;
        let (database, role) = (quote_identifier(name), quote_identifier(&owner));
        self.admin.execute(create, &[]).await?;
        self.admin.batch_execute(&format!("ALTER DATABASE {database} OWNER TO {role}")).await?;
        let query = "SELECT rolsuper, rolpassword, rolcanlogin, rolconnlimit FROM pg_authid WHERE rolname = $1::text";
        let row = self.admin.query_one(query, &[&owner]).await?;
        let is_superuser: bool = row.try_get(0)?;
        if !is_superuser {
            let revoke = format!("REVOKE ALL ON DATABASE {database} FROM PUBLIC");
            self.admin.batch_execute(&revoke).await?;
        }
        let client = if is_platform || is_superuser {
            self.target.connect_admin(name).await?
        } else {
            // A backup has only the hash of the owner's password, so the owner has another password while it logs in.
            let hash = row.try_get::<_, Option<&str>>(1)?.map_or("NULL".to_owned(), literal);
            let login = if row.try_get(2)? { "LOGIN" } else { "NOLOGIN" };
            let password = Secret::random();
            // The disk guard may have left it without connections.
            let limit: i32 = row.try_get(3)?;
            let login = format!("{login} CONNECTION LIMIT {limit}");
            let change = format!(
                "ALTER ROLE {role} LOGIN CONNECTION LIMIT -1 PASSWORD {}",
                literal(&password.0)
            );
            self.admin.batch_execute(&change).await?;
            let client = self.target.connect_owner(name, &owner, &password).await;
            self.admin.batch_execute(&format!("ALTER ROLE {role} {login} PASSWORD {hash}")).await?;
            client?
        };
        let report = Report { database: name.to_owned(), ..Report::default() };
        Ok(Session::new(
            client,
            Some(self.target.connect_admin(name).await?),
            (owner, None),
            report,
        ))
    }
}

#[derive(Default)]
struct Header {
    owner: Option<String>,
    /// The database's settings, connection limit and comment.
    properties: Vec<String>,
    /// The settings of the session that loads it.
    session: Vec<Vec<u8>>,
}

impl Header {
    /// The properties without those that the disk guard set because of the old cluster's disk.
    fn properties(&self) -> impl Iterator<Item = &str> {
        let changes = |sql: &str, prefixes: &[&str]| {
            let change = sql.strip_prefix("ALTER DATABASE ").and_then(split_identifier);
            change.is_some_and(|(_, rest)| prefixes.iter().any(|prefix| rest.starts_with(prefix)))
        };
        let is_guarded = self.properties.iter().any(|sql| changes(sql, &[" SET \"flynn.disk_"]));
        let guard =
            [" SET \"flynn.disk_", " SET default_transaction_read_only ", " CONNECTION LIMIT = 0;"];
        let all = self.properties.iter().map(String::as_str);
        all.filter(move |sql| !(is_guarded && changes(sql, &guard)))
    }
}
