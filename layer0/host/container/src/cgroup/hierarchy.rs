//! Finds the mounted cgroup file systems.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use kit_units::Bytes;

use super::files;
use super::{v1, v2};

/// Controllers of v1 in which jobs get a cgroup.
const V1_CONTROLLERS: [&str; 11] = [
    "cpu",
    "cpuacct",
    "cpuset",
    "memory",
    "devices",
    "freezer",
    "blkio",
    "pids",
    "net_cls",
    "net_prio",
    "perf_event",
];

/// Name of the supervisors' cgroup below a host's prefix.
const SUPERVISORS: &str = "supervisors";

/// Which cgroup versions the machine has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CgroupMode {
    /// Only controllers of v1.
    V1,
    /// Only the v2 tree, with its controllers.
    V2,
    /// Controllers of v1 and a v2 tree without cpu, memory and pids.
    Hybrid,
}

/// One mounted v1 hierarchy: often one controller, sometimes several.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hierarchy {
    pub(crate) controllers: Vec<String>,
    pub(crate) mount: PathBuf,
}

/// The mounted cgroup trees of this machine.
#[derive(Clone, Debug)]
pub struct Cgroups {
    pub(crate) v1: Vec<Hierarchy>,
    pub(crate) unified: Option<PathBuf>,
    /// The hierarchy in which systemd on v1 tracks units; jobs get no cgroup there.
    systemd: Option<PathBuf>,
}

impl Cgroups {
    /// Reads them from `/proc/self/mountinfo`.
    pub fn detect() -> io::Result<Self> {
        let found = Self::from_mountinfo(&fs::read_to_string("/proc/self/mountinfo")?);
        if found.v1.is_empty() && found.unified.is_none() {
            return Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "no cgroup file system is mounted",
            ));
        }
        Ok(found)
    }

    /// v1, v2 or both.
    pub fn mode(&self) -> CgroupMode {
        match (self.v1.is_empty(), self.unified.is_some()) {
            (false, true) => CgroupMode::Hybrid,
            (false, false) => CgroupMode::V1,
            (true, _) => CgroupMode::V2,
        }
    }

    /// Which of memory, cpu and processes cannot be limited, because no tree has the controller.
    pub fn missing_limits(&self) -> Vec<&'static str> {
        let unified = self.unified.as_deref().map(v2::controllers).unwrap_or_default();
        let has =
            |name: &str| self.controller(name).is_some() || unified.iter().any(|have| have == name);
        ["memory", "cpu", "pids"].into_iter().filter(|name| !has(name)).collect()
    }

    /// Creates a partition's cgroup, or sets the CPU shares and the disk weight of an existing one.
    pub fn ensure_partition(
        &self,
        prefix: &str,
        partition: &str,
        cpu_shares: u64,
        disk_weight: u32,
    ) -> io::Result<()> {
        let path = files::relative(&[prefix, partition])?;
        for hierarchy in &self.v1 {
            v1::make(hierarchy, &path)?;
            if hierarchy.has("cpu") {
                files::write(
                    &hierarchy.mount.join(&path).join("cpu.shares"),
                    &cpu_shares.to_string(),
                )?;
            }
            if hierarchy.has("blkio") {
                set_disk_weight(&hierarchy.mount.join(&path), disk_weight);
            }
        }
        if let Some(unified) = &self.unified {
            v2::make(unified, &path)?;
            v2::set_weight(&unified.join(&path), cpu_shares)?;
            set_disk_weight(&unified.join(&path), disk_weight);
        }
        Ok(())
    }

    /// Keeps the kernel from reclaiming the first `amount` that the platform's jobs and the supervisors
    /// use together, so that their code stays in memory while apps thrash. It needs the memory controller
    /// of cgroup v2, and the mount option `memory_recursiveprot`, which systemd sets.
    pub fn protect_platform(&self, prefix: &str, amount: Bytes) -> io::Result<()> {
        let Some(unified) = &self.unified else { return Ok(()) };
        for name in ["system", SUPERVISORS] {
            let path = files::relative(&[prefix, name])?;
            v2::make(unified, &path)?;
            // A cgroup gets no more protection than its ancestors. The root has no such file.
            for file in path.ancestors().map(|dir| unified.join(dir).join("memory.min")) {
                if files::number(&file).is_some_and(|current| current < amount.0) {
                    files::write(&file, &amount.0.to_string())?;
                }
            }
        }
        Ok(())
    }

    /// The page cache that [`protect_platform`](Self::protect_platform) keeps in memory now. The kernel
    /// reports it as available all the same. `None` without protection.
    pub fn protected_cache(&self, prefix: &str) -> Option<Bytes> {
        let dir = self.unified.as_ref()?.join(files::relative(&[prefix, "system"]).ok()?);
        let protected = files::number(&dir.join("memory.min"))?;
        let used = files::number(&dir.join("memory.current"))?;
        let stat = |key| files::keyed_number(&dir.join("memory.stat"), key);
        let cache = stat("active_file")?.saturating_add(stat("inactive_file")?);
        Some(Bytes(cache.saturating_sub(used.saturating_sub(protected))))
    }

    /// Moves a supervisor out of the daemon's systemd unit, into a cgroup beside the partitions.
    pub(crate) fn adopt_supervisor(&self, prefix: &str, pid: u32) -> io::Result<()> {
        let path = files::relative(&[prefix, SUPERVISORS])?;
        if let Some(unified) = &self.unified {
            v2::make(unified, &path)?;
            files::write(&unified.join(&path).join("cgroup.procs"), &pid.to_string())?;
        }
        let Some(systemd) = &self.systemd else { return Ok(()) };
        let dir = systemd.join(&path);
        fs::create_dir_all(&dir)?;
        files::write(&dir.join("cgroup.procs"), &pid.to_string())
    }

    /// Directories of `path` in all trees, the unified one last.
    pub(crate) fn dirs(&self, path: &Path) -> Vec<PathBuf> {
        self.v1
            .iter()
            .map(|h| &h.mount)
            .chain(&self.unified)
            .map(|mount| mount.join(path))
            .collect()
    }

    /// One tree in which a cgroup can collect processes without changing their limits.
    pub(super) fn for_tracking(&self) -> io::Result<Self> {
        let v1 = match (&self.unified, self.controller("freezer").or(self.controller("pids"))) {
            (Some(_), _) => Vec::new(),
            (None, Some(hierarchy)) => vec![hierarchy.clone()],
            (None, None) => return Err(io::Error::other("no freezer or pids cgroup is mounted")),
        };
        Ok(Self { v1, unified: self.unified.clone(), systemd: None })
    }

    /// The hierarchy of a v1 controller.
    pub(crate) fn controller(&self, name: &str) -> Option<&Hierarchy> {
        self.v1.iter().find(|hierarchy| hierarchy.has(name))
    }

    pub(super) fn from_mountinfo(text: &str) -> Self {
        let mut found = Self { v1: Vec::new(), unified: None, systemd: None };
        for line in text.lines() {
            found.take_line(line);
        }
        found
    }

    /// `36 35 98:0 /root /mount opts [optional] - type source superoptions`
    fn take_line(&mut self, line: &str) -> Option<()> {
        let (left, right) = line.split_once(" - ")?;
        let mount = PathBuf::from(left.split(' ').nth(4)?.replace("\\040", " "));
        let mut right = right.split(' ');
        let kind = right.next()?;
        let options = right.nth(1)?;
        match kind {
            "cgroup2" if self.unified.is_none() => self.unified = Some(mount),
            "cgroup" if options.split(',').any(|option| option == "name=systemd") => {
                self.systemd = self.systemd.take().or(Some(mount));
            }
            "cgroup" => {
                let controllers: Vec<_> = options
                    .split(',')
                    .filter(|option| V1_CONTROLLERS.contains(option))
                    .map(str::to_owned)
                    .collect();
                let known = controllers.iter().any(|name| self.controller(name).is_some());
                if !controllers.is_empty() && !known {
                    self.v1.push(Hierarchy { controllers, mount });
                }
            }
            _ => {}
        }
        Some(())
    }
}

