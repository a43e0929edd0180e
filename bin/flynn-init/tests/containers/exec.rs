//! Commands and copies inside running jobs: they are confined like the job, and leave nothing behind.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use host_container::client::Client;
use host_container::protocol::{BindMount, JobSpec, Notice, Order, State, SupervisorFrame};
use host_container::{Exec, ExecSpec, MAX_EXECS};

use crate::support::{Job, built, eventually, until};

/// A job that waits, and has a volume at `/data`.
struct Running {
    job: Job,
    client: Client,
    pid: u32,
}

/// A command with its stdout, stderr and stdin, or only a terminal.
struct Command(Exec, Vec<File>);

impl Running {
    fn new(change: impl FnOnce(&mut JobSpec)) -> Self {
        let job = Job::new(&["wait"]);
        let source = job.dir.path().join("volume");
        fs::create_dir(&source).unwrap();
        let volume = BindMount { source, target: "/data".to_owned(), writeable: true };
        let mut job = job.with(|spec| spec.volumes.push(volume)).with(change);
        let mut client = job.launch_and_connect();
        let mut pid = None;
        until(&mut client, |frame| {
            let SupervisorFrame::Notice(Notice::State(report)) = frame else { return false };
            pid = report.pid;
            report.state == State::Running
        });
        Self { job, client, pid: pid.unwrap() }
    }

    fn volume(&self) -> PathBuf {
        self.job.dir.path().join("volume")
    }

    fn try_start(&self, args: &[&str], tty: bool) -> io::Result<Command> {
        let args = args.iter().map(ToString::to_string).collect();
        let spec = ExecSpec { job: JobSpec { args, tty, ..self.job.spec.clone() }, pid: self.pid };
        let (exec, streams) = Exec::start(&built("flynn-init"), spec)?;
        Ok(Command(exec, streams.into_iter().map(File::from).collect()))
    }

    /// Starts a command and waits until it prints `waiting`.
    fn start_waiting(&self, args: &[&str]) -> Command {
        let command = self.try_start(args, false).unwrap();
        let mut line = [0; 8];
        (&command.1[0]).read_exact(&mut line).unwrap();
        assert_eq!(&line, b"waiting\n");
        command
    }

    /// The exit status, stdout and stderr of a command.
    fn run(&self, args: &[&str], input: &[u8]) -> (i32, Vec<u8>, String) {
        let mut command = self.try_start(args, false).unwrap();
        // A command that fails does not read all of it.
        let _ = command.1.pop().unwrap().write_all(input);
        let _ = command.0.end_input();
        let (mut stdout, mut stderr) = (Vec::new(), String::new());
        command.1[0].read_to_end(&mut stdout).unwrap();
        command.1[1].read_to_string(&mut stderr).unwrap();
        (command.wait(), stdout, stderr)
    }

    fn probe(&self, args: &[&str]) -> String {
        String::from_utf8(self.run(&[&["jobprobe"], args].concat(), b"").1).unwrap()
    }

    /// The cgroups of commands. One that has processes cannot be removed.
    fn exec_groups(&self) -> Vec<PathBuf> {
        let entries = self.job.cgroup_dirs().into_iter().flat_map(|dir| fs::read_dir(dir).unwrap());
        entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir()).collect()
    }
}

impl Command {
    fn wait(mut self) -> i32 {
        let mut status = None;
        eventually("the command exits", || {
            status = self.0.try_wait().ok();
            status.is_some()
        });
        self.0.close().unwrap();
        status.unwrap()
    }
}

/// The host pids in a cgroup, one per line, once the entering process has left it and `count` remain.
fn members(group: &Path, count: usize) -> String {
    let mut pids = String::new();
    eventually("the entering process exits", || {
        pids = fs::read_to_string(group.join("cgroup.procs")).unwrap();
        pids.lines().count() == count
    });
    pids.trim().to_owned()
}

fn as_user(spec: &mut JobSpec) {
    (spec.uid, spec.gid) = (1000, 1001);
}

