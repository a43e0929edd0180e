//! Whether a copy of the database fits on a volume. The disk may be shared with another server, so a copy never
//! uses its reserve.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use kit_units::Bytes;

use crate::data::DataDirectory;
use crate::disk_guard::{self, CHECK_INTERVAL, Space};
use crate::engine::PostgresError;

/// Checks that a copy of `size` bytes fits. The old data is removed only if the copy then fits, and not otherwise.
pub(crate) fn prepare_for_copy(data: &DataDirectory, size: u64) -> Result<(), PostgresError> {
    data.remove_staged()?;
    let disk = rustix::fs::statvfs(data.volume());
    let disk = disk.map_err(|error| PostgresError::FreeSpace(error.into()))?;
    let free = disk.f_bavail * disk.f_frsize;
    // A tenth more is for the log that is written during the copy.
    let needed = size + size / 10 + disk_guard::reserve(disk.f_blocks * disk.f_frsize);
    if free >= needed {
        return Ok(());
    }
    let available = free + disk_usage(data.path());
    if available < needed {
        return Err(PostgresError::NoSpace { needed: Bytes(needed), available: Bytes(available) });
    }
    Ok(data.remove()?)
}

/// Returns when only the reserve of the volume's disk is left.
pub(crate) async fn wait_until_exhausted(data: &DataDirectory) {
    while !Space::of(data.volume()).is_ok_and(|space| space == Space::Reserve) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// The bytes that removing `path` would free. Files that cannot be read count as empty.
fn disk_usage(path: &Path) -> u64 {
    let Ok(metadata) = fs::symlink_metadata(path) else { return 0 };
    if !metadata.is_dir() {
        return metadata.blocks() * 512;
    }
    fs::read_dir(path).into_iter().flatten().flatten().map(|entry| disk_usage(&entry.path())).sum()
}