/// The files with the weight for disks: which exist depends on the kernel and on its I/O scheduler.
const DISK_WEIGHTS: [&str; 3] = ["io.weight", "io.bfq.weight", "blkio.bfq.weight"];

/// Sets the weight where the kernel supports it.
fn set_disk_weight(dir: &Path, weight: u32) {
    for file in DISK_WEIGHTS {
        // Some kernels have the file and refuse the weight while no disk uses its I/O scheduler.
        drop(files::write(&dir.join(file), &weight.to_string()));
    }
}

impl Hierarchy {
    pub(crate) fn has(&self, controller: &str) -> bool {
        self.controllers.iter().any(|name| name == controller)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hybrid_machine_is_told_by_its_mounts() {
        let found = Cgroups::from_mountinfo(
            "32 31 0:29 / /sys/fs/cgroup/cpu,cpuacct rw shared:1 - cgroup cgroup rw,cpu,cpuacct\n\
             35 31 0:32 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory\n\
             40 31 0:37 / /sys/fs/cgroup/systemd rw,relatime - cgroup cgroup rw,name=systemd\n\
             41 31 0:38 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw\n\
             27 1 254:0 / / rw,relatime - ext4 /dev/vda rw\n",
        );
        assert_eq!(found.mode(), CgroupMode::Hybrid);
        assert_eq!(found.v1.len(), 2);
        assert_eq!(
            found.controller("cpuacct").unwrap().mount,
            Path::new("/sys/fs/cgroup/cpu,cpuacct")
        );
        assert_eq!(found.unified.as_deref(), Some(Path::new("/sys/fs/cgroup/unified")));
    }

    #[test]
    fn a_machine_with_only_the_unified_tree_is_v2() {
        let found = Cgroups::from_mountinfo(
            "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n",
        );
        assert_eq!(found.mode(), CgroupMode::V2);
    }

    #[test]
    fn only_page_cache_within_the_protected_amount_is_protected() {
        let root = tempfile::tempdir().unwrap();
        let mount = format!("1 1 0:1 / {} rw - cgroup2 none rw", root.path().display());
        let (trees, dir) = (Cgroups::from_mountinfo(&mount), root.path().join("flynn/system"));
        assert_eq!(trees.protected_cache("flynn"), None);
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("memory.min"), "400").unwrap();
        fs::write(dir.join("memory.stat"), "inactive_file 50\nactive_file 150\n").unwrap();
        for (used, want) in [("300", 200), ("450", 150), ("900", 0)] {
            fs::write(dir.join("memory.current"), used).unwrap();
            assert_eq!(trees.protected_cache("flynn"), Some(Bytes(want)), "{used}");
        }
    }
}
