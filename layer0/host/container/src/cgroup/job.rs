//! The cgroups of one job.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use kit_units::Bytes;
use rustix::event::{EventfdFlags, PollFlags, eventfd};

use super::device_filter::{self, DeviceRule};
use super::files::{self, keyed_number, number, write};
use super::freezer::Freezer;
use super::hierarchy::Cgroups;
use super::{sweep, v1, v2};
use crate::protocol::CgroupSpec;

/// Delay between attempts to remove a cgroup whose processes are ending.
const RETRY: Duration = Duration::from_millis(2);

/// Memory used by a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUse {
    /// Memory in use now.
    pub used: Bytes,
    /// The maximum so far, if the kernel reports it.
    pub peak: Option<Bytes>,
    /// The limit; zero when there is none.
    pub limit: Bytes,
}

/// The cgroups of one job in all trees.
#[derive(Debug)]
pub struct JobCgroup {
    trees: Cgroups,
    path: PathBuf,
}

impl Cgroups {
    /// The cgroups of a job, which need not exist.
    pub fn job(&self, prefix: &str, partition: &str, name: &str) -> io::Result<JobCgroup> {
        Ok(JobCgroup { trees: self.clone(), path: files::relative(&[prefix, partition, name])? })
    }

    /// Creates the cgroups of a job with all limits.
    pub(crate) fn create(
        &self,
        spec: &CgroupSpec,
        devices: &[DeviceRule],
    ) -> io::Result<JobCgroup> {
        let job = self.job(&spec.prefix, &spec.partition, &spec.name)?;
        for hierarchy in &self.v1 {
            v1::make(hierarchy, &job.path)?;
            v1::limit(hierarchy, &hierarchy.mount.join(&job.path), spec, devices)?;
        }
        if let Some(unified) = &self.unified {
            v2::make(unified, &job.path)?;
            let dir = unified.join(&job.path);
            v2::limit(&dir, spec)?;
            if self.v1.is_empty() {
                device_filter::attach(&dir, devices)?;
            }
        }
        Ok(job)
    }
}

impl JobCgroup {
    /// Moves a process and its future children into all cgroups.
    pub fn attach(&self, pid: u32) -> io::Result<()> {
        self.dirs().iter().try_for_each(|dir| write(&dir.join("cgroup.procs"), &pid.to_string()))
    }

    /// Kills all processes of the job, including those forked meanwhile. Returns before they have
    /// ended.
    pub fn kill(&self) -> io::Result<()> {
        sweep::kill_members(&self.trees, &self.path)
    }

    /// Lets the job's processes continue if they are frozen.
    pub fn thaw(&self) {
        self.freezer().iter().for_each(Freezer::thaw);
    }

    pub(crate) fn freezer(&self) -> Option<Freezer> {
        let v1 = self.trees.controller("freezer").map(|hierarchy| &hierarchy.mount);
        self.trees.unified.as_ref().or(v1).map(|mount| Freezer(mount.join(&self.path)))
    }

    /// The processes in the cgroup, without those in cgroups that the job created below it.
    pub(crate) fn members(&self) -> Vec<i32> {
        self.dirs().last().map(|dir| sweep::members(dir)).unwrap_or_default()
    }

    /// Whether a process is in the cgroup or below it.
    pub(crate) fn contains(&self, pid: i32) -> bool {
        self.dirs().last().is_some_and(|dir| sweep::members_below(dir).contains(&pid))
    }

    /// The cgroup below the job's for the processes of one additional command. It need not exist.
    pub(crate) fn exec_group(&self, slot: u32) -> io::Result<Self> {
        Ok(Self { trees: self.trees.for_tracking()?, path: self.path.join(format!("exec-{slot}")) })
    }

