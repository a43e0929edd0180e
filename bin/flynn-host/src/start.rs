//! `flynn-host start`: starts the daemon in the background, as a service of systemd where there is systemd, else
//! under `flynn-host watch`. A daemon with the same program and arguments is left alone; another one is replaced while
//! its jobs go on.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use host_api::{HostClient, HostStatus};
use rustix::process::{Pid, Signal};

use operator::say;

use crate::service;

/// Where a daemon has its data unless it is told another place.
pub(crate) const DATA_DIR: &str = "/var/lib/flynn";
/// How long a daemon may take to answer or to end.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a daemon may take to end its jobs and itself: databases write what they have.
const STOP_TIMEOUT: Duration = Duration::from_secs(360);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Lines of the log that are shown when the daemon does not start.
const SHOWN_LINES: usize = 20;

/// Arguments of `start`.
#[derive(Debug, Args)]
pub(crate) struct StartArgs {
    /// Where state, layers, volumes and scratch disks are.
    #[arg(long, default_value = DATA_DIR)]
    data_dir: PathBuf,
    /// More arguments of the daemon.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<String>,
}

/// Returns once the daemon answers.
pub(crate) async fn run(args: StartArgs) -> anyhow::Result<()> {
    if service::is_enabled() && args.args.is_empty() {
        return service::start().await;
    }
    with_args(args.data_dir, args.args).await
}

/// Starts the daemon, or replaces one with other arguments. Where there is systemd, it starts the daemon at boot, too.
pub(crate) async fn with_args(data_dir: PathBuf, args: Vec<String>) -> anyhow::Result<()> {
    let dir = DaemonDir::new(data_dir)?;
    if service::has_systemd() {
        return dir.serve(args).await;
    }
    dir.watch(&std::env::current_exe()?, &dir.flags(args)).await
}

/// How this machine's daemon is started, so that it can be started in the same way after it has ended.
pub(crate) struct Restart {
    dir: DaemonDir,
    by: Starter,
}

enum Starter {
    Systemd,
    /// `flynn-host watch`, with these arguments for the daemon.
    Watcher(Vec<String>),
    Hand,
}

impl Restart {
    pub(crate) async fn of_running(data_dir: &Path) -> anyhow::Result<Self> {
        let dir = DaemonDir::of(data_dir.to_owned());
        let Ok(status) = client()?.status().await else {
            bail!("no daemon runs on this machine: start it with flynn-host start")
        };
        dir.check_owner(&status)?;
        let by = match dir.watcher() {
            _ if service::is_enabled() => Starter::Systemd,
            Some(watcher) => Starter::Watcher(args_of_watcher(watcher)?),
            None => Starter::Hand,
        };
        Ok(Self { dir, by })
    }

    /// Fails if the daemon cannot be replaced.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        if matches!(self.by, Starter::Hand) {
            bail!("the daemon was started by hand: end it, and start it with flynn-host start");
        }
        Ok(())
    }

    /// Starts a daemon of this program in place of any other one; jobs go on.
    pub(crate) async fn unless_it_runs(&self, program: &Path) -> anyhow::Result<()> {
        if daemon_runs(program).await? {
            return Ok(());
        }
        match &self.by {
            Starter::Systemd => service::restart().await?,
            Starter::Watcher(flags) => self.dir.watch(program, flags).await?,
            Starter::Hand => self.check()?,
        }
        ensure!(
            daemon_runs(program).await?,
            "the daemon has ended, or is another program than {0}: `{0} install` sets it up",
            program.display()
        );
        Ok(())
    }
}

/// Whether a daemon of this program answers.
async fn daemon_runs(program: &Path) -> anyhow::Result<bool> {
    let daemon = client()?.status().await.ok().and_then(|status| pid_of(status.pid));
    Ok(daemon.is_some_and(|pid| runs(pid, program)))
}

/// Ends the daemon with its jobs, if one runs, and no longer starts it at boot.
pub(crate) async fn stop(data_dir: &Path) -> anyhow::Result<()> {
    let dir = DaemonDir::of(data_dir.to_owned());
    let running = client()?.status().await.ok();
    if let Some(status) = &running {
        dir.check_owner(status)?;
    }
    // A watcher passes the signal on and waits for its daemon.
    let daemon = running.and_then(|status| pid_of(status.pid));
    if let Some(pid) = dir.watcher().or(daemon) {
        end(pid, Signal::INT, STOP_TIMEOUT).await?;
    }
    if service::is_enabled() {
        service::disable().await?;
    }
    match fs::remove_file(&dir.pid_file) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}

