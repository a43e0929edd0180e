//! Runs the child processes of a build: sets their user, forwards their output, and kills their process group when they
//! exit or the build is cancelled.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::future::Future;
use std::io;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};

use crate::config::User;
use crate::high_ids;
use crate::output::Output;

/// The maximum lengths of a line and of captured output.
const MAX_LINE: usize = 64 << 10;
const MAX_CAPTURED: usize = 1 << 20;
/// How long to keep reading after a process has exited. A process in another group may hold its pipes open.
const LINGER: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExitInfo(ExitStatus);

impl ExitInfo {
    pub(crate) fn success(self) -> bool {
        self.0.success()
    }

    /// Whether a signal has killed the process.
    pub(crate) fn is_signal(self) -> bool {
        self.0.code().is_none()
    }

    /// Follows the shell convention of 128 plus the number for a signal.
    pub(crate) fn exit_code(self) -> u8 {
        use std::os::unix::process::ExitStatusExt as _;
        let code = self.0.code().or_else(|| self.0.signal().map(|signal| 128 + signal));
        code.and_then(|code| u8::try_from(code).ok()).filter(|code| *code != 0).unwrap_or(1)
    }
}

impl fmt::Display for ExitInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use std::os::unix::process::ExitStatusExt as _;
        match (self.0.code(), self.0.signal()) {
            (Some(code), _) => write!(f, "status {code}"),
            (None, Some(signal)) => write!(f, "signal {signal}"),
            (None, None) => f.write_str("an unknown status"),
        }
    }
}

/// A command to run, with its environment.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    argv: Vec<OsString>,
    directory: std::path::PathBuf,
    env: BTreeMap<String, OsString>,
    user: Option<User>,
    skips_high_owners: bool,
}

impl Program {
    /// The command runs in `directory` and inherits no environment variables.
    pub(crate) fn new<I>(argv: I, directory: &Path, env: BTreeMap<String, OsString>) -> Self
    where
        I: IntoIterator,
        I::Item: AsRef<OsStr>,
    {
        let argv = argv.into_iter().map(|word| word.as_ref().to_owned()).collect();
        Self { argv, directory: directory.to_owned(), env, user: None, skips_high_owners: false }
    }

    pub(crate) fn user(self, user: Option<User>) -> Self {
        Self { user, ..self }
    }

    /// Makes changes to an owner outside the job's user namespace succeed without effect.
    pub(crate) fn skip_high_owners(self) -> Self {
        Self { skips_high_owners: true, ..self }
    }

    /// Runs the command, forwarding stdout line by line and stderr unbuffered.
    pub(crate) async fn run(&self, output: &Output) -> io::Result<ExitInfo> {
        let mut child = self.spawn()?;
        let (out, err) = (child.stdout.take(), child.stderr.take());
        let lines = lines(out, |line| output.tool_line(line));
        finish(child, both(lines, bytes(err, |bytes| output.error_bytes(bytes)))).await
    }

    /// Runs the command, returning stdout and forwarding stderr.
    pub(crate) async fn capture_stdout(&self, output: &Output) -> io::Result<(ExitInfo, Vec<u8>)> {
        let mut child = self.spawn()?;
        let (out, err) = (child.stdout.take(), child.stderr.take());
        let mut kept = Vec::new();
        let keep = bytes(out, |bytes| push_bounded(&mut kept, bytes));
        let status =
            finish(child, both(keep, bytes(err, |bytes| output.error_bytes(bytes)))).await?;
        Ok((status, kept))
    }

    /// Runs the command and returns stdout and stderr combined.
    pub(crate) async fn output(&self) -> io::Result<(ExitInfo, Vec<u8>)> {
        combined_output(self.spawn()?).await
    }

    /// Runs the command with `input` on stdin, and returns stdout and stderr combined.
    pub(crate) async fn output_with_input(
        &self,
        input: Vec<u8>,
    ) -> io::Result<(ExitInfo, Vec<u8>)> {
        let mut child = self.spawn_with(Stdio::piped(), Stdio::piped)?;
        if let Some(mut stdin) = child.stdin.take() {
            // If the process does not read its input, its exit status explains why.
            drop(stdin.write_all(&input).await);
        }
        combined_output(child).await
    }

    /// Starts the command in the background and discards its output.
    pub(crate) fn background(&self) -> io::Result<Background> {
        Ok(Background(self.spawn_with(Stdio::null(), Stdio::null)?))
    }

    fn spawn(&self) -> io::Result<Group> {
        self.spawn_with(Stdio::null(), Stdio::piped)
    }

    fn spawn_with(&self, input: Stdio, output: fn() -> Stdio) -> io::Result<Group> {
        let (program, arguments) = self.argv.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let mut command = Command::new(program);
        command.args(arguments).current_dir(&self.directory).env_clear().envs(&self.env);
        command.stdin(input).stdout(output()).stderr(output());
        command.process_group(0).kill_on_drop(true);
        if let Some(user) = self.user {
            command.uid(user.uid).gid(user.gid);
        }
        let child =
            if self.skips_high_owners { high_ids::spawn(&mut command) } else { command.spawn() };
        let child = child.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot start {}: {error}", program.display()))
        })?;
        Ok(Group::new(child))
    }
}

