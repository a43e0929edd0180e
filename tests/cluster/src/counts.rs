//! Counts of the host resources that jobs could leak.

use std::path::Path;

use crate::node::Node;

/// Scratch disks that a host keeps ready once it has had a job.
const SPARE_DISKS: usize = 4;

/// Resource counts that must not grow with the number of finished jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counts {
    cgroups: usize,
    processes: usize,
    mounts: usize,
    loops: usize,
    spare_disks: usize,
    firewall_programs: usize,
    daemon_files: usize,
}

impl Counts {
    /// Whether the pool of spare disks is full.
    pub fn is_ready(&self) -> bool {
        self.spare_disks == SPARE_DISKS
    }

    /// Whether no count exceeds its value in `before`.
    pub fn is_within(&self, before: &Self) -> bool {
        self.cgroups <= before.cgroups
            && self.processes <= before.processes
            && self.mounts <= before.mounts
            && self.loops <= before.loops
            && self.spare_disks <= before.spare_disks
            // One idle `nft` process lingers for a while.
            && self.firewall_programs <= 1
            && self.daemon_files <= before.daemon_files
    }

    pub fn now(node: &Node) -> Self {
        let prefix = std::env::var(harness::sandbox::PREFIX_ENV).unwrap_or_default();
        // A host that has joined also runs `flynn-host watch`.
        let is_daemon = |pid: &i32| {
            let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            line.split('\0').nth(1) == Some("daemon")
        };
        let daemon = node.host.pids("flynn-host").into_iter().find(is_daemon).unwrap_or(0);
        let listing = |path: String| std::fs::read_dir(path).into_iter().flatten().count();
        let mounts = std::fs::read_to_string(format!("/proc/{daemon}/mounts")).unwrap_or_default();
        let processes = ["flynn-init", "test-apps", "init"].map(|name| node.host.pids(name).len());
        Self {
            cgroups: harness::sweep::cgroups_below(&format!("{prefix}-{}", node.host.id)),
            processes: processes.iter().sum(),
            mounts: mounts.lines().count(),
            loops: count_loop_devices(&node.data_dir()),
            // Only mounted disks count, not their image files.
            spare_disks: mounts.lines().filter(|line| line.contains("/scratch/spares/")).count(),
            firewall_programs: node.host.pids("nft").len(),
            daemon_files: listing(format!("/proc/{daemon}/fd")),
        }
    }
}

/// Counts the loop devices backed by files under `dir`.
fn count_loop_devices(dir: &Path) -> usize {
    let devices = std::fs::read_dir("/sys/block").into_iter().flatten().flatten();
    let files = devices
        .filter_map(|device| std::fs::read_to_string(device.path().join("loop/backing_file")).ok());
    files.filter(|file| Path::new(file).starts_with(dir)).count()
}
