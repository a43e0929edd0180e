//! Receives the primary's WAL with `pg_receivewal` and stores it.
//!
//! Each connection goes on where the storage ends. While the storage fails, nothing is received: the primary keeps
//! the WAL in a replication slot, up to its limit for slots.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use flate2::Compression;
use flate2::write::GzEncoder;
use kit_tasks::Tasks;
use tempfile::NamedTempFile;
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;

use super::catalog::{SEGMENT_BYTES, Segment, WalFile};
use super::context::{BackupError, Context, SPOOL};
use crate::server::ServerError;
use crate::sql::{self, SqlError, with_timeout};

const TASK: &str = "WAL archive";
const SLOT: &str = "flynn_backup";
const DROP_SLOT: &str = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
                         WHERE slot_name = $1 AND NOT active";
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the receiver may get nothing although the primary has more.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a slot may stay active after the end of its receiver.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// What a primary says when it does not have the WAL that follows the archive.
const GAP_MESSAGES: [&str; 4] = [
    "has already been removed",
    "not in this server's history",
    "ahead of the WAL flush position",
    "is not present in the server",
];

struct Archiver {
    context: Arc<Context>,
    /// The system that the files in the spool are from.
    system: u64,
    /// Whether the spool has all that the storage has of the newest segment, so that it may replace it.
    has_caught_up: bool,
    /// Whether the next connection begins with what the primary still has.
    has_gap: bool,
}

/// Archives until the service stops.
pub(super) async fn run(context: Arc<Context>) {
    let mut archiver =
        Archiver { context: context.clone(), system: 0, has_caught_up: false, has_gap: false };
    let archiving = async {
        loop {
            let ended = archiver.follow_primary().await;
            if ended.as_ref().is_err_and(is_gap) && !archiver.has_gap {
                tracing::warn!(
                    "the primary no longer has the WAL that follows the archive: a new base backup is needed"
                );
                archiver.has_gap = true;
            } else {
                context.report(TASK, &ended);
            }
            sleep(RETRY_INTERVAL).await;
        }
    };
    tokio::select! {
        () = archiving => {}
        () = context.tasks.stopping() => {}
    }
    context.report(TASK, &archiver.store_spool().await);
    if let Err(error) = drop_slot(&context).await {
        tracing::warn!(%error, "cannot drop the backup's replication slot on the primary");
    }
}

impl Archiver {
    async fn follow_primary(&mut self) -> Result<(), BackupError> {
        // This comes first: after the loss of the primary, the spool has the only copy of its last writes.
        self.store_spool().await?;
        let context = self.context.clone();
        context.check_keys().await?;
        let spool = context.empty_dir(SPOOL)?;
        self.has_caught_up = false;
        self.system = context.head().await?.segment.system;
        let next = context.catalog().await?.next_segment(self.system);
        if let Some(next) = next.filter(|_| !self.has_gap) {
            // pg_receivewal goes on after the newest file in its directory, of which it reads name and size.
            let before = Segment { number: next.number.saturating_sub(1), ..next };
            File::create(spool.join(before.name()))?.set_len(SEGMENT_BYTES)?;
        }
        let primary = context.connect(&context.tasks).await?;
        if self.has_gap {
            // The receiver would begin at the slot's position, which may be in the gap too.
            with_timeout(primary.query(DROP_SLOT, &[&SLOT])).await?;
        }
        sql::ensure_slot(&primary, SLOT).await?;
        let options = ["--no-loop", "--status-interval=1", "--slot", SLOT, "--directory"];
        let receiver = context.client("pg_receivewal").args(options).args([&spool]);
        tokio::select! {
            ended = receiver.run() => Err(ended.map_or_else(Into::into, |()| BackupError::NoStream)),
            failed = self.store_regularly(&primary) => failed,
        }
    }

