//! One PostgreSQL server process: its start and stop.
//!
//! No other job has the data directory, because volumes are exclusive, and processes left by an earlier
//! server are killed first. So an existing lock file is always stale.

use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::process::{Child, Command};

use crate::Account;
use crate::data::DataDirectory;
use crate::orphans;

/// Timeout for a fast shutdown, and then for an immediate one.
pub(crate) const STOP_GRACE: Duration = Duration::from_secs(300);

/// Overrides the directory of PostgreSQL's programs, so that tests use the version of the image. It has the form
/// `ROOT/usr/lib/postgresql/VERSION/bin`.
const TEST_BIN: &str = "FLYNN_TEST_POSTGRES_BIN";

/// An installed version of PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Installation {
    /// The major version number.
    pub version: u32,
}

impl Installation {
    /// The newest version installed on a Debian system, for client programs. A server runs [`Self::for_volume`].
    pub(crate) fn newest() -> Result<Self, ServerError> {
        let version = installed_versions().into_iter().max().ok_or(ServerError::NotInstalled)?;
        Ok(Self { version })
    }

    /// The version of the data on `volume`, even if a newer one is installed. A volume without data gets the `pinned`
    /// version, or else the oldest, which is that of its peers.
    pub(crate) fn for_volume(volume: &Path, pinned: Option<u32>) -> Result<Self, ServerError> {
        let stored = std::fs::read_to_string(volume.join("db/PG_VERSION")).ok();
        Self::select(
            &installed_versions(),
            stored.and_then(|text| text.trim().parse().ok()),
            pinned,
        )
    }

    fn select(
        installed: &[u32],
        data: Option<u32>,
        pinned: Option<u32>,
    ) -> Result<Self, ServerError> {
        if let Some((data, pinned)) = data.zip(pinned).filter(|(data, pinned)| data != pinned) {
            return Err(ServerError::OtherVersion { data, pinned });
        }
        match data.or(pinned).or(installed.iter().copied().min()) {
            Some(version) if installed.contains(&version) => Ok(Self { version }),
            Some(version) => Err(ServerError::VersionNotInstalled(version)),
            None => Err(ServerError::NotInstalled),
        }
    }

    /// The directory with the control files of extensions.
    pub(crate) fn extensions(self) -> PathBuf {
        usr().join(format!("share/postgresql/{}/extension", self.version))
    }

    /// One of PostgreSQL's programs, to be run as `account`.
    pub(crate) fn command(self, name: &str, account: Account) -> Program {
        Program::new(name, &self.program(name), account)
    }

    pub(crate) fn program(self, name: &str) -> PathBuf {
        usr().join(format!("lib/postgresql/{}/bin/{name}", self.version))
    }
}

fn installed_versions() -> Vec<u32> {
    let entries = std::fs::read_dir(usr().join("lib/postgresql")).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// The prefix under which PostgreSQL is installed.
fn usr() -> PathBuf {
    let bin = std::env::var_os(TEST_BIN).map(PathBuf::from).unwrap_or_default();
    bin.ancestors().nth(4).unwrap_or(Path::new("/usr")).to_owned()
}

/// Why a server does not run.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// PostgreSQL is not installed in the image.
    #[error("PostgreSQL not found in /usr/lib/postgresql: is its package in the image?")]
    NotInstalled,
    #[error(
        "the server is pinned to PostgreSQL {0}, which its image lacks: roll back to its previous release, and move \
         the databases to a server of the new version"
    )]
    VersionNotInstalled(u32),
    #[error(
        "the server's data is of PostgreSQL {data}, but DATABASE_VERSION is {pinned}: roll back to its previous \
         release, and move the databases to a server of the new version"
    )]
    OtherVersion { data: u32, pinned: u32 },
    /// A file operation failed.
    #[error("cannot {doing} {path}")]
    File {
        /// The operation that failed, as a verb.
        doing: &'static str,
        /// The file or directory.
        path: String,
        source: std::io::Error,
    },
    /// A program could not be started.
    #[error("cannot start {program}")]
    Start { program: String, source: std::io::Error },
    /// Processes of an earlier server still run.
    #[error("processes of a previous server are still running")]
    Orphans(#[source] std::io::Error),
    /// The certificate for encrypted connections cannot be created.
    #[error("cannot create the certificate of the server")]
    Certificate(#[source] kit_tls::TlsError),
    #[error("the replica was not shut down cleanly")]
    CrashedReplica,
    /// One of PostgreSQL's programs failed.
    #[error("{program} failed ({status}): {stderr}")]
    Failed {
        program: String,
        status: ExitStatus,
        /// The end of its error output.
        stderr: String,
    },
}

/// One of PostgreSQL's programs with its arguments.
#[derive(Debug)]
pub(crate) struct Program {
    name: String,
    command: Command,
}

/// How much of a failed program's error output is kept.
const MAX_STDERR: usize = 2000;

impl Program {
    pub(crate) fn new(name: &str, path: &Path, account: Account) -> Self {
        Self { name: name.to_owned(), command: command_as(path, account) }
    }

    pub(crate) fn args<I: IntoIterator<Item = S>, S: AsRef<std::ffi::OsStr>>(
        mut self,
        args: I,
    ) -> Self {
        self.command.args(args);
        self
    }

    /// Sets an environment variable, where other users do not see it, as they see arguments.
    pub(crate) fn env(mut self, name: &str, value: &str) -> Self {
        self.command.env(name, value);
        self
    }

    /// Runs the program to its end. It is killed with its child processes if the future is dropped.
    pub(crate) async fn run(mut self) -> Result<(), ServerError> {
        self.command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let child = self.command.process_group(0).spawn();
        let child = child.map_err(|source| self.start_error(source))?;
        let mut group = KillGroup(child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)));
        let output = child.wait_with_output().await;
        group.0.take();
        let done = output.map_err(|source| self.start_error(source))?;
        if done.status.success() {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&done.stderr);
        let start = stderr.floor_char_boundary(stderr.len().saturating_sub(MAX_STDERR));
        let stderr = stderr[start..].trim().to_owned();
        Err(ServerError::Failed { program: self.name, status: done.status, stderr })
    }

    fn start_error(&self, source: std::io::Error) -> ServerError {
        ServerError::Start { program: self.name.clone(), source }
    }
}