#[test]
fn a_command_is_confined_like_the_jobs_program() {
    let variants: [fn(&mut JobSpec); 4] = [
        |_| {},
        as_user,
        |spec| spec.env.push(("FLYNN_PID1".to_owned(), "true".to_owned())),
        |spec| (spec.user_namespace, spec.capabilities) = (None, Vec::new()),
    ];
    for variant in variants {
        let running = Running::new(|spec| {
            spec.rlimits.max_fd = Some((500, 600));
            spec.working_dir = "/data".to_owned();
            variant(spec);
        });
        let procs = running.job.cgroup_dirs().pop().unwrap().join("cgroup.procs");
        let procs = fs::read_to_string(procs).unwrap();
        let is_program =
            |pid: &&str| fs::read(format!("/proc/{pid}/comm")).unwrap() == b"jobprobe\n";
        let program = procs.lines().find(is_program).unwrap();
        let command = running.start_waiting(&["jobprobe", "wait"]);
        let added = members(&running.exec_groups()[0], 1);
        let describe = |pid: &str| {
            let read = |name: &str| fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap();
            let wanted =
                ["Uid", "Gid", "Groups", "Umask", "Cap", "NoNewPrivs", "Seccomp", "SigBlk"];
            let mut lines: Vec<_> = read("status").lines().map(str::to_owned).collect();
            lines.retain(|line| wanted.iter().any(|name| line.starts_with(name)));
            lines.extend(["limits", "environ", "oom_score_adj", "mountinfo"].map(read));
            let groups = read("cgroup").replace("/exec-1", "");
            // A supervisor leaves the systemd unit of this test.
            lines.extend(
                groups.lines().filter(|it| !it.contains("name=systemd")).map(str::to_owned),
            );
            for name in ["user", "mnt", "pid", "net", "ipc", "uts", "cgroup"] {
                lines.push(format!(
                    "{:?}",
                    fs::read_link(format!("/proc/{pid}/ns/{name}")).unwrap()
                ));
            }
            lines
        };
        assert_eq!(describe(&added), describe(program));
        command.0.close().unwrap();
        assert_eq!(running.probe(&["pwd"]), "/data\n");
        // The fourth descriptor is the directory being listed.
        assert_eq!(running.probe(&["list", "/proc/self/fd"]), "0\n1\n2\n3\n");
    }
}

#[test]
fn a_command_gets_input_signals_a_terminal_and_the_images_user() {
    let running = Running::new(|spec| {
        let passwd = spec.layers[0].join("etc/passwd");
        fs::write(passwd, "web:x:33:34::/home/web:/bin/false\n").unwrap();
        spec.user = "web".to_owned();
    });
    assert_eq!(running.probe(&["id"]), "33 34\n");
    assert!(running.probe(&["env"]).contains("HOME=/home/web\n"));
    assert_eq!(running.run(&["jobprobe", "exit", "7"], b"").0, 7);
    let reopened = (0, b"to stdout\n3 bytes from stdin\n".to_vec(), "to stderr\n".to_owned());
    assert_eq!(running.run(&["jobprobe", "reopen"], b"abc"), reopened);
    let command = running.start_waiting(&["jobprobe", "wait"]);
    command.0.signal(libc::SIGTERM).unwrap();
    assert_eq!(command.wait(), 128 + libc::SIGTERM);

    let mut command = running.try_start(&["jobprobe", "terminal"], true).unwrap();
    command.1[0].write_all(b"hello\n").unwrap();
    let mut text = Vec::new();
    // The end of a terminal's output is an error.
    let _ = command.1[0].read_to_end(&mut text);
    let text = String::from_utf8(text).unwrap();
    assert!(text.contains("tty true true true") && text.contains("controlling true"), "{text}");
    assert_eq!(command.wait(), 0);
    for (args, error) in [(&["missing"][..], "not found in $PATH"), (&[], "has no shell")] {
        let refusal = running.try_start(args, false).err().unwrap().to_string();
        assert!(refusal.contains(error), "{refusal}");
    }
    assert_eq!(running.exec_groups(), [] as [PathBuf; 0]);
}

