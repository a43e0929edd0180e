//! Sets shorter time slices for threads, so that they are scheduled sooner.
#![doc = include_str!("../README.md")]

use std::io;
use std::mem::size_of;

/// The shortest possible time slice in nanoseconds.
const SLICE: u64 = 100_000;

/// The thread ID that stands for the caller.
pub const CURRENT_THREAD: i32 = 0;

/// Gives a thread the shortest time slice.
pub fn shorten(thread: i32) -> io::Result<()> {
    let mut attributes = read(thread)?;
    if attributes.sched_policy != u32::try_from(libc::SCHED_OTHER).map_err(io::Error::other)? {
        return Err(io::Error::other("the thread has another scheduling policy"));
    }
    attributes.sched_runtime = SLICE;
    write(thread, &attributes)
}

/// Restores the default time slice of a thread that has the shortest.
pub fn restore(thread: i32) -> io::Result<()> {
    let attributes = read(thread)?;
    if attributes.sched_runtime != SLICE {
        return Ok(());
    }
    write(thread, &libc::sched_attr { sched_runtime: 0, ..attributes })
}

#[expect(unsafe_code, reason = "no library in use has sched_getattr")]
fn read(thread: i32) -> io::Result<libc::sched_attr> {
    let size = u32::try_from(size_of::<libc::sched_attr>()).map_err(io::Error::other)?;
    // SAFETY: the structure has only integers, for which zero is valid.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes at most `size` bytes, which is the structure's size.
    let done =
        unsafe { libc::syscall(libc::SYS_sched_getattr, thread, &raw mut attributes, size, 0) };
    attributes.size = size;
    if done == 0 { Ok(attributes) } else { Err(io::Error::last_os_error()) }
}

#[expect(unsafe_code, reason = "no library in use has sched_setattr")]
fn write(thread: i32, attributes: &libc::sched_attr) -> io::Result<()> {
    // SAFETY: the kernel reads at most the structure's size, which is in its first field.
    let done = unsafe { libc::syscall(libc::SYS_sched_setattr, thread, &raw const *attributes, 0) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether this kernel supports time slices, which are new in 6.12.
    fn supports_time_slices() -> bool {
        let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
        let mut numbers = release.split(['.', '-']).map_while(|part| part.parse::<u32>().ok());
        (numbers.next(), numbers.next()) >= (Some(6), Some(12))
    }

    #[test]
    fn another_process_keeps_its_priority_and_gets_its_slice_back() {
        let mut cat = std::process::Command::new("cat");
        let mut child = cat.stdin(std::process::Stdio::piped()).spawn().unwrap();
        let thread = i32::try_from(child.id()).unwrap();
        let lowest = libc::sched_attr { sched_nice: 19, sched_runtime: 0, ..read(thread).unwrap() };
        write(thread, &lowest).unwrap();
        let current = || read(thread).map(|it| (it.sched_nice, it.sched_runtime)).unwrap();
        let before = current();
        shorten(thread).unwrap();
        assert_eq!(current(), if supports_time_slices() { (19, SLICE) } else { before });
        restore(thread).unwrap();
        assert_eq!(current(), before);
        child.wait().unwrap();
    }

    #[test]
    fn threads_inherit_the_time_slice() {
        let threads = std::thread::spawn(|| {
            let before = read(CURRENT_THREAD).unwrap();
            shorten(CURRENT_THREAD).unwrap();
            (before, std::thread::spawn(|| read(CURRENT_THREAD).unwrap()).join().unwrap())
        });
        let (before, after) = threads.join().unwrap();
        assert_eq!(after.sched_policy, before.sched_policy);
        assert_eq!(after.sched_nice, before.sched_nice);
        if supports_time_slices() {
            assert_eq!(after.sched_runtime, SLICE);
            assert_ne!(before.sched_runtime, SLICE);
        } else {
            let line =
                b"unsupported: threads_inherit_the_time_slice: time slices need Linux 6.12\n";
            io::Write::write_all(&mut io::stdout(), line).unwrap();
        }
    }
}
