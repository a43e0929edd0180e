//! Requests to cancel an operation of any kind. They are stored with its task, whose row every step locks, so a request
//! falls between two commits of the worker.

use kit_ids::OperationId;

use super::change::Change;
use super::{Db, execute, exists, first};
use crate::error::Result;

const CAUSE_PREFIX: &str = "canceled by ";

/// The first line of the error of an operation that this user has canceled.
pub(crate) fn cause(user: &str) -> String {
    format!("{CAUSE_PREFIX}{user}")
}

/// Who has canceled a finished operation. The request itself is deleted with the task.
pub(crate) fn requester_in(error: &str) -> Option<String> {
    error.lines().next()?.strip_prefix(CAUSE_PREFIX).map(str::to_owned)
}

/// Records the request, and makes the operation due. Returns false if it has finished. The worker decides whether it is
/// too late.
///
/// It waits for a running step's transaction, so the change must not hold locks on apps or groups.
pub(crate) async fn request(change: &Change<'_>, id: &OperationId, by: &str) -> Result<bool> {
    let query = "UPDATE worker_jobs SET canceled_by = coalesce(canceled_by, $2), due_at = clock_timestamp() \
         WHERE task ->> 'id' = $1 AND due_at IS NOT NULL RETURNING 1";
    if !exists(change.tx(), query, &[&id.as_str(), &by]).await? {
        return Ok(false);
    }
    let query = "WITH of_resource AS (UPDATE operations SET waits_for = '{}' WHERE id = $1::text::uuid), \
           of_project AS (UPDATE compose_operations SET waits_for = '{}' WHERE id = $1::text::uuid) \
         SELECT pg_notify('events', '')";
    execute(change.tx(), query, &[&id.as_str()]).await?;
    Ok(true)
}

/// Who has asked to cancel an unfinished operation. Releases up to 0.5.0 stored that with a compose operation.
pub(crate) async fn requester(db: &impl Db, id: &OperationId) -> Result<Option<String>> {
    let query = "SELECT canceled_by FROM worker_jobs WHERE task ->> 'id' = $1 AND canceled_by IS NOT NULL \
         UNION ALL SELECT canceled_by FROM compose_operations WHERE id = $1::uuid AND canceled_by IS NOT NULL LIMIT 1";
    first(db, query, &[&id.as_str()], |row| Ok(row.try_get("canceled_by")?)).await
}
