//! The disk of a volume with a size: an ext4 file system in an image file, mounted beside it. The whole size is
//! allocated at once, so that nothing a job has written is lost when others fill the host's disk.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use host_image::{FileSystem, mount_file};
use kit_units::Bytes;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount_remount};

use super::VolumeError;
use crate::disk_reserve;

/// How often a remount is tried, and the pause between two attempts.
const REMOUNT_ATTEMPTS: usize = 500;
const REMOUNT_PAUSE: Duration = Duration::from_millis(20);

/// What mkfs.ext4 chooses by the size at creation, and a resize keeps. A copy needs the same to hold as many files.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Layout {
    block_size: Option<u64>,
    bytes_per_inode: Option<u64>,
}

impl Layout {
    /// The layout in an archive's gzip comment, which is not trusted. An archive without one gets as many inodes as any
    /// volume of its size can have.
    pub(super) fn parse(comment: &[u8]) -> Self {
        let comment = String::from_utf8_lossy(comment);
        let value =
            |key| comment.split(' ').find_map(|word| word.strip_prefix(key)?.parse::<u64>().ok());
        Self {
            block_size: value("block-size=").filter(|size| [1024, 2048, 4096].contains(size)),
            bytes_per_inode: Some(value("bytes-per-inode=").unwrap_or(0).clamp(4096, 1 << 20)),
        }
    }
}

impl std::fmt::Display for Layout {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [block, inode] = [self.block_size, self.bytes_per_inode].map(Option::unwrap_or_default);
        write!(f, "block-size={block} bytes-per-inode={inode}")
    }
}

/// The disk of one volume. All calls block.
#[derive(Clone, Debug)]
pub(super) struct Disk {
    image: PathBuf,
    /// The larger image that replaces it in an offline resize.
    copy: PathBuf,
    mount_point: PathBuf,
}

impl Disk {
    /// The disk in a volume's directory, whether it exists or not.
    pub(super) fn of(volume: &Path) -> Self {
        let (image, copy) = (volume.join("disk.img"), volume.join("disk.next"));
        Self { image, copy, mount_point: volume.join("files") }
    }

    /// Where its files are while it is mounted.
    pub(super) fn mount_point(&self) -> &Path {
        &self.mount_point
    }

    /// Creates it, empty, and mounts it.
    pub(super) fn create(&self, size: Bytes, layout: Layout) -> Result<(), VolumeError> {
        self.unmount();
        fs::create_dir_all(&self.mount_point)?;
        extend(&File::create(&self.image)?, size)?;
        let mut mkfs = Command::new("mkfs.ext4");
        for (option, value) in [("-b", layout.block_size), ("-i", layout.bytes_per_inode)] {
            mkfs.args(value.into_iter().flat_map(|value| [option.to_owned(), value.to_string()]));
        }
        mkfs.args(["-q", "-F", "-m", "0", "-E", "lazy_itable_init=1,nodiscard"]).arg(&self.image);
        run(mkfs.stdin(Stdio::null()), &[0])?;
        self.mount()?;
        // Databases start in an empty directory only.
        fs::remove_dir(self.mount_point.join("lost+found"))?;
        Ok(File::open(&self.mount_point)?.sync_all()?)
    }

    pub(super) fn size(&self) -> io::Result<u64> {
        Ok(fs::metadata(&self.image)?.len())
    }

    /// Allocates the holes of the image, unless the host would then be short of disk space.
    pub(super) fn fill_holes(&self) -> Result<(), VolumeError> {
        let metadata = fs::metadata(&self.image)?;
        let missing = Bytes(metadata.len().saturating_sub(metadata.blocks() * 512));
        if missing.0 == 0 {
            return Ok(());
        }
        let image = File::options().write(true).open(&self.image)?;
        let total = disk_reserve::space(&self.image).map_or(0, |(_, total)| total);
        require_space(&image, missing, 2 * disk_reserve::reserve(total))?;
        Ok(allocate_holes(&image)?)
    }

    /// The layout of the mounted file system.
    pub(super) fn layout(&self) -> io::Result<Layout> {
        let disk = rustix::fs::statvfs(&self.mount_point)?;
        let bytes_per_inode = fs::metadata(&self.image)?.len().checked_div(disk.f_files);
        Ok(Layout { block_size: Some(disk.f_bsize), bytes_per_inode })
    }