    /// Claims the first free one of `slots` such cgroups; `None` if all are taken.
    pub(crate) fn create_exec_group(&self, slots: u32) -> io::Result<Option<(u32, Self)>> {
        for slot in 1..=slots {
            let group = self.exec_group(slot)?;
            match group.dirs().iter().try_for_each(fs::create_dir) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => return created.map(|()| Some((slot, group))),
            }
        }
        Ok(None)
    }

    /// Whether no process is left in it.
    pub fn is_empty(&self) -> bool {
        self.dirs().iter().all(|dir| sweep::members(dir).is_empty())
    }

    /// Removes all cgroups, including those that the job created. Waits at most `patience` for
    /// processes to end. Missing cgroups are no error.
    pub fn remove(&self, patience: Duration) -> io::Result<()> {
        let deadline = Instant::now() + patience;
        for dir in self.dirs() {
            while let Err(error) = sweep::remove_tree(&dir) {
                if Instant::now() >= deadline {
                    return Err(error);
                }
                std::thread::sleep(RETRY);
            }
        }
        Ok(())
    }

    /// Current, maximum and allowed memory.
    pub fn memory(&self) -> Option<MemoryUse> {
        let (dir, names) = self.memory_files()?;
        Some(MemoryUse {
            used: Bytes(number(&dir.join(names.used))?),
            peak: number(&dir.join(names.peak)).map(Bytes),
            limit: Bytes(number(&dir.join(names.limit)).unwrap_or(0)),
        })
    }

    pub fn memory_stat(&self) -> Option<String> {
        fs::read_to_string(self.memory_files()?.0.join("memory.stat")).ok()
    }

    /// CPU time used so far.
    pub fn cpu_time(&self) -> Option<Duration> {
        if let Some(unified) = &self.trees.unified {
            let file = unified.join(&self.path).join("cpu.stat");
            return keyed_number(&file, "usage_usec").map(Duration::from_micros);
        }
        let hierarchy = self.trees.controller("cpuacct")?;
        number(&hierarchy.mount.join(&self.path).join("cpuacct.usage")).map(Duration::from_nanos)
    }

    /// Changes the CPU weight, given as shares of cgroup v1.
    pub fn set_cpu_shares(&self, shares: u64) -> io::Result<()> {
        match (self.trees.controller("cpu"), &self.trees.unified) {
            (Some(hierarchy), _) => {
                write(&hierarchy.mount.join(&self.path).join("cpu.shares"), &shares.to_string())
            }
            (None, Some(unified)) => v2::set_weight(&unified.join(&self.path), shares),
            (None, None) => Ok(()),
        }
    }

    /// Processes killed for lack of memory.
    pub fn oom_kills(&self) -> u64 {
        let Some((dir, names)) = self.memory_files() else { return 0 };
        keyed_number(&dir.join(names.events), "oom_kill").unwrap_or(0)
    }

    /// Whether the job has been at its own memory limit. If not, its processes were killed because the
    /// host ran out of memory. Cgroup v1 reports only the peak, which includes the page cache.
    pub(crate) fn has_reached_limit(&self) -> bool {
        let Some((dir, names)) = self.memory_files() else { return true };
        if names == V2_MEMORY {
            return keyed_number(&dir.join(names.events), "oom") != Some(0);
        }
        let peak_and_limit = number(&dir.join(names.peak)).zip(number(&dir.join(names.limit)));
        peak_and_limit.is_none_or(|(peak, limit)| peak >= limit / 10 * 9)
    }

    /// A file to poll: it becomes ready when [`oom_kills`](Self::oom_kills) may have increased.
    pub(crate) fn oom_watch(&self) -> io::Result<Option<OomWatch>> {
        let Some((dir, names)) = self.memory_files() else { return Ok(None) };
        if names == V2_MEMORY {
            return Ok(Some(OomWatch::Events(File::open(dir.join(names.events))?)));
        }
        let event = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        let control = File::open(dir.join(names.events))?;
        let order = format!("{} {}", event.as_raw_fd(), control.as_raw_fd());
        write(&dir.join("cgroup.event_control"), &order)?;
        Ok(Some(OomWatch::Eventfd(event)))
    }

    /// The directories in the v1 hierarchies and in the v2 tree.
    pub(super) fn places(&self) -> (Vec<PathBuf>, Option<PathBuf>) {
        let v1 = self.trees.v1.iter().map(|hierarchy| hierarchy.mount.join(&self.path)).collect();
        (v1, self.trees.unified.as_ref().map(|mount| mount.join(&self.path)))
    }

    /// The directories of the job in all trees.
    pub fn dirs(&self) -> Vec<PathBuf> {
        self.trees.dirs(&self.path)
    }

    /// The directory that accounts memory, and the names of its files.
    fn memory_files(&self) -> Option<(PathBuf, MemoryFiles)> {
        if let Some(hierarchy) = self.trees.controller("memory") {
            return Some((hierarchy.mount.join(&self.path), V1_MEMORY));
        }
        let dir = self.trees.unified.as_ref()?.join(&self.path);
        v2::controllers(&dir).iter().any(|name| name == "memory").then_some((dir, V2_MEMORY))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct MemoryFiles {
    used: &'static str,
    peak: &'static str,
    limit: &'static str,
    /// The file that counts processes killed for lack of memory.
    events: &'static str,
}

const V1_MEMORY: MemoryFiles = MemoryFiles {
    used: "memory.usage_in_bytes",
    peak: "memory.max_usage_in_bytes",
    limit: "memory.limit_in_bytes",
    events: "memory.oom_control",
};
const V2_MEMORY: MemoryFiles = MemoryFiles {
    used: "memory.current",
    peak: "memory.peak",
    limit: "memory.max",
    events: "memory.events",
};

/// How the kernel reports that it killed a process for lack of memory.
#[derive(Debug)]
pub(crate) enum OomWatch {
    /// Of v1: readable after a kill.
    Eventfd(OwnedFd),
    /// Of v2: has an exceptional condition after a kill.
    Events(File),
}

impl OomWatch {
    /// The events to poll for.
    pub(crate) fn flags(&self) -> PollFlags {
        match self {
            Self::Eventfd(_) => PollFlags::IN,
            Self::Events(_) => PollFlags::PRI,
        }
    }

    /// Consumes the event, so that the next one is visible.
    pub(crate) fn acknowledge(&self) {
        let mut buffer = [0; 512];
        // The content is not needed, because the counters are read.
        let _ = match self {
            Self::Eventfd(event) => rustix::io::read(event, &mut buffer[..8]).map(drop),
            Self::Events(file) => rustix::io::pread(file, &mut buffer, 0).map(drop),
        };
    }
}

impl AsFd for OomWatch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Eventfd(event) => event.as_fd(),
            Self::Events(file) => file.as_fd(),
        }
    }
}

/// Child cgroups of `dir`.
pub(super) fn children(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|e| e.path())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kill_below_the_limit_is_attributed_to_the_host() {
        let v1 = "cgroup none rw,memory";
        for (kind, file, text, is_at_limit) in [
            ("cgroup2 none rw", "memory.events", "max 70\noom 0\noom_kill 1\n", false),
            ("cgroup2 none rw", "memory.events", "max 70\noom 1\noom_kill 1\n", true),
            (v1, "memory.max_usage_in_bytes", "400\n", false),
            (v1, "memory.max_usage_in_bytes", "1000\n", true),
        ] {
            let root = tempfile::tempdir().unwrap();
            let mount = format!("1 1 0:1 / {} rw - {kind}", root.path().display());
            let job = Cgroups::from_mountinfo(&mount).job("flynn", "user", "job").unwrap();
            let dir = job.dirs().remove(0);
            fs::create_dir_all(&dir).unwrap();
            fs::write(dir.join("cgroup.controllers"), "memory").unwrap();
            fs::write(dir.join("memory.limit_in_bytes"), "1000").unwrap();
            fs::write(dir.join(file), text).unwrap();
            assert_eq!(job.has_reached_limit(), is_at_limit, "{text}");
        }
    }
}
