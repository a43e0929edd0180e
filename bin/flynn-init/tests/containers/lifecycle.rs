//! The start, the control and the end of jobs.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use host_container::client::read_exit;
use host_container::protocol::{ClientFrame, KillCause, Order, State, Stream};

use crate::support::{Job, eventually, timeout, until_output, until_state};

#[test]
fn the_exit_code_is_reported() {
    for code in [0, 1, 42, 255] {
        let outcome = Job::new(&["exit", &code.to_string()]).run();
        assert_eq!(
            (outcome.exit.state, outcome.exit.code),
            (State::Exited, Some(code)),
            "{}",
            outcome.init
        );
        assert!(outcome.init.contains("starting the job"), "{}", outcome.init);
        assert!(outcome.init.contains(&format!("job exited status={code}")), "{}", outcome.init);
    }
}

#[test]
fn the_exit_status_is_on_disk_without_a_client() {
    let mut job = Job::new(&["cat", "/proc/sys/kernel/hostname"]);
    job.launch();
    job.wait();
    let outcome = job.on_disk();
    assert_eq!(outcome.exit.code, Some(0));
    assert_eq!(outcome.text(), "job-host\n");
    assert!(outcome.exit.ended_at_unix_ns > outcome.exit.started_at_unix_ns.unwrap());
    assert!(!job.spec.job_dir.join("sock").exists());
}

#[test]
fn a_job_waits_until_it_is_resumed() {
    let mut job = Job::new(&["env"]).with(|spec| {
        spec.resume_at_once = false;
        spec.env = vec![("A".to_owned(), "1".to_owned()), ("PATH".to_owned(), "/bin".to_owned())];
    });
    let mut client = job.launch_and_connect();
    until_state(&mut client, State::Ready);
    client.call(Order::Signal { signal: 15 }, drop).unwrap().unwrap_err();
    client.call(Order::Resume, drop).unwrap().unwrap();
    assert_eq!(job.follow(client).text(), "A=1\nPATH=/bin\n");
}

#[test]
fn a_job_can_be_killed_before_it_is_resumed() {
    let mut job = Job::new(&["env"]).with(|spec| spec.resume_at_once = false);
    let mut client = job.launch_and_connect();
    until_state(&mut client, State::Ready);
    client.call(Order::Signal { signal: libc::SIGKILL }, drop).unwrap().unwrap();
    let exit = job.finish().exit;
    assert_eq!((exit.started_at_unix_ns, exit.code), (None, None), "{exit:?}");
}

/// Repeated, because it is a race between the program's start and the supervisor's next step.
#[test]
fn a_job_that_is_killed_while_it_starts_reads_no_end_of_file() {
    for round in 0..30 {
        let mut job =
            Job::new(&["copy"]).with(|spec| (spec.open_stdin, spec.resume_at_once) = (true, false));
        let mut client = job.launch_and_connect();
        until_state(&mut client, State::Ready);
        client.send(Order::Resume).unwrap();
        client.send(Order::Signal { signal: libc::SIGKILL }).unwrap();
        // The supervisor may have exited.
        drop(client.write(&ClientFrame::StdinEnd));
        let exit = job.finish().exit;
        assert_eq!(exit.code, None, "round {round}: {exit:?}");
    }
}

/// Repeated for the same race.
#[test]
fn a_later_signal_does_not_replace_the_kill_of_a_starting_job() {
    for round in 0..10 {
        let mut job = Job::new(&["wait"]).with(|spec| spec.resume_at_once = false);
        let mut client = job.launch_and_connect();
        until_state(&mut client, State::Ready);
        client.send(Order::Resume).unwrap();
        client.send(Order::Signal { signal: libc::SIGKILL }).unwrap();
        // The supervisor may have exited. By default, a process ignores this signal.
        drop(client.send(Order::Signal { signal: libc::SIGWINCH }));
        let exit = job.finish().exit;
        assert_eq!(exit.killed, Some(KillCause::Ordered), "round {round}: {exit:?}");
    }
}

#[test]
fn a_missing_program_has_the_usual_error_message() {
    let job = Job::new(&[]).with(|spec| spec.args = vec!["nothere".to_owned()]);
    let outcome = job.run();
    assert_eq!(outcome.exit.state, State::Failed);
    let want = r#"exec: "nothere": executable file not found in $PATH"#;
    assert_eq!(outcome.exit.error.as_deref(), Some(want));
}

