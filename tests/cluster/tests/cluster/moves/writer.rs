//! A console that keeps inserting numbers, and the record of those that were acknowledged.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, until};

use super::Engine;

const PAUSE: Duration = Duration::from_millis(20);
/// Each console is a job, so a refused one is not started again at once.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
struct State {
    acknowledged: Mutex<Vec<u64>>,
    is_stopped: AtomicBool,
}

pub(super) struct Writer {
    engine: &'static Engine,
    state: Arc<State>,
    thread: JoinHandle<()>,
}

impl Writer {
    /// Returns when the first number is acknowledged. All its numbers are above `first`.
    pub(super) async fn start(
        platform: &Platform,
        engine: &'static Engine,
        first: u64,
    ) -> anyhow::Result<Self> {
        let (mut command, state) = (engine.console(platform)?, Arc::<State>::default());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let shared = state.clone();
        let thread = std::thread::spawn(move || {
            let mut number = first;
            while !shared.is_stopped.load(Ordering::Relaxed) {
                drop(write(&mut command, engine, &shared, &mut number));
                std::thread::sleep(RECONNECT_PAUSE);
            }
        });
        let writer = Self { engine, state, thread };
        writer.until_written().await?;
        Ok(writer)
    }

    /// Waits until two more numbers are acknowledged, so that one of them was sent after the call.
    pub(super) async fn until_written(&self) -> anyhow::Result<()> {
        let count = || self.state.acknowledged.lock().unwrap().len();
        let (before, provider) = (count(), self.engine.provider);
        until(&format!("{provider} acknowledges a write"), async || count() > before + 1).await
    }

    /// Stops writing, and fails if the database lacks an acknowledged number.
    pub(super) async fn verify(self, platform: &Platform) -> anyhow::Result<()> {
        self.state.is_stopped.store(true, Ordering::Relaxed);
        until("the writer has stopped", async || self.thread.is_finished()).await?;
        let stored = self.engine.query(platform, self.engine.select)?;
        let stored: BTreeSet<u64> = stored.lines().filter_map(|line| line.parse().ok()).collect();
        let acknowledged = self.state.acknowledged.lock().unwrap();
        let lost = Vec::from_iter(acknowledged.iter().filter(|number| !stored.contains(*number)));
        ensure!(lost.is_empty(), "{} lost {lost:?}", self.engine.provider);
        println!(
            "{}: all {} acknowledged rows are stored",
            self.engine.provider,
            acknowledged.len()
        );
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.state.is_stopped.store(true, Ordering::Relaxed);
    }
}

/// Runs one console until a statement fails.
fn write(
    command: &mut Command,
    engine: &Engine,
    state: &State,
    number: &mut u64,
) -> anyhow::Result<()> {
    let mut child = command.spawn()?;
    let mut input = child.stdin.take().context("no input")?;
    let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
    while !state.is_stopped.load(Ordering::Relaxed) {
        *number += 1;
        let text = number.to_string();
        let is_sent = writeln!(input, "{}", engine.insert.replace('#', &text)).is_ok();
        if !is_sent || lines.next().and_then(Result::ok) != Some(text) {
            break;
        }
        state.acknowledged.lock().unwrap().push(*number);
        std::thread::sleep(PAUSE);
    }
    drop(input);
    child.wait()?;
    Ok(())
}
