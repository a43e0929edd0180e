//! The CPU time and storage that a platform has used. Times are in seconds and sizes in MB.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use cluster_tests::{Platform, until};

use crate::figures::processor_time;

/// An app has started once it uses less than [`IDLE_CPU`] seconds in this interval.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
const IDLE_CPU: f64 = 0.02;

/// Totals since the host's start.
pub(super) struct Counters {
    pub(super) build_cpu: f64,
    /// System apps and the daemon.
    pub(super) platform_cpu: f64,
    pub(super) written: f64,
}

/// The cgroups of a host's jobs, in the tree that counts CPU time.
pub(super) struct Cgroups {
    root: PathBuf,
    /// The jobs of system apps that share the partition of builds, such as the registry.
    confined: Vec<PathBuf>,
}

impl Cgroups {
    /// Must be called while no build runs.
    pub(super) fn new(platform: &Platform) -> anyhow::Result<Self> {
        let prefix = std::env::var(harness::sandbox::PREFIX_ENV)?;
        let v1 = Path::new("/sys/fs/cgroup/cpuacct");
        let tree = if v1.exists() { v1 } else { Path::new("/sys/fs/cgroup") };
        let root = tree.join(format!("{prefix}-{}", platform.node.host.id));
        Ok(Self { confined: children(&root.join("background")), root })
    }

    pub(super) fn counters(&self, platform: &Platform) -> anyhow::Result<Counters> {
        let daemon = platform.node.host.pids("flynn-host").into_iter().filter_map(processor_time);
        let confined =
            self.confined.iter().map(|job| cpu_time(job)).sum::<anyhow::Result<f64>>()?;
        Ok(Counters {
            build_cpu: cpu_time(&self.root.join("background"))? - confined,
            platform_cpu: cpu_time(&self.root.join("system"))? + confined + daemon.sum::<f64>(),
            written: written()?,
        })
    }

    /// Waits until the build jobs and the old version have exited, and the new one has started. Returns its CPU time.
    pub(super) async fn until_idle(&self) -> anyhow::Result<f64> {
        let background = self.root.join("background");
        let is_built = async || children(&background).iter().all(|job| self.confined.contains(job));
        until("the build jobs have exited", is_built).await?;
        let apps = self.root.join("user");
        until("only the new version runs", async || children(&apps).len() == 1).await?;
        let job = children(&apps).pop().context("the new version has exited")?;
        let is_idle = async || {
            let before = cpu_time(&job);
            tokio::time::sleep(IDLE_INTERVAL).await;
            matches!((before, cpu_time(&job)), (Ok(before), Ok(after)) if after - before < IDLE_CPU)
        };
        until("the new version is idle", is_idle).await?;
        cpu_time(&job)
    }
}

/// What all processes of the sandbox have written to files on disks. A process inherits the counts of the children
/// that it has waited for, so exited processes are included.
pub(super) fn written() -> anyhow::Result<f64> {
    let processes = fs::read_dir("/proc")?.flatten();
    let bytes = processes.filter_map(|entry| {
        entry.file_name().to_str()?.parse::<u32>().ok()?;
        keyed_number(&entry.path().join("io"), "write_bytes: ")
    });
    Ok(bytes.sum::<f64>() / 1e6)
}

fn children(cgroup: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(cgroup).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}

/// Includes the jobs below the cgroup that have exited.
fn cpu_time(cgroup: &Path) -> anyhow::Result<f64> {
    let v1 = keyed_number(&cgroup.join("cpuacct.usage"), "").map(|nanoseconds| nanoseconds / 1e9);
    let v2 = || keyed_number(&cgroup.join("cpu.stat"), "usage_usec ").map(|micros| micros / 1e6);
    v1.or_else(v2).with_context(|| format!("cannot read the CPU time of {}", cgroup.display()))
}

fn keyed_number(file: &Path, key: &str) -> Option<f64> {
    fs::read_to_string(file).ok()?.lines().find_map(|line| line.strip_prefix(key))?.parse().ok()
}

pub(super) struct Storage {
    blobs: f64,
    /// Files that the blob store keeps for their last readers.
    deleted_blobs: f64,
    layers: f64,
    data_directory: f64,
}

impl Storage {
    pub(super) fn read(platform: &Platform) -> anyhow::Result<Self> {
        let (blobs, deleted_blobs) = blob_sizes(platform, "true", "deleted_at IS NOT NULL")?;
        let layers = layer_megabytes(platform)?;
        let data_directory = disk_usage(&platform.node.data_dir())?;
        Ok(Self { blobs, deleted_blobs, layers, data_directory })
    }

    pub(super) fn print_growth(&self, title: &str, before: &Self) {
        for (label, growth) in [
            ("blob store", self.blobs - before.blobs),
            ("blob store, deleted files only", self.deleted_blobs - before.deleted_blobs),
            ("the host's layers", self.layers - before.layers),
            ("the host's data directory", self.data_directory - before.data_directory),
        ] {
            println!("{title}, {label}: {growth:.2} MB");
        }
    }
}

/// The size of the files that the blob store has received since `time`, and of the build caches among them.
pub(super) fn blobs_since(platform: &Platform, time: SystemTime) -> anyhow::Result<(f64, f64)> {
    let seconds = time.duration_since(SystemTime::UNIX_EPOCH)?.as_secs_f64();
    let is_new = format!("created_at >= to_timestamp({seconds})");
    blob_sizes(platform, &is_new, "name LIKE '%-cache.tgz'")
}

/// The size of the files that match `filter`, and of those that also match `subset`.
fn blob_sizes(platform: &Platform, filter: &str, subset: &str) -> anyhow::Result<(f64, f64)> {
    let query = format!(
        "SELECT coalesce(sum(size), 0) / 1e6, coalesce(sum(size) FILTER (WHERE {subset}), 0) / 1e6 \
         FROM files WHERE {filter}"
    );
    let row = platform.sql("blobstore", &query)?;
    let (all, some) = row.split_once('|').with_context(|| format!("unexpected row {row:?}"))?;
    Ok((all.parse()?, some.parse()?))
}

pub(super) fn layer_megabytes(platform: &Platform) -> anyhow::Result<f64> {
    disk_usage(&platform.node.data_dir().join("layers"))
}

/// The allocated size of a directory. This process does not see the host's mounts below it.
fn disk_usage(directory: &Path) -> anyhow::Result<f64> {
    // The exit status is ignored, because du fails when the host removes a file meanwhile.
    let done =
        Command::new("du").args(["--summarize", "--block-size=1"]).arg(directory).output()?;
    let text = String::from_utf8_lossy(&done.stdout);
    let bytes = text.split('\t').next().and_then(|bytes| bytes.parse::<f64>().ok());
    Ok(bytes.with_context(|| format!("du: {}", String::from_utf8_lossy(&done.stderr)))? / 1e6)
}
