//! One scratch disk: an image file and its mount point, side by side with the same name. Every call
//! blocks.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use host_image::{FileSystem, mount_open_file};
use kit_atomic_file::unless_missing;
use rustix::fs::SeekFrom;
use rustix::io::Errno;
use rustix::mount::UnmountFlags;

use super::{ScratchError, io_error};

/// A disk, which need not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Disk {
    image: PathBuf,
    mount_point: PathBuf,
}

impl Disk {
    pub(super) fn new(folder: &Path, name: &str) -> Self {
        Self { image: folder.join(format!("{name}.img")), mount_point: folder.join(name) }
    }

    pub(super) fn mount_point(&self) -> &Path {
        &self.mount_point
    }

    pub(super) fn image(&self) -> &Path {
        &self.image
    }

    /// Whether the disk is there and mounted.
    pub(super) fn is_mounted(&self) -> bool {
        let device = |path: &Path| fs::metadata(path).map(|about| about.dev());
        match (device(&self.image), device(&self.mount_point)) {
            (Ok(host), Ok(disk)) => host != disk,
            (Ok(_) | Err(_), _) => false,
        }
    }

    /// The number of errors that ext4 has reported; `None` unless the disk is mounted.
    pub(super) fn error_count(&self) -> Option<u64> {
        let device = fs::metadata(&self.mount_point).ok().filter(|_| self.is_mounted())?.dev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let device = fs::read_link(format!("/sys/dev/block/{major}:{minor}")).ok()?;
        let count = Path::new("/sys/fs/ext4").join(device.file_name()?).join("errors_count");
        fs::read_to_string(count).ok()?.trim().parse().ok()
    }

    /// Copies a template and mounts the copy.
    pub(super) fn make(&self, template: &Path) -> Result<(), ScratchError> {
        copy_sparse(template, &self.image)
            .map_err(io_error("copy the template to", &self.image))?;
        self.mount()
    }

    /// Mounts the image, which stays locked until the kernel has released its file system.
    pub(super) fn mount(&self) -> Result<(), ScratchError> {
        fs::create_dir_all(&self.mount_point).map_err(io_error("make", &self.mount_point))?;
        let mount = || {
            let file = OpenOptions::new().read(true).write(true).open(&self.image)?;
            file.try_lock()?;
            mount_open_file(&file, &self.image, &self.mount_point, FileSystem::Ext4)
        };
        mount().map_err(io_error("mount", &self.image))
    }

    /// Renames the mounted disk. If that fails, both are removed.
    pub(super) fn rename_or_remove(&self, other: &Self) -> Result<(), ScratchError> {
        if let Err(error) = self.move_to(other) {
            // The caller creates a new disk instead.
            drop(other.remove());
            self.remove()?;
            return Err(error);
        }
        unless_missing(fs::remove_dir(&self.mount_point))
            .map_err(io_error("remove", &self.mount_point))
    }

    fn move_to(&self, other: &Self) -> Result<(), ScratchError> {
        fs::create_dir_all(&other.mount_point).map_err(io_error("make", &other.mount_point))?;
        let renamed = fs::rename(&self.image, &other.image);
        let moved = renamed
            .and_then(|()| Ok(rustix::mount::mount_move(&self.mount_point, &other.mount_point)?));
        moved.map_err(io_error("move", &self.mount_point))
    }

    /// Unmounts and removes the disk; missing parts are no error.
    pub(super) fn remove(&self) -> Result<(), ScratchError> {
        // Detaches a busy mount; its loop device disappears with the last user.
        let _ = rustix::mount::unmount(&self.mount_point, UnmountFlags::DETACH);
        unless_missing(fs::remove_dir(&self.mount_point))
            .map_err(io_error("remove", &self.mount_point))?;
        unless_missing(fs::remove_file(&self.image)).map_err(io_error("remove", &self.image))
    }
}

/// Copies a sparse file and keeps its holes.
fn copy_sparse(from: &Path, to: &Path) -> io::Result<()> {
    let from = File::open(from)?;
    let mut options = OpenOptions::new();
    let to = options.read(true).write(true).create(true).truncate(true).open(to)?;
    to.set_len(from.metadata()?.len())?;
    let mut at = 0;
    while let Some(start) = seek(&from, SeekFrom::Data(at))? {
        let end = seek(&from, SeekFrom::Hole(start))?.unwrap_or(start);
        copy_range(&from, &to, start, end)?;
        at = end;
    }
    Ok(())
}

/// `None` after the last data.
fn seek(file: impl AsFd, to: SeekFrom) -> io::Result<Option<u64>> {
    match rustix::fs::seek(file, to) {
        Err(Errno::NXIO) => Ok(None),
        other => Ok(Some(other?)),
    }
}

fn copy_range(from: &File, to: &File, start: u64, end: u64) -> io::Result<()> {
    let (mut read, mut written) = (start, start);
    while read < end {
        let rest = usize::try_from(end - read).unwrap_or(usize::MAX);
        let count =
            rustix::fs::copy_file_range(from, Some(&mut read), to, Some(&mut written), rest)?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    #[test]
    fn a_copy_has_the_same_data_and_holes() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        let file = File::create(&from).unwrap();
        file.set_len(64 << 20).unwrap();
        for at in [0, 4096 * 7, 33 << 20] {
            file.write_all_at(b"something", at).unwrap();
        }
        copy_sparse(&from, &to).unwrap();
        assert!(fs::read(&from).unwrap() == fs::read(&to).unwrap(), "the bytes differ");
        assert!(fs::metadata(&to).unwrap().blocks() * 512 < 1 << 20, "the holes are filled");
    }
}
