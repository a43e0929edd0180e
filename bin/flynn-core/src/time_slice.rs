//! Sets a shorter time slice for this process, so that it is scheduled sooner.
//!
//! Since Linux 6.12, threads can have a time slice (sched(7), `sched_runtime` of `sched_setattr(2)`
//! for `SCHED_OTHER`). When a thread with a shorter slice than the running one wakes, it runs at
//! once. Otherwise it waits some milliseconds while another process uses the whole CPU. Its
//! total share of the CPUs does not change.

use std::io;
use std::mem::size_of;

/// The shortest possible time slice in nanoseconds.
const SLICE: u64 = 100_000;

/// Sets the time slice of this thread and of all threads that it starts. Older kernels ignore it.
pub(crate) fn shorten() -> io::Result<()> {
    let mut attributes = read()?;
    if attributes.sched_policy != u32::try_from(libc::SCHED_OTHER).map_err(io::Error::other)? {
        return Err(io::Error::other("the process has another scheduling policy"));
    }
    attributes.sched_runtime = SLICE;
    write(&attributes)
}

/// Reads the scheduling attributes of this thread.
#[expect(unsafe_code, reason = "no library in use has sched_getattr")]
fn read() -> io::Result<libc::sched_attr> {
    let size = u32::try_from(size_of::<libc::sched_attr>()).map_err(io::Error::other)?;
    // SAFETY: the structure has only integers, for which zero is valid.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes at most `size` bytes, which is the structure's size.
    let done = unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0) };
    attributes.size = size;
    if done == 0 { Ok(attributes) } else { Err(io::Error::last_os_error()) }
}

#[expect(unsafe_code, reason = "no library in use has sched_setattr")]
fn write(attributes: &libc::sched_attr) -> io::Result<()> {
    // SAFETY: the kernel reads at most the structure's size, which is in its first field.
    let done = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const *attributes, 0) };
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
    fn threads_inherit_the_time_slice() {
        let threads = std::thread::spawn(|| {
            let before = read().unwrap();
            shorten().unwrap();
            (before, std::thread::spawn(|| read().unwrap()).join().unwrap())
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
