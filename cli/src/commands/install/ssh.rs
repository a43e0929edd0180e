//! Runs commands as root on a host through the system's `ssh`, which applies the user's configuration and prompts on
//! the terminal by itself.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures_util::StreamExt as _;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;
use tokio_util::codec::{AnyDelimiterCodec, FramedRead};

use crate::context::Context;
use crate::error::{Error, Result};

const SCRIPT: &str =
    concat!(include_str!("../../../../script/preflight.sh"), include_str!("host.sh"));
pub const AS_ROOT: &str = r#"[ "$(id -u)" = 0 ] || exec sudo -n -- "$@"; exec "$@""#;
const OPTIONS: [&str; 5] = [
    // A terminal would corrupt the upload.
    "-T",
    // Like scp, ignore the user's settings for interactive sessions.
    "-oRemoteCommand=none",
    "-oClearAllForwardings=yes",
    // These bound the wait for a host that does not respond.
    "-oConnectTimeout=20",
    "-oServerAliveInterval=20",
];
/// The exit status of `ssh` when it fails itself.
const SSH_FAILED: i32 = 255;
const FACT_PREFIX: &str = "flynn:";
const MAX_LINE: usize = 64 << 10;
const MAX_FACTS: usize = 1000;
/// A connection that `ControlPersist` keeps open may never close standard error.
const STDERR_TIMEOUT: Duration = Duration::from_secs(1);

/// A host, as `ssh` names it.
#[derive(Debug)]
pub(super) struct Ssh {
    program: PathBuf,
    pub(super) destination: String,
}

/// The `flynn:NAME=VALUE` lines of a step. They may contain the cluster key, so there is no `Debug`.
#[derive(Default)]
pub(super) struct Facts(Vec<(String, String)>);

/// Why a command did not succeed, with its last line of error output.
#[derive(Debug)]
pub(super) enum Failure {
    Connection(String),
    Command(String),
}

impl Facts {
    pub(super) fn all<'a>(&'a self, name: &str) -> Vec<&'a str> {
        self.0.iter().filter(|fact| fact.0 == name).map(|fact| fact.1.as_str()).collect()
    }

    /// The fact's value, or nothing if it is missing.
    pub(super) fn get(&self, name: &str) -> &str {
        self.all(name).first().copied().unwrap_or_default()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        !self.get(name).is_empty()
    }
}

impl Ssh {
    pub(super) fn new(program: &Path, destination: &str) -> Result<Self> {
        let is_invalid = |c: char| c.is_whitespace() || c.is_control() || c == ',';
        // `ssh` takes a port only in a URL. An IPv6 address has several colons.
        let has_port = !destination.starts_with("ssh://") && destination.matches(':').count() == 1;
        if destination.is_empty()
            || has_port
            || destination.starts_with('-')
            || destination.contains(is_invalid)
        {
            return Err(Error::msg(format!("invalid host {destination:?}"))
                .hint("expected [USER@]HOST, ssh://[USER@]HOST:PORT, or a name in ~/.ssh/config"));
        }
        Ok(Self { program: program.to_owned(), destination: destination.to_owned() })
    }

    /// Runs a step of `host.sh`.
    pub(super) async fn step(
        &self,
        words: &[&str],
        context: &mut Context<'_>,
    ) -> Result<Result<Facts, Failure>> {
        self.step_with("", words, tokio::io::empty(), context).await
    }

    /// The IPv4 address that `ssh` connects to, according to its configuration and this machine's resolver.
    pub(super) async fn address(&self) -> Option<Ipv4Addr> {
        let mut command = Command::new(&self.program);
        command.args(["-G", "--", &self.destination]).stdin(Stdio::null());
        let config = String::from_utf8(command.output().await.ok()?.stdout).ok()?;
        let name = config.lines().find_map(|line| line.strip_prefix("hostname "))?;
        let mut found = tokio::net::lookup_host((name.trim(), 0)).await.ok()?;
        found.find_map(|it| if let IpAddr::V4(address) = it.ip() { Some(address) } else { None })
    }

