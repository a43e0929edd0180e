//! Completes the job's namespaces from inside: /proc, terminals, shared memory, root, cgroups,
//! hidden and read-only paths.

use std::ffi::CString;
use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use kit_atomic_file::unless_missing;
use kit_units::Bytes;
use rustix::fs::{CWD, Mode, OFlags};
use rustix::mount::{
    MountFlags, MountPropagationFlags, MoveMountFlags, UnmountFlags, mount, mount_bind,
    mount_change, move_mount, unmount,
};
use rustix::thread::{UnshareFlags, unshare_unsafe};

use super::config::{CgroupMount, InitConfig};
use crate::container::{IdMap, mapped_tree};
use crate::error::{SetupError, Step};
use crate::sys::{self, ATTR_RDONLY};

const MASKED: [&str; 11] = [
    "/proc/kcore",
    "/proc/keys",
    "/proc/timer_list",
    "/proc/kallsyms",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/interrupts",
    "/proc/acpi",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];
const READ_ONLY: [&str; 5] =
    ["/proc/sys", "/proc/irq", "/proc/bus", "/proc/fs", "/proc/sysrq-trigger"];
const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// Completes the namespaces. This process must be in its cgroups already.
pub(super) fn finish(config: &InitConfig, root: BorrowedFd<'_>) -> Result<(), SetupError> {
    let recursive = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
    mount_change("/", recursive).step("making mounts private")?;
    // The root is passed as a detached mount instead of a path, because the job's users have no
    // access to its directory on the host, and inherited mounts would be locked against pivot_root.
    move_mount(root, "", CWD, "/", MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
        .step("attaching the root")?;
    rustix::process::fchdir(root).step("entering the root")?;
    kernel_filesystems(config.shared_memory)?;
    change_root()?;
    rustix::process::umask(Mode::from_raw_mode(0o022));
    if !config.hostname.is_empty() {
        rustix::system::sethostname(config.hostname.as_bytes()).step("setting the host name")?;
    }
    own_cgroups(config)?;
    if config.has_user_namespace {
        // Applies to this user namespace: the job cannot create others below it.
        fs::write("/proc/sys/user/max_user_namespaces", "0").step("refusing nested namespaces")?;
    }
    hide(config)
}

/// Must run before the old root is left: the kernel allows a new /proc only to processes that see a
/// complete one.
fn kernel_filesystems(shared_memory: Bytes) -> Result<(), SetupError> {
    let strict = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    let no_exec = MountFlags::NOSUID | MountFlags::NOEXEC;
    mount("proc", "proc", "proc", strict, None).step("mounting /proc")?;
    let terminals = c"newinstance,ptmxmode=0666,mode=0620,gid=5";
    mount("devpts", "dev/pts", "devpts", no_exec, Some(terminals)).step("mounting /dev/pts")?;
    let shm =
        CString::new(format!("mode=1777,size={}", shared_memory.0)).step("sizing /dev/shm")?;
    mount("shm", "dev/shm", "tmpfs", strict, Some(shm.as_c_str())).step("mounting /dev/shm")?;
    mount("mqueue", "dev/mqueue", "mqueue", strict, None).step("mounting /dev/mqueue")
}

fn change_root() -> Result<(), SetupError> {
    rustix::process::pivot_root(".", ".").step("changing the root")?;
    unmount(".", UnmountFlags::DETACH).step("leaving the old root")?;
    rustix::process::chdir("/").step("entering the new root")
}

/// Creates a cgroup namespace, in which the job's cgroups are the root, and mounts them.
fn own_cgroups(config: &InitConfig) -> Result<(), SetupError> {
    // SAFETY: only the cgroup view changes, no descriptor table.
    unsafe { unshare_unsafe(UnshareFlags::NEWCGROUP) }.step("hiding other control groups")?;
    if config.cgroups.iter().any(|view| !view.name.is_empty()) {
        let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
        mount("cgroup", CGROUP_ROOT, "tmpfs", flags, Some(c"mode=755,size=64k"))
            .step("mounting the control groups")?;
    }
    for view in &config.cgroups {
        mount_cgroup(view, config.writeable_cgroups)
            .step_with(|| format!("mounting control group {}", view.name))?;
    }
    if config.cgroups.iter().any(|view| !view.name.is_empty()) {
        make_read_only(CGROUP_ROOT).step("protecting the control groups")?;
    }
    Ok(())
}

fn mount_cgroup(view: &CgroupMount, writeable: bool) -> io::Result<()> {
    let place = Path::new(CGROUP_ROOT).join(&view.name);
    if !view.name.is_empty() {
        fs::create_dir(&place)?;
    }
    let mut flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    if !writeable {
        flags |= MountFlags::RDONLY;
    }
    if view.controllers.is_empty() {
        mount("cgroup", &place, "cgroup2", flags, None)?;
    } else {
        let controllers = std::ffi::CString::new(view.controllers.as_str())?;
        mount("cgroup", &place, "cgroup", flags, Some(controllers.as_c_str()))?;
    }
    Ok(())
}

fn hide(config: &InitConfig) -> Result<(), SetupError> {
    for path in &config.readonly_paths {
        protect_directory(Path::new(path)).step_with(|| format!("making {path} read-only"))?;
    }
    for path in READ_ONLY {
        unless_missing(bind_read_only(Path::new(path)))
            .step_with(|| format!("making {path} read-only"))?;
    }
    let masked = MASKED.into_iter().chain(config.masked_paths.iter().map(String::as_str));
    for path in masked {
        unless_missing(mask(Path::new(path))).step_with(|| format!("hiding {path}"))?;
    }
    Ok(())
}

/// Hides a path: files become empty, and so do directories.
fn mask(path: &Path) -> io::Result<()> {
    if fs::metadata(path)?.is_dir() {
        let flags =
            MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
        mount("masked", path, "tmpfs", flags, Some(c"size=4k"))?;
    } else {
        mount_bind("/dev/null", path)?;
    }
    Ok(())
}

fn bind_read_only(path: &Path) -> io::Result<()> {
    fs::symlink_metadata(path)?;
    let tree = mapped_tree(path, IdMap::HOST, ATTR_RDONLY, false).map_err(SetupError::into_io)?;
    move_mount(tree.as_fd(), "", CWD, path, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
    Ok(())
}

/// Makes a directory read-only, but not the volumes and files that are mounted in it. A missing one is created first, so
/// that the job cannot create it.
fn protect_directory(path: &Path) -> io::Result<()> {
    // If this fails, the job cannot have a directory there either.
    if fs::create_dir_all(path).is_err() {
        return Ok(());
    }
    let path = fs::canonicalize(path)?;
    let tree = mapped_tree(&path, IdMap::HOST, 0, true).map_err(SetupError::into_io)?;
    sys::set_mount_attributes(tree.as_fd(), ATTR_RDONLY, None, false)?;
    move_mount(tree.as_fd(), "", CWD, &path, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
    Ok(())
}

/// Makes the mount at `path` read-only and keeps its other flags.
fn make_read_only(path: &str) -> io::Result<()> {
    let mount = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    sys::set_mount_attributes(mount.as_fd(), ATTR_RDONLY, None, false)
}
