//! Finds the apps that have changed since an earlier snapshot.
//!
//! Triggers store the ID of each transaction that changes an app. A cursor is PostgreSQL's own description of a
//! snapshot: the transactions that had not committed yet. Unlike a timestamp or a sequence, it does not depend on the
//! order of commits.

use kit_ids::AppId;

use super::{Db, all, scalar};
use crate::error::Result;

/// Stands for all apps.
const NIL: &str = "00000000-0000-0000-0000-000000000000";

/// `EPOCH/XMIN:XMAX:XID,XID`. Transaction IDs may be used again after a crash or a failover, and mean nothing after a
/// restore. The epoch changes with each of these: a crash resets the statistics, and a restore creates the database or the table.
pub(crate) async fn cursor(snapshot: &impl Db) -> Result<String> {
    let query = "SELECT md5(concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()), \
           extract(epoch FROM pg_stat_get_bgwriter_stat_reset_time()), 'app_changes'::regclass::oid, \
           (SELECT oid FROM pg_database WHERE datname = current_database()))) \
         || '/' || pg_current_snapshot()::text";
    scalar(snapshot, query, &[]).await
}

/// The apps that have changed between two cursors, of which `current` is the snapshot's. `None` if all may have.
pub(crate) async fn since(
    snapshot: &impl Db,
    since: &str,
    current: &str,
) -> Result<Option<Vec<AppId>>> {
    let both = Cursor::parse(since).zip(Cursor::parse(current));
    let both = both.filter(|(since, now)| since.epoch == now.epoch && since.xmax <= now.xmax);
    let Some((since, current)) = both else { return Ok(None) };
    // Rows beyond the current snapshot were restored from another server.
    let query = "SELECT app_id::text FROM app_changes WHERE xid >= $1 AND xid < $2 \
         UNION SELECT app_id::text FROM app_changes JOIN unnest($3::bigint[]) AS running (xid) USING (xid)";
    let values = params! { since.xmax, current.xmax, since.running };
    let apps: Vec<String> = all(snapshot, query, values, |row| Ok(row.try_get(0)?)).await?;
    Ok(apps.iter().map(|app| app.parse().ok().filter(|_| app != NIL)).collect())
}

struct Cursor<'a> {
    epoch: &'a str,
    /// No transaction from this one on had committed.
    xmax: i64,
    /// The earlier ones that were in progress.
    running: Vec<i64>,
}

impl<'a> Cursor<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (epoch, snapshot) = text.split_once('/')?;
        let (xmax, running) = snapshot.split_once(':')?.1.split_once(':')?;
        let running = running.split_terminator(',').map(|xid| xid.parse().ok());
        Some(Self { epoch, xmax: xmax.parse().ok()?, running: running.collect::<Option<_>>()? })
    }
}
