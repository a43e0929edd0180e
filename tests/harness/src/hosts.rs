//! Hosts of a test cluster as namespaces inside a sandbox.
//!
//! A host has a network namespace on a common bridge (with NAT to the sandbox's network), a pinned mount namespace
//! and a process namespace.

use std::ffi::OsStr;
use std::io::{Read as _, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};

use crate::{command, sandbox};

/// The bridge that connects all hosts, except those that are cut off.
pub(crate) const BRIDGE: &str = "fhosts";
const NETWORK: [u8; 3] = [172, 31, 0];

/// The network of all hosts in a sandbox.
#[derive(Debug)]
pub struct Hosts {
    dir: PathBuf,
    uses_wireguard_go: bool,
}

/// The number of hosts that this process has added; tests of one process share the network.
static ADDED: Mutex<u8> = Mutex::new(0);

#[derive(Debug)]
pub struct Host {
    /// Its id, as in `--id`.
    pub id: String,
    pub ip: Ipv4Addr,
    pub dir: PathBuf,
    /// Variables of all commands on this host.
    env: Vec<(&'static str, &'static str)>,
    init: Option<Child>,
    init_pid: u32,
}

impl Hosts {
    /// The network of this sandbox. Fails outside of a sandbox, so that tests never change the machine's network.
    pub fn in_sandbox() -> anyhow::Result<Self> {
        let state = std::env::var_os(sandbox::STATE_ENV).context(
            "cluster tests run in a sandbox: use script/test, or `flynn-dev sandbox -- …`",
        )?;
        let dir = PathBuf::from(state).join("hosts");
        std::fs::create_dir_all(&dir)?;
        let hosts = Self { dir, uses_wireguard_go: false };
        let _turn = ADDED.lock().unwrap_or_else(PoisonError::into_inner);
        hosts.make_bridge()?;
        Ok(hosts)
    }

    /// Lets the daemons of the hosts that are added use wireguard-go, because the kernel may have no WireGuard.
    pub fn with_wireguard_go(self) -> Self {
        Self { uses_wireguard_go: true, ..self }
    }

    fn make_bridge(&self) -> anyhow::Result<()> {
        let [a, b, c] = NETWORK;
        // The caller may be in a host's network. A second bridge there would take the address of the host's gateway.
        if outside(&["link", "show", BRIDGE]).is_ok() {
            return Ok(());
        }
        // Without a fixed address, a bridge takes that of a port, and hosts lose their gateway when other hosts come and go.
        command::run(&[
            "ip",
            "link",
            "add",
            BRIDGE,
            "address",
            "02:00:00:00:00:01",
            "type",
            "bridge",
        ])?;
        command::run(&["ip", "addr", "add", &format!("{a}.{b}.{c}.1/24"), "dev", BRIDGE])?;
        command::run(&["ip", "link", "set", BRIDGE, "up"])?;
        let rules = format!(
            "table ip fhosts {{\n chain out {{\n type nat hook postrouting priority 100;\n \
             ip saddr {a}.{b}.{c}.0/24 ip daddr != {a}.{b}.{c}.0/24 masquerade\n }}\n}}\n"
        );
        command::with_input(&["nft", "-f", "-"], rules.as_bytes())?;
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")?;
        Ok(())
    }

    /// Adds a host on which nothing runs yet.
    pub fn add(&self, id: &str) -> anyhow::Result<Host> {
        let number = {
            let mut added = ADDED.lock().unwrap_or_else(PoisonError::into_inner);
            *added += 1;
            *added
        };
        self.add_with_number(id, number)
    }

    /// Adds the one host whose address is the same in every run: 172.31.0.10.
    pub fn add_at_fixed_address(&self, id: &str) -> anyhow::Result<Host> {
        self.add_with_number(id, 0)
    }

    fn add_with_number(&self, id: &str, number: u8) -> anyhow::Result<Host> {
        let [a, b, c] = NETWORK;
        let ip = Ipv4Addr::new(a, b, c, 10 + number);
        let dir = self.dir.join(id);
        std::fs::create_dir_all(&dir)?;
        connect(id, ip)?;
        let pin = dir.join("mount-namespace");
        std::fs::write(&pin, "")?;
        name_mount_namespace(&pin)?;
        let mut host =
            Host { id: id.to_owned(), ip, dir, env: Vec::new(), init: None, init_pid: 0 };
        host.boot()?;
        if self.uses_wireguard_go {
            host.use_wireguard_go()?;
        }
        Ok(host)
    }
}

