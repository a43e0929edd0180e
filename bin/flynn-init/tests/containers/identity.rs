//! The ids, capabilities and restrictions of jobs.

use std::fs;
use std::io::Write as _;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::process::Command;

use host_container::probe;
use host_container::protocol::{
    BindMount, ConfigMount, LayerMethod, Notice, Order, State, SupervisorFrame, UserNamespace,
};

use crate::support::{Job, example};

#[test]
fn root_in_a_job_is_unprivileged_on_the_host() {
    let job = Job::new(&["cat", "/proc/self/uid_map"]);
    let base = job.spec.user_namespace.unwrap().base.to_string();
    let map: Vec<_> = job.run().text().split_whitespace().map(str::to_owned).collect();
    assert_eq!(map, ["0", base.as_str(), "65536"]);
}

#[test]
fn capabilities_privileges_and_filters_are_as_configured() {
    let outcome = Job::new(&["cat", "/proc/self/status"]).run();
    assert_eq!(outcome.value("CapBnd"), "00000000800405fb");
    assert_eq!(outcome.value("CapPrm"), "00000000800405fb");
    assert_eq!(outcome.value("CapInh"), "0000000000000000");
    assert_eq!(outcome.value("CapAmb"), "0000000000000000");
    assert_eq!(outcome.value("NoNewPrivs"), "1");
    assert_eq!(outcome.value("Seccomp"), "2");
    assert_eq!(outcome.value("Seccomp_filters"), "3");
    assert_eq!(outcome.value("Groups"), "");
}

#[test]
fn another_user_has_no_capabilities_at_all() {
    let job =
        Job::new(&["cat", "/proc/self/status"]).with(|spec| (spec.uid, spec.gid) = (5000, 5001));
    let outcome = job.run();
    assert_eq!(outcome.value("CapPrm"), "0000000000000000");
    assert_eq!(outcome.value("CapBnd"), "00000000800405fb");
    assert_eq!(outcome.value("Uid"), "5000\t5000\t5000\t5000");
    assert_eq!(outcome.value("Gid"), "5001\t5001\t5001\t5001");
}

#[test]
fn dangerous_calls_are_refused() {
    check_refusals(&Job::new(&["refusals"]).run());
}

#[test]
fn dangerous_calls_are_refused_without_a_user_namespace_too() {
    let outcome = Job::new(&["refusals"]).with(|spec| spec.user_namespace = None).run();
    check_refusals(&outcome);
    let outcome =
        Job::new(&["cat", "/proc/self/status"]).with(|spec| spec.user_namespace = None).run();
    assert_eq!(outcome.value("CapPrm"), "00000000800405fb");
}

fn check_refusals(outcome: &crate::support::Outcome) {
    for name in [
        "mount",
        "unshare",
        "setns",
        "mknod",
        "keyctl",
        "ptrace",
        "raw",
        "packet",
        "alg",
        "bpf",
        "clone-newuser",
        "personality",
    ] {
        assert_eq!(outcome.value(name), libc::EPERM.to_string(), "{name}");
    }
    assert_eq!(outcome.value("clone3"), libc::ENOSYS.to_string());
    assert_eq!(outcome.value("x32"), libc::ENOSYS.to_string());
    assert_eq!(outcome.value("chroot"), "0");
    for path in [
        "/proc/sys/kernel/hostname",
        "/proc/sysrq-trigger",
        "/sys/kernel/mm/ksm/run",
        "/sys/fs/cgroup/x",
    ] {
        // Some kernels have no sysrq trigger.
        let refused = [libc::EROFS, libc::EACCES, libc::ENOENT].map(|error| error.to_string());
        assert!(refused.contains(&outcome.value(path)), "{path}: {}", outcome.value(path));
    }
    let hidden = [libc::EROFS, libc::EACCES, libc::ETXTBSY].map(|error| error.to_string());
    assert!(hidden.contains(&outcome.value("init-exe")), "init-exe {}", outcome.value("init-exe"));
    assert_eq!(outcome.value("init-mem"), libc::EACCES.to_string());
}