    /// Unlike [`unmount`](Self::unmount), leaves an image that is complete and no longer changes.
    pub(super) fn flush_and_unmount(&self) -> io::Result<()> {
        self.make_read_only()?;
        self.unmount();
        Ok(())
    }

    /// Flushes the journal, also for mounts in other namespaces.
    fn make_read_only(&self) -> io::Result<()> {
        // The remount fails while a child of the daemon that has not called exec yet has a closed file still open.
        let mut attempts = 1..REMOUNT_ATTEMPTS;
        while let Err(error) = self.remount(MountFlags::RDONLY) {
            if error.kind() != io::ErrorKind::ResourceBusy || attempts.next().is_none() {
                return Err(error);
            }
            std::thread::sleep(REMOUNT_PAUSE);
        }
        Ok(())
    }

    /// Grows the disk of an import in place, and mounts it again. A crash discards the import anyway.
    pub(super) fn grow_in_place(&self, size: Bytes) -> Result<(), VolumeError> {
        self.flush_and_unmount()?;
        let image = File::options().write(true).open(&self.image)?;
        extend(&image, size)?;
        // The file system is new and clean. Without -f, resize2fs would insist on a check.
        let mut resize = Command::new("resize2fs");
        run(resize.arg("-f").arg(&self.image).arg(in_kib(size)).stdin(Stdio::null()), &[0])?;
        allocate(&image, size)?;
        image.sync_all()?;
        Ok(self.mount()?)
    }

    /// Mounts it, unless it is mounted: after a start of the machine no disk is.
    pub(super) fn mount(&self) -> io::Result<()> {
        if self.is_mounted()? {
            return Ok(());
        }
        mount_file(&self.image, &self.mount_point, FileSystem::Ext4)
    }

    pub(super) fn is_mounted(&self) -> io::Result<bool> {
        Ok(fs::metadata(&self.mount_point)?.dev() != fs::metadata(&self.image)?.dev())
    }

    /// Unmounts it; a job that still ends keeps its own mount until then.
    pub(super) fn unmount(&self) {
        // It is no error if it is not mounted. In a volume without a size, a job can create a link with this name.
        let flags = UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
        let _ = rustix::mount::unmount(&self.mount_point, flags);
    }

    /// Grows the mounted file system. Every step can be repeated.
    pub(super) fn grow_online(&self, size: Bytes) -> Result<(), VolumeError> {
        let image = File::options().write(true).open(&self.image)?;
        extend(&image, size)?;
        kit_atomic_file::unless_missing(fs::remove_file(&self.copy))?;
        let number = fs::metadata(&self.mount_point)?.dev();
        let (major, minor) = (rustix::fs::major(number), rustix::fs::minor(number));
        let entry = fs::read_link(format!("/sys/dev/block/{major}:{minor}"))?;
        let device = Path::new("/dev").join(entry.file_name().unwrap_or_default());
        run(Command::new("losetup").arg("--set-capacity").arg(&device).stdin(Stdio::null()), &[0])?;
        run(Command::new("resize2fs").arg(&device).arg(in_kib(size)).stdin(Stdio::null()), &[0])?;
        // The kernel has zeroed the new inode tables.
        allocate_holes(&image)?;
        Ok(rustix::fs::syncfs(File::open(&self.mount_point)?).map_err(io::Error::from)?)
    }

    /// Allocates the image for an offline resize, unless the disk has this size.
    pub(super) fn reserve_copy(&self, size: Bytes) -> Result<(), VolumeError> {
        if size.0 <= fs::metadata(&self.image)?.len() {
            return Ok(());
        }
        let is_new = !self.has_copy();
        let copy = File::options().write(true).create(true).truncate(false).open(&self.copy)?;
        let extended = extend(&copy, size);
        if extended.is_err() && is_new {
            fs::remove_file(&self.copy)?;
        }
        extended?;
        Ok(self.sync_directory()?)
    }

    /// Whether an offline resize is pending.
    pub(super) fn has_copy(&self) -> bool {
        self.copy.exists()
    }

