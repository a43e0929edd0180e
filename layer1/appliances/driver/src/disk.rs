//! The free space of a volume's disk, of which databases leave a reserve for the platform.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

pub use appliance_api::disk::{reserve, usable};

/// The free space of a disk, compared with its reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    Enough,
    /// Nothing changes in this range, so that databases do not switch back and forth.
    Little,
    Reserve,
}

impl Space {
    pub fn of(path: &Path) -> std::io::Result<Self> {
        free_and_size(path).map(|(free, size)| Self::new(free, size))
    }

    pub fn new(free: u64, size: u64) -> Self {
        match free {
            _ if free < reserve(size) => Self::Reserve,
            _ if usable(free, size) == 0 => Self::Little,
            _ => Self::Enough,
        }
    }
}

/// The bytes that have to be freed before the space is [`Space::Enough`].
pub fn missing(free: u64, size: u64) -> u64 {
    (reserve(size) + reserve(size) / 4 + 1).saturating_sub(free)
}

/// Whether a volume has grown so much that the limits which follow its size are set again.
pub fn has_grown(before: u64, now: u64) -> bool {
    now > before.saturating_add(before / 16)
}

/// The available and the total bytes of the file system of `path`.
pub fn free_and_size(path: &Path) -> std::io::Result<(u64, u64)> {
    let disk = rustix::fs::statvfs(path)?;
    Ok((disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize))
}

/// The bytes that removing `path` would free. Files that cannot be read count as empty.
pub fn usage(path: &Path) -> u64 {
    let Ok(metadata) = fs::symlink_metadata(path) else { return 0 };
    if !metadata.is_dir() {
        return metadata.blocks() * 512;
    }
    fs::read_dir(path).into_iter().flatten().flatten().map(|entry| usage(&entry.path())).sum()
}
