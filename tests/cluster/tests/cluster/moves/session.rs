//! One connection to PostgreSQL that stays open between statements, and never reconnects.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use anyhow::Context as _;
use cluster_tests::{Platform, TIMEOUT};

use super::POSTGRES;

pub(super) struct Session {
    console: Child,
    lines: Receiver<String>,
}

impl Session {
    /// Returns when it is connected. `options` are those of psql.
    pub(super) fn open(platform: &Platform, options: &[&str]) -> anyhow::Result<Self> {
        let mut command = POSTGRES.console(platform)?;
        let mut console =
            command.args(options).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(console.stdout.take().context("no output")?);
        let (sender, lines) = mpsc::sync_channel(1);
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).all(|line| sender.send(line).is_ok())
        });
        let mut session = Self { console, lines };
        session.query("SELECT 1")?;
        Ok(session)
    }

    /// Runs a statement that prints one line.
    pub(super) fn query(&mut self, statement: &str) -> anyhow::Result<String> {
        self.query_within(statement, TIMEOUT)
    }

    pub(super) fn query_within(
        &mut self,
        statement: &str,
        timeout: Duration,
    ) -> anyhow::Result<String> {
        writeln!(self.console.stdin.as_mut().context("no input")?, "{statement};")?;
        self.lines.recv_timeout(timeout).with_context(|| format!("no result of {statement}"))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        drop(self.console.kill());
        drop(self.console.wait());
    }
}
