//! Keeps long queries of one app from taking the processors from all other databases.
//!
//! No query is cancelled, because migrations and reports need their time. Its connection gets the lowest priority and
//! keeps it, which makes a difference only while others wait for a processor.

use std::process::Stdio;
use std::time::Duration;

use kit_tasks::Tasks;
use rustix::process::{Pid, getpriority_process};
use tokio::process::Command;

use crate::Account;
use crate::sql::{self, SqlError, with_timeout};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const LOWEST_PRIORITY: i32 = 19;
/// Includes parallel workers. The platform's own roles have no limit of connections.
const LONG_QUERIES: &str = "SELECT pid FROM pg_stat_activity JOIN pg_roles ON pg_roles.oid = usesysid \
     WHERE rolconnlimit >= 0 AND state = 'active' AND wait_event IS NULL \
     AND query_start < now() - interval '5 seconds'";

/// Watches the queries of the server that `account` runs.
pub(crate) async fn run(tasks: Tasks, account: Account, socket_dir: String, port: u16) {
    loop {
        kit_tasks::tick(CHECK_INTERVAL).await;
        if let Err(error) = watch(&tasks, account, &socket_dir, port).await {
            tracing::debug!(%error, "cannot list long-running queries");
        }
    }
}

async fn watch(
    tasks: &Tasks,
    account: Account,
    socket_dir: &str,
    port: u16,
) -> Result<(), SqlError> {
    let client = sql::connect_local(tasks, socket_dir, port).await?;
    loop {
        let rows = with_timeout(client.query_typed(LONG_QUERIES, &[])).await?;
        let pids: Vec<i32> =
            rows.iter().map(|row| row.get(0)).filter(|pid| has_priority(*pid)).collect();
        if !pids.is_empty() {
            lower_priority(&pids, account).await;
        }
        kit_tasks::tick(CHECK_INTERVAL).await;
    }
}

fn has_priority(pid: i32) -> bool {
    getpriority_process(Pid::from_raw(pid)).is_ok_and(|nice| nice < LOWEST_PRIORITY)
}

/// Without `CAP_SYS_NICE`, only a process of the server's own account may do this.
async fn lower_priority(pids: &[i32], account: Account) {
    let mut renice = Command::new("/usr/bin/renice");
    renice.arg(LOWEST_PRIORITY.to_string()).args(pids.iter().map(i32::to_string));
    renice.env_clear().uid(account.uid).gid(account.gid).stdout(Stdio::null());
    match renice.status().await {
        Ok(_) => tracing::info!(?pids, "lowered the CPU priority of long-running queries"),
        Err(error) => tracing::warn!(%error, "cannot start renice for long queries"),
    }
}