#[test]
fn programs_start_in_the_working_directory() {
    let job = Job::new(&["pwd"]).with(|spec| {
        spec.working_dir = "/bin".to_owned();
        spec.env = Vec::new();
    });
    assert_eq!(job.run().text(), "/bin\n");
    // One that is missing is created, as with Docker; a file is in the way.
    let job = Job::new(&["pwd"]).with(|spec| spec.working_dir = "/srv/new".to_owned());
    assert_eq!(job.run().text(), "/srv/new\n");
    let job = Job::new(&["pwd"]).with(|spec| spec.working_dir = "/bin/jobprobe".to_owned());
    let error = job.run().exit.error.unwrap();
    assert!(error.contains("/bin/jobprobe") && error.contains("directory"), "{error}");
}

#[test]
fn signals_reach_the_program() {
    let mut job = Job::new(&["trap"]);
    let mut client = job.launch_and_connect();
    client.send(Order::OpenOutput { stdout: Some(0), stderr: None, init: None }).unwrap();
    until_output(&mut client, "waiting");
    client.call(Order::Signal { signal: libc::SIGTERM }, drop).unwrap().unwrap();
    let outcome = job.follow(client);
    assert_eq!(outcome.exit.code, Some(7));
    assert_eq!(outcome.text(), "waiting\ngot signal: terminated\n");
}

#[test]
fn signals_reach_the_program_of_a_shell() {
    let mut job = Job::new(&["behind-a-shell", "trap"]);
    // The kernel's name of a program is that of its file.
    let folder = job.spec.layers[1].join("bin");
    fs::copy(folder.join("jobprobe"), folder.join("sh")).unwrap();
    job.spec.args[0] = "sh".to_owned();
    job.spec.env = vec![("PATH".to_owned(), "/bin".to_owned())];
    let mut client = job.launch_and_connect();
    client.send(Order::OpenOutput { stdout: Some(0), stderr: None, init: None }).unwrap();
    until_output(&mut client, "waiting");
    client.call(Order::Signal { signal: libc::SIGTERM }, drop).unwrap().unwrap();
    let outcome = job.follow(client);
    assert_eq!(
        outcome.text(),
        "waiting\ngot signal: terminated\nthe shell goes on after status 7\n"
    );
    assert_eq!(outcome.exit.code, Some(0), "{}", outcome.init);
}

#[test]
fn a_program_of_another_user_is_signalled_too() {
    let mut job = Job::new(&["wait"]).with(|spec| (spec.uid, spec.gid) = (5000, 5000));
    let mut client = job.launch_and_connect();
    until_running(&mut client);
    client.call(Order::Signal { signal: libc::SIGKILL }, drop).unwrap().unwrap();
    let outcome = job.follow(client);
    assert_eq!((outcome.exit.code, outcome.exit.signal), (None, Some(libc::SIGKILL)));
    assert_eq!(outcome.exit.exit_status(), 137);
}

#[test]
fn terminating_the_supervisor_terminates_the_program() {
    let mut job = Job::new(&["trap"]);
    let mut client = job.launch_and_connect();
    client.send(Order::OpenOutput { stdout: Some(0), stderr: None, init: None }).unwrap();
    until_output(&mut client, "waiting");
    kill(job.supervisor());
    assert_eq!(job.follow(client).exit.code, Some(7));

    fn kill(pid: u32) {
        let pid = rustix::process::Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    }
}

#[test]
fn orphans_are_reaped() {
    assert_eq!(Job::new(&["orphans", "50"]).run().text(), "all reaped\n");
}

#[test]
fn killing_the_supervisor_kills_all_processes() {
    let mut job = Job::new(&["forks"]).with(|spec| spec.cgroup.pids = 20);
    job.spec.args = ["jobprobe", "wait"].map(str::to_owned).into();
    let mut client = job.launch_and_connect();
    until_running(&mut client);
    let procs = job.cgroup_dirs().iter().map(|dir| dir.join("cgroup.procs")).collect::<Vec<_>>();
    assert_eq!(lines(&procs[0]), 2);
    let supervisor =
        rustix::process::Pid::from_raw(i32::try_from(job.supervisor()).unwrap()).unwrap();
    rustix::process::kill_process(supervisor, rustix::process::Signal::KILL).unwrap();
    eventually("no process is left", || procs.iter().all(|file| lines(file) == 0));
    assert_eq!(read_exit(&job.spec.job_dir).unwrap(), None);
    assert!(host_container::client::connect(&job.spec.job_dir).is_err());
}

