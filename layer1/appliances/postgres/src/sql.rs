//! Queries and commands to a server: the local one over its Unix socket as the superuser `postgres`, and the
//! upstream of a replica.

use std::time::Duration;

use appliance_api::settings::{POSTGRES, Values};
use appliance_driver::{Position, Report};
use kit_tasks::Tasks;
use tokio_postgres::{Client, Config, NoTls};

use crate::replication::REVISION;

/// Timeout for a connection and for an answer.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a promotion may take. The server replays what it has received first.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(600);
/// A team can have statements logged, and reads that log. Those of the platform have passwords, so its sessions turn
/// that off.
const UNLOGGED: [&str; 2] = ["log_min_duration_statement=-1", "log_lock_waits=off"];

/// Why a query failed.
#[derive(Debug, thiserror::Error)]
pub enum SqlError {
    /// The server did not answer in time.
    #[error("no response within {TIMEOUT:?}")]
    Timeout,
    /// No TCP connection could be opened.
    #[error("the server is unreachable")]
    Unreachable(#[from] std::io::Error),
    /// The server returned an error.
    #[error("the server returned an error")]
    Server(#[from] tokio_postgres::Error),
}

/// Connects to the server with the socket in `socket_dir`.
pub(crate) async fn connect_local(
    tasks: &Tasks,
    socket_dir: &str,
    port: u16,
) -> Result<Client, SqlError> {
    let mut config = local_config(socket_dir, port);
    config.options(UNLOGGED.map(|setting| format!("-c {setting}")).join(" "));
    connect(tasks, config).await
}

fn local_config(socket_dir: &str, port: u16) -> Config {
    let mut config = Config::new();
    config.host_path(socket_dir).port(port).user("postgres").dbname("postgres");
    config.application_name("flynn-postgres");
    config
}

/// The local server's settings that a team can change, from a session that overrides none.
pub(crate) async fn settings(
    tasks: &Tasks,
    socket_dir: &str,
    port: u16,
) -> Result<Values, SqlError> {
    let client = connect(tasks, local_config(socket_dir, port)).await?;
    let query = "SELECT name, setting FROM pg_settings WHERE setting IS NOT NULL";
    let rows = with_timeout(client.query(query, &[])).await?;
    Ok(POSTGRES.read(rows.iter().map(|row| (row.get(0), row.get(1)))))
}

/// Connects and drives the connection in a task.
pub(crate) async fn connect(tasks: &Tasks, config: Config) -> Result<Client, SqlError> {
    connect_until(tasks, config, std::future::pending()).await
}

/// Like [`connect`], but closes the connection when `lost` completes.
pub(crate) async fn connect_until(
    tasks: &Tasks,
    mut config: Config,
    lost: impl Future<Output = ()> + Send + 'static,
) -> Result<Client, SqlError> {
    config.connect_timeout(TIMEOUT);
    let (client, connection) = with_timeout(config.connect(NoTls)).await?;
    tasks.spawn_until_stop("postgres-connection", async move {
        let result = tokio::select! {
            result = connection => result,
            () = lost => return,
        };
        if let Err(error) = result {
            tracing::debug!(%error, "a connection to the database server was closed");
        }
    });
    Ok(client)
}

/// Creates the platform's superuser, or sets its password. It does not wait for replicas, which may need this
/// account to connect.
pub(crate) async fn ensure_platform_user(
    client: &Client,
    password: &str,
    is_team_server: bool,
) -> Result<(), SqlError> {
    let exists =
        with_timeout(client.query_opt("SELECT 1 FROM pg_roles WHERE rolname = 'flynn'", &[]))
            .await?;
    let verb = if exists.is_some() { "ALTER" } else { "CREATE" };
    let attributes = "SUPERUSER CREATEDB CREATEROLE REPLICATION LOGIN";
    let password = literal(password);
    let unlogged = UNLOGGED.map(|setting| format!("ALTER ROLE flynn SET {setting};")).concat();
    let unlogged = if is_team_server { unlogged.as_str() } else { "" };
    let order = format!(
        "BEGIN READ WRITE; SET LOCAL synchronous_commit = local; \
         {verb} ROLE flynn WITH {attributes} PASSWORD {password}; {unlogged} COMMIT"
    );
    with_timeout(client.batch_execute(&order)).await
}

/// Whether the server is a replica.
pub(crate) async fn is_replica(client: &Client) -> Result<bool, SqlError> {
    let row = with_timeout(client.query_typed_one("SELECT pg_is_in_recovery()", &[])).await?;
    Ok(row.get(0))
}

/// Makes a replica the primary, and returns whether it did.
pub(crate) async fn promote(client: &Client) -> Result<bool, SqlError> {
    let seconds = i32::try_from(PROMOTION_TIMEOUT.as_secs()).unwrap_or(i32::MAX);
    let promoted = async { client.query_one("SELECT pg_promote(true, $1)", &[&seconds]).await };
    let row = tokio::time::timeout(PROMOTION_TIMEOUT + TIMEOUT, promoted).await;
    Ok(row.map_err(|_| SqlError::Timeout)??.get(0))
}

/// The number of the configuration that new connections have.
pub(crate) async fn revision(client: &Client) -> Result<Option<String>, SqlError> {
    let question = "SELECT current_setting($1, true)";
    Ok(with_timeout(client.query_one(question, &[&REVISION])).await?.get(0))
}

/// The state of the server, without [`Report::is_following`].
pub(crate) async fn report(client: &Client) -> Result<Report, SqlError> {
    let question = "SELECT (CASE WHEN pg_is_in_recovery() \
           THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) \
           ELSE pg_current_wal_flush_lsn() END - '0/0'::pg_lsn)::bigint, \
         EXISTS (SELECT 1 FROM pg_roles WHERE rolname = 'flynn'), \
         NOT pg_is_in_recovery() AND current_setting('default_transaction_read_only') = 'off'";
    let row = with_timeout(client.query_typed_one(question, &[])).await?;
    Ok(Report {
        is_answering: true,
        position: position(row.get(0)),
        is_following: false,
        has_account: row.get(1),
        is_writable: row.get(2),
        replicas: replicas(client).await?,
    })
}

/// The replicas that receive the log as it is written, by name, with what they have on their disks.
async fn replicas(client: &Client) -> Result<Vec<(String, Position)>, SqlError> {
    let question = "SELECT application_name, (flush_lsn - '0/0'::pg_lsn)::bigint \
                    FROM pg_stat_replication WHERE state = 'streaming'";
    let rows = with_timeout(client.query_typed(question, &[])).await?;
    Ok(rows.iter().map(|row| (row.get(0), position(row.get(1)))).collect())
}

fn position(bytes: Option<i64>) -> Position {
    Position(bytes.and_then(|bytes| bytes.try_into().ok()).unwrap_or(0))
}

/// The timeline that a replica receives at present. `None` if it receives nothing.
pub(crate) async fn received_timeline(client: &Client) -> Result<Option<i32>, SqlError> {
    let question = "SELECT received_tli FROM pg_stat_wal_receiver WHERE status = 'streaming'";
    let row = with_timeout(client.query_opt(question, &[])).await?;
    Ok(row.and_then(|row| row.get(0)))
}

/// How far a replica has replayed the log. `None` while the replay is paused or waits for a query on the replica.
pub(crate) async fn replay_position(client: &Client) -> Result<Option<Position>, SqlError> {
    let query = "SELECT (pg_last_wal_replay_lsn() - '0/0'::pg_lsn)::bigint \
         WHERE NOT EXISTS (SELECT 1 FROM pg_stat_activity WHERE backend_type = 'startup' \
           AND (wait_event ~ '^Recovery(Pause|Conflict)' OR wait_event_type IN ('Lock', 'BufferPin')))";
    Ok(with_timeout(client.query_opt(query, &[])).await?.map(|row| position(row.get(0))))
}

/// Whether a replica has a process that receives the log.
pub(crate) async fn has_receiver(client: &Client) -> Result<bool, SqlError> {
    let question = "SELECT EXISTS (SELECT 1 FROM pg_stat_wal_receiver)";
    Ok(with_timeout(client.query_one(question, &[])).await?.get(0))
}

/// Ends the connections of replicas, so that new ones read the present configuration.
pub(crate) async fn disconnect_replicas(client: &Client) -> Result<(), SqlError> {
    let order = "SELECT pg_terminate_backend(pid, 3000) FROM pg_stat_replication \
                 WHERE application_name <> 'pg_basebackup'";
    with_timeout(client.query(order, &[])).await.map(drop)
}

/// Whether the process `pid` waits for a replica's confirmation.
pub(crate) async fn waits_for_replica(client: &Client, pid: i32) -> Result<bool, SqlError> {
    let question = "SELECT EXISTS (SELECT 1 FROM pg_stat_activity \
                    WHERE pid = $1 AND wait_event = 'SyncRep')";
    Ok(with_timeout(client.query_one(question, &[&pid])).await?.get(0))
}

/// The id of the process that serves this connection.
pub(crate) async fn process_id(client: &Client) -> Result<i32, SqlError> {
    Ok(with_timeout(client.query_one("SELECT pg_backend_pid()", &[])).await?.get(0))
}

/// A write without an effect, which is acknowledged like any other, without a time limit.
pub(crate) async fn write_nothing(client: &Client) -> Result<(), SqlError> {
    let order = "BEGIN READ WRITE; SET LOCAL synchronous_commit = on; \
                 SELECT pg_logical_emit_message(true, 'flynn', ''); COMMIT";
    Ok(client.batch_execute(order).await?)
}

/// Ends a process of the server.
pub(crate) async fn terminate(client: &Client, pid: i32) -> Result<(), SqlError> {
    with_timeout(client.query("SELECT pg_terminate_backend($1)", &[&pid])).await.map(drop)
}

/// Creates the slot `name` on an upstream, or again if the upstream gave up to keep the log for it.
pub(crate) async fn ensure_slot(client: &Client, name: &str) -> Result<(), SqlError> {
    let drop_lost = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
                     WHERE slot_name = $1 AND wal_status = 'lost' AND NOT active";
    with_timeout(client.query(drop_lost, &[&name])).await?;
    let create = "SELECT pg_create_physical_replication_slot($1, true) \
                  WHERE NOT EXISTS (SELECT 1 FROM pg_replication_slots WHERE slot_name = $1)";
    with_timeout(client.query(create, &[&name])).await.map(drop)
}

/// The timeline of an upstream: that of its own writes, or the one that it receives.
pub(crate) async fn timeline(client: &Client) -> Result<Option<i32>, SqlError> {
    if is_replica(client).await? {
        return received_timeline(client).await;
    }
    // The first 8 digits of a log file's name are its timeline.
    let question = "SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int";
    Ok(with_timeout(client.query_one(question, &[])).await?.get(0))
}

/// Writes the timeline of a server that was just promoted to its control file, where `pg_rewind` looks for it.
pub(crate) async fn checkpoint(client: &Client) -> Result<(), SqlError> {
    Ok(client.batch_execute("CHECKPOINT").await?)
}

/// The size of all databases in bytes.
pub(crate) async fn size(client: &Client) -> Result<u64, SqlError> {
    let question = "SELECT sum(pg_database_size(oid))::bigint FROM pg_database";
    let bytes: i64 = with_timeout(client.query_one(question, &[])).await?.get(0);
    Ok(bytes.try_into().unwrap_or(0))
}

/// Quotes a text as an SQL literal.
pub(crate) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

pub(crate) async fn with_timeout<T>(
    work: impl Future<Output = Result<T, tokio_postgres::Error>>,
) -> Result<T, SqlError> {
    let answer = tokio::time::timeout(TIMEOUT, work).await.map_err(|_| SqlError::Timeout)?;
    Ok(answer?)
}

#[cfg(test)]
mod tests {
    use super::literal;

    #[test]
    fn a_quote_cannot_end_a_literal() {
        assert_eq!(literal("it's"), "'it''s'");
    }
}