/// Creates a mount namespace that a file keeps alive. The kernel allows that only for namespaces with a higher number
/// than the caller's, and since 6.18 each processor assigns its own range of numbers, so each processor is tried.
fn name_mount_namespace(pin: &Path) -> anyhow::Result<()> {
    let mut last = Ok(());
    for processor in 0..std::thread::available_parallelism()?.get() {
        let pin = format!("--mount={}", pin.display());
        let processor = processor.to_string();
        let unshare = ["unshare", &pin, "--propagation", "private", "true"];
        last = command::run(&[&["taskset", "-c", &processor], &unshare[..]].concat());
        if last.is_ok() {
            break;
        }
    }
    last
}

fn connect(id: &str, ip: Ipv4Addr) -> anyhow::Result<()> {
    let device = link_of(id);
    command::run(&["ip", "netns", "add", id])?;
    outside(&["link", "add", &device, "type", "veth", "peer", "name", "eth0", "netns", id])?;
    outside(&["link", "set", &device, "master", BRIDGE, "up"])?;
    configure_address(id, ip)
}

/// Gives a host's link its address and default route.
pub(crate) fn configure_address(id: &str, ip: Ipv4Addr) -> anyhow::Result<()> {
    let [a, b, c] = NETWORK;
    let inside = ["ip", "-n", id];
    for rest in [
        vec!["link", "set", "lo", "up"],
        vec!["addr", "add", &format!("{ip}/24"), "dev", "eth0"],
        vec!["link", "set", "eth0", "up"],
        vec!["route", "add", "default", "via", &format!("{a}.{b}.{c}.1")],
    ] {
        command::run(&[&inside[..], &rest[..]].concat())?;
    }
    Ok(())
}

/// Runs `ip` in the sandbox's network namespace. Threads of tests are in that of a host.
pub(crate) fn outside(args: &[&str]) -> anyhow::Result<String> {
    let enter = ["nsenter", "--net=/proc/1/ns/net", "ip"];
    command::output(&[&enter[..], args].concat())
}

/// The bridge's end of a host's link.
pub(crate) fn link_of(id: &str) -> String {
    format!("h-{id}")
}

impl Host {
    /// The id of the host's first process, as seen by this process.
    pub fn init_pid(&self) -> u32 {
        self.init_pid
    }

