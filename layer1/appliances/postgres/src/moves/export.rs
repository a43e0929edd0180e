//! Reads a database from one snapshot: `pg_dump` writes its objects and small tables, and several sessions the others.

use std::pin::pin;

use appliance_api::transfer::REASON_YIELDED;
use appliance_provider::{ApiError, CopyMode, Database, Output, Result};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use tokio::sync::Mutex;
use tokio_postgres::{Client, Row};

use super::{APPLICATION, Server, failed, stream};
use crate::databases::rows;
use crate::dumps;
use crate::load::Target;
use crate::sql::literal;

/// Each batch is a transaction on the target, and is held in memory on both sides.
const BATCH: usize = 4 << 20;
const BEGIN: &str =
    "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL lock_timeout = '60s'";
/// The large tables, each with its pattern for `pg_dump` and the statements that read and load it. The limit is for the
/// command line. `pg_dump` knows which rows of an extension's table to omit. Hash partitions are loaded through their
/// root, because the hash of an enum differs between databases.
const TABLES: &str = r#"SELECT format('"%s"."%s"', replace(nspname, '"', '""'), replace(relname, '"', '""')),
      format('COPY %s %s TO STDOUT', c.oid::regclass, columns),
      format('COPY %s %s FROM stdin', coalesce((
        SELECT pg_partition_root(c.oid) FROM pg_partition_ancestors(c.oid) JOIN pg_partitioned_table ON partrelid = relid
        WHERE partstrat = 'h' LIMIT 1), c.oid::regclass), columns)
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace,
      LATERAL (SELECT '(' || string_agg(quote_ident(attname), ', ' ORDER BY attnum) || ')' FROM pg_attribute
        WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = '') list (columns),
      LATERAL (SELECT CASE WHEN c.oid >= 16384 AND relkind = 'r' AND relpersistence <> 't'
        THEN pg_table_size(c.oid) END) stored (bytes)
    WHERE bytes >= 256 * 1024
      AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e'))
    ORDER BY bytes DESC LIMIT 1000"#;
/// A digest that changes with the definitions of the objects, and whether a session locks a table against reading.
const SCHEMA: &str = "SELECT concat(count(*), ' ', sum(xmin::text::bigint)), EXISTS ( \
      SELECT FROM pg_locks JOIN pg_database d ON d.oid = database \
      WHERE datname = current_database() AND locktype = 'relation' AND mode = 'AccessExclusiveLock') \
    FROM (SELECT xmin FROM pg_class UNION ALL SELECT xmin FROM pg_attribute UNION ALL SELECT xmin FROM pg_namespace \
      UNION ALL SELECT xmin FROM pg_proc UNION ALL SELECT xmin FROM pg_constraint \
      UNION ALL SELECT xmin FROM pg_largeobject_metadata) objects";

pub(crate) async fn export(
    target: Target<'_>,
    database: &Database,
    mode: CopyMode,
    output: &mut Output,
) -> Result<()> {
    let server = Server::connect(target, database).await?;
    let export = server.yield_to_apps(write(&server, output));
    if mode == CopyMode::Locked {
        return export.await;
    }
    let (before, _) = schema(&server).await?;
    let error = match export.await {
        Err(error) if error.reason().is_none() => error,
        written => return written,
    };
    // A table that was dropped or renamed after the snapshot fails the export, and so does a long lock.
    let (after, is_locked) = schema(&server).await?;
    if after == before && !is_locked {
        return Err(ApiError::service_unavailable(error.message));
    }
    let cause = format!("the app has changed or locked a table during the copy: {}", error.message);
    Err(ApiError::conflict(cause).with_reason(REASON_YIELDED))
}

async fn schema(server: &Server<'_>) -> Result<(String, bool)> {
    let row =
        rows(&server.enter().await?, SCHEMA, &[]).await?.pop().ok_or_else(ApiError::unknown)?;
    Ok((row.get(0), row.get(1)))
}

async fn write(server: &Server<'_>, output: &mut Output) -> Result<()> {
    let pool = server.enter_pool().await?;
    let leader = pool.first();
    leader.batch_execute(BEGIN).await.map_err(|error| unreadable(&error))?;
    let snapshot = rows(leader, "SELECT pg_export_snapshot()", &[]).await?;
    let snapshot: &str = snapshot.first().ok_or_else(ApiError::unknown)?.get(0);
    let join = format!("{BEGIN}; SET TRANSACTION SNAPSHOT {}", literal(snapshot));
    for session in &pool.sessions()[1..] {
        session.batch_execute(&join).await.map_err(|error| unreadable(&error))?;
    }
    let tables = leader.query(TABLES, &[]).await.map_err(|error| unreadable(&error))?;
    let mut command = dumps::pg_dump(server.target.connection, &server.database.name)?;
    command.env("PGAPPNAME", APPLICATION).arg("--create").arg(format!("--snapshot={snapshot}"));
    let mut locks = String::new();
    for table in &tables {
        let name: &str = table.get(0);
        command.arg(format!("--exclude-table-data={name}"));
        locks += &format!("LOCK TABLE ONLY {name} IN ACCESS SHARE MODE;");
    }
    // A snapshot does not protect rows from `TRUNCATE`, and `pg_dump` exits before these are read.
    leader.batch_execute(&locks).await.map_err(|error| unreadable(&error))?;
    output.run(&mut command).await?;
    stream::end_script(output).await?;
    let output = Mutex::new(output);
    pool.map(tables, |session, table| write_table(session, table, &output)).await?;
    pool.close();
    stream::end(output.into_inner()).await
}

/// The server sends each row of a `COPY` as one message.
async fn write_table(session: &Client, table: Row, output: &Mutex<&mut Output>) -> Result<()> {
    let load: &str = table.get(2);
    let copy = session.copy_out(table.get::<_, &str>(1)).await;
    let mut rows = pin!(copy.map_err(|error| unreadable(&error))?);
    let mut batch = Vec::new();
    while let Some(row) = rows.try_next().await.map_err(|error| unreadable(&error))? {
        if row.len() >= BATCH {
            stream::write_batch(*output.lock().await, load, row).await?;
            continue;
        }
        batch.extend_from_slice(&row);
        if batch.len() >= BATCH {
            let full = Bytes::from(std::mem::take(&mut batch));
            stream::write_batch(*output.lock().await, load, full).await?;
        }
    }
    stream::write_batch(*output.lock().await, load, batch.into()).await
}

fn unreadable(error: &tokio_postgres::Error) -> ApiError {
    failed("cannot read the data", error)
}
