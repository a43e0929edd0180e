//! Drops the replication slots of former replicas. Each one retains log on the disk, and a server has only ten.
//!
//! A slot is inactive while its replica prepares a copy or replays a backlog, which can take hours. Such a replica
//! keeps a connection that is named after the slot, and so keeps the slot.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kit_tasks::Tasks;
use tokio_postgres::Client;

use crate::sql::{self, SqlError, with_timeout};

/// How long an unused slot is kept: longer than a reboot of the replica's host takes.
const KEEP_UNUSED: Duration = Duration::from_secs(15 * 60);
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The continuous backup manages its own slot.
const UNUSED: &str = "SELECT slot_name::text FROM pg_replication_slots \
     WHERE starts_with(slot_name, 'flynn_') AND slot_name <> 'flynn_backup' AND NOT active \
     AND NOT EXISTS (SELECT 1 FROM pg_stat_activity \
       WHERE usename = 'flynn' AND application_name = slot_name)";

/// The unused slots of a server, and since when each has been unused.
#[derive(Debug, Default)]
pub struct UnusedSlots(BTreeMap<String, Instant>);

impl UnusedSlots {
    /// Drops the slots that were unused in every call of the last 15 minutes.
    pub async fn drop_expired(&mut self, client: &Client, now: Instant) -> Result<(), SqlError> {
        let before = std::mem::take(&mut self.0);
        for row in with_timeout(client.query(UNUSED, &[])).await? {
            let slot: String = row.get(0);
            let since = before.get(&slot).copied().unwrap_or(now);
            if now.duration_since(since) < KEEP_UNUSED {
                self.0.insert(slot, since);
            } else {
                with_timeout(client.query("SELECT pg_drop_replication_slot($1)", &[&slot])).await?;
                tracing::info!(slot, "dropped the replication slot of a former replica");
            }
        }
        Ok(())
    }
}

/// Watches the slots of the local server.
pub(crate) async fn run(tasks: Tasks, socket_dir: String, port: u16) {
    let mut unused = UnusedSlots::default();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        // The driver reports a server that does not accept connections.
        let Ok(client) = sql::connect_local(&tasks, &socket_dir, port).await else { continue };
        if let Err(error) = unused.drop_expired(&client, Instant::now()).await {
            tracing::warn!(error = %kit_diagnostics::with_causes(&error), "cannot drop unused replication slots");
        }
    }
}
