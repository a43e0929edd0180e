//! A console that fills a table at a given rate, and the record of its acknowledged batches and its failures.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, until};

use super::APP;

pub(super) const MB: u64 = 1 << 20;
/// Each row takes a page of its own, so filling the table costs little CPU and little log.
const TABLE: &str = "CREATE TABLE filler (batch bigint, text text) WITH (fillfactor = 10, autovacuum_enabled = off)";
const ROWS: u64 = 512;
const BATCH_BYTES: u64 = ROWS * 8192;
/// Each console is a job, so a refused one is not started again at once.
const RECONNECT_PAUSE: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub(super) struct Failure {
    /// In seconds since 1970.
    pub(super) at: i64,
    error: String,
}

impl Failure {
    pub(super) fn is_of_connection(&self) -> bool {
        let has = |words: &[&str]| words.iter().any(|word| self.error.contains(word));
        has(&["connection", "could not translate host name"])
            && !has(&["read-only", "No space", "too many connections"])
    }
}

#[derive(Default)]
struct State {
    acknowledged: Mutex<Vec<u64>>,
    failures: Mutex<Vec<Failure>>,
    is_stopped: AtomicBool,
}

impl State {
    fn written(&self) -> u64 {
        self.acknowledged.lock().unwrap().len() as u64 * BATCH_BYTES
    }
}

pub(super) struct Writer {
    state: Arc<State>,
    thread: JoinHandle<()>,
}

impl Writer {
    /// `rate` returns the bytes per second, for those that are written so far.
    pub(super) fn start(platform: &Platform, rate: fn(u64) -> u64) -> anyhow::Result<Self> {
        platform.sql(APP, TABLE)?;
        let mut command = platform.flynn_command(&[
            "-a",
            APP,
            "pg",
            "psql",
            "--",
            "-Atq",
            "-v",
            "ON_ERROR_STOP=1",
        ])?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let state = Arc::<State>::default();
        let shared = state.clone();
        let thread = std::thread::spawn(move || {
            let mut batch = 0;
            while let Err(error) = write(&mut command, &shared, rate, &mut batch) {
                let at = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed();
                shared.failures.lock().unwrap().push(Failure { at, error: format!("{error:#}") });
                if shared.is_stopped.load(Ordering::Relaxed) {
                    return;
                }
                std::thread::sleep(RECONNECT_PAUSE);
            }
        });
        Ok(Self { state, thread })
    }

    pub(super) fn written(&self) -> u64 {
        self.state.written()
    }

    pub(super) fn failures(&self) -> Vec<Failure> {
        self.state.failures.lock().unwrap().clone()
    }

    /// The first failure that no restart explains.
    pub(super) fn refusal(&self) -> Option<Failure> {
        self.failures().into_iter().find(|failure| !failure.is_of_connection())
    }

    /// Stops writing, and fails if the table lacks an acknowledged row.
    pub(super) async fn verify(self, platform: &Platform) -> anyhow::Result<Vec<Failure>> {
        self.state.is_stopped.store(true, Ordering::Relaxed);
        until("the writer has stopped", async || self.thread.is_finished()).await?;
        let query = format!("SELECT batch FROM filler GROUP BY batch HAVING count(*) = {ROWS}");
        let mut stored = Err(anyhow::anyhow!("no attempt"));
        // A last restart may be running.
        let read = until("the table is read", async || {
            stored = platform.sql(APP, &query);
            stored.is_ok()
        });
        drop(read.await);
        let stored: BTreeSet<u64> = stored?.lines().filter_map(|line| line.parse().ok()).collect();
        let acknowledged = self.state.acknowledged.lock().unwrap().clone();
        let lost = Vec::from_iter(acknowledged.iter().filter(|batch| !stored.contains(*batch)));
        ensure!(lost.is_empty(), "the batches {lost:?} are lost");
        println!("all {} acknowledged batches are stored", acknowledged.len());
        Ok(self.failures())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.state.is_stopped.store(true, Ordering::Relaxed);
    }
}

/// Runs one console until the writer is stopped, or a statement fails.
fn write(
    command: &mut Command,
    state: &State,
    rate: fn(u64) -> u64,
    batch: &mut u64,
) -> anyhow::Result<()> {
    let mut child = command.spawn()?;
    let mut input = child.stdin.take().context("no input")?;
    let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
    let mut has_failed = false;
    while !state.is_stopped.load(Ordering::Relaxed) {
        let started = Instant::now();
        *batch += 1;
        let insert = format!(
            "INSERT INTO filler SELECT {batch}, repeat('x', 700) FROM generate_series(1, {ROWS}); SELECT {batch};"
        );
        has_failed = writeln!(input, "{insert}").is_err()
            || lines.next().and_then(Result::ok) != Some(batch.to_string());
        if has_failed {
            break;
        }
        state.acknowledged.lock().unwrap().push(*batch);
        let duration = Duration::from_millis(1000 * BATCH_BYTES / rate(state.written()));
        std::thread::sleep(duration.saturating_sub(started.elapsed()));
    }
    drop(input);
    let output = child.wait_with_output()?;
    ensure!(!has_failed, "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}