    /// The path by which this process reaches a file of the host, whose mounts it does not see.
    pub fn path_from_outside(&self, path: &Path) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{}", self.init_pid, path.display()))
    }

    /// Starts the host's first process; the daemons are started by the test.
    fn boot(&mut self) -> anyhow::Result<()> {
        let pid_file = self.dir.join("init.pid");
        drop(std::fs::remove_file(&pid_file));
        let child = Command::new(flynn_dev()?)
            .arg("host-init")
            .arg(&self.id)
            .arg(&self.dir)
            .stdin(Stdio::null())
            .spawn()
            .context("cannot start the host's init")?;
        self.init = Some(child);
        let text = eventually(Duration::from_secs(60), || {
            std::fs::read_to_string(&pid_file).ok().filter(|text| text.ends_with('\n'))
        });
        self.init_pid = text.context("the host did not boot")?.trim().parse()?;
        Ok(())
    }

    /// A command that runs on this host.
    pub fn command<S: AsRef<OsStr>>(&self, program: S) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--target={}", self.init_pid));
        command.args(["--mount", "--net", "--pid", "--"]).arg(program);
        command.current_dir("/").envs(self.env.iter().copied());
        command
    }

    fn use_wireguard_go(&mut self) -> anyhow::Result<()> {
        // The control socket is named after the device, which all hosts call the same.
        self.run(&["mkdir", "-p", "/run/wireguard"])?;
        self.run(&["mount", "-t", "tmpfs", "tmpfs", "/run/wireguard"])?;
        self.env.push(("FLYNN_WIREGUARD_GO", "/usr/bin/wireguard-go"));
        Ok(())
    }

    /// The ids of the host's processes named `name`, as seen by this process.
    pub fn pids(&self, name: &str) -> Vec<i32> {
        let named = |pid: &i32| {
            let known = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
            known.trim() == name
        };
        self.all_pids().into_iter().filter(named).collect()
    }

    /// The process ids of everything in the host's own process namespace.
    fn all_pids(&self) -> Vec<i32> {
        let Ok(ours) = std::fs::read_link(format!("/proc/{}/ns/pid", self.init_pid)) else {
            return Vec::new();
        };
        let Ok(entries) = std::fs::read_dir("/proc") else { return Vec::new() };
        let numbers =
            entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let on_host = |pid: &i32| {
            let namespace = std::fs::read_link(format!("/proc/{pid}/ns/pid"));
            namespace.is_ok_and(|namespace| namespace == ours)
        };
        numbers.filter(on_host).collect()
    }

    /// Kills every process of the host named `name` that has `word` as an argument. Returns their number.
    pub fn kill(&self, name: &str, word: &str) -> usize {
        let given = |pid: &i32| {
            let words = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            words.split(|byte| *byte == 0).any(|given| given == word.as_bytes())
        };
        let pids: Vec<_> = self.pids(name).into_iter().filter(given).collect();
        for pid in &pids {
            // SAFETY: kill takes numbers only; the process is one of this sandbox.
            unsafe { libc::kill(*pid, libc::SIGKILL) };
        }
        pids.len()
    }

    /// Kills every process of [`pids_in_jobs`](Self::pids_in_jobs). Returns their number.
    pub fn kill_in_jobs(&self, program: &str, word: &str) -> usize {
        let pids = self.pids_in_jobs(program, word);
        for pid in &pids {
            // SAFETY: kill takes numbers only; the process is one of this sandbox.
            unsafe { libc::kill(*pid, libc::SIGKILL) };
        }
        pids.len()
    }

    /// Processes in the host's jobs whose program has this file name and which have `word` as an argument.
    pub fn pids_in_jobs(&self, program: &str, word: &str) -> Vec<i32> {
        let wanted = |pid: &i32| {
            let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let mut words = line.split(|byte| *byte == 0).map(String::from_utf8_lossy);
            let named = words.next().is_some_and(|path| path.rsplit('/').next() == Some(program));
            named && words.any(|given| given == word)
        };
        self.job_pids().into_iter().filter(wanted).collect()
    }

    /// Kills the supervisor of one of the jobs in which [`pids_in_jobs`](Self::pids_in_jobs) finds such a program.
    /// Returns whether there was one.
    pub fn kill_supervisor_of(&self, program: &str, word: &str) -> bool {
        let pids = self.pids_in_jobs(program, word);
        let Some(supervisor) = pids.into_iter().find_map(supervisor_of) else { return false };
        // SAFETY: kill takes numbers only; the process is one of this sandbox.
        unsafe { libc::kill(supervisor, libc::SIGKILL) == 0 }
    }

    /// Every process of the host but its first one: daemon, supervisors, and all in jobs.
    pub fn everything(&self) -> Vec<i32> {
        let mut pids = self.all_pids();
        pids.extend(self.job_pids());
        pids.sort_unstable();
        pids.dedup();
        pids.retain(|pid| u32::try_from(*pid) != Ok(self.init_pid));
        pids
    }

    /// All processes in the cgroups of the host's jobs, in any namespace.
    pub(crate) fn job_pids(&self) -> Vec<i32> {
        let prefix = std::env::var(sandbox::PREFIX_ENV).unwrap_or_default();
        let group = format!("/{prefix}-{}/", self.id);
        let Ok(entries) = std::fs::read_dir("/proc") else { return Vec::new() };
        let numbers =
            entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let in_group = |pid: &i32| {
            let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup"));
            groups.is_ok_and(|groups| groups.contains(&group))
        };
        numbers.filter(in_group).collect()
    }

    /// Ends every process of the host but its first one at once, and waits until they have ended. Unlike
    /// a [power cut](Self::power_cut), this loses no data and closes their connections.
    pub fn kill_processes(&self) -> anyhow::Result<()> {
        let mut cut = self.command("kill");
        // Inside a process namespace, -1 stands for all processes but its init.
        cut.args(["-KILL", "--", "-1"]).stdin(Stdio::null()).stderr(Stdio::null());
        let gone = eventually(Duration::from_secs(60), || {
            drop(cut.status());
            (self.all_pids().into_iter().filter(|pid| lives(*pid)).count() <= 1).then_some(())
        });
        gone.context("processes of the host outlived SIGKILL")
    }

    /// Ends the host's first process, and with it all others.
    fn end(&mut self) {
        if let Some(mut init) = self.init.take() {
            drop(init.kill());
            drop(init.wait());
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.end();
        // The kernel removes the link only with the namespace, which may outlive its name. The next host may have this ID.
        drop(outside(&["link", "del", &link_of(&self.id)]));
        drop(command::run(&["ip", "netns", "del", &self.id]));
        let pin = self.dir.join("mount-namespace");
        drop(command::run(&["umount", "--lazy", &pin.to_string_lossy()]));
        // Each may take gigabytes, and a run has many hosts.
        drop(std::fs::remove_file(self.disk_image()));
    }
}

