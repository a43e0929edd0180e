//! Terminates a replica's sessions when it replays a new password: those of the role, and all in its database. It
//! also terminates those in a database that a move has locked, or that was removed.
//!
//! The provider does this on the primary. A replica may be unreachable or behind at that time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use kit_tasks::Tasks;

use crate::sql::{self, SqlError, with_timeout};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A login that has read the old password can take until the server's `authentication_timeout` of one minute.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(90);
const PASSWORDS: &str =
    "SELECT oid, rolpassword, clock_timestamp() FROM pg_authid WHERE NOT rolsuper";
const TERMINATE: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
     WHERE usesysid NOT IN (SELECT oid FROM pg_roles WHERE rolsuper) AND EXISTS (\
       SELECT FROM unnest($1::oid[], $2::timestamptz[]) changes (role, changed_at), pg_database \
       WHERE oid = datid AND role IN (usesysid, datdba) AND backend_start < changed_at)";
/// The server refuses new sessions by itself, and accepts them again as soon as it has replayed the unlocking.
const TERMINATE_LOCKED: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
     WHERE usesysid NOT IN (SELECT oid FROM pg_roles WHERE rolsuper) AND datid IN (\
       SELECT d.oid FROM pg_database d JOIN pg_roles owner ON owner.oid = datdba \
       WHERE NOT rolcanlogin AND (datconnlimit = 0 OR NOT datallowconn))";

#[derive(Debug, Default)]
struct Guard {
    /// The password hash of each role. That of an unknown role counts as new.
    passwords: BTreeMap<u32, Option<String>>,
    /// When a role's new password was noticed, by the server's clock and by the monotonic one.
    changes: BTreeMap<u32, (SystemTime, Instant)>,
    /// A promotion replays the rest of the log, so one more check follows it.
    was_replica: bool,
}

pub(crate) async fn run(tasks: Tasks, socket_dir: String, port: u16) {
    let mut guard = Guard::default();
    loop {
        kit_tasks::tick(CHECK_INTERVAL).await;
        if let Err(error) = guard.watch(&tasks, &socket_dir, port).await {
            tracing::debug!(%error, "cannot check for new passwords");
        }
    }
}

impl Guard {
    async fn watch(&mut self, tasks: &Tasks, socket_dir: &str, port: u16) -> Result<(), SqlError> {
        let client = sql::connect_local(tasks, socket_dir, port).await?;
        loop {
            let is_replica = sql::is_replica(&client).await?;
            if is_replica || self.was_replica {
                with_timeout(client.query(TERMINATE_LOCKED, &[])).await?;
                let rows = with_timeout(client.query(PASSWORDS, &[])).await?;
                let current = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
                let known = std::mem::replace(&mut self.passwords, current);
                for (role, now) in rows.iter().map(|row| (row.get(0), row.get(2))) {
                    // Roles that are created just after a promotion keep their sessions.
                    if known.get(&role).map_or(is_replica, |old| *old != self.passwords[&role]) {
                        self.changes.insert(role, (now, Instant::now()));
                    }
                }
            }
            self.was_replica = is_replica;
            if !self.changes.is_empty() {
                let (roles, times): (Vec<u32>, Vec<SystemTime>) =
                    self.changes.iter().map(|(role, (time, _))| (*role, *time)).unzip();
                with_timeout(client.query(TERMINATE, &[&roles, &times])).await?;
                self.changes.retain(|_, (_, noticed)| noticed.elapsed() < LOGIN_TIMEOUT);
            }
            kit_tasks::tick(CHECK_INTERVAL).await;
        }
    }
}