    /// Copies the mounted file system, which no job may use and which becomes read-only, and grows the copy.
    /// Removes the copy instead if the disk has this size.
    pub(super) fn fill_copy(&self, size: Bytes) -> Result<(), VolumeError> {
        let image = File::open(&self.image)?;
        let length = image.metadata()?.len();
        if size.0 <= length {
            return Ok(fs::remove_file(&self.copy)?);
        }
        let mut copy = File::options().write(true).open(&self.copy)?;
        // The tools inherit the lock, because one may outlive a killed daemon and still write to the copy.
        copy.try_lock().map_err(io::Error::from)?;
        self.make_read_only()?;
        io::copy(&mut image.take(length), &mut copy)?;
        copy.set_len(size.0)?;
        let tool = |name: &str| {
            let mut command = Command::new(name);
            command.stdin(copy.try_clone()?);
            io::Result::Ok(command)
        };
        // Status 1 means that e2fsck changed something: it creates lost+found.
        run(tool("e2fsck")?.args(["-f", "-p"]).arg(&self.copy), &[0, 1])?;
        run(tool("resize2fs")?.arg(&self.copy).arg(in_kib(size)), &[0])?;
        // resize2fs may have punched holes or shortened the file.
        allocate(&copy, size)?;
        Ok(copy.sync_all()?)
    }

    /// Replaces the image by its grown copy, and mounts that.
    pub(super) fn switch_to_copy(&self) -> io::Result<()> {
        rustix::mount::unmount(&self.mount_point, UnmountFlags::DETACH)?;
        fs::rename(&self.copy, &self.image)?;
        self.sync_directory()?;
        self.mount()?;
        // It stays if e2fsck has put files there.
        drop(fs::remove_dir(self.mount_point.join("lost+found")));
        File::open(&self.mount_point)?.sync_all()
    }

    /// Ends the read-only state that [`fill_copy`](Self::fill_copy) leaves.
    pub(super) fn make_writable(&self) -> io::Result<()> {
        self.remount(MountFlags::empty())
    }

    fn remount(&self, flags: MountFlags) -> io::Result<()> {
        let always = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOATIME;
        Ok(mount_remount(&self.mount_point, always | flags, "")?)
    }

    fn sync_directory(&self) -> io::Result<()> {
        File::open(self.image.parent().unwrap_or(Path::new(".")))?.sync_all()
    }
}

/// Makes an image at least `size` long, if the host's disk has the space.
fn extend(image: &File, size: Bytes) -> Result<(), VolumeError> {
    let missing = Bytes(size.0.saturating_sub(image.metadata()?.len()));
    require_space(image, missing, host_api::VOLUME_KEPT_FREE)?;
    if missing.0 > 0 {
        allocate(image, size)?;
    }
    Ok(image.sync_all()?)
}

fn require_space(image: &File, size: Bytes, kept_free: u64) -> Result<(), VolumeError> {
    let disk = rustix::fs::fstatvfs(image).map_err(io::Error::from)?;
    let available = (disk.f_bavail * disk.f_frsize).saturating_sub(kept_free);
    if size.0 > available {
        return Err(VolumeError::NoRoom { size, room: Bytes::mib(available >> 20) });
    }
    Ok(())
}

fn in_kib(size: Bytes) -> String {
    format!("{}K", size.0 >> 10)
}

fn run(command: &mut Command, successes: &[i32]) -> io::Result<()> {
    let output = command.output()?;
    if output.status.code().is_some_and(|code| successes.contains(&code)) {
        return Ok(());
    }
    let reason = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{} failed: {}", command.get_program().display(), reason.trim())))
}

fn allocate_holes(image: &File) -> io::Result<()> {
    // XFS needs free space for a call's whole range, also if it is allocated.
    const CHUNK: u64 = 64 << 20;
    let length = image.metadata()?.len();
    for offset in (0..length.div_ceil(CHUNK)).map(|number| number * CHUNK) {
        match rustix::fs::fallocate(
            image,
            FallocateFlags::KEEP_SIZE,
            offset,
            CHUNK.min(length - offset),
        ) {
            Err(Errno::OPNOTSUPP) => break,
            other => other?,
        }
    }
    Ok(())
}

/// Takes the size from the host's disk, as far as its file system can.
fn allocate(file: &File, size: Bytes) -> io::Result<()> {
    match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, size.0) {
        Err(Errno::OPNOTSUPP) => file.set_len(size.0),
        other => Ok(other?),
    }
}