#[test]
fn layers_and_volumes_keep_their_ids_with_every_layer_method() {
    let methods = [LayerMethod::Descriptors, LayerMethod::Paths, LayerMethod::Classic];
    let trial = tempfile::tempdir().unwrap();
    let fastest = probe(trial.path(), trial.path(), trial.path()).layer_method;
    for method in methods.into_iter().skip_while(|method| *method != fastest) {
        let job = Job::new(&[
            "owner",
            "/data/zero",
            "/data/daemon",
            "/volume/kept",
            "/bin/jobprobe",
            "/etc/hosts",
        ]);
        let root = job.dir.path().to_owned();
        let volume = root.join("volume");
        fs::create_dir(&volume).unwrap();
        for (path, id) in [
            (root.join("lower/data/zero"), 0),
            (root.join("lower/data/daemon"), 33),
            (volume.join("kept"), 101),
        ] {
            fs::write(&path, "x").unwrap();
            chown(&path, Some(id), Some(id)).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        }
        let hosts = root.join("hosts");
        fs::write(&hosts, "127.0.0.1 localhost\n").unwrap();
        let job = job.with(|spec| {
            spec.layer_method = method;
            spec.volumes =
                vec![BindMount { source: volume, target: "/volume".to_owned(), writeable: true }];
            spec.bind_files = vec![BindMount {
                source: hosts,
                target: "/etc/hosts".to_owned(),
                writeable: false,
            }];
        });
        let outcome = job.run();
        let want = "0 0 600 /data/zero\n33 33 600 /data/daemon\n101 101 600 /volume/kept\n";
        assert!(
            outcome.text().starts_with(want),
            "{method:?}: {}\n{}",
            outcome.text(),
            outcome.init
        );
        assert!(outcome.text().contains("0 0 644 /etc/hosts"), "{}", outcome.text());
    }
}

#[test]
fn the_largest_image_is_mounted_with_every_layer_method() {
    for method in [LayerMethod::Auto, LayerMethod::Classic] {
        let mut job = Job::new(&["owner", "/2", "/top"]);
        for at in job.spec.layers.len()..127 {
            let layer = job.dir.path().join(format!("layer-{at}"));
            fs::create_dir(&layer).unwrap();
            for name in [at.to_string(), "top".to_owned()] {
                fs::write(layer.join(&name), "x").unwrap();
                chown(layer.join(&name), Some(u32::try_from(at).unwrap()), Some(0)).unwrap();
                fs::set_permissions(layer.join(&name), fs::Permissions::from_mode(0o600)).unwrap();
            }
            job.spec.layers.push(layer);
        }
        let outcome = job.with(|spec| spec.layer_method = method).run();
        assert_eq!(outcome.text(), "2 0 600 /2\n126 0 600 /top\n", "{method:?}: {}", outcome.init);
    }
}

#[test]
fn a_user_above_the_range_is_mapped() {
    let job = Job::new(&["id"]);
    let outcome = job.with(|spec| spec.user = "1000650000:0".to_owned()).run();
    assert_eq!(outcome.text(), "65207 0\n", "{}", outcome.init);
}

/// The major and minor version of the kernel.
fn kernel() -> (u32, u32) {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let mut numbers = release.split('.').map(|word| word.parse().unwrap_or_default());
    (numbers.next().unwrap(), numbers.next().unwrap())
}