    async fn store_regularly(&mut self, primary: &Client) -> Result<(), BackupError> {
        let context = self.context.clone();
        loop {
            let time = heartbeat(primary).await?;
            let is_first = !self.has_caught_up;
            if is_first {
                context.start_encrypting(time).await?;
            }
            (self.has_caught_up, self.has_gap) = (true, false);
            self.store_spool().await?;
            context.archived_until.send_replace(Some(time));
            context.report(TASK, &Ok(()));
            if is_first {
                context.resumed.notify_one();
            }
            let _asked =
                timeout(context.config.archive_interval, context.archive_now.notified()).await;
        }
    }

    /// Stores what was received, in its order, and removes the files that are complete.
    async fn store_spool(&self) -> Result<(), BackupError> {
        let config = &self.context.config;
        let mut files = Vec::new();
        for entry in fs::read_dir(config.work_dir.join(SPOOL))? {
            let entry = entry?;
            let file = WalFile::received(self.system, &entry.file_name().to_string_lossy());
            files.extend(file.map(|file| (file, entry.path())));
        }
        files.sort();
        files.retain(|(file, _)| file.is_complete || self.has_caught_up);
        for (file, path) in files {
            // A partial file gets its final name at any moment.
            let source =
                File::open(&path).or_else(|_| File::open(path.with_file_name(&file.name)))?;
            let dir = config.work_dir.clone();
            let packed = tokio::task::spawn_blocking(move || pack(source, &dir)).await;
            if let Some(packed) = packed.map_err(io::Error::from)?? {
                self.context.store(&file.stored_name(), packed.path()).await?;
            }
            if file.is_complete {
                fs::remove_file(&path)?;
            }
        }
        Ok(())
    }
}

/// Compresses a file. None for one that has no WAL: it is blank, or only tells the receiver where to begin.
fn pack(mut source: File, dir: &Path) -> io::Result<Option<NamedTempFile>> {
    let mut first = Vec::new();
    (&mut source).take(2).read_to_end(&mut first)?;
    if first.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    let mut packed = GzEncoder::new(NamedTempFile::new_in(dir)?, Compression::fast());
    io::copy(&mut first.as_slice().chain(source), &mut packed)?;
    packed.finish().map(Some)
}

/// Commits a transaction and waits until the receiver has it; returns a time before the commit. A recovery reaches a
/// time only if it finds a commit after it, also in a database to which nobody writes.
async fn heartbeat(primary: &Client) -> Result<DateTime<Utc>, BackupError> {
    let time = with_timeout(primary.query_one("SELECT now()", &[])).await?.get(0);
    let write = "BEGIN READ WRITE; SET LOCAL synchronous_commit = local; \
                 SELECT pg_logical_emit_message(true, 'flynn', ''); COMMIT";
    with_timeout(primary.batch_execute(write)).await?;
    let written = "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint";
    let written: i64 = with_timeout(primary.query_one(written, &[])).await?.get(0);
    let question = "SELECT coalesce(max(write_lsn - '0/0'), 0)::bigint FROM pg_stat_replication \
                    JOIN pg_replication_slots ON active_pid = pid WHERE slot_name = $1";
    let mut progress = (0, Instant::now());
    while progress.1.elapsed() < STALL_TIMEOUT {
        let received: i64 = with_timeout(primary.query_one(question, &[&SLOT])).await?.get(0);
        if received >= written {
            return Ok(time);
        }
        if received > progress.0 {
            progress = (received, Instant::now());
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(BackupError::NoStream)
}

fn is_gap(error: &BackupError) -> bool {
    let BackupError::Server(ServerError::Failed { stderr, .. }) = error else { return false };
    GAP_MESSAGES.iter().any(|message| stderr.contains(message))
}

/// Without a receiver, the primary would keep WAL for nobody.
async fn drop_slot(context: &Context) -> Result<(), SqlError> {
    // The service's own tasks have stopped.
    let tasks = Tasks::root("drop-slot");
    let primary = context.connect(&tasks).await?;
    // The primary notices the receiver's end a moment later. A slot that stays active has another receiver.
    let started = Instant::now();
    while with_timeout(primary.query(DROP_SLOT, &[&SLOT])).await?.is_empty()
        && started.elapsed() < RELEASE_TIMEOUT
    {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
