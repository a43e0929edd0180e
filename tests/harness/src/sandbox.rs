//! Mount, network and process namespaces for tests, which leave nothing behind.
//!
//! The caller starts one child, whose first process is the *init* of a new process namespace. When that init ends,
//! the kernel ends every process in the namespace, and with them every mount and network device. The caller then
//! removes what is left (cgroups and the state directory). If the caller was killed, the next run does.
//!
//! `slirp4netns` connects the sandbox to other networks by NAT in user space, for [`downloads`] only. The machine's
//! network namespace is never changed.

pub mod downloads;

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};

use self::downloads::{Downloads, HOSTS_ENV, NAME_SERVER};
use crate::{command, sweep};

/// Set inside the sandbox: the directory for everything a test writes; removed afterwards.
pub const STATE_ENV: &str = "FLYNN_SANDBOX";
/// Set inside the sandbox: the prefix of all cgroups.
pub const PREFIX_ENV: &str = "FLYNN_CGROUP_PREFIX";
/// Set inside the sandbox: a directory in memory, for files that no test needs on a disk.
const MEMORY_ENV: &str = "FLYNN_SANDBOX_MEMORY";
/// The file in the state directory with the process id of the sandbox's init, as seen from outside.
pub const INIT_PID: &str = "init.pid";
/// How many seconds the command may take, instead of [`LIMIT`].
pub const LIMIT_ENV: &str = "FLYNN_SANDBOX_LIMIT";
const LIMIT: Duration = Duration::from_secs(75 * 60);
/// The exit status after a timeout, as with timeout(1).
const TIMED_OUT: u8 = 124;
/// Set for the process that becomes the sandbox's init.
const STAGE_ENV: &str = "FLYNN_SANDBOX_STAGE";

/// Runs `argv` in a sandbox and returns its exit status.
pub fn run(argv: &[OsString]) -> anyhow::Result<ExitCode> {
    if let Some(stage) = std::env::var_os(STAGE_ENV) {
        return if stage == "outer" { become_init(argv) } else { init(argv) };
    }
    let limit = limit(std::env::var(LIMIT_ENV).ok().as_deref())?;
    sweep::abandoned()?;
    let id = std::process::id();
    let state = sweep::state_root().join(id.to_string());
    std::fs::create_dir_all(state.join("tmp")).context("cannot make the state directory")?;
    let prefix = format!("{}{id}", sweep::CGROUP_PREFIX);
    let result = run_child(argv, &state, &prefix, limit);
    sweep::run_of(&state, &prefix)?;
    result
}

fn limit(text: Option<&str>) -> anyhow::Result<Duration> {
    let Some(text) = text else { return Ok(LIMIT) };
    let seconds = text.parse();
    Ok(Duration::from_secs(seconds.with_context(|| format!("{LIMIT_ENV}={text:?} is no number"))?))
}

fn run_child(
    argv: &[OsString],
    state: &Path,
    prefix: &str,
    limit: Duration,
) -> anyhow::Result<ExitCode> {
    let ready = state.join("namespaces-ready");
    let online = state.join("online");
    let mut child = Command::new(std::env::current_exe()?)
        .arg("sandbox")
        .args(argv)
        .env(STAGE_ENV, "outer")
        .env(STATE_ENV, state)
        .env(PREFIX_ENV, prefix)
        .env("TMPDIR", state.join("tmp"))
        .spawn()?;
    let mut slirp = None;
    let result = (|| {
        wait_for(&ready, &mut child, Duration::from_secs(60))?;
        let namespace = PathBuf::from(format!("/proc/{}/ns/net", child.id()));
        let downloads = Downloads::new(&namespace).start()?;
        slirp = start_slirp(child.id(), state)?;
        std::fs::write(&online, "")?;
        let ended = wait_at_most(&mut child, limit)?;
        if ended.is_none() {
            list_processes(state);
        }
        if ended.is_some_and(|status| !status.success()) {
            report_refused(&downloads.refused());
        }
        Ok(ended)
    })();
    drop(child.kill());
    drop(child.wait());
    if let Some(mut slirp) = slirp {
        drop(slirp.kill());
        drop(slirp.wait());
    }
    let ended =
        result.map_err(|error: anyhow::Error| error.context("the sandbox did not start"))?;
    Ok(match ended {
        Some(status) => exit_code(status),
        None => {
            complain(argv, limit);
            ExitCode::from(TIMED_OUT)
        }
    })
}