#[test]
fn a_command_reads_no_end_of_file_when_the_daemon_exits() {
    let running = Running::new(|_| {});
    let mut command = running.start_waiting(&["jobprobe", "wait"]);
    let writer = command.1.pop().unwrap();
    let mut reader = File::open(format!("/proc/self/fd/{}", writer.as_raw_fd())).unwrap();
    rustix::io::ioctl_fionbio(&reader, true).unwrap();
    // The monitor has handled the command's start once it forwards a signal.
    let status = format!("/proc/{}/status", members(&running.exec_groups()[0], 1));
    command.0.signal(libc::SIGSTOP).unwrap();
    eventually("the command stops", || fs::read_to_string(&status).unwrap().contains("(stopped)"));
    drop(writer);
    assert_eq!(reader.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    command.0.close().unwrap();
}

#[test]
fn a_command_ends_with_its_client_its_monitor_and_its_job() {
    let mut running = Running::new(|_| {});
    // Its children wait forever, and the first process exits.
    assert_eq!(running.run(&["jobprobe", "forks"], b"").0, 0);
    assert!(running.exec_groups().is_empty());

    let commands: Vec<_> =
        (0..MAX_EXECS).map(|_| running.start_waiting(&["jobprobe", "wait"])).collect();
    let refusal = running.try_start(&["jobprobe", "id"], false).err().unwrap().to_string();
    assert!(refusal.contains("already runs 16 commands"), "{refusal}");
    // As when the daemon is killed.
    drop(commands);
    eventually("the commands are gone", || running.exec_groups().is_empty());

    let command = running.start_waiting(&["jobprobe", "behind-a-shell", "wait"]);
    let members = members(&running.exec_groups()[0], 2);
    let parent = |pid: &str| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        status.lines().find_map(|line| line.strip_prefix("PPid:\t")).unwrap().to_owned()
    };
    let monitor = members.lines().map(parent).find(|it| members.lines().all(|pid| pid != it));
    let monitor = rustix::process::Pid::from_raw(monitor.unwrap().parse().unwrap()).unwrap();
    rustix::process::kill_process(monitor, rustix::process::Signal::KILL).unwrap();
    command.0.close().unwrap();
    assert!(running.exec_groups().is_empty());

    // The job does not wait for a command whose output nobody reads.
    let command = running.try_start(&["jobprobe", "pour", "100000000"], false).unwrap();
    running.client.call(Order::Signal { signal: libc::SIGTERM }, drop).unwrap().unwrap();
    assert_eq!(running.job.finish().exit.signal, Some(libc::SIGTERM));
    assert_eq!(command.wait(), 128 + libc::SIGKILL);
    assert!(running.job.cgroup_dirs().iter().all(|dir| !dir.exists()));
    // A pid that another process has by now is not entered.
    running.pid = std::process::id();
    let refusal = running.try_start(&["jobprobe", "id"], false).err().unwrap().to_string();
    assert_eq!(refusal, "entering the job: it is not running");
}

#[test]
fn a_job_cannot_reach_the_host_through_a_copy_that_runs_in_it() {
    let running = Running::new(|_| {});
    // It waits for its archive, and is still the host's program.
    let upload = running.try_start(&["flynn:upload", "/data"], false).unwrap();
    let pid = members(&running.exec_groups()[0], 1);
    let flags = rustix::fs::statvfs(format!("/proc/{pid}/exe")).unwrap().f_flag;
    let is_sealed = fs::read_link(format!("/proc/{pid}/exe"))
        .unwrap()
        .starts_with("/memfd:flynn-init (deleted)");
    assert!(is_sealed || flags.contains(rustix::fs::StatVfsMountFlags::RDONLY));
    let mut open = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
    let is_of_the_job = |target: PathBuf| {
        target.to_string_lossy().starts_with("pipe:") || target == Path::new("/data")
    };
    assert!(open.all(|fd| is_of_the_job(fs::read_link(fd.path()).unwrap())));
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let inner = status.lines().find(|line| line.starts_with("NSpid")).unwrap();
    let inner = inner.split('\t').next_back().unwrap();
    for name in ["exe", "mem", "root/data", "cwd/data", "fd/0"] {
        let seen = running.probe(&["cat", &format!("/proc/{inner}/{name}")]);
        assert!(seen.contains("Permission denied"), "{name}: {seen}");
    }
    upload.0.close().unwrap();
}