/// The first process of a host, started by `flynn-dev host-init`: enters the host's namespaces, starts a process
/// namespace and waits for all children.
pub fn host_init(id: &str, dir: &Path) -> anyhow::Result<ExitCode> {
    sandbox::die_with_parent()?;
    if std::process::id() == 1 {
        command::run(&["mount", "-t", "proc", "proc", "/proc"])?;
        std::io::stdout().write_all(b"\n")?;
        return sandbox::reap_until(-1);
    }
    // Before the namespace is entered, because its /proc is that of an earlier start.
    let program = flynn_dev()?;
    enter(&dir.join("mount-namespace"), libc::CLONE_NEWNS)?;
    enter(&Path::new("/run/netns").join(id), libc::CLONE_NEWNET)?;
    sandbox::unshare(libc::CLONE_NEWPID)?;
    let mut first =
        Command::new(program).arg("host-init").arg(id).arg(dir).stdout(Stdio::piped()).spawn()?;
    // A daemon that starts before /proc is mounted does not find its own children there.
    first
        .stdout
        .take()
        .context("no pipe")?
        .read_exact(&mut [0])
        .context("the host has no /proc")?;
    let part = dir.join("init.pid.part");
    std::fs::write(&part, format!("{}\n", first.id()))?;
    std::fs::rename(part, dir.join("init.pid"))?;
    first.wait()?;
    Ok(ExitCode::SUCCESS)
}

/// Whether a process runs. An ended one may still be listed as a zombie: nsenter(1) stops together with its child,
/// and stays stopped when only the child is resumed.
fn lives(pid: i32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = stat.rsplit(") ").next().and_then(|rest| rest.chars().next());
    !matches!(state, None | Some('Z' | 'X'))
}

/// The nearest ancestor that supervises a job.
fn supervisor_of(pid: i32) -> Option<i32> {
    let parent = |pid: i32| -> Option<i32> {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()
    };
    let supervises = |pid: &i32| {
        let words = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        words.split(|byte| *byte == 0).any(|word| word == b"supervise")
    };
    std::iter::successors(parent(pid), |pid| parent(*pid)).find(supervises)
}

pub(crate) fn enter(path: &Path, kind: libc::c_int) -> anyhow::Result<()> {
    let file = std::fs::File::open(path).with_context(|| path.display().to_string())?;
    // SAFETY: the descriptor is open for the length of the call, which changes only the calling thread.
    if unsafe { libc::setns(file.as_raw_fd(), kind) } != 0 {
        let error = std::io::Error::last_os_error();
        return Err(error).with_context(|| format!("cannot enter {}", path.display()));
    }
    Ok(())
}

/// The program `flynn-dev`: this one, or the one in the directory of the test program.
fn flynn_dev() -> anyhow::Result<PathBuf> {
    let me = std::env::current_exe()?;
    for directory in me.ancestors().skip(1).take(2) {
        let candidate = directory.join("flynn-dev");
        if candidate.exists() {
            return Ok(candidate);
        }
    }
    bail!("flynn-dev is not beside {}: build the workspace first", me.display())
}

/// Repeats `attempt` until it returns a value or the time limit is over.
pub fn eventually<T>(limit: Duration, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    let started = Instant::now();
    loop {
        if let Some(found) = attempt() {
            return Some(found);
        }
        if started.elapsed() > limit {
            return None;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}
