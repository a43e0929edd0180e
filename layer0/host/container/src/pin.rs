//! A mount namespace that is pinned to a path, so that a restarted daemon finds the layer mounts of
//! the last one. Removing the path removes all of them.
//!
//! To be called while the process has one thread.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use kit_atomic_file::unless_missing;
use rustix::fs::fstatfs;
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_bind, mount_change, unmount};
use rustix::thread::{
    CpuSet, LinkNameSpaceType, UnshareFlags, move_into_link_name_space, sched_getaffinity,
    sched_setaffinity, unshare_unsafe,
};

use crate::sys;

const NSFS_MAGIC: i64 = 0x6e73_6673;

/// How the process entered the pinned namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinnedNamespace {
    /// The namespace was created, as a copy of the one the process was in.
    Created,
    /// An earlier process created the namespace; its mounts are in it.
    Reentered,
    /// The process was started in the namespace.
    AlreadyInside,
}

/// Enters the mount namespace that is pinned at `pin`, and creates it if necessary. The directory
/// of `pin` should contain nothing else, because it becomes a private mount. Afterwards the process
/// has the working directory and the root of the namespace.
pub fn enter_pinned_mount_namespace(pin: &Path) -> io::Result<PinnedNamespace> {
    if is_namespace(pin)? {
        let target = File::open(pin)?;
        move_into_link_name_space(target.as_fd(), Some(LinkNameSpaceType::Mount))?;
        return Ok(PinnedNamespace::Reentered);
    }
    if fs::read_to_string(pin).is_ok_and(|known| identity().is_ok_and(|own| own == known)) {
        return Ok(PinnedNamespace::AlreadyInside);
    }
    create(pin)?;
    Ok(PinnedNamespace::Created)
}

/// Removes the pin. The namespace and its mounts disappear with its last process. To be called from
/// outside of the namespace; a missing pin is no error.
pub fn remove_pinned_mount_namespace(pin: &Path) -> io::Result<()> {
    if is_namespace(pin)? {
        unmount(pin, UnmountFlags::DETACH)?;
    }
    unless_missing(fs::remove_file(pin))?;
    match unmount(folder(pin)?, UnmountFlags::DETACH) {
        // Not a mount point: nothing was pinned since the last boot.
        Ok(()) | Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOENT) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// A namespace can only be pinned from outside, and only on a private mount. So a forked helper
/// stays outside and pins the namespace that this process has entered.
///
/// The kernel pins only namespaces whose number is higher than that of the helper's own, and since
/// 6.18 each processor assigns numbers from its own range. So a namespace is created on one
/// processor after the other until one can be pinned. At the latest that is the one on which the
/// outer namespace was created.
fn create(pin: &Path) -> io::Result<()> {
    let folder = folder(pin)?;
    fs::create_dir_all(&folder)?;
    mount_bind(&folder, &folder)?;
    mount_change(&folder, MountPropagationFlags::PRIVATE)?;
    File::create(pin)?;
    let mut helper = PinHelper::start(pin)?;
    let everywhere = sched_getaffinity(None)?;
    let named = enter_on_some_processor(pin, &everywhere, &mut helper);
    sched_setaffinity(None, &everywhere)?;
    helper.end();
    named
}

fn enter_on_some_processor(pin: &Path, allowed: &CpuSet, helper: &mut PinHelper) -> io::Result<()> {
    for processor in (0..CpuSet::MAX_CPU).filter(|processor| allowed.is_set(*processor)) {
        let mut only = CpuSet::new();
        only.set(processor);
        sched_setaffinity(None, &only)?;
        go_inside(pin)?;
        if helper.name()? {
            return Ok(());
        }
    }
    Err(io::Error::other("the kernel does not allow pinning the mount namespace"))
}

/// The forked helper, which stays outside of the namespace.
struct PinHelper {
    pid: i32,
    orders: io::PipeWriter,
    answers: io::PipeReader,
}

impl PinHelper {
    fn start(pin: &Path) -> io::Result<Self> {
        let ((mut order, orders), (answers, mut answer)) = (io::pipe()?, io::pipe()?);
        let own = format!("/proc/{}/ns/mnt", std::process::id());
        let pid = sys::fork()?;
        if pid == 0 {
            drop((orders, answers));
            while order.read_exact(&mut [0]).is_ok() {
                let named = mount_bind(&own, pin).is_ok();
                if answer.write_all(&[u8::from(named)]).is_err() {
                    break;
                }
            }
            sys::exit_now(0);
        }
        Ok(Self { pid, orders, answers })
    }

    /// Pins the namespace of this process; false when the kernel refuses.
    fn name(&mut self) -> io::Result<bool> {
        self.orders.write_all(&[1])?;
        let mut named = [0];
        self.answers.read_exact(&mut named)?;
        Ok(named == [1])
    }

    fn end(self) {
        drop(self.orders);
        sys::wait_for(self.pid);
    }
}

/// The file below the pin tells a process that is started inside that it is.
fn go_inside(pin: &Path) -> io::Result<()> {
    // SAFETY: only the view of mounts changes, no descriptor table.
    unsafe { unshare_unsafe(UnshareFlags::NEWNS) }?;
    mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    fs::write(pin, identity()?)
}

/// Identifies this boot and this namespace, because numbers of namespaces repeat after a reboot.
fn identity() -> io::Result<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    let namespace = fs::read_link("/proc/self/ns/mnt")?;
    Ok(format!("{} {}\n", boot.trim(), namespace.display()))
}

fn is_namespace(pin: &Path) -> io::Result<bool> {
    match File::open(pin) {
        Ok(file) => Ok(fstatfs(&file)?.f_type as i64 == NSFS_MAGIC),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

fn folder(pin: &Path) -> io::Result<PathBuf> {
    let folder = pin.parent().filter(|folder| !folder.as_os_str().is_empty());
    folder.map(Path::to_owned).ok_or_else(|| io::ErrorKind::InvalidInput.into())
}
