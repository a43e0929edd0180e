//! Measures the CPU time of a tree of processes.
//!
//! Resource usage as `wait4` reports it leaves out processes that are killed with their namespace, and jobs leave any cgroup
//! that a test is in. An inherited perf event follows all of them.

use std::fs::File;
use std::io::Read as _;
use std::os::fd::FromRawFd as _;
use std::time::Duration;

const PERF_TYPE_SOFTWARE: u32 = 1;
const PERF_COUNT_SW_TASK_CLOCK: u64 = 1;
const INHERIT: u64 = 1 << 1;
const PERF_FLAG_FD_CLOEXEC: libc::c_ulong = 1 << 3;

/// The first version of `struct perf_event_attr`, which every kernel accepts.
#[derive(Default)]
#[repr(C)]
struct Attributes {
    kind: u32,
    size: u32,
    config: u64,
    sampling: [u64; 3],
    flags: u64,
    unused: [u64; 2],
}

/// Counts the CPU time of the thread that started it, and of all threads and processes that descend from it afterwards.
pub(super) struct CpuClock(File);

impl CpuClock {
    /// Returns `None` if the kernel has no perf events or does not permit them.
    pub(super) fn start() -> Option<Self> {
        let attributes = Attributes {
            kind: PERF_TYPE_SOFTWARE,
            size: size_of::<Attributes>().try_into().ok()?,
            config: PERF_COUNT_SW_TASK_CLOCK,
            flags: INHERIT,
            ..Attributes::default()
        };
        let (this_thread, any_cpu, no_group) = (0, -1, -1);
        // SAFETY: the kernel only reads `attributes`, which has the size that it states.
        let result = unsafe {
            libc::syscall(
                libc::SYS_perf_event_open,
                &raw const attributes,
                this_thread,
                any_cpu,
                no_group,
                PERF_FLAG_FD_CLOEXEC,
            )
        };
        let descriptor = i32::try_from(result).ok().filter(|descriptor| *descriptor >= 0)?;
        // SAFETY: the call returned a new descriptor, which nothing else owns.
        Some(Self(unsafe { File::from_raw_fd(descriptor) }))
    }

    pub(super) fn elapsed(&self) -> Option<Duration> {
        let mut count = [0; 8];
        (&self.0).read_exact(&mut count).ok()?;
        Some(Duration::from_nanos(u64::from_ne_bytes(count)))
    }
}
