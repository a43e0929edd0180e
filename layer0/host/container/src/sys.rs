//! System calls that neither `std` nor `rustix` offer, each behind a safe function. They are meant
//! for launching jobs from a process with one thread.

use std::ffi::{CStr, CString};
use std::io;
use std::mem;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::ptr;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Gid, Pid, Uid, WaitOptions, wait, waitpid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

/// The side on which [`clone3`] returned.
pub(crate) enum Cloned {
    /// The parent, with the child's pid and a descriptor for it.
    Parent(u32, OwnedFd),
    Child,
}

/// Creates the child in the v2 cgroup of the field `cgroup`.
const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;

/// Creates a child in new namespaces and in the v2 cgroup `group`. It shares no memory with this
/// process.
pub(crate) fn clone3(flags: u64, group: Option<BorrowedFd<'_>>) -> io::Result<Cloned> {
    let mut pidfd: i32 = -1;
    // SAFETY: all-zero is a valid clone_args.
    let mut args: libc::clone_args = unsafe { mem::zeroed() };
    args.flags = flags | libc::CLONE_PIDFD as u64;
    args.pidfd = &raw mut pidfd as u64;
    args.exit_signal = libc::SIGCHLD as u64;
    if let Some(group) = group {
        args.flags |= CLONE_INTO_CGROUP;
        args.cgroup = group.as_raw_fd() as u64;
    }
    // SAFETY: `args` is valid for its size; without CLONE_VM this behaves as fork, and the process
    // is single-threaded, so the child may go on running ordinary code.
    let pid = unsafe {
        libc::syscall(libc::SYS_clone3, &raw mut args, mem::size_of::<libc::clone_args>())
    };
    match pid {
        -1 => Err(io::Error::last_os_error()),
        0 => Ok(Cloned::Child),
        // SAFETY: the kernel stored a fresh descriptor, which nobody else owns.
        pid => Ok(Cloned::Parent(pid as u32, unsafe { OwnedFd::from_raw_fd(pidfd) })),
    }
}

/// Plain fork of a single-threaded process; 0 in the child.
pub(crate) fn fork() -> io::Result<i32> {
    // SAFETY: the process is single-threaded.
    check(unsafe { libc::fork() })
}

/// Like [`fork`], but the child gets this process's parent.
pub(crate) fn fork_sibling() -> io::Result<i32> {
    let flags = (libc::CLONE_PARENT | libc::SIGCHLD) as libc::c_ulong;
    // SAFETY: without CLONE_VM and a stack this behaves as fork, and the process is single-threaded.
    check(
        unsafe { libc::syscall(libc::SYS_clone, flags, 0_usize, 0_usize, 0_usize, 0_usize) } as i32
    )
}

/// Ends the process without running anything else.
pub(crate) fn exit_now(code: i32) -> ! {
    // SAFETY: `_exit` has no preconditions.
    unsafe { libc::_exit(code) }
}

/// Attributes that [`set_mount_attributes`] can set.
pub(crate) const ATTR_RDONLY: u64 = 0x1;
pub(crate) const ATTR_NOSUID: u64 = 0x2;
pub(crate) const ATTR_NODEV: u64 = 0x4;
const ATTR_IDMAP: u64 = 0x0010_0000;

#[repr(C)]
struct MountAttr {
    set: u64,
    clear: u64,
    propagation: u64,
    userns_fd: u64,
}

/// Sets `attributes` on `mount`, and maps its ids through the user namespace `id_map`.
pub(crate) fn set_mount_attributes(
    mount: BorrowedFd<'_>,
    attributes: u64,
    id_map: Option<BorrowedFd<'_>>,
    recursive: bool,
) -> io::Result<()> {
    let attr = MountAttr {
        set: attributes | if id_map.is_some() { ATTR_IDMAP } else { 0 },
        clear: 0,
        propagation: 0,
        userns_fd: id_map.map_or(0, |fd| fd.as_raw_fd() as u64),
    };
    let flags = libc::AT_EMPTY_PATH | if recursive { libc::AT_RECURSIVE } else { 0 };
    // SAFETY: the path is a terminated empty string, `attr` is valid for its size.
    let done = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount.as_raw_fd(),
            c"".as_ptr(),
            flags,
            &raw const attr,
            mem::size_of::<MountAttr>(),
        )
    };
    check(done as i32).map(drop)
}