pub(crate) fn client() -> anyhow::Result<HostClient> {
    Ok(HostClient::new(&format!("http://127.0.0.1:{}", host_api::PORT))?)
}

/// The arguments that a watcher gives its daemon.
fn args_of_watcher(pid: Pid) -> anyhow::Result<Vec<String>> {
    let line = fs::read_to_string(format!("/proc/{}/cmdline", pid.as_raw_nonzero()))?;
    let words = line.trim_end_matches('\0').split('\0').skip_while(|word| *word != "--");
    Ok(words.skip(1).map(str::to_owned).collect())
}

/// Whether the process runs this program file.
fn runs(pid: Pid, program: &Path) -> bool {
    fs::read_link(exe(pid)).is_ok_and(|found| found == program)
}

fn exe(pid: Pid) -> PathBuf {
    PathBuf::from(format!("/proc/{}/exe", pid.as_raw_nonzero()))
}

fn pid_of(number: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(number).ok()?)
}

/// Sends a signal and waits until the process has ended. After SIGTERM, jobs of a daemon go on.
async fn end(pid: Pid, signal: Signal, timeout: Duration) -> anyhow::Result<()> {
    let give_up = Instant::now() + timeout;
    let mut asked = false;
    while exe(pid).read_link().is_ok() {
        if !asked {
            rustix::process::kill_process(pid, signal).context("cannot end the daemon")?;
            asked = true;
        }
        if Instant::now() >= give_up {
            bail!("process {} does not end: see what it does, or kill it", pid.as_raw_nonzero());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The data directory and pid file of a daemon.
struct DaemonDir {
    data_dir: PathBuf,
    pid_file: PathBuf,
}

impl DaemonDir {
    fn new(data_dir: PathBuf) -> anyhow::Result<Self> {
        fs::create_dir_all(&data_dir).context("cannot make the data directory")?;
        Ok(Self::of(data_dir))
    }

    fn of(data_dir: PathBuf) -> Self {
        Self { pid_file: data_dir.join("watch.pid"), data_dir }
    }

    /// Runs the daemon under `flynn-host watch`.
    async fn watch(&self, program: &Path, flags: &[String]) -> anyhow::Result<()> {
        let client = client()?;
        let running = client.status().await.ok();
        if let Some(status) = &running {
            self.check_owner(status)?;
        }
        let watcher = self.watcher();
        if let (Some(watcher), Some(status)) = (watcher, &running)
            && runs(watcher, program)
            && status.flags.as_deref() == Some(flags)
        {
            say("the host runs already\n");
            return Ok(());
        }
        // The watcher ends first, since it would restart its daemon.
        for pid in watcher.into_iter().chain(running.and_then(|status| pid_of(status.pid))) {
            end(pid, Signal::TERM, TIMEOUT).await?;
        }
        let logged = fs::metadata(self.log()).map_or(0, |about| about.len());
        let mut child = self.spawn(program, flags)?;
        self.until_it_answers(&client, &mut child, logged).await
    }

    /// Runs the daemon as a service of systemd.
    async fn serve(&self, args: Vec<String>) -> anyhow::Result<()> {
        if let Ok(status) = client()?.status().await {
            self.check_owner(&status)?;
        }
        if let Some(watcher) = self.watcher() {
            end(watcher, Signal::TERM, TIMEOUT).await?;
            fs::remove_file(&self.pid_file)?;
        }
        let is_default = self.data_dir == Path::new(DATA_DIR);
        let flags = if is_default { args } else { self.flags(args) };
        service::enable(&std::env::current_exe()?, &flags).await
    }

    fn flags(&self, more: Vec<String>) -> Vec<String> {
        let own = ["--data-dir".to_owned(), self.data_dir.to_string_lossy().into_owned()];
        own.into_iter().chain(more).collect()
    }

    /// The process in the pid file, if it still is a watcher of this directory.
    fn watcher(&self) -> Option<Pid> {
        let text = fs::read_to_string(&self.pid_file).ok()?;
        let pid = pid_of(text.trim().parse().ok()?)?;
        // Not the program's file, which an update may have replaced.
        let line = fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).ok()?;
        let mut words = line.split(|byte| *byte == 0);
        let is_ours = words.next().is_some_and(|program| program.ends_with(b"/flynn-host"));
        (is_ours && words.next() == Some(b"watch")).then_some(pid)
    }

    /// Refuses to replace a daemon with another data directory.
    fn check_owner(&self, status: &HostStatus) -> anyhow::Result<()> {
        let flags = status.flags.iter().flatten();
        let mut folder = flags.skip_while(|flag| *flag != "--data-dir").skip(1);
        let folder = folder.next().map_or(DATA_DIR, String::as_str);
        if Path::new(folder) == self.data_dir {
            return Ok(());
        }
        bail!("a host with the data directory {folder} runs on this machine: stop it first");
    }

    /// Starts `watch` in a session of its own, so that it outlives the caller's terminal. `setsid` replaces
    /// itself with it and keeps the process id.
    fn spawn(&self, program: &Path, flags: &[String]) -> anyhow::Result<Child> {
        let open = || File::options().create(true).append(true).open(self.log());
        let mut command = Command::new("setsid");
        command
            .arg(program)
            .args(["watch", "--"])
            .args(flags)
            .current_dir("/")
            .stdin(Stdio::null());
        command.stdout(open().context("cannot open the log")?).stderr(open()?);
        let child = command.spawn().context("cannot start the watcher")?;
        fs::write(&self.pid_file, format!("{}\n", child.id()))?;
        Ok(child)
    }

    /// `logged` is the size of the log before this daemon's start.
    async fn until_it_answers(
        &self,
        client: &HostClient,
        child: &mut Child,
        logged: u64,
    ) -> anyhow::Result<()> {
        let give_up = Instant::now() + TIMEOUT;
        while client.status().await.is_err() {
            if let Some(status) = child.try_wait()? {
                bail!("the daemon has ended at once ({status}){}", self.last_log_lines(logged));
            }
            if Instant::now() >= give_up {
                bail!("the daemon does not answer{}", self.last_log_lines(logged));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// The end of a message: the last lines of the log after its first `skipped` bytes, if there are any.
    fn last_log_lines(&self, skipped: u64) -> String {
        let log = fs::read(self.log()).unwrap_or_default();
        let new = usize::try_from(skipped).ok().and_then(|skipped| log.get(skipped..));
        let new = String::from_utf8_lossy(new.unwrap_or_default());
        let lines: Vec<_> = new.lines().collect();
        match &lines[lines.len().saturating_sub(SHOWN_LINES)..] {
            [] => String::new(),
            last => format!("; it said last:\n{}", last.join("\n")),
        }
    }

    fn log(&self) -> PathBuf {
        self.data_dir.join("flynn-host.log")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn daemon_dir(dir: &Path) -> DaemonDir {
        DaemonDir::of(dir.to_owned())
    }

    fn status(flags: &[&str]) -> HostStatus {
        let flags = serde_json::json!(flags);
        let text = serde_json::json!({
            "id": "host1", "tags": null, "pid": 1, "url": "", "version": "", "flags": flags});
        serde_json::from_value(text).unwrap()
    }

    #[test]
    fn a_host_of_another_folder_is_left_alone() {
        let dir = daemon_dir(Path::new("/var/lib/flynn"));
        dir.check_owner(&status(&[])).unwrap();
        dir.check_owner(&status(&["--id", "a", "--data-dir", "/var/lib/flynn"])).unwrap();
        let other = dir.check_owner(&status(&["--data-dir", "/srv/flynn"])).unwrap_err();
        assert!(other.to_string().contains("/srv/flynn"), "{other}");
    }

    #[test]
    fn a_number_that_is_another_programs_now_is_no_watcher() {
        let dir = tempfile::tempdir().unwrap();
        let dir = daemon_dir(dir.path());
        assert!(dir.watcher().is_none());
        fs::write(&dir.pid_file, format!("{}\n", std::process::id())).unwrap();
        assert!(dir.watcher().is_none());
    }
}
