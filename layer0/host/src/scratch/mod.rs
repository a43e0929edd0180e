//! The scratch disk of each job, with a size limit: a sparse ext4 image, copied from a template of
//! its size and mounted over a loop device, so that no job needs mkfs.
//!
//! Creating a disk takes some milliseconds; a few of the default size are kept in reserve ([`spares`]).

mod disk;
mod held;
mod saved;
mod spares;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kit_ids::JobId;
use kit_units::Bytes;
use parking_lot::MutexGuard;
use tokio::process::Command;
use tokio::sync::Mutex;

use disk::Disk;
pub(crate) use held::is_held;
use spares::Spares;

/// Sizes are rounded up to a multiple of this, to keep the number of templates small.
const SIZE_STEP: u64 = 16 << 20;
/// The smallest size of a disk.
const MIN_SIZE: u64 = 16 << 20;

/// All scratch disks of the host.
#[derive(Debug)]
pub(crate) struct Scratch {
    dir: PathBuf,
    /// Templates are created one at a time.
    template_lock: Mutex<()>,
    spares: Spares,
    /// A disk is never created and removed at the same time: a creation whose caller was cancelled
    /// may still run when its job is cleaned up.
    in_progress: parking_lot::Mutex<BTreeMap<JobId, Arc<DiskCreation>>>,
}

#[derive(Debug, Default)]
struct DiskCreation {
    in_use: parking_lot::Mutex<()>,
    /// Set when the caller was cancelled.
    abandoned: AtomicBool,
}

/// Why a job has no scratch disk.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScratchError {
    #[error("cannot {action} {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error("{tool} failed: {stderr}")]
    Tool { tool: &'static str, stderr: String },
    #[error("the job was stopped before its scratch disk was ready")]
    Abandoned,
}

impl Scratch {
    /// Opens the directory. Spare disks of the `usual` size are kept in reserve.
    pub(crate) fn open(dir: PathBuf, usual: Bytes) -> io::Result<Self> {
        for name in ["templates", "jobs", "spares"] {
            fs::create_dir_all(dir.join(name))?;
        }
        let spares = Spares::new(dir.join("spares"), template_of(&dir, usual));
        Ok(Self { dir, template_lock: Mutex::new(()), spares, in_progress: Default::default() })
    }

    #[cfg(test)]
    async fn make(&self, job: &JobId, size: Bytes) -> Result<PathBuf, ScratchError> {
        self.make_from(job, size, None).await
    }

    /// Mounts a job's disk: the `saved` image if it is usable, or else a new one.
    pub(crate) async fn make_from(
        &self,
        job: &JobId,
        size: Bytes,
        saved: Option<PathBuf>,
    ) -> Result<PathBuf, ScratchError> {
        let template = self.template(size).await?;
        let disk = self.disk(job);
        let mount_point = disk.mount_point().to_owned();
        let creation = Arc::new(DiskCreation::default());
        self.in_progress().insert(job.clone(), creation.clone());
        let _abandon = AbandonOnDrop(creation.clone());
        let spares = self.spares.clone();
        let made = self.run_blocking(move || {
            let _guard = creation.lock();
            if creation.abandoned.load(Ordering::Acquire) {
                return Err(ScratchError::Abandoned);
            }
            match saved.map(|saved| disk.restore(&saved, &template)) {
                Some(Ok(true)) => return Ok(()),
                Some(Err(error)) => {
                    let error = kit_diagnostics::with_causes(&error);
                    tracing::warn!(error, "cannot use a saved scratch disk");
                }
                Some(Ok(false)) | None => {}
            }
            match spares.take(&template) {
                Some(spare) if spare.rename_or_remove(&disk).is_ok() => Ok(()),
                // If a spare disk cannot be used, a new one is created.
                Some(_) | None => disk.remove().and_then(|()| disk.make(&template)),
            }
        });
        made.await.map(|()| mount_point)
    }

    /// Where a job's disk is mounted, if it has one.
    pub(crate) fn mount_point(&self, job: &JobId) -> PathBuf {
        self.disk(job).mount_point().to_owned()
    }

