//! Takes the free space of a scratch disk away from its job while the host's disk is nearly full.
//! The disks' images are sparse and promise more than the host may have, and the platform's own data
//! is on the same disk. A job whose disk is full gets an error; one whose image cannot grow would
//! have a damaged file system.

use std::fs::File;
use std::io;
use std::path::Path;

use kit_atomic_file::unless_missing;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

/// The file that takes the space. It is outside of what the job sees.
const FILE: &str = "held-by-the-host";

/// Whether the disk's free space is taken.
pub(crate) fn is_held(mount_point: &Path) -> bool {
    mount_point.join(FILE).exists()
}

/// Takes the free space of a mounted disk, without writing to it.
pub(super) fn hold(mount_point: &Path) -> io::Result<()> {
    if is_held(mount_point) {
        return Ok(());
    }
    let disk = rustix::fs::statvfs(mount_point)?;
    let file = File::create(mount_point.join(FILE))?;
    let free = disk.f_bavail * disk.f_frsize;
    match rustix::fs::fallocate(&file, FallocateFlags::KEEP_SIZE, 0, free.max(1)) {
        // What there was is taken: the file system needs some of the space itself.
        Ok(()) | Err(Errno::NOSPC) => {}
        Err(error) => return Err(error.into()),
    }
    // The image grows by the description of the file now, while the host's disk has room.
    Ok(rustix::fs::syncfs(&file)?)
}

/// Gives the space back.
pub(super) fn release(mount_point: &Path) -> io::Result<()> {
    unless_missing(std::fs::remove_file(mount_point.join(FILE)))
}