#[test]
fn mounted_layers_keep_their_ids_and_are_writable() {
    let tools: [(&str, &[&str], &str); 2] =
        [("mksquashfs", &["-quiet", "-no-progress"], "squashfs"), ("mkfs.erofs", &[], "erofs")];
    for (tool, options, kind) in tools {
        let mut job = Job::new(&["chown", "/data/daemon", "7"]);
        let layer = job.dir.path().join("lower");
        fs::write(layer.join("data/daemon"), "x").unwrap();
        chown(layer.join("data/daemon"), Some(33), Some(33)).unwrap();
        let image = job.dir.path().join(format!("lower.{kind}"));
        let (first, second) = if kind == "erofs" { (&image, &layer) } else { (&layer, &image) };
        let made = Command::new(tool).arg(first).arg(second).args(options).output().unwrap();
        assert!(made.status.success(), "{tool}: {made:?}");
        fs::remove_dir_all(&layer).unwrap();
        fs::create_dir(&layer).unwrap();
        job.launch_by(&example("mounted"));
        let outcome = job.finish();
        if kind == "squashfs" && outcome.init.contains("operation not supported") {
            // Older kernels cannot map ids of squashfs. The image store unpacks the layers there.
            assert!(kernel() < (6, 2), "this kernel should map ids of squashfs: {}", outcome.init);
            let line = b"unsupported: mounted_layers_keep_their_ids_and_are_writable: \
                idmapped squashfs needs Linux 6.2\n";
            std::io::stdout().write_all(line).unwrap();
            continue;
        }
        assert_eq!(outcome.exit.code, Some(0), "{kind}: {} {}", outcome.text(), outcome.init);
        let changed = fs::metadata(job.dir.path().join("scratch/upper/data/daemon")).unwrap();
        assert_eq!(changed.uid(), job.spec.user_namespace.unwrap().base + 7, "{kind}");
    }
}

#[test]
fn files_in_volumes_have_ids_independent_of_the_jobs_range() {
    let mut job = Job::new(&["write", "/volume/new", "hello"]);
    let volume = job.dir.path().join("volume");
    fs::create_dir(&volume).unwrap();
    chown(&volume, Some(5000), Some(5000)).unwrap();
    let bind = BindMount { source: volume.clone(), target: "/volume".to_owned(), writeable: true };
    job = job.with(|spec| {
        (spec.uid, spec.gid) = (5000, 5000);
        spec.volumes = vec![bind];
    });
    job.launch();
    assert_eq!(job.finish().exit.code, Some(0));
    assert_eq!(fs::read_to_string(volume.join("new")).unwrap(), "hello");
    assert_eq!(fs::metadata(volume.join("new")).unwrap().uid(), 5000);
}

#[test]
fn a_volume_without_write_permission_is_read_only() {
    let job = Job::new(&["write", "/volume/new", "hello"]);
    let volume = job.dir.path().join("volume");
    fs::create_dir(&volume).unwrap();
    let bind = BindMount { source: volume, target: "/volume".to_owned(), writeable: false };
    let outcome = job.with(|spec| spec.volumes = vec![bind]).run();
    assert!(outcome.text().contains("Read-only file system"), "{}", outcome.text());
}

