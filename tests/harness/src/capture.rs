//! Records the packets between test hosts with tcpdump, as an eavesdropper on their network sees them.

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::PathBuf;
use std::process::{Child, ChildStderr, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};

use crate::command;
use crate::faults::signal_all;
use crate::hosts::{BRIDGE, Host};

/// The kernel gives tcpdump a partly filled buffer after one second.
const BUFFER_TIMEOUT: Duration = Duration::from_millis(1200);

/// A running or stopped capture. Dropping it deletes its file.
#[derive(Debug)]
pub struct Capture {
    tcpdump: Child,
    messages: BufReader<ChildStderr>,
    file: PathBuf,
}

impl Capture {
    /// Starts to record the IP packets from one of these hosts to another.
    pub fn start(hosts: &[&Host]) -> anyhow::Result<Self> {
        let file = hosts.first().context("no host was named")?.dir.join("capture.pcap");
        let any = |end: &str| {
            let all: Vec<_> = hosts.iter().map(|host| format!("{end} host {}", host.ip)).collect();
            all.join(" or ")
        };
        let mut tcpdump = Command::new("nsenter")
            .args(["--net=/proc/1/ns/net", "tcpdump", "-Z", "root", "-B", "131072", "-i", BRIDGE])
            .arg("-w")
            .arg(&file)
            .arg(format!("ip and ({}) and ({})", any("src"), any("dst")))
            .stdin(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .context("cannot start tcpdump")?;
        let messages = BufReader::new(tcpdump.stderr.take().context("no pipe")?);
        let (mut capture, mut text) = (Self { tcpdump, messages, file }, String::new());
        while !text.contains("listening on") {
            ensure!(capture.messages.read_line(&mut text)? > 0, "tcpdump exited: {text}");
        }
        Ok(capture)
    }

    /// Stops recording. Fails if packets were missed.
    pub fn stop(&mut self) -> anyhow::Result<()> {
        std::thread::sleep(BUFFER_TIMEOUT);
        signal_all(&[i32::try_from(self.tcpdump.id())?], libc::SIGTERM);
        let mut text = String::new();
        self.messages.read_to_string(&mut text)?;
        self.tcpdump.wait()?;
        ensure!(text.contains("\n0 packets dropped by kernel"), "tcpdump: {text}");
        Ok(())
    }

    /// Whether a packet contains this text.
    pub fn contains(&self, text: &str) -> anyhow::Result<bool> {
        let mut grep = Command::new("grep");
        let status = grep.args(["-qaF", "--", text]).arg(&self.file).env("LC_ALL", "C").status()?;
        ensure!(matches!(status.code(), Some(0 | 1)), "grep: {status}");
        Ok(status.success())
    }

    /// A line for each of the first packets that match a filter of tcpdump.
    pub fn list(&self, filter: &str) -> anyhow::Result<String> {
        let file = self.file.to_string_lossy();
        command::output(&["tcpdump", "-Z", "root", "-n", "-c", "20", "-r", &file, filter])
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        drop(self.tcpdump.kill());
        drop(self.tcpdump.wait());
        drop(std::fs::remove_file(&self.file));
    }
}