/// Replaces this process by the program of the descriptor `program`; returns only on failure.
pub(crate) fn exec_descriptor(
    program: BorrowedFd<'_>,
    args: &[CString],
    env: &[CString],
) -> io::Error {
    let (argv, envp) = (pointers(args), pointers(env));
    // SAFETY: both arrays are null-terminated and point to terminated strings that live long enough.
    unsafe {
        libc::syscall(
            libc::SYS_execveat,
            program.as_raw_fd(),
            c"".as_ptr(),
            argv.as_ptr(),
            envp.as_ptr(),
            libc::AT_EMPTY_PATH,
        );
    }
    io::Error::last_os_error()
}

/// Replaces this process by the program at `path`; returns only on failure.
pub(crate) fn exec_path(path: &CStr, args: &[CString], env: &[CString]) -> io::Error {
    let (argv, envp) = (pointers(args), pointers(env));
    // SAFETY: as in `exec_descriptor`.
    unsafe { libc::execve(path.as_ptr(), argv.as_ptr(), envp.as_ptr()) };
    io::Error::last_os_error()
}

fn pointers(texts: &[CString]) -> Vec<*const libc::c_char> {
    texts.iter().map(|text| text.as_ptr()).chain([ptr::null()]).collect()
}

/// Blocks all signals and returns a descriptor to read them from.
pub(crate) fn signals_as_descriptor() -> io::Result<OwnedFd> {
    // SAFETY: the set is initialised by sigfillset before use; a fresh descriptor is nobody else's.
    unsafe {
        let mut set: libc::sigset_t = mem::zeroed();
        libc::sigfillset(&raw mut set);
        check(libc::sigprocmask(libc::SIG_SETMASK, &raw const set, ptr::null_mut()))?;
        let fd = check(libc::signalfd(-1, &raw const set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK))?;
        Ok(OwnedFd::from_raw_fd(fd))
    }
}

/// The next signal of a descriptor from [`signals_as_descriptor`], with the pid of its sender.
pub(crate) fn next_signal(fd: BorrowedFd<'_>) -> Option<i32> {
    // SAFETY: all-zero is a valid signalfd_siginfo.
    let mut info: libc::signalfd_siginfo = unsafe { mem::zeroed() };
    let size = mem::size_of::<libc::signalfd_siginfo>();
    // SAFETY: the buffer is valid for `size` bytes.
    let count = unsafe { libc::read(fd.as_raw_fd(), (&raw mut info).cast(), size) };
    (count == size as isize).then_some(info.ssi_signo as i32)
}

/// Resets all signals to their default actions and unblocks them, as a new program expects.
pub(crate) fn reset_signals() {
    // SAFETY: plain calls; numbers that cannot be set are refused without harm.
    unsafe {
        for signal in 1..=64 {
            libc::signal(signal, libc::SIG_DFL);
        }
        let mut set: libc::sigset_t = mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const set, ptr::null_mut());
    }
}

pub(crate) fn ignore_signal(signal: i32) {
    // SAFETY: no handler is installed.
    unsafe { libc::signal(signal, libc::SIG_IGN) };
}

/// Sends a signal; `pid` -1 stands for all processes in the pid namespace.
pub(crate) fn kill(pid: i32, signal: i32) -> io::Result<()> {
    // SAFETY: no memory is involved.
    check(unsafe { libc::kill(pid, signal) }).map(drop)
}

/// A child that has ended and was reaped.
pub(crate) struct ExitedChild {
    pub(crate) pid: i32,
    pub(crate) code: Option<i32>,
    pub(crate) signal: Option<i32>,
}

/// Reaps a child that has ended, if there is one.
pub(crate) fn reap() -> Option<ExitedChild> {
    let all_kinds = WaitOptions::from_bits_retain(libc::__WALL.cast_unsigned());
    // `waitpid` without a pid would leave out the program, which leads a process group of its own.
    let (pid, status) = wait(WaitOptions::NOHANG | all_kinds).ok().flatten()?;
    Some(ExitedChild {
        pid: pid.as_raw_pid(),
        code: status.exit_status(),
        signal: status.terminating_signal(),
    })
}

/// Waits for the end of the process behind a pidfd, without reaping it.
pub(crate) fn wait_until_ended(pidfd: &OwnedFd) {
    use rustix::event::{PollFd, PollFlags, poll};
    while poll(&mut [PollFd::new(pidfd, PollFlags::IN)], None) == Err(Errno::INTR) {}
}

