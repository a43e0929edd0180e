//! A virtual machine with Debian 12 (kernel 6.1, systemd, cgroup v2 only) in qemu, for tests on a kernel other than
//! the development machine's.
//!
//! The machine's disk is made once and cached. Each run starts it from a temporary overlay, with a second disk that
//! contains the programs to run. A systemd unit runs one after the other, their output goes to the serial console,
//! and the machine powers off. It is emulated (TCG) and takes about 6 s to boot.

mod arm64;

use std::fmt::Write as _;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use kit_artifact::Architecture;
use sha2::{Digest as _, Sha256};

use crate::command;

const PACKAGES: &str = "linux-image-cloud-amd64,systemd-sysv,udev,e2fsprogs,squashfs-tools,\
                        erofs-utils,iproute2,nftables,procps,kmod,util-linux,mount,wireguard-tools";
/// Increased when the guest is made in another way.
const RECIPE: u32 = 2;
const BEGIN: &str = "flynn-guest: begin ";
const END: &str = "flynn-guest: end ";

/// What a guest runs.
#[derive(Debug)]
pub struct Load {
    pub architecture: Architecture,
    /// The guest is killed after this time.
    pub timeout: Duration,
    /// Directory of built programs.
    pub bin: PathBuf,
    /// Files of that directory that the programs expect beside them.
    pub beside: Vec<PathBuf>,
    /// Static programs, run in this order.
    pub programs: Vec<PathBuf>,
    /// Only tests with this text in their names run.
    pub filter: String,
}

/// Starts the guest and runs the programs in it; fails when one of them does.
pub fn run(cache: &Path, load: &Load) -> anyhow::Result<ExitCode> {
    let disk = disk(cache, load.architecture)?;
    let scratch = cache.join(format!("guest-run-{}", std::process::id()));
    std::fs::create_dir_all(&scratch)?;
    let result = payload(&scratch, load).and_then(|payload| boot(&disk, &payload, load));
    drop(std::fs::remove_dir_all(&scratch));
    result
}

/// Makes the guest's disk unless it is cached.
pub fn disk(cache: &Path, architecture: Architecture) -> anyhow::Result<PathBuf> {
    let recipe = match architecture {
        Architecture::Amd64 => format!("{RECIPE} {PACKAGES} {UNIT}"),
        Architecture::Arm64 => format!("{RECIPE} {} {}", arm64::PACKAGES, arm64::INIT),
    };
    let key = hex::encode(Sha256::digest(recipe.as_bytes()));
    let dir = cache.join("guest").join(&key[..16]);
    if dir.join("complete").exists() {
        return Ok(dir);
    }
    let staged = cache.join("guest").join(format!("part-{}", std::process::id()));
    drop(std::fs::remove_dir_all(&staged));
    std::fs::create_dir_all(&staged)?;
    make_disk(&staged, architecture)?;
    std::fs::write(staged.join("complete"), "")?;
    drop(std::fs::remove_dir_all(&dir));
    std::fs::rename(&staged, &dir)?;
    Ok(dir)
}

/// Runs the programs of the second disk one after the other, then powers off.
const UNIT: &str = "[Unit]\nDescription=Runs the programs of the second disk\nAfter=multi-user.target\n\
[Service]\nType=oneshot\nStandardOutput=journal+console\nStandardError=journal+console\n\
Environment=TMPDIR=/var/tmp FLYNN_GUEST=1 RUST_BACKTRACE=0\nExecStart=/bin/sh /payload/run\n\
ExecStopPost=/bin/systemctl poweroff --force\nDelegate=yes\n\
[Install]\nWantedBy=multi-user.target\n";

fn make_amd64_root(root: &Path) -> anyhow::Result<()> {
    command::run(&[
        "mmdebstrap",
        "--variant=minbase",
        "--mode=root",
        "--quiet",
        "--format=directory",
        &format!("--include={PACKAGES}"),
        "--aptopt=Apt::Install-Recommends \"false\"",
        "--dpkgopt=path-exclude=/usr/share/doc/*",
        "--dpkgopt=path-exclude=/usr/share/locale/*",
        "bookworm",
        &root.to_string_lossy(),
        &crate::mirrors::Mirrors::of_this_machine().main,
    ])?;
    std::fs::write(root.join("etc/systemd/system/flynn-guest.service"), UNIT)?;
    std::fs::create_dir_all(root.join("payload"))?;
    std::fs::write(
        root.join("etc/fstab"),
        "/dev/vda / ext4 defaults 0 1\n/dev/vdb /payload ext4 ro 0 0\n",
    )?;
    let wants = root.join("etc/systemd/system/multi-user.target.wants");
    std::fs::create_dir_all(&wants)?;
    let link = wants.join("flynn-guest.service");
    Ok(std::os::unix::fs::symlink("/etc/systemd/system/flynn-guest.service", link)?)
}

