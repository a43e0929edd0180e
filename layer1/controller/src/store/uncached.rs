//! The query helpers for statements that need a plan for each execution.
//!
//! PostgreSQL may reuse one plan for all executions of a cached statement. That plan would convert and search an array
//! parameter (`= ANY($1)`, `<> ALL($1)`) for every row, and use no index for an optional filter
//! (`$1 IS NULL OR id = $1`). Use these helpers for such queries, and the parent module's for all others.

use kit_pg::{PgError, Row};

use super::{Db, Params, Read};
use crate::error::Result;

pub(super) async fn query_rows(
    db: &impl Db,
    sql: &str,
    params: Params<'_>,
) -> Result<Vec<Row>, PgError> {
    Ok(db.query(sql, params).await?)
}

pub(super) async fn optional_row(
    db: &impl Db,
    sql: &str,
    params: Params<'_>,
) -> Result<Option<Row>, PgError> {
    Ok(db.query_opt(sql, params).await?)
}

pub(super) async fn all<T>(
    db: &impl Db,
    sql: &str,
    params: Params<'_>,
    read: Read<T>,
) -> Result<Vec<T>> {
    query_rows(db, sql, params).await?.iter().map(read).collect()
}

pub(super) async fn first<T>(
    db: &impl Db,
    sql: &str,
    params: Params<'_>,
    read: Read<T>,
) -> Result<Option<T>> {
    optional_row(db, sql, params).await?.as_ref().map(read).transpose()
}

pub(super) async fn exists(db: &impl Db, sql: &str, params: Params<'_>) -> Result<bool> {
    Ok(optional_row(db, sql, params).await?.is_some())
}

pub(super) async fn execute(db: &impl Db, sql: &str, params: Params<'_>) -> Result<()> {
    Ok(db.execute(sql, params).await.map(drop)?)
}