/// Waits for the end of one child; gives the exit code, if it had one.
pub(crate) fn wait_for(pid: i32) -> Option<i32> {
    loop {
        match waitpid(Pid::from_raw(pid), WaitOptions::empty()) {
            Err(Errno::INTR) => {}
            Ok(Some((_, status))) => return status.exit_status(),
            Ok(None) | Err(_) => return None,
        }
    }
}

/// Ends this process after that time, whatever program it runs by then. Less than a second is one.
pub(crate) fn end_after(time: Duration) {
    let seconds = u32::try_from(time.as_secs()).unwrap_or(u32::MAX).max(1);
    // SAFETY: no memory is involved.
    unsafe { libc::alarm(seconds) };
}

/// Kill this process when its parent ends.
pub(crate) fn die_with_parent() -> io::Result<()> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    Ok(())
}

/// Sets the effective user id of this thread only.
pub(crate) fn set_effective_uid(uid: u32) -> io::Result<()> {
    Ok(set_thread_res_uid(None::<Uid>, Uid::from_raw(uid), None::<Uid>)?)
}

/// Makes all permitted capabilities of this thread effective again, after a change of the effective
/// user id away from 0.
pub(crate) fn use_all_capabilities() -> io::Result<()> {
    let mut sets = rustix::thread::capabilities(None)?;
    sets.effective = sets.permitted;
    Ok(rustix::thread::set_capabilities(None, sets)?)
}

/// Calls `action` with `id` as the effective user and group and with all capabilities, then becomes root again.
pub(crate) fn with_effective_ids<T>(id: u32, action: impl FnOnce() -> T) -> io::Result<T> {
    set_thread_res_gid(None::<Gid>, Gid::from_raw(id), None::<Gid>)?;
    set_effective_uid(id)?;
    let result = use_all_capabilities().map(|()| action());
    set_effective_uid(0)?;
    set_thread_res_gid(None::<Gid>, Gid::ROOT, None::<Gid>)?;
    result
}

/// Becomes `uid`:`gid` with these supplementary groups. Applies to this thread, the only one.
pub(crate) fn become_user(uid: u32, gid: u32, groups: &[u32]) -> io::Result<()> {
    let (uid, gid) = (Uid::from_raw(uid), Gid::from_raw(gid));
    set_thread_groups(&groups.iter().copied().map(Gid::from_raw).collect::<Vec<_>>())?;
    set_thread_res_gid(gid, gid, gid)?;
    Ok(set_thread_res_uid(uid, uid, uid)?)
}

/// Duplicates `fd` to the number `target`, which the next program inherits.
pub(crate) fn put_on(fd: BorrowedFd<'_>, target: i32) -> io::Result<()> {
    if fd.as_raw_fd() == target {
        return keep_across_exec(fd);
    }
    // SAFETY: replacing a standard descriptor is what the caller asks for.
    check(unsafe { libc::dup2(fd.as_raw_fd(), target) }).map(drop)
}

/// Takes the descriptor on standard output and puts /dev/null in its place.
pub(crate) fn take_standard_output() -> io::Result<OwnedFd> {
    let taken = rustix::io::fcntl_dupfd_cloexec(rustix::stdio::stdout(), 3)?;
    let null = std::fs::File::options().write(true).open("/dev/null")?;
    put_on(null.as_fd(), 1)?;
    Ok(taken)
}

/// Lets the next program inherit `fd`.
pub(crate) fn keep_across_exec(fd: impl AsFd) -> io::Result<()> {
    rustix::io::fcntl_setfd(fd, rustix::io::FdFlags::empty())?;
    Ok(())
}

/// Closes all descriptors from 3 on.
pub(crate) fn close_rest() -> io::Result<()> {
    // SAFETY: called before this process has opened anything of its own.
    let done = unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, 0) };
    check(done as i32).map(drop)
}

/// Closes all descriptors from 3 on but one. Whoever owns them must not use or drop them any more.
pub(crate) fn close_all_but(kept: BorrowedFd<'_>) -> io::Result<()> {
    let kept = kept.as_raw_fd().cast_unsigned();
    for (first, last) in [(3, kept.saturating_sub(1)), (kept + 1, u32::MAX)] {
        if first <= last {
            // SAFETY: the caller never returns to their owners.
            let done = unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) };
            check(done as i32)?;
        }
    }
    Ok(())
}

/// Marks all descriptors from 3 on to be closed at exec.
pub(crate) fn close_rest_at_exec() -> io::Result<()> {
    // SAFETY: no memory is involved.
    let done =
        unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) };
    check(done as i32).map(drop)
}

fn check(result: i32) -> io::Result<i32> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