/// Kills a process group when dropped. `pg_basebackup` streams the log in a child process, and `pg_rewind` runs
/// crash recovery in one: both would keep writing to the volume.
struct KillGroup(Option<Pid>);

impl Drop for KillGroup {
    fn drop(&mut self) {
        // This fails only if all of its processes have exited.
        let _exited = self.0.map(|group| kill_process_group(group, Signal::KILL));
    }
}

/// A running server process.
#[derive(Debug)]
pub(crate) struct Server {
    child: Child,
}

impl Server {
    /// Starts the server, which does not accept connections yet when this returns.
    pub(crate) async fn start(
        installation: Installation,
        data: &DataDirectory,
    ) -> Result<Self, ServerError> {
        orphans::end_all().await.map_err(ServerError::Orphans)?;
        data.remove_lock()?;
        let mut program = installation.command("postgres", data.account()).args(["-D"]);
        program.command.arg(data.path()).stdin(Stdio::null()).stdout(Stdio::inherit());
        // Backends give up the job's protection, so that the kernel kills one huge query instead of all apps.
        program.command.env("PG_OOM_ADJUST_FILE", "/proc/self/oom_score_adj");
        let child = program.command.spawn().map_err(|source| program.start_error(source))?;
        Ok(Self { child })
    }

    /// Waits until the server ends by itself.
    pub(crate) async fn ended(&mut self) -> std::io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// The exit status, if the server has ended.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Tells the server to read its configuration.
    pub(crate) fn reload(&self) {
        self.signal(Signal::HUP);
    }

    /// Stops the server: a fast shutdown, then an immediate one, then by SIGKILL. Returns after its end.
    pub(crate) async fn stop(&mut self, grace: Duration) {
        for signal in [Signal::INT, Signal::QUIT, Signal::KILL] {
            self.signal(signal);
            if tokio::time::timeout(grace, self.child.wait()).await.is_ok() {
                return;
            }
        }
    }

    /// This fails only if the process has ended, which the caller notices.
    fn signal(&self, signal: Signal) {
        let pid = self.child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let _ended = pid.map(|pid| kill_process(pid, signal));
    }
}

fn command_as(program: &Path, account: Account) -> Command {
    let mut command = Command::new(program);
    command.uid(account.uid).gid(account.gid).current_dir("/");
    command.env_clear().env("LC_ALL", "C.UTF-8").env("PATH", "/usr/bin:/bin");
    if std::env::var_os(TEST_BIN).is_some() {
        command.env("LOCPATH", usr().join("lib/locale"));
    }
    command.kill_on_drop(true);
    let with_driver = || rustix::process::set_parent_process_death_signal(Some(Signal::QUIT));
    // SAFETY: the closure makes one system call and allocates nothing. The server must not outlive this
    // process, because the next one would find the data directory in use.
    unsafe { command.pre_exec(move || with_driver().map_err(std::io::Error::from)) };
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_installed_version_is_never_chosen() {
        let select =
            |data, pinned| Installation::select(&[18, 17], data, pinned).map(|it| it.version);
        for (data, pinned, version) in
            [(Some(17), None, 17), (None, None, 17), (None, Some(18), 18), (Some(18), Some(18), 18)]
        {
            assert_eq!(select(data, pinned).unwrap(), version);
        }
        assert!(matches!(select(Some(15), None), Err(ServerError::VersionNotInstalled(15))));
        assert!(matches!(select(None, Some(19)), Err(ServerError::VersionNotInstalled(19))));
        assert!(matches!(select(Some(17), Some(18)), Err(ServerError::OtherVersion { .. })));
    }
}
