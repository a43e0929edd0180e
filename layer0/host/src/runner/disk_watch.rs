//! Reports in the app's log that a job's scratch disk is full. The program itself only gets "no
//! space left on device", and few users expect a limit on `/tmp`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use host_api::Job;
use kit_units::Bytes;
use tokio::time::Instant;

use super::ending::with_space;

/// Short, because a program soon removes a file that did not fit.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The free percentage below which the disk counts as full, and from which it counts as having room
/// again.
const FULL_BELOW: u64 = 2;
const FREE_AGAIN_FROM: u64 = 10;

/// Watches how full one job's scratch disk is.
#[derive(Debug)]
pub(super) struct DiskWatch {
    mount_point: PathBuf,
    limit: Bytes,
    /// The command that raises the limit.
    remedy: String,
    next: Instant,
    reported: bool,
}

impl DiskWatch {
    pub(super) fn new(mount_point: PathBuf, limit: Bytes, job: &Job) -> Self {
        let more = Bytes::mib((limit.0 >> 20).max(1).saturating_mul(4));
        let remedy = match job.meta("flynn-controller.type").filter(|kind| !kind.is_empty()) {
            Some(kind) => format!("`flynn limit set {kind} temp_disk={more}` raises the limit"),
            None => "raise the temp_disk limit".to_owned(),
        };
        Self { mount_point, limit, remedy, next: Instant::now(), reported: false }
    }

    /// Returns when the disk should be checked.
    pub(super) async fn is_due(&self) {
        tokio::time::sleep_until(self.next).await;
    }

    /// The text to log when the disk has become full.
    pub(super) fn look(&mut self) -> Option<String> {
        self.next = kit_tasks::next_tick(CHECK_INTERVAL);
        let free = free_hundredths(&self.mount_point, self.limit)?;
        let is_new = free < FULL_BELOW && !self.reported;
        self.reported = free < if self.reported { FREE_AGAIN_FROM } else { FULL_BELOW };
        is_new.then(|| {
            if crate::scratch::is_held(&self.mount_point) {
                return "the host's disk is nearly full: files outside of volumes, also in /tmp, \
                        cannot grow until space is freed"
                    .to_owned();
            }
            format!(
                "the job's scratch disk is full ({}): files outside of volumes, also in /tmp, \
                 cannot grow; {}",
                with_space(self.limit),
                self.remedy
            )
        })
    }
}

/// The free percentage of the disk; `None` when it is not mounted there.
fn free_hundredths(mount_point: &Path, size: Bytes) -> Option<u64> {
    let disk = rustix::fs::statvfs(mount_point).ok()?;
    let is_ours = disk.f_blocks * disk.f_frsize <= size.0.max(16 << 20).saturating_mul(2);
    (is_ours && disk.f_blocks > 0).then(|| disk.f_bavail * 100 / disk.f_blocks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_full_disk_is_reported_once() {
        let dir = tempfile::tempdir().unwrap();
        let flags = rustix::mount::MountFlags::empty();
        rustix::mount::mount("disk", dir.path(), "tmpfs", flags, Some(c"size=16m")).unwrap();
        let mut job = Job::new("host1-a".parse().unwrap());
        job.metadata.insert("flynn-controller.type".into(), "web".into());
        let mut watch = DiskWatch::new(dir.path().to_owned(), Bytes::mib(16), &job);
        assert_eq!(watch.look(), None);
        let file = dir.path().join("upload");
        for _ in 0..2 {
            std::fs::write(&file, vec![1; 17 << 20]).unwrap_err();
            let notice = watch.look().unwrap();
            assert!(notice.contains("is full (16 MB)"), "{notice}");
            assert!(notice.contains("`flynn limit set web temp_disk=64MB`"), "{notice}");
            assert_eq!(watch.look(), None);
            std::fs::remove_file(&file).unwrap();
            assert_eq!(watch.look(), None);
        }
        rustix::mount::unmount(dir.path(), rustix::mount::UnmountFlags::DETACH).unwrap();
    }

    #[test]
    fn the_hosts_disk_is_not_a_jobs_disk() {
        assert_eq!(free_hundredths(Path::new("/"), Bytes::mib(16)), None);
        assert_eq!(free_hundredths(Path::new("/nowhere"), Bytes::mib(16)), None);
    }
}