    /// The input follows the script, of which bash reads no more than it runs.
    /// The shell reads `variables` before the script.
    pub(super) async fn step_with(
        &self,
        variables: &str,
        words: &[&str],
        input: impl AsyncRead + Unpin,
        context: &mut Context<'_>,
    ) -> Result<Result<Facts, Failure>> {
        let input = variables.as_bytes().chain(SCRIPT.as_bytes()).chain(input);
        self.run(&[&["bash", "-s", "--"], words].concat(), input, context).await
    }

    /// Runs a command and shows its output, except facts. The outer error is a failure of this machine.
    pub(super) async fn run(
        &self,
        words: &[&str],
        mut input: impl AsyncRead + Unpin,
        context: &mut Context<'_>,
    ) -> Result<Result<Facts, Failure>> {
        let mut command = Command::new(&self.program);
        command.args(OPTIONS).args(["--", &self.destination]);
        command.arg(shell_command(&[&["sh", "-c", AS_ROOT, "sh"], words].concat()));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child =
            command.kill_on_drop(true).spawn().map_err(Error::io("could not run ssh"))?;
        let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (Some(mut stdin), Some(stdout), Some(stderr)) = pipes else {
            return Err(Error::msg("could not connect to the streams of ssh"));
        };
        let write = async move {
            match tokio::io::copy(&mut input, &mut stdin).await {
                // The exit status says why the command did not read everything.
                Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
                copied => copied.map(drop).map_err(Error::io("could not send the input to ssh")),
            }
        };
        let ((), (facts, last_error)) =
            tokio::try_join!(write, self.read(stdout, stderr, context))?;
        let status = child.wait().await.map_err(Error::io("could not wait for ssh"))?;
        let cause = last_error.unwrap_or_else(|| status.to_string());
        Ok(match status.code() {
            Some(0) => Ok(facts),
            Some(SSH_FAILED) | None => Err(Failure::Connection(cause)),
            Some(_) => Err(Failure::Command(cause)),
        })
    }

    /// Returns the facts and the last line of error output.
    async fn read(
        &self,
        stdout: impl AsyncRead + Unpin,
        stderr: impl AsyncRead + Unpin,
        context: &mut Context<'_>,
    ) -> Result<(Facts, Option<String>)> {
        let codec = AnyDelimiterCodec::new_with_max_length(b"\n".into(), Vec::new(), MAX_LINE);
        let mut stdout = FramedRead::new(stdout, codec.clone()).fuse();
        let mut stderr = FramedRead::new(stderr, codec).fuse();
        let (mut facts, mut last_error) = (Facts::default(), None);
        while !(stdout.is_done() && stderr.is_done()) {
            let (line, is_error) = tokio::select! {
                line = stdout.next(), if !stdout.is_done() => (line, false),
                line = stderr.next(), if !stderr.is_done() => (line, true),
                () = tokio::time::sleep(STDERR_TIMEOUT), if stdout.is_done() => break,
            };
            let Some(line) = line else { continue };
            let what = format!("could not read the output of {}", self.destination);
            let line = line.map_err(Error::about(what))?;
            let line = String::from_utf8_lossy(&line).trim_end().replace(char::is_control, " ");
            if let Some((name, value)) =
                line.strip_prefix(FACT_PREFIX).and_then(|it| it.split_once('='))
            {
                if facts.0.len() < MAX_FACTS {
                    facts.0.push((name.to_owned(), value.to_owned()));
                }
            } else if !line.is_empty() {
                context.stderr(format!("  {}: {line}", self.destination))?;
                last_error = is_error.then_some(line).or(last_error);
            }
        }
        Ok((facts, last_error))
    }
}

/// `ssh` hands one string to the login shell. This is the only place where it is built.
pub fn shell_command(words: &[&str]) -> String {
    // NUL is the only cause of an error here, and starting `ssh` refuses it.
    shlex::Quoter::new().allow_nul(true).join(words.iter().copied()).unwrap_or_default()
}