fn make_disk(staged: &Path, architecture: Architecture) -> anyhow::Result<()> {
    let root = staged.join("root");
    let mut boot_files = vec![("vmlinuz-", "kernel")];
    match architecture {
        Architecture::Amd64 => {
            make_amd64_root(&root)?;
            boot_files.push(("initrd.img-", "initrd"));
        }
        Architecture::Arm64 => arm64::make_root(&root)?,
    }
    std::fs::write(root.join("etc/hostname"), "guest\n")?;
    std::fs::write(root.join("etc/hosts"), "127.0.0.1 localhost guest\n")?;
    for (prefix, name) in boot_files {
        let boot = std::fs::read_dir(root.join("boot"))?.flatten().map(|entry| entry.path());
        let found = boot.into_iter().find(|path| {
            path.file_name().is_some_and(|file| file.to_string_lossy().starts_with(prefix))
        });
        std::fs::copy(
            found.with_context(|| format!("no {prefix}* in the guest"))?,
            staged.join(name),
        )?;
    }
    let image = staged.join("disk.img");
    command::run(&["truncate", "-s", "4G", &image.to_string_lossy()])?;
    let (image, root) = (image.to_string_lossy().into_owned(), root.to_string_lossy().into_owned());
    command::run(&["mkfs.ext4", "-q", "-F", "-d", &root, &image])?;
    Ok(std::fs::remove_dir_all(root)?)
}

/// The second disk: the programs and the script that runs them.
fn payload(scratch: &Path, load: &Load) -> anyhow::Result<PathBuf> {
    anyhow::ensure!(!load.filter.contains('\''), "the filter must not contain a quote");
    let root = scratch.join("payload");
    std::fs::create_dir_all(&root)?;
    for name in &load.beside {
        let target = root.join(name);
        std::fs::create_dir_all(target.parent().unwrap_or(&root))?;
        std::fs::copy(load.bin.join(name), target).with_context(|| name.display().to_string())?;
    }
    let mut script = String::from("mount -o remount,rw / ; cd /var/tmp\n");
    for (number, program) in load.programs.iter().enumerate() {
        std::fs::copy(program, root.join(format!("program-{number}")))
            .with_context(|| program.display().to_string())?;
        let run = format!("/payload/program-{number} --test-threads=1 '{}'", load.filter);
        writeln!(script, "echo '{BEGIN}{number}'; {run}")?;
        writeln!(script, "echo \"{END}{number} $?\"")?;
    }
    std::fs::write(root.join("run"), script)?;
    let image = scratch.join("payload.img");
    command::run(&["truncate", "-s", "1G", &image.to_string_lossy()])?;
    command::run(&[
        "mkfs.ext4",
        "-q",
        "-F",
        "-d",
        &root.to_string_lossy(),
        &image.to_string_lossy(),
    ])?;
    Ok(image)
}

fn boot(disk: &Path, payload: &Path, load: &Load) -> anyhow::Result<ExitCode> {
    let program = format!("qemu-system-{}", load.architecture.machine());
    let mut qemu = Command::new(&program);
    let (interface, root) = match load.architecture {
        Architecture::Amd64 => {
            qemu.args(["-cpu", "max", "-initrd"]).arg(disk.join("initrd"));
            ("virtio", "root=/dev/vda rw console=ttyS0")
        }
        Architecture::Arm64 => {
            // With `max`, qemu would emulate pointer authentication, which is slow.
            qemu.args(["-machine", "virt", "-cpu", "cortex-a72"]);
            qemu.args(["-device", "nvme,drive=root,serial=root"]);
            ("none,id=root", "root=/dev/nvme0n1 rootwait rw init=/init console=ttyAMA0")
        }
    };
    let mut guest = qemu
        .args(["-accel", "tcg", "-smp", "2", "-m", "1024", "-nographic"])
        .args([
            "-no-reboot",
            "-nic",
            "none",
            "-serial",
            "stdio",
            "-monitor",
            "none",
            "-display",
            "none",
        ])
        .args(["-append", &format!("{root} quiet panic=1 systemd.show_status=0")])
        .arg("-kernel")
        .arg(disk.join("kernel"))
        .arg("-drive")
        .arg(format!(
            "file={},if={interface},format=raw,snapshot=on",
            disk.join("disk.img").display()
        ))
        .arg("-drive")
        .arg(format!("file={},if=virtio,format=raw,readonly=on", payload.display()))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot start {program}"))?;
    let console = guest.stdout.take().context("its output was asked for")?;
    let killer = watchdog(guest.id(), load.timeout);
    let ended = follow(BufReader::new(console), load.programs.len());
    drop(guest.kill());
    drop(guest.wait());
    drop(killer);
    ended
}

/// Ends the guest when it takes too long, unless the sender is dropped before.
fn watchdog(pid: u32, timeout: Duration) -> std::sync::mpsc::SyncSender<()> {
    let (sender, receiver) = std::sync::mpsc::sync_channel::<()>(1);
    std::thread::spawn(move || {
        let started = Instant::now();
        let is_cancelled = receiver.recv_timeout(timeout).is_err() && started.elapsed() < timeout;
        if let (false, Ok(pid)) = (is_cancelled, i32::try_from(pid)) {
            // SAFETY: kill takes numbers only; the process is our child and not yet waited for.
            unsafe { libc::kill(pid, libc::SIGKILL) };
        }
    });
    sender
}

/// Prints the console and records each program's exit status.
#[expect(clippy::print_stdout, reason = "the guest's console is what one wants to see")]
fn follow(console: impl std::io::BufRead, programs: usize) -> anyhow::Result<ExitCode> {
    let mut ended = Vec::new();
    for line in console.split(b'\n') {
        let line = String::from_utf8_lossy(&line?).trim_end_matches('\r').to_owned();
        println!("{line}");
        if let Some((_, end)) = line.split_once(END) {
            ended.push(end.split(' ').nth(1) == Some("0"));
        }
    }
    if ended.len() < programs {
        bail!("the guest ended after {} of {programs} programs", ended.len());
    }
    Ok(if ended.iter().all(|ok| *ok) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
