//! Tests of what the daemon uses besides jobs: networks, the probe, pinned namespaces and
//! partitions.

use std::fs::{self, File};
use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use host_container::protocol::{NetworkSpec, Order, RouterSpec};
use host_container::{CgroupMode, Cgroups, UsernsSupport, probe};
use rustix::thread::{UnshareFlags, unshare_unsafe};

use crate::support::{Job, example, timeout};

/// Creates an empty network namespace with a path that other processes can open.
pub(crate) fn new_network() -> (File, std::path::PathBuf) {
    let file = std::thread::spawn(|| {
        // SAFETY: only the network of this short thread changes.
        unsafe { unshare_unsafe(UnshareFlags::NEWNET) }.unwrap();
        File::open("/proc/thread-self/ns/net").unwrap()
    });
    let file = file.join().unwrap();
    let path = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
    (file, path.into())
}

#[test]
fn a_job_uses_its_network_namespace() {
    let (_network, path) = new_network();
    let inside = Job::new(&["list", "/sys/class/net"])
        .with(|spec| spec.network = NetworkSpec::Namespace(path));
    assert_eq!(inside.run().text(), "lo\n");
    let host = Job::new(&["list", "/sys/class/net"]).run().text();
    assert!(host.lines().count() > 1 || host == "lo\n", "{host}");
}

#[test]
fn jobs_run_on_machines_with_only_cgroup_v2() {
    let run = |args: &[&str]| {
        let mut job = Job::new(args);
        job.launch_by(&example("unified"));
        let outcome = job.finish();
        job.wait();
        assert!(job.cgroup_dirs().iter().all(|dir| !dir.exists()), "{}", outcome.init);
        outcome
    };
    let outcome = run(&["exit", "42"]);
    assert_eq!(outcome.exit.code, Some(42));
    // If the controllers are in v1, jobs have no limits without it, which is logged.
    let trees = Cgroups::detect().unwrap();
    let is_logged = outcome.init.contains("this machine cannot limit memory");
    assert_eq!(is_logged, trees.mode() != CgroupMode::V2, "{}", outcome.init);
    let own = run(&["cat", "/proc/self/cgroup"]).text();
    assert!(own.lines().any(|line| line == "0::/"), "{own}");
    // The processes are init and the program.
    assert_eq!(run(&["cat", "/sys/fs/cgroup/cgroup.procs"]).text(), "1\n2\n");
    assert_eq!(run(&["write", "/dev/null", "x"]).exit.code, Some(0));

    let mut job = Job::new(&["wait"]).with(|spec| spec.host_pid_namespace = true);
    job.spec.user_namespace = None;
    job.launch_by(&example("unified"));
    let mut client = job.connect();
    crate::lifecycle::until_running(&mut client);
    client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
    assert_eq!(job.follow(client).exit.signal, Some(9));
}

#[test]
fn a_missing_network_fails_the_job_with_its_path() {
    let missing = NetworkSpec::Namespace("/run/netns/flynn-t-none".into());
    let error =
        Job::new(&["exit", "0"]).with(|spec| spec.network = missing).run().exit.error.unwrap();
    assert!(error.contains("/run/netns/flynn-t-none"), "{error}");
}

#[test]
fn the_probe_detects_user_namespaces_and_cleans_up() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["layers", "volumes", "scratch"] {
        fs::create_dir(dir.path().join(name)).unwrap();
    }
    let place = |name| dir.path().join(name);
    let found = probe(&place("layers"), &place("volumes"), &place("scratch"));
    assert_eq!((found.userns, found.reason.as_deref()), (UsernsSupport::Full, None));
    assert!(found.cgroups.is_some());
    assert!(found.missing_limits.is_empty(), "{:?}", found.missing_limits);
    assert_eq!(fs::read_dir(place("scratch")).unwrap().count(), 0);
    let proc = probe(Path::new("/proc"), &place("volumes"), &place("scratch"));
    assert_eq!(proc.userns, UsernsSupport::DirsOnly);
    assert!(proc.reason.unwrap().contains("/proc"));
}

#[test]
fn a_pinned_mount_namespace_survives_a_killed_daemon() {
    let dir = tempfile::tempdir().unwrap();
    let pin = dir.path().join("ns/mnt");
    let target = dir.path().join("layer");
    fs::create_dir(&target).unwrap();
    let run = |verb: &str| {
        let output =
            Command::new(example("pinprobe")).arg(&pin).arg(&target).arg(verb).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(run("mount"), "Created false\n");
    // No process is in the namespace now.
    assert_eq!(run("look"), "Reentered true\n");
    assert_eq!(run("again"), "Reentered true\nAlreadyInside\n");
    assert!(!target.join("here").exists());
    host_container::remove_pinned_mount_namespace(&pin).unwrap();
    assert_eq!(run("look"), "Created false\n");
    host_container::remove_pinned_mount_namespace(&pin).unwrap();
    host_container::remove_pinned_mount_namespace(&pin).unwrap();
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    assert!(!mounts.contains(dir.path().to_str().unwrap()), "{mounts}");
}

#[test]
fn partitions_have_shares_and_cleaning_up_kills_remaining_processes() {
    let trees = Cgroups::detect().unwrap();
    let prefix = format!("flynn-t-container-sweep-{}", std::process::id());
    trees.ensure_partition(&prefix, "system", 4096, 100).unwrap();
    trees.ensure_partition(&prefix, "system", 8192, 400).unwrap();
    let mut sleeper = Command::new("sleep").arg("1000").spawn().unwrap();
    let job = trees.job(&prefix, "system", "left").unwrap();
    for dir in job.dirs() {
        fs::create_dir(&dir).unwrap();
        for file in ["cpuset.cpus", "cpuset.mems"] {
            if let Ok(text) = fs::read_to_string(dir.join("..").join(file)) {
                fs::write(dir.join(file), text.trim()).unwrap();
            }
        }
    }
    job.attach(sleeper.id()).unwrap();
    assert!(!job.is_empty());
    let reaper = std::thread::spawn(move || sleeper.wait().unwrap());
    trees.sweep(&prefix, timeout()).unwrap();
    assert!(!reaper.join().unwrap().success());
    assert!(job.dirs().iter().all(|dir| !dir.exists()));
    job.remove(Duration::ZERO).unwrap();
}

/// Starts a server that answers every connection with `name`.
fn serve(addr: (Ipv4Addr, u16), name: &'static str) {
    let listener = TcpListener::bind(addr).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.write_all(name.as_bytes());
        }
    });
}

#[test]
fn connections_to_loopback_reach_the_router_unless_the_job_listens() {
    let other = Ipv4Addr::new(127, 9, 0, 1);
    // The port must also be free on 127.0.0.1, where the mocks of other tests get ephemeral ports.
    let port = 17_443;
    serve((other, port), "the router");
    let fetch = |ports: Vec<u16>| {
        let job = Job::new(&["fetch", &format!("127.0.0.1:{port}")]);
        job.with(|spec| spec.router = Some(RouterSpec { ip: other, ports })).run()
    };
    let outcome = fetch(vec![1, port]);
    assert_eq!(outcome.text(), "the router\n", "{}", outcome.init);
    assert!(fetch(vec![1]).text().contains("refused"), "other ports are not redirected");
    serve((Ipv4Addr::LOCALHOST, port), "the job");
    assert_eq!(fetch(vec![port]).text(), "the job\n");
}