    /// Whether ext4 has reported an error on a job's disk.
    pub(crate) fn is_damaged(&self, job: &JobId) -> bool {
        self.disk(job).error_count().is_some_and(|count| count > 0)
    }

    /// Takes the free space of jobs' disks, so that their images do not grow.
    pub(crate) async fn hold(&self, jobs: Vec<JobId>) {
        self.on_mounted(jobs, held::hold).await;
    }

    /// Gives the space back.
    pub(crate) async fn release(&self, jobs: Vec<JobId>) {
        self.on_mounted(jobs, held::release).await;
    }

    /// Works on the disks that are mounted.
    async fn on_mounted(&self, jobs: Vec<JobId>, work: fn(&Path) -> io::Result<()>) {
        let disks: Vec<_> = jobs.iter().map(|job| self.disk(job)).collect();
        let done = self.run_blocking(move || {
            for disk in disks.iter().filter(|disk| disk.is_mounted()) {
                if let Err(error) = work(disk.mount_point()) {
                    let disk = disk.mount_point().display();
                    tracing::warn!(%disk, %error, "cannot change the free space of a scratch disk");
                }
            }
            Ok(())
        });
        drop(done.await);
    }

    /// Unmounts a job's disk and moves its image to `to`, with only the directory `kept`.
    pub(crate) async fn save(
        &self,
        job: &JobId,
        kept: &'static str,
        to: PathBuf,
    ) -> Result<(), ScratchError> {
        let disk = self.disk(job);
        let creation = self.in_progress().get(job).cloned().unwrap_or_default();
        let saved = self.run_blocking(move || {
            let _guard = creation.lock();
            disk.save(kept, &to)
        });
        saved.await
    }

    /// Unmounts and removes a job's disk; a missing one is no error.
    pub(crate) async fn remove(&self, job: &JobId) -> Result<(), ScratchError> {
        let (disk, creation) = (self.disk(job), self.in_progress().remove(job).unwrap_or_default());
        let removed = self.run_blocking(move || {
            let _guard = creation.lock();
            disk.remove()
        });
        removed.await
    }

    /// Removes all spare disks and the disks of jobs that are not in `kept`.
    pub(crate) async fn sweep(&self, kept: &[JobId]) {
        let spares = self.spares.clone();
        let swept = self.run_blocking(move || spares.sweep());
        if let Err(error) = swept.await {
            tracing::warn!(%error, "cannot remove spare scratch disks");
        }
        let Ok(entries) = fs::read_dir(self.dir.join("jobs")) else { return };
        for entry in entries.flatten() {
            let name = entry.file_name().to_string_lossy().trim_end_matches(".img").to_owned();
            let Ok(job) = name.parse::<JobId>() else { continue };
            if !kept.contains(&job)
                && let Err(error) = self.remove(&job).await
            {
                tracing::warn!(%job, %error, "cannot remove a scratch disk");
            }
        }
    }

    /// Returns a short time after a job got its disk.
    pub(crate) async fn disk_taken(&self) {
        self.spares.disk_taken().await;
    }

    /// Creates the spare disks that are missing.
    pub(crate) async fn make_ready(&self) -> Result<(), ScratchError> {
        let spares = self.spares.clone();
        self.run_blocking(move || spares.fill()).await
    }

    fn disk(&self, job: &JobId) -> Disk {
        Disk::new(&self.dir.join("jobs"), job.as_str())
    }

    fn in_progress(&self) -> MutexGuard<'_, BTreeMap<JobId, Arc<DiskCreation>>> {
        self.in_progress.lock()
    }

    async fn run_blocking(
        &self,
        work: impl FnOnce() -> Result<(), ScratchError> + Send + 'static,
    ) -> Result<(), ScratchError> {
        let lost = |error| io_error("work on", &self.dir)(io::Error::other(error));
        tokio::task::spawn_blocking(work).await.map_err(lost)?
    }

    async fn template(&self, size: Bytes) -> Result<PathBuf, ScratchError> {
        let path = template_of(&self.dir, size);
        let _guard = self.template_lock.lock().await;
        if path.exists() {
            return Ok(path);
        }
        let temporary = path.with_extension("new");
        let file = fs::File::create(&temporary).map_err(io_error("make", &temporary))?;
        file.set_len(steps(size) * SIZE_STEP).map_err(io_error("size", &temporary))?;
        let mut mkfs = Command::new("mkfs.ext4");
        mkfs.args(["-q", "-F", "-m", "0", "-L", "rootfs", "-O", "^has_journal"]);
        mkfs.args(["-E", "lazy_itable_init=1,nodiscard"]).arg(&temporary);
        run(mkfs, "mkfs.ext4").await?;
        fs::rename(&temporary, &path).map_err(io_error("rename", &temporary))?;
        Ok(path)
    }
}

