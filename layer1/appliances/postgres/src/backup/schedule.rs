//! The regular work: base backups, the deletion of expired files, and the restore drill.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use appliance_api::{RestoreDrill, Timestamp};
use serde::{Deserialize, Serialize};

use super::catalog::Base;
use super::context::{BackupError, Context};
use super::{dumps, recovery};

/// How often the storage is checked for work that is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
const DRILL_INTERVAL: Duration = Duration::from_secs(7 * 24 * 3600);
/// The same after a drill that failed.
const DRILL_RETRY: Duration = Duration::from_secs(6 * 3600);
/// The file in the storage with the result of the last drill.
pub(super) const DRILL_FILE: &str = "restore-drill.json";

/// The contents of [`DRILL_FILE`].
#[derive(Serialize, Deserialize)]
struct StoredDrill {
    #[serde(flatten)]
    drill: RestoreDrill,
    /// The system identifier of the cluster that was tested. A restored cluster has another one.
    system: String,
}

pub(super) async fn run(context: Arc<Context>) {
    // A base backup is of no use without the WAL that is written meanwhile.
    context.resumed.notified().await;
    loop {
        let renewed = renew(&context).await;
        context.report("base backup", &renewed);
        if renewed.is_ok() {
            context.report("restore drill", &drill_if_due(&context).await);
        }
        let _resumed = tokio::time::timeout(CHECK_INTERVAL, context.resumed.notified()).await;
    }
}

/// Nothing expires while base backups fail.
async fn renew(context: &Context) -> Result<(), BackupError> {
    let (config, head) = (&context.config, context.head().await?);
    let due = head.time - config.base_interval;
    let oldest =
        context.check_keys().await?.map_or(due, |encrypted_since| due.max(encrypted_since));
    if context.catalog().await?.needs_base(head.segment, oldest) {
        context.in_workspace(|dir| take_base(context, dir)).await?;
    }
    let _no_restore = context.workspace.lock().await;
    for name in context.catalog().await?.expired(head.time - config.keep) {
        config.storage.delete(&name).await?;
    }
    for (name, _) in config.storage.list().await? {
        // The error of a failed drill may quote rows.
        let is_replaced = name == DRILL_FILE && !config.keys.is_empty();
        if is_replaced || dumps::is_expired(&name, head.time) {
            config.storage.delete(&name).await?;
        }
    }
    Ok(())
}

async fn take_base(context: &Context, dir: PathBuf) -> Result<(), BackupError> {
    let start = context.head().await?.segment;
    let options = ["--format=tar", "--compress=1", "--wal-method=none", "--checkpoint=fast"];
    let more = [crate::dumps::TCP_TIMEOUTS, "--no-manifest", "--no-sync", "--pgdata"];
    context.client("pg_basebackup").args(options).args(more).args([&dir]).run().await?;
    let base = Base { finished: context.head().await?.time, start };
    context.wait_for_archive(base.finished).await?;
    context.store(&base.stored_name(), &dir.join("base.tar.gz")).await?;
    tracing::info!(file = base.stored_name(), "base backup stored");
    Ok(())
}

async fn drill_if_due(context: &Context) -> Result<(), BackupError> {
    let file = context.config.work_dir.join(DRILL_FILE);
    let is_known = context.status.lock().drill.is_some();
    let head = context.head().await?;
    let (now, system) = (head.time, head.segment.system.to_string());
    // Without a readable result of this cluster, a drill is due.
    if !is_known && context.fetch(&context.stored_name(DRILL_FILE), &file).await.is_ok() {
        let stored = serde_json::from_slice::<StoredDrill>(&std::fs::read(&file)?).ok();
        context.status.lock().drill =
            stored.filter(|stored| stored.system == system).map(|stored| stored.drill);
    }
    let is_recent = |last: &RestoreDrill| {
        now < last.at.0 + if last.error.is_some() { DRILL_RETRY } else { DRILL_INTERVAL }
    };
    if context.status.lock().drill.as_ref().is_some_and(is_recent) {
        return Ok(());
    }
    let started = Instant::now();
    let read =
        recovery::drill(context, now).await.map_err(|error| kit_diagnostics::with_causes(&error));
    match &read {
        Ok(databases) => tracing::info!(databases, "restore drill passed"),
        Err(error) => tracing::error!(error, "restore drill failed"),
    }
    let drill = RestoreDrill {
        at: Timestamp(now),
        seconds: started.elapsed().as_secs(),
        databases: *read.as_ref().unwrap_or(&0),
        error: read.err(),
    };
    let result = StoredDrill { drill: drill.clone(), system };
    std::fs::write(&file, serde_json::to_vec(&result).map_err(io::Error::from)?)?;
    let stored = context.store(DRILL_FILE, &file).await;
    context.status.lock().drill = Some(drill);
    stored
}