fn lines(file: &Path) -> usize {
    fs::read_to_string(file).map_or(0, |text| text.lines().count())
}

#[test]
fn a_supervisor_does_not_keep_mounts_of_the_host_busy() {
    let mut job = Job::new(&["wait"]);
    let mut client = job.launch_and_connect();
    until_running(&mut client);
    let kept = |point: &str| {
        job.spec.job_dir.starts_with(point)
            || ["/proc", "/sys", "/dev"].iter().any(|kept| point.starts_with(kept))
    };
    let file = format!("/proc/{}/mountinfo", job.supervisor());
    eventually("only needed mounts are left", || {
        let mounts = fs::read_to_string(&file).unwrap();
        mounts.lines().filter_map(|line| line.split(' ').nth(4)).all(kept)
    });
    client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
}

#[test]
fn a_job_in_the_hosts_pid_namespace_ends_with_all_its_processes() {
    let mut job = Job::new(&["forks"]).with(|spec| {
        (spec.user_namespace, spec.host_pid_namespace) = (None, true);
        spec.cgroup.pids = 30;
    });
    job.launch();
    let outcome = job.finish();
    assert_eq!(outcome.text(), "28 then WouldBlock\n");
    assert_eq!(outcome.exit.code, Some(0));
    job.wait();
    assert!(job.cgroup_dirs().iter().all(|dir| !dir.exists()));
}

#[test]
fn a_second_client_can_connect_to_a_job() {
    let mut job = Job::new(&["wait"]);
    let mut first = job.launch_and_connect();
    until_running(&mut first);
    drop(first);
    let mut second = job.connect();
    until_running(&mut second);
    second.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
    assert_eq!(job.follow(second).exit.signal, Some(9));
}

pub(crate) fn until_running(client: &mut host_container::client::Client) {
    client.send(Order::GetState).unwrap();
    until_state(client, State::Running);
}

#[test]
fn two_hundred_jobs_leave_nothing_behind() {
    let before = Census::take();
    for round in 0..200 {
        let mut job = Job::new(&["exit", "3"]).with(|spec| spec.tty = round % 4 == 3);
        job.launch();
        let outcome = job.finish();
        assert_eq!(outcome.exit.code, Some(3), "round {round}: {}", outcome.init);
        job.wait();
        for dir in job.cgroup_dirs() {
            assert!(!dir.exists(), "{}", dir.display());
        }
    }
    let deadline = std::time::Instant::now() + timeout();
    while Census::take() != before {
        assert!(std::time::Instant::now() < deadline, "{before:?} became {:?}", Census::take());
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
}

/// Resources of jobs on this machine. Only those of this test are counted, because other tests run
/// at the same time.
#[derive(Debug, PartialEq, Eq)]
struct Census {
    mounts: usize,
    zombies: usize,
}

impl Census {
    fn take() -> Self {
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        // The main thread inherits the children that other tests have not reaped.
        let children: BTreeSet<String> = fs::read_to_string("/proc/thread-self/children")
            .unwrap_or_default()
            .split_whitespace()
            .map(str::to_owned)
            .collect();
        let zombie = |pid: &&String| {
            fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| stat.contains(") Z "))
        };
        Self {
            mounts: mounts.lines().filter(|line| line.contains("flynn-t-container")).count(),
            zombies: children.iter().filter(zombie).count(),
        }
    }
}

#[test]
fn all_streams_have_a_spool_file_even_without_output() {
    let mut job = Job::new(&["exit", "0"]);
    job.launch();
    let outcome = job.finish();
    assert!(outcome.stdout.is_empty() && outcome.stderr.is_empty());
    job.wait();
    for stream in Stream::ALL {
        host_container::Spool::open(&job.spec.job_dir, stream).unwrap();
    }
}
