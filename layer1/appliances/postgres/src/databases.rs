//! Creates databases for apps, each with its own owner, and deletes them.

use std::time::{Duration, Instant};

use appliance_api::provider::{Connections, ResourceUsage};
pub(crate) use appliance_provider::{Database, Secret};
use kit_http::ApiError;
use kit_tasks::Tasks;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Config, NoTls, Row, SimpleQueryMessage};

use crate::load::Target;
use crate::locale::Locale;
use crate::sql::{self, SqlError};

/// Timeout for an answer. Deleting a large database takes a while.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// How long the session of an app may block a forced statement.
const BLOCKING_GRACE: Duration = Duration::from_millis(200);

/// The address and account for connections to the server.
#[derive(Clone, Debug)]
pub struct Connection {
    /// The host, usually `leader.postgres.discoverd`.
    pub host: String,
    pub port: u16,
    /// The name of the platform's superuser.
    pub user: String,
    pub password: Secret,
}

/// The limit on connections of a database's owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionLimit {
    /// For an app: this limit, or else the server's default.
    App(Option<u16>),
    /// For the platform's own databases: no limit, and access to reserved connections.
    Platform,
}

/// Creates `database`, or sets its owner's password if an earlier request created it. A failed request
/// leaves no owner without a database.
pub(crate) async fn create(
    tasks: &Tasks,
    connection: &Connection,
    database: &Database,
    connection_limit: ConnectionLimit,
    locale: &Locale,
) -> Result<(), ApiError> {
    let client = connect(tasks, connection).await?;
    crate::activity::allow_untracked_sessions(&client).await?;
    let Database { user, password, name } = database;
    let password = sql::literal(&password.0);
    let revoke = format!("REVOKE ALL ON DATABASE \"{name}\" FROM PUBLIC");
    let question = "SELECT 1 FROM pg_database WHERE datname = $1";
    if !rows(&client, question, &[name]).await?.is_empty() {
        order(&client, &revoke).await?;
        return set_password(&client, database).await;
    }
    // An interrupted request may have left the owner.
    order(&client, &format!("DROP ROLE IF EXISTS \"{user}\"")).await?;
    let limit = match connection_limit {
        ConnectionLimit::App(fixed) => {
            crate::connections::limit_statements(&client, user, fixed).await?
        }
        ConnectionLimit::Platform => String::new(),
    };
    let role = format!("CREATE ROLE \"{user}\" WITH LOGIN PASSWORD {password}; {limit}");
    order(&client, &role).await?;
    let made = async {
        if connection_limit == ConnectionLimit::Platform
            && has_reserved_connections(&client).await?
        {
            order(&client, &format!("GRANT pg_use_reserved_connections TO \"{user}\"")).await?;
        }
        create_empty(&client, name, user, locale).await?;
        order(&client, &revoke).await
    };
    let made = made.await;
    if made.is_err() {
        // This fails if the database exists, which a repeated request then finds.
        drop(order(&client, &format!("DROP ROLE IF EXISTS \"{user}\"")).await);
    }
    made
}

/// Nobody can connect to template0, so nobody can block the copy or add to it.
pub(crate) async fn create_empty(
    client: &Client,
    name: &str,
    owner: &str,
    locale: &Locale,
) -> Result<(), ApiError> {
    let option = sql::literal(locale.name());
    let create =
        format!("CREATE DATABASE \"{name}\" OWNER \"{owner}\" TEMPLATE template0 LOCALE {option}");
    // The first is an unknown locale, and the second one of another encoding.
    let refusals = [SqlState::WRONG_OBJECT_TYPE, SqlState::INVALID_PARAMETER_VALUE];
    let created = with_timeout(async {
        match client.batch_execute(&create).await {
            Err(error) if error.code().is_some_and(|code| refusals.contains(code)) => Ok(false),
            result => result.map(|()| true),
        }
    });
    if created.await? { Ok(()) } else { Err(locale.unavailable()) }
}