fn packed(path: &Path, name: &str) -> Vec<u8> {
    let mut archive = Vec::new();
    let root = kit_archive::open_source(path).unwrap();
    kit_archive::pack(root, OsStr::new(name), &mut archive, |_| {}).unwrap();
    archive
}

#[test]
fn copies_have_the_jobs_user_and_cannot_leave_its_root() {
    let running = Running::new(as_user);
    let (outside, local) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (secret, payload) = (outside.path().join("secret"), local.path().join("payload"));
    fs::write(&secret, "of the host").unwrap();
    fs::write(&payload, "uploaded").unwrap();
    // Permissions do not protect the host's files here.
    for path in [outside.path(), &secret] {
        fs::set_permissions(path, fs::Permissions::from_mode(0o777)).unwrap();
    }
    let climb = format!("{}{}", "../".repeat(20), outside.path().display());
    symlink(outside.path(), running.volume().join("absolute")).unwrap();
    symlink(&climb, running.volume().join("relative")).unwrap();
    let archive = packed(&payload, "secret");
    let through_proc = ["self/root", "self/cwd", "1/root"];
    let through_proc = through_proc.map(|link| format!("/proc/{link}{}", outside.path().display()));
    let others = ["/data/absolute", "/data/relative"].map(str::to_owned);
    for dir in [format!("/data/{climb}")].iter().chain(&others).chain(&through_proc) {
        let (status, stdout, stderr) =
            running.run(&["flynn:download", &format!("{dir}/secret")], b"");
        assert_eq!((status, stdout.len()), (1, 0), "{dir}: {stderr}");
        assert_eq!(running.run(&["flynn:upload", &format!("{dir}/")], &archive).0, 1, "{dir}");
    }
    for name in ["../secret", "absolute/secret", secret.to_str().unwrap()] {
        assert_eq!(running.run(&["flynn:upload", "/data"], &packed(&payload, name)).0, 1, "{name}");
    }
    // A directory's links are copied as links.
    let (status, stdout, _) = running.run(&["flynn:download", "/data"], b"");
    assert!(status == 0 && !String::from_utf8_lossy(&stdout).contains("of the host"));
    kit_archive::extract(&stdout[..], local.path(), None, |_| {}).unwrap();
    assert_eq!(fs::read_link(local.path().join("data/absolute")).unwrap(), outside.path());
    assert_eq!(fs::read_to_string(&secret).unwrap(), "of the host");
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 1);

    assert_eq!(running.run(&["flynn:upload", "/data/new"], &archive[..516]).0, 1);
    assert_eq!(fs::read_dir(running.volume()).unwrap().count(), 2);
    for path in ["/data/new", "/tmp/new"] {
        assert_eq!(running.run(&["flynn:upload", path], &archive).0, 0);
        assert_eq!(running.probe(&["cat", path]), "uploaded");
    }
    let new = fs::metadata(running.volume().join("new")).unwrap();
    assert_eq!((new.uid(), new.gid()), (1000, 1001));
    let (status, _, stderr) = running.run(&["flynn:upload", "/etc/new"], &archive);
    assert!(status == 1 && stderr.contains("Permission denied"), "{stderr}");
}

#[test]
fn a_copy_can_be_a_jobs_own_program() {
    let args = ["flynn:download", "/proc/self/fd/."].map(str::to_owned).into();
    let outcome = Job::new(&[]).with(|spec| spec.args = args).run();
    assert_eq!(outcome.exit.code, Some(0), "{outcome:?}");
    assert!(!outcome.text().contains("socket:"), "the channel to the supervisor is open");
}
