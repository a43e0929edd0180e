//! Stops a scheduled backup before it fills a disk, which may be the disk of the platform's databases.

use std::path::Path;
use std::time::Duration;

use crate::error::Error;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A tenth of the disk stays free, but no more than this. Databases become read-only with less.
const MAX_RESERVE: u64 = 5 << 30;

/// Runs `work`, which writes into `folder`, as long as its disk has more than the reserve. None if it was
/// stopped.
pub(super) async fn keeping<T>(
    folder: &Path,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<Option<T>, Error> {
    tokio::select! {
        biased;
        () = until_reached(folder) => Ok(None),
        outcome = work => outcome.map(Some),
    }
}

async fn until_reached(folder: &Path) {
    let is_reached = |disk: rustix::fs::StatVfs| {
        disk.f_bavail * disk.f_frsize < (disk.f_blocks / 10 * disk.f_frsize).min(MAX_RESERVE)
    };
    while !rustix::fs::statvfs(folder).is_ok_and(is_reached) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