/// Closes `postgres` and `template1` to apps; PostgreSQL opens them to every role. Does not wait for replicas.
pub(crate) async fn close_shared(client: &Client) -> Result<(), SqlError> {
    let open = "SELECT quote_ident(datname) FROM pg_database WHERE datname IN ('postgres', 'template1') \
                AND has_database_privilege('public', oid, 'CONNECT, TEMP')";
    for row in sql::with_timeout(client.query(open, &[])).await? {
        let name: String = row.get(0);
        let revoke = format!(
            "BEGIN READ WRITE; SET LOCAL synchronous_commit = local; \
             REVOKE ALL ON DATABASE {name} FROM PUBLIC; COMMIT"
        );
        sql::with_timeout(client.batch_execute(&revoke)).await?;
    }
    Ok(())
}

async fn set_password(client: &Client, database: &Database) -> Result<(), ApiError> {
    let password = sql::literal(&database.password.0);
    order(client, &format!("ALTER ROLE \"{}\" PASSWORD {password}", database.user)).await
}

pub(crate) async fn usage(
    client: &Client,
    server: &str,
    name: &str,
) -> Result<ResourceUsage, ApiError> {
    let question = "SELECT pg_database_size(oid), \
         split_part(current_setting('server_version'), ' ', 1), \
         (SELECT count(*) FROM pg_stat_activity WHERE usesysid = datdba AND backend_type = 'client backend'), \
         (SELECT rolconnlimit FROM pg_roles WHERE pg_roles.oid = datdba) FROM pg_database WHERE datname = $1";
    let found = rows(client, question, &[&name]).await?;
    let row = found.first().ok_or_else(|| ApiError::not_found("database not found"))?;
    let connections = Connections {
        open: row.get::<_, i64>(2).unsigned_abs(),
        limit: row.get::<_, i32>(3).try_into().ok(),
        is_limit_shared: false,
    };
    Ok(ResourceUsage {
        bytes: row.try_get(0).unwrap_or(0),
        problem: crate::connections::problem(client, server, name, connections).await?,
        version: row.get(1),
        connections: Some(connections),
        ..ResourceUsage::default()
    })
}

/// Before PostgreSQL 16, reserved connections were for superusers only.
async fn has_reserved_connections(client: &Client) -> Result<bool, ApiError> {
    let question = "SELECT 1 FROM pg_roles WHERE rolname = 'pg_use_reserved_connections'";
    Ok(!rows(client, question, &[]).await?.is_empty())
}

/// The first version created all owners without a limit. Its bootstrap created the two oldest ones, for controller
/// and blob store: they get the platform's rights, unless somebody has them already.
async fn find_platform_owners(client: &Client) -> Result<(), ApiError> {
    let question = "SELECT owner.rolname::text FROM pg_roles owner, pg_roles reserved \
         WHERE owner.rolname ~ '^[0-9a-f]{32}$' AND reserved.rolname = 'pg_use_reserved_connections' \
         AND owner.rolconnlimit = -1 AND NOT EXISTS (SELECT 1 FROM pg_auth_members WHERE roleid = reserved.oid) \
         ORDER BY owner.oid LIMIT 2";
    let grant = |row: &tokio_postgres::Row| {
        let user: &str = row.get(0);
        format!("GRANT pg_use_reserved_connections TO \"{user}\";")
    };
    order(client, &rows(client, question, &[]).await?.iter().map(grant).collect::<String>()).await
}

/// Sets the limit of apps for owners of databases that were created without one.
pub(crate) async fn limit_connections(client: &Client, connections: u16) -> Result<(), ApiError> {
    find_platform_owners(client).await?;
    let question = "SELECT rolname::text FROM pg_roles \
         WHERE rolname ~ '^[0-9a-f]{32}$' AND rolconnlimit = -1 AND NOT EXISTS (\
           SELECT 1 FROM pg_auth_members JOIN pg_roles reserved ON reserved.oid = roleid \
           WHERE member = pg_roles.oid AND reserved.rolname = 'pg_use_reserved_connections')";
    for row in rows(client, question, &[]).await? {
        let user: String = row.get(0);
        order(client, &format!("ALTER ROLE \"{user}\" CONNECTION LIMIT {connections}")).await?;
    }
    Ok(())
}

/// Drops a database if it exists, even if its owner has made it a template.
pub(crate) async fn drop_database(
    target: Target<'_>,
    client: &Client,
    name: &str,
) -> Result<(), ApiError> {
    let template = "SELECT FROM pg_database WHERE datname = $1 AND datistemplate";
    if !rows(client, template, &[&name]).await?.is_empty() {
        force(target, client, &format!("ALTER DATABASE \"{name}\" IS_TEMPLATE false")).await?;
    }
    let statement = format!("DROP DATABASE IF EXISTS \"{name}\" WITH (FORCE)");
    force(target, client, &statement).await.map(drop)
}