#[test]
fn jobs_with_different_id_ranges_cannot_read_each_others_files() {
    // The first job writes a private file to its scratch space, which is then mounted into the
    // second job.
    let mut first = Job::new(&["write", "/data/secret", "mine"]);
    first.launch();
    first.finish();
    let secret = first.dir.path().join("scratch/upper/data/secret");
    fs::set_permissions(&secret, fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(fs::metadata(&secret).unwrap().uid(), first.spec.user_namespace.unwrap().base);
    let second = Job::new(&["cat", "/other/secret"]);
    let mine = second.spec.user_namespace.unwrap();
    // This mount has no id mapping, unlike volumes.
    let lower = second.dir.path().join("lower/other");
    fs::create_dir(&lower).unwrap();
    let copy = lower.join("secret");
    fs::write(&copy, "theirs").unwrap();
    chown(&copy, Some(mine.base + 1_000_000), Some(mine.base)).unwrap();
    fs::set_permissions(&copy, fs::Permissions::from_mode(0o600)).unwrap();
    let outcome = second.run();
    assert!(outcome.text().contains("Permission denied"), "{}", outcome.text());
}

#[test]
fn the_jobs_id_range_owns_its_user_namespace() {
    const NS_GET_OWNER_UID: libc::Ioctl = 0xb704;
    let mut job = Job::new(&["wait"]);
    let mut client = job.launch_and_connect();
    let frame = crate::support::until(
        &mut client,
        |frame| matches!(frame, SupervisorFrame::Notice(Notice::State(report)) if report.state == State::Running),
    );
    let SupervisorFrame::Notice(Notice::State(report)) = frame else { unreachable!() };
    let namespace = fs::File::open(format!("/proc/{}/ns/user", report.pid.unwrap())).unwrap();
    let mut owner: u32 = 0;
    // SAFETY: the request writes one uid.
    let done = unsafe { libc::ioctl(namespace.as_raw_fd(), NS_GET_OWNER_UID, &raw mut owner) };
    assert_eq!((done, owner), (0, job.spec.user_namespace.unwrap().base));
    client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
}

#[test]
fn files_cannot_get_ids_outside_of_the_range() {
    let outcome = Job::new(&["chown", "/data", "65536"]).run();
    assert!(outcome.text().contains("Invalid argument"), "{}", outcome.text());
}

#[test]
fn links_in_an_image_cannot_lead_outside_of_it() {
    let outside = tempfile::tempdir().unwrap();
    let job = Job::new(&["cat", "/etc/resolv.conf"]);
    let lower = job.dir.path().join("lower");
    std::os::unix::fs::symlink(outside.path().join("resolv.conf"), lower.join("etc/resolv.conf"))
        .unwrap();
    std::os::unix::fs::symlink(outside.path(), lower.join("elsewhere")).unwrap();
    let source = job.dir.path().join("resolv.conf");
    fs::write(&source, "nameserver 192.0.2.1\n").unwrap();
    let job = job.with(|spec| {
        spec.bind_files =
            vec![BindMount { source, target: "/etc/resolv.conf".to_owned(), writeable: false }];
        spec.mounts = vec![ConfigMount {
            location: "/elsewhere/deep".to_owned(),
            target: "tmpfs".to_owned(),
            writeable: true,
            device: "tmpfs".to_owned(),
            data: "size=1m".to_owned(),
            flags: 0,
        }];
    });
    assert_eq!(job.run().text(), "nameserver 192.0.2.1\n");
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
}

#[test]
fn an_image_with_a_link_as_proc_is_refused() {
    let job = Job::new(&["exit", "0"]);
    std::os::unix::fs::symlink("/etc", job.dir.path().join("lower/proc")).unwrap();
    let error = job.run().exit.error.unwrap();
    assert!(
        error.contains("/proc of the image") && error.contains("must be a directory"),
        "{error}"
    );
}

#[test]
fn a_file_system_of_a_device_is_not_mounted_for_a_mapped_job() {
    let mount = ConfigMount {
        location: "/disk".to_owned(),
        target: "/dev/vda".to_owned(),
        writeable: false,
        device: "ext4".to_owned(),
        data: String::new(),
        flags: 0,
    };
    let error =
        Job::new(&["exit", "0"]).with(|spec| spec.mounts = vec![mount]).run().exit.error.unwrap();
    assert!(error.contains("only tmpfs"), "{error}");
}

#[test]
fn an_unknown_capability_fails_the_job_with_its_name() {
    let job =
        Job::new(&["exit", "0"]).with(|spec| spec.capabilities = vec!["CAP_NONSENSE".to_owned()]);
    let error = job.run().exit.error.unwrap();
    assert!(error.contains("CAP_NONSENSE"), "{error}");
}

#[test]
fn the_id_range_comes_from_the_job_description() {
    let range = UserNamespace { base: 3_000_000, size: 65_536 };
    let mut job =
        Job::new(&["write", "/data/new", "x"]).with(|spec| spec.user_namespace = Some(range));
    job.launch();
    job.finish();
    let made = fs::metadata(job.dir.path().join("scratch/upper/data/new")).unwrap();
    assert_eq!((made.uid(), made.gid()), (3_000_000, 3_000_000));
}