/// A background process, killed on drop.
#[derive(Debug)]
pub(crate) struct Background(#[expect(dead_code, reason = "kills the group on drop")] Group);

/// A child and its process group, which is killed when this is dropped.
#[derive(Debug)]
struct Group {
    child: Child,
    id: Option<Pid>,
}

impl Group {
    fn new(child: Child) -> Self {
        let id = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        Self { child, id }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            // It is no error if the group has no process left.
            let _ = kill_process_group(id, Signal::KILL);
        }
    }
}

impl std::ops::Deref for Group {
    type Target = Child;
    fn deref(&self) -> &Child {
        &self.child
    }
}

impl std::ops::DerefMut for Group {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.child
    }
}

/// Waits for the process while reading its output, then kills its group and drains the output.
async fn finish(mut group: Group, reading: impl Future<Output = ()>) -> io::Result<ExitInfo> {
    let mut reading = std::pin::pin!(reading);
    let mut is_read = false;
    let status = loop {
        tokio::select! {
            status = group.child.wait() => break status?,
            () = &mut reading, if !is_read => is_read = true,
        }
    };
    drop(group);
    if !is_read && tokio::time::timeout(LINGER, reading).await.is_err() {
        tracing::debug!("output stayed open after the process exited");
    }
    Ok(ExitInfo(status))
}

async fn combined_output(mut child: Group) -> io::Result<(ExitInfo, Vec<u8>)> {
    let (out, err) = (child.stdout.take(), child.stderr.take());
    let kept = std::cell::RefCell::new(Vec::new());
    let push = |bytes: &[u8]| push_bounded(&mut kept.borrow_mut(), bytes);
    let status = finish(child, both(bytes(out, push), bytes(err, push))).await?;
    Ok((status, kept.into_inner()))
}

async fn both(a: impl Future<Output = ()>, b: impl Future<Output = ()>) {
    tokio::join!(a, b);
}

/// Calls `line` for each line. Overlong lines are split into chunks.
async fn lines(from: Option<impl AsyncRead + Unpin>, mut line: impl FnMut(&[u8])) {
    let mut pending = Vec::new();
    bytes(from, |bytes| {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            pending.extend_from_slice(part);
            if pending.ends_with(b"\n") || pending.len() >= MAX_LINE {
                line(&pending);
                pending.clear();
            }
        }
    })
    .await;
    if !pending.is_empty() {
        line(&pending);
    }
}

async fn bytes(from: Option<impl AsyncRead + Unpin>, mut take: impl FnMut(&[u8])) {
    let Some(mut from) = from else { return };
    let mut buffer = vec![0; 16 << 10];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        take(&buffer[..count]);
    }
}

fn push_bounded(kept: &mut Vec<u8>, bytes: &[u8]) {
    let free = MAX_CAPTURED.saturating_sub(kept.len());
    kept.extend_from_slice(&bytes[..bytes.len().min(free)]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(script: &str) -> Program {
        let env = BTreeMap::from([("PATH".to_owned(), OsString::from("/usr/bin:/bin"))]);
        Program::new(["bash", "-c", script], Path::new("/"), env)
    }

    #[tokio::test]
    async fn output_and_status_are_returned() {
        let (status, text) = program("echo a; echo b >&2; exit 7").output().await.unwrap();
        assert_eq!((status.exit_code(), status.to_string().as_str()), (7, "status 7"));
        assert_eq!(text.len(), 4);
        let (status, _) = program("kill -9 $$").output().await.unwrap();
        assert_eq!((status.exit_code(), status.to_string().as_str()), (137, "signal 9"));
        let (_, text) = program("echo ${HOME-none}; env | wc -l").output().await.unwrap();
        assert!(text.starts_with(b"none\n"), "no variable is inherited");
        let missing = Program::new(["/no/such"], Path::new("/"), BTreeMap::new());
        assert!(missing.output().await.unwrap_err().to_string().contains("/no/such"));
    }

    #[tokio::test]
    async fn children_are_killed_when_the_process_exits() {
        let (status, text) = program("sleep 3600 & echo $!").output().await.unwrap();
        assert!(status.success());
        gone(String::from_utf8(text).unwrap().trim()).await;
    }

    #[tokio::test]
    async fn cancelling_kills_the_process_group() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("pid");
        let script =
            format!("sleep 3600 & echo $! > {0}.new; mv {0}.new {0}; wait", file.display());
        let program = program(&script);
        let running = program.output();
        let written = async {
            while !file.exists() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::select! {
            _ = running => panic!("it exited by itself"),
            () = written => {}
        }
        gone(std::fs::read_to_string(&file).unwrap().trim()).await;
    }

    /// An orphan may stay a zombie until somebody reaps it.
    async fn gone(pid: &str) {
        let stat = format!("/proc/{pid}/stat");
        while std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z ")) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn lines_are_whole_and_bounded() {
        let text = format!("one\ntwo\r\n\n{}last", "x".repeat(MAX_LINE + 10));
        let mut found = Vec::new();
        lines(Some(text.as_bytes()), |line| found.push(line.to_vec())).await;
        let lengths: Vec<_> = found.iter().map(Vec::len).collect();
        assert_eq!(lengths[..3], [4, 5, 1]);
        assert!(lengths[3..].iter().all(|length| *length < 2 * MAX_LINE));
        assert_eq!(found.concat(), text.into_bytes());
    }
}