impl DiskCreation {
    fn lock(&self) -> MutexGuard<'_, ()> {
        self.in_use.lock()
    }
}

/// Marks a creation as abandoned when its caller is cancelled.
struct AbandonOnDrop(Arc<DiskCreation>);

impl Drop for AbandonOnDrop {
    fn drop(&mut self) {
        self.0.abandoned.store(true, Ordering::Release);
    }
}

fn steps(size: Bytes) -> u64 {
    size.0.clamp(MIN_SIZE, u64::MAX - SIZE_STEP).div_ceil(SIZE_STEP)
}

fn template_of(dir: &Path, size: Bytes) -> PathBuf {
    dir.join("templates").join(format!("{}.img", steps(size)))
}

async fn run(mut command: Command, tool: &'static str) -> Result<(), ScratchError> {
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = command.output().await.map_err(io_error("run", Path::new(tool)))?;
    if output.status.success() {
        return Ok(());
    }
    Err(ScratchError::Tool {
        tool,
        stderr: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
    })
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ScratchError {
    let path = path.to_owned();
    move |source| ScratchError::Io { action, path, source }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(120);
    const SIZE: Bytes = Bytes(MIN_SIZE);

    fn job(name: &str) -> JobId {
        format!("host1-{name}").parse().unwrap()
    }

    /// Images below a folder that have a loop device, by the end of their path.
    fn looped(dir: &Path) -> Vec<String> {
        let devices = fs::read_dir("/sys/block").unwrap().flatten();
        let files =
            devices.filter_map(|dev| fs::read_to_string(dev.path().join("loop/backing_file")).ok());
        let below = |file: String| Some(file.trim().strip_prefix(dir.to_str()?)?.to_owned());
        let mut found: Vec<_> = files.filter_map(below).collect();
        found.sort();
        found
    }

    /// Waits until only these have one: another program may have a device open for a moment.
    fn until_looped(dir: &Path, wanted: &[&str]) {
        let started = Instant::now();
        while looped(dir) != wanted {
            assert!(started.elapsed() < TIMEOUT, "{:?} stay, not {wanted:?}", looped(dir));
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// The contents of the directories of spares and of jobs.
    fn names(dir: &Path) -> Vec<String> {
        let list = |name: &str| fs::read_dir(dir.join(name)).unwrap().flatten();
        let names = list("spares").chain(list("jobs"));
        names.map(|entry| entry.file_name().into_string().unwrap()).collect()
    }

    async fn with_spares(dir: &Path) -> Scratch {
        let scratch = Scratch::open(dir.to_owned(), SIZE).unwrap();
        scratch.make(&job("first"), SIZE).await.unwrap();
        tokio::time::timeout(TIMEOUT, scratch.disk_taken()).await.unwrap();
        scratch.make_ready().await.unwrap();
        assert_eq!(scratch.spares.count(), 4);
        scratch
    }

    #[tokio::test]
    async fn a_job_gets_a_spare_disk() {
        let dir = tempfile::tempdir().unwrap();
        let scratch = with_spares(dir.path()).await;
        let disk = scratch.make(&job("second"), SIZE).await.unwrap();
        assert_eq!((scratch.spares.count(), looped(dir.path()).len()), (3, 5));
        fs::write(disk.join("file"), "kept").unwrap();
        let other = scratch.make(&job("third"), Bytes(3 * SIZE_STEP)).await.unwrap();
        assert_eq!(scratch.spares.count(), 3, "no spare one has its size");
        assert!(!other.join("file").exists());
        for name in ["first", "second", "third"] {
            scratch.remove(&job(name)).await.unwrap();
        }
        assert!(names(dir.path()).iter().all(|name| !name.starts_with("host1")));
        scratch.sweep(&[]).await;
        assert_eq!(names(dir.path()), [""; 0]);
        until_looped(dir.path(), &[]);
    }

    /// This happens on a full disk, where the mount point cannot be created.
    #[tokio::test]
    async fn a_held_disk_is_full_until_it_is_released() {
        let dir = tempfile::tempdir().unwrap();
        let scratch = Scratch::open(dir.path().to_owned(), SIZE).unwrap();
        let disk = scratch.make(&job("app"), SIZE).await.unwrap();
        let write = || fs::write(disk.join("upload"), vec![1; 4 << 20]);
        for _ in 0..2 {
            // A job without a disk is no error, nor is a second call.
            scratch.hold(vec![job("app"), job("other")]).await;
            assert!(is_held(&disk));
            assert_eq!(write().unwrap_err().kind(), io::ErrorKind::StorageFull);
        }
        let image = fs::metadata(dir.path().join("jobs/host1-app.img")).unwrap();
        let used = std::os::unix::fs::MetadataExt::blocks(&image) * 512;
        assert!(used < 4 << 20, "the image has not grown: {used}");
        scratch.release(vec![job("app"), job("other")]).await;
        assert!(!is_held(&disk));
        write().unwrap();
        scratch.remove(&job("app")).await.unwrap();
        scratch.sweep(&[]).await;
    }

    #[tokio::test]
    async fn a_spare_disk_that_cannot_be_used_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let scratch = with_spares(dir.path()).await;
        fs::write(dir.path().join("jobs/host1-second"), "in the way").unwrap();
        scratch.make(&job("second"), SIZE).await.unwrap_err();
        assert_eq!(scratch.spares.count(), 3);
        let jobs = ["/jobs/host1-first.img"].into_iter();
        let spares = ["/spares/2.img", "/spares/3.img", "/spares/4.img"];
        until_looped(dir.path(), &jobs.chain(spares).collect::<Vec<_>>());
        scratch.remove(&job("first")).await.unwrap();
        scratch.sweep(&[]).await;
        until_looped(dir.path(), &[]);
    }

    #[tokio::test]
    async fn spare_disks_of_a_killed_daemon_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let killed = with_spares(dir.path()).await;
        killed.make(&job("kept"), SIZE).await.unwrap();
        // What a killed daemon can leave: an unfinished disk, and one that was being renamed.
        fs::write(dir.path().join("spares/77.img"), "begun").unwrap();
        let taken = killed.spares.take(&template_of(dir.path(), SIZE)).unwrap();
        let renamed = dir.path().join("jobs/host1-half.img");
        fs::rename(taken.mount_point().with_extension("img"), renamed).unwrap();
        drop(killed);
        let next = Scratch::open(dir.path().to_owned(), SIZE).unwrap();
        next.sweep(&[job("kept")]).await;
        until_looped(dir.path(), &["/jobs/host1-kept.img"]);
        assert_eq!(names(dir.path()).len(), 2, "{:?}", names(dir.path()));
        next.remove(&job("kept")).await.unwrap();
        assert_eq!(names(dir.path()), [""; 0]);
        until_looped(dir.path(), &[]);
    }

    #[test]
    fn a_disk_is_removed_if_its_job_was_cancelled() {
        let dir = tempfile::tempdir().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let scratch = Scratch::open(dir.path().to_owned(), SIZE).unwrap();
            scratch.template(SIZE).await.unwrap();
            for at in 0..20 {
                let job = job(&format!("stopped{at}"));
                tokio::select! {
                    biased;
                    made = scratch.make(&job, SIZE) => drop(made),
                    () = std::future::ready(()) => {}
                }
                scratch.remove(&job).await.unwrap();
            }
        });
        // Dropping the runtime waits for its threads.
        drop(runtime);
        assert_eq!(names(dir.path()), [""; 0]);
        until_looped(dir.path(), &[]);
    }
}
