//! Queries of the sources of compose projects: that of each retained revision, and that of the latest attempt.

use controller_api::ComposeSource;
use kit_ids::{GroupId, OperationId};

use crate::error::Result;
use crate::store::change::Change;
use crate::store::encryption::columns::COMPOSE_SOURCE;
use crate::store::{Db, execute, first};

/// In place of a revision's number: the latest `up` or rollback, whatever its result.
pub(crate) const LATEST: u32 = 0;

pub(crate) async fn find(
    db: &impl Db,
    group: &GroupId,
    number: u32,
) -> Result<Option<ComposeSource>> {
    let query =
        "SELECT source FROM compose_sources WHERE group_id = $1::text::uuid AND number = $2::int8";
    first(db, query, params! { group.as_str(), i64::from(number) }, |row| {
        COMPOSE_SOURCE.required(row)
    })
    .await
}

/// Stores a source, or deletes it if it is unknown.
pub(crate) async fn put(
    change: &Change<'_>,
    (group, number): (&GroupId, u32),
    operation: &OperationId,
    source: Option<&ComposeSource>,
) -> Result<()> {
    let (group, number) = (group.as_str(), i64::from(number));
    let query = "DELETE FROM compose_sources WHERE group_id = $1::text::uuid AND number = $2::int8";
    execute(change.tx(), query, params! { group, number }).await?;
    let Some(source) = source else { return Ok(()) };
    let query = "INSERT INTO compose_sources (group_id, number, operation_id, source) \
         VALUES ($1::text::uuid, $2::int8, $3::text::uuid, $4)";
    let source = COMPOSE_SOURCE.encrypt(change, source)?;
    execute(change.tx(), query, params! { group, number, operation.as_str(), source }).await
}

/// Gives a revision the source of the operation that has completed it, and deletes those of expired revisions. An
/// operation that was stored before 0.5.0 has none.
pub(crate) async fn keep(
    change: &Change<'_>,
    (group, number): (&GroupId, u32),
    operation: &OperationId,
) -> Result<()> {
    let query = "SELECT source FROM compose_sources \
         WHERE group_id = $1::text::uuid AND number = 0 AND operation_id = $2::text::uuid";
    let values = params! { group.as_str(), operation.as_str() };
    let source: Option<ComposeSource> =
        first(change.tx(), query, values, |row| COMPOSE_SOURCE.required(row)).await?;
    if source.is_some() {
        put(change, (group, number), operation, source.as_ref()).await?;
    }
    let query = "DELETE FROM compose_sources WHERE group_id = $1::text::uuid AND number <> 0 \
         AND number NOT IN (SELECT number FROM compose_revisions WHERE group_id = $1::text::uuid)";
    execute(change.tx(), query, &[&group.as_str()]).await
}