/// Checks that the server answers.
pub(crate) async fn ping(tasks: &Tasks, connection: &Connection) -> Result<(), ApiError> {
    let client = connect(tasks, connection).await?;
    order(&client, "SELECT 1").await
}

pub(crate) async fn connect(tasks: &Tasks, to: &Connection) -> Result<Client, ApiError> {
    connect_to(tasks, to, "postgres", "").await
}

/// `options` has the session's settings, in the format of PGOPTIONS.
pub(crate) async fn connect_to(
    tasks: &Tasks,
    to: &Connection,
    database: &str,
    options: &str,
) -> Result<Client, ApiError> {
    let mut config = Config::new();
    config.host(&to.host).port(to.port).user(&to.user).password(&to.password.0);
    config.dbname(database).options(options).connect_timeout(Duration::from_secs(5));
    config.application_name("flynn-postgres-api");
    let (client, connection) = with_timeout(config.connect(NoTls)).await?;
    tasks.spawn_until_stop("provision-connection", async move {
        if let Err(error) = connection.await {
            tracing::debug!(%error, "provisioning connection closed");
        }
    });
    Ok(client)
}

/// Runs one or several statements.
pub(crate) async fn order(client: &Client, sql: &str) -> Result<(), ApiError> {
    with_timeout(client.batch_execute(sql)).await
}

/// Runs statements that no app may prevent: sessions that block them are terminated, and a conflict repeats them.
/// Returns the first value of the last row.
pub(crate) async fn force(
    target: Target<'_>,
    client: &Client,
    sql: &str,
) -> Result<Option<String>, ApiError> {
    let pid = rows(client, "SELECT pg_backend_pid()", &[]).await?;
    let pid: Option<i32> = pid.first().map(|row| row.get(0));
    let unblock = async {
        let terminate = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity JOIN pg_roles ON oid = usesysid \
                         WHERE pid = ANY (pg_blocking_pids($1)) AND NOT rolsuper";
        tokio::time::sleep(BLOCKING_GRACE).await;
        loop {
            // If this fails, the statements time out.
            if let Ok(other) = connect(target.tasks, target.connection).await {
                while rows(&other, terminate, &[&pid]).await.is_ok() {
                    tokio::time::sleep(BLOCKING_GRACE).await;
                }
            }
            tokio::time::sleep(BLOCKING_GRACE).await;
        }
    };
    // A concurrent change of a catalog's row is an internal error.
    let is_conflict = |error: &tokio_postgres::Error| {
        matches!(error.code(), Some(&SqlState::INTERNAL_ERROR | &SqlState::T_R_DEADLOCK_DETECTED))
    };
    let (started, mut pause) = (Instant::now(), Duration::ZERO);
    let run = with_timeout(async {
        loop {
            match client.simple_query(sql).await {
                Err(error) if is_conflict(&error) && started.elapsed() < TIMEOUT / 2 => {}
                result => return result,
            }
            tokio::time::sleep(pause).await;
            pause = BLOCKING_GRACE.min(pause + Duration::from_millis(1));
        }
    });
    let messages = tokio::select! {
        messages = run => messages?,
        never = unblock => never,
    };
    Ok(messages.iter().rev().find_map(|message| {
        let SimpleQueryMessage::Row(row) = message else { return None };
        row.get(0).map(str::to_owned)
    }))
}

/// Runs a query and returns its rows.
pub(crate) async fn rows(
    client: &Client,
    question: &str,
    values: &[&(dyn ToSql + Sync)],
) -> Result<Vec<Row>, ApiError> {
    with_timeout(client.query(question, values)).await
}

async fn with_timeout<T>(
    work: impl Future<Output = Result<T, tokio_postgres::Error>>,
) -> Result<T, ApiError> {
    match tokio::time::timeout(TIMEOUT, work).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => {
            tracing::warn!(%error, source = ?std::error::Error::source(&error), "the server returned an error");
            Err(ApiError::service_unavailable("the database server is not available"))
        }
        Err(_) => Err(ApiError::service_unavailable("the database server did not respond in time")),
    }
}