#[expect(clippy::print_stderr, reason = "a possible cause of a failure")]
fn report_refused(names: &[String]) {
    if !names.is_empty() {
        eprintln!("sandbox: did not resolve {}; {HOSTS_ENV} allows more names", names.join(", "));
    }
}

/// Shows what a command that hangs may be waiting for.
fn list_processes(state: &Path) {
    let init = std::fs::read_to_string(state.join(INIT_PID)).unwrap_or_default();
    let mut enter = Command::new("nsenter");
    enter.args(["--target", &init, "--pid", "--mount"]);
    drop(enter.args(["ps", "axf", "-o", "pid,etime,wchan:20,comm"]).status());
}

fn exit_code(status: ExitStatus) -> ExitCode {
    ExitCode::from(u8::try_from(status.code().unwrap_or(101)).unwrap_or(101))
}

/// A child's exit status; `None` when it does not end in time.
fn wait_at_most(child: &mut Child, limit: Duration) -> anyhow::Result<Option<ExitStatus>> {
    let started = Instant::now();
    while started.elapsed() < limit {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(None)
}

#[expect(clippy::print_stderr, reason = "why a run was ended")]
fn complain(argv: &[OsString], limit: Duration) {
    let words: Vec<_> = argv.iter().map(|word| word.to_string_lossy()).collect();
    eprintln!(
        "sandbox: {} ran longer than {} s and was ended; {LIMIT_ENV}=SECONDS allows more",
        words.join(" "),
        limit.as_secs()
    );
}

/// Connects the child's network namespace to other networks. Without the program the sandbox is isolated, which is
/// enough for everything but builds.
fn start_slirp(pid: u32, state: &Path) -> anyhow::Result<Option<Child>> {
    let log = std::fs::File::create(state.join("slirp.log"))?;
    let mut command = Command::new("slirp4netns");
    kill_with_parent(&mut command);
    let started = command
        .args(["--configure", "--mtu=65520", "--disable-host-loopback"])
        .arg(pid.to_string())
        .arg("tap0")
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn();
    match started {
        Ok(child) => Ok(Some(child)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).context("cannot start slirp4netns"),
    }
}

fn wait_for(file: &Path, child: &mut Child, limit: Duration) -> anyhow::Result<()> {
    let started = Instant::now();
    while !file.exists() {
        if let Some(status) = child.try_wait()? {
            bail!("ended early: {status}");
        }
        if started.elapsed() > limit {
            bail!("{} did not appear within {limit:?}", file.display());
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

/// First stage: leaves the caller's namespaces and starts the init, because a process namespace begins with the first
/// child.
fn become_init(argv: &[OsString]) -> anyhow::Result<ExitCode> {
    die_with_parent()?;
    unshare(libc::CLONE_NEWNS | libc::CLONE_NEWNET)?;
    command::run(&["mount", "--make-rprivate", "/"])?;
    // Last, because the next child becomes the init of the new process namespace.
    unshare(libc::CLONE_NEWPID)?;
    let mut init = Command::new(std::env::current_exe()?)
        .arg("sandbox")
        .args(argv)
        .env(STAGE_ENV, "init")
        .spawn()?;
    let state = PathBuf::from(std::env::var_os(STATE_ENV).context("no state directory")?);
    std::fs::write(state.join(INIT_PID), init.id().to_string())?;
    Ok(exit_code(init.wait()?))
}

pub(crate) fn unshare(flags: libc::c_int) -> anyhow::Result<()> {
    // SAFETY: unshare takes flags only; this process is single threaded.
    if unsafe { libc::unshare(flags) } != 0 {
        return Err(std::io::Error::last_os_error())
            .context("cannot make namespaces (are you root?)");
    }
    Ok(())
}

/// Second stage: the init of the sandbox. It mounts file systems, starts the command, and waits for all children.
fn init(argv: &[OsString]) -> anyhow::Result<ExitCode> {
    die_with_parent()?;
    let state = PathBuf::from(std::env::var_os(STATE_ENV).context("no state directory")?);
    mount_private_views()?;
    let memory = state.join("memory");
    std::fs::create_dir_all(&memory)?;
    command::run(&["mount", "-t", "tmpfs", "tmpfs", &memory.to_string_lossy()])?;
    command::run(&["ip", "link", "set", "lo", "up"])?;
    let resolv_conf = state.join("resolv.conf");
    std::fs::write(&resolv_conf, format!("nameserver {NAME_SERVER}\n"))?;
    command::run(&["mount", "--bind", &resolv_conf.to_string_lossy(), "/etc/resolv.conf"])?;
    std::fs::write(state.join("namespaces-ready"), "")?;
    wait_until_online(&state)?;
    let (program, args) = argv.split_first().context("no command")?;
    let mut command = Command::new(program);
    command.args(args).env_remove(STAGE_ENV).env(MEMORY_ENV, memory);
    command.process_group(0);
    let child = command.spawn().with_context(|| format!("cannot start {}", program.display()))?;
    reap_until(libc::pid_t::try_from(child.id())?)
}

/// Mounts /proc for the new process namespace, and a directory for named network namespaces.
fn mount_private_views() -> anyhow::Result<()> {
    command::run(&["mount", "-t", "proc", "proc", "/proc"])?;
    std::fs::create_dir_all("/run/netns")?;
    command::run(&["mount", "-t", "tmpfs", "tmpfs", "/run/netns"])?;
    command::run(&["mount", "--make-private", "/run/netns"])?;
    Ok(())
}

fn wait_until_online(state: &Path) -> anyhow::Result<()> {
    let started = Instant::now();
    while !state.join("online").exists() {
        if started.elapsed() > Duration::from_secs(60) {
            bail!("the sandbox's caller has ended");
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

/// Waits for every child, as an init must, until `main` has ended; -1 stands for no process.
pub(crate) fn reap_until(main: libc::pid_t) -> anyhow::Result<ExitCode> {
    loop {
        let mut status = 0;
        // SAFETY: `status` is a valid place for the result.
        let pid = unsafe { libc::waitpid(-1, &raw mut status, 0) };
        if pid == -1 {
            let error = std::io::Error::last_os_error();
            if error.kind() == std::io::ErrorKind::Interrupted {
                continue;
            }
            if error.raw_os_error() == Some(libc::ECHILD) {
                pause_without_children();
                continue;
            }
            return Err(error).context("waiting for the sandbox's command");
        }
        if pid == main {
            let code = if libc::WIFEXITED(status) { libc::WEXITSTATUS(status) } else { 101 };
            return Ok(ExitCode::from(u8::try_from(code).unwrap_or(101)));
        }
    }
}

/// Pauses an init without children, until it may have adopted one.
fn pause_without_children() {
    std::thread::sleep(Duration::from_millis(50));
}

/// Has the kernel kill the command's process when the thread that starts it exits.
pub(crate) fn kill_with_parent(command: &mut Command) {
    // SAFETY: the closure makes one system call, which only sets a flag of the new process.
    unsafe {
        command.pre_exec(|| {
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
            Ok(())
        })
    };
}

/// Starts the command in a new session. With autogroups, Linux divides CPU time equally among sessions, and every
/// PostgreSQL connection is one.
pub(crate) fn give_own_cpu_share(command: &mut Command) {
    // SAFETY: the closure makes one system call, which is async-signal-safe and takes no arguments.
    unsafe {
        command.pre_exec(|| {
            libc::setsid();
            Ok(())
        })
    };
}

pub(crate) fn die_with_parent() -> anyhow::Result<()> {
    // SAFETY: prctl with these arguments only sets a flag of this process.
    if unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) } != 0 {
        return Err(std::io::Error::last_os_error()).context("cannot ask to end with the parent");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_hangs_is_noticed() {
        let mut child = Command::new("sleep").arg("1000").spawn().unwrap();
        let ended = wait_at_most(&mut child, Duration::from_millis(100)).unwrap();
        child.kill().unwrap();
        assert_eq!(ended, None);
        let ended = wait_at_most(&mut child, LIMIT).unwrap();
        assert_eq!(ended.map(|status| status.code()), Some(None));
    }

    #[test]
    fn the_limit_is_a_number_of_seconds() {
        assert_eq!(limit(None).unwrap(), LIMIT);
        assert_eq!(limit(Some("60")).unwrap(), Duration::from_secs(60));
        assert!(limit(Some("soon")).is_err());
    }
}
