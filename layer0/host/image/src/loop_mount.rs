//! Mounts a file system in a file over a loop device that disappears with the mount. System calls
//! are used because the start of a job waits for it, and mount(8) takes ten times as long.

use std::ffi::c_void;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::path::{Path, PathBuf};

use rustix::fs::FsWord;
use rustix::ioctl::{Ioctl, IoctlOutput, Opcode, Setter, ioctl};
use rustix::mount::MountFlags;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    /// A layer, mounted read-only.
    Squashfs,
    /// A scratch disk or a volume, mounted read-write.
    Ext4,
}

impl FileSystem {
    fn name(self) -> &'static str {
        match self {
            Self::Squashfs => "squashfs",
            Self::Ext4 => "ext4",
        }
    }

    fn is_written(self) -> bool {
        self == Self::Ext4
    }

    fn flags(self) -> MountFlags {
        let always = MountFlags::NOSUID | MountFlags::NODEV;
        always | if self.is_written() { MountFlags::NOATIME } else { MountFlags::RDONLY }
    }
}

/// Another process may take the free device before we configure it.
const ATTEMPTS: usize = 100;

/// Mounts the file system in `image` at `place`. Blocks for some milliseconds.
pub fn mount_file(image: &Path, place: &Path, kind: FileSystem) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(kind.is_written()).open(image)?;
    mount_open_file(&file, image, place, kind)
}

/// Like [`mount_file`]. The loop device keeps `file` open, and with it any lock on it.
pub fn mount_open_file(
    file: &File,
    image: &Path,
    place: &Path,
    kind: FileSystem,
) -> io::Result<()> {
    let (device, _open) = attach(file, image, kind)?;
    // Zeroing the inode tables would punch holes into the image. ext4 does not read their unused parts.
    let options = (kind == FileSystem::Ext4).then_some(c"noinit_itable");
    // From now on the mount keeps the device, which disappears with it.
    rustix::mount::mount(&device, place, kind.name(), kind.flags(), options)?;
    Ok(())
}

/// Attaches `file` to a loop device that disappears with its last user. Returns its path and the
/// open device.
fn attach(file: &File, image: &Path, kind: FileSystem) -> io::Result<(PathBuf, File)> {
    let control = OpenOptions::new().read(true).write(true).open("/dev/loop-control")?;
    let mut options = OpenOptions::new();
    options.read(true).write(kind.is_written());
    for _ in 0..ATTEMPTS {
        let device = PathBuf::from(format!("/dev/loop{}", free_number(control.as_fd())?));
        let open = options.open(&device)?;
        match configure(open.as_fd(), file, image, kind) {
            Ok(()) => return Ok((device, open)),
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::Error::new(
        io::ErrorKind::ResourceBusy,
        "all free loop devices were claimed by other processes",
    ))
}

const LOOP_CONFIGURE: Opcode = 0x4c0a;
const LOOP_CTL_GET_FREE: Opcode = 0x4c82;
const LO_FLAGS_READ_ONLY: u32 = 1;
const LO_FLAGS_AUTOCLEAR: u32 = 4;
const LO_FLAGS_DIRECT_IO: u32 = 16;
const NAME: usize = 64;
/// With direct I/O, newer kernels default to the disk's sector size, on which file systems with 1 KiB blocks do not
/// mount. On a disk with larger sectors, the kernel uses buffered I/O instead.
const SECTOR_SIZE: u32 = 512;
const EXT4_SUPER_MAGIC: FsWord = 0xef53;
const XFS_SUPER_MAGIC: FsWord = 0x5846_5342;

/// `struct loop_config` of linux/loop.h, with `struct loop_info64` in it.
#[repr(C)]
struct LoopConfig {
    fd: u32,
    block_size: u32,
    device: u64,
    inode: u64,
    rdevice: u64,
    offset: u64,
    size_limit: u64,
    number: u32,
    encrypt_type: u32,
    encrypt_key_size: u32,
    flags: u32,
    file_name: [u8; NAME],
    crypt_name: [u8; NAME],
    encrypt_key: [u8; 32],
    init: [u64; 2],
    reserved: [u64; 8],
}

fn configure(
    device: BorrowedFd<'_>,
    file: &File,
    image: &Path,
    kind: FileSystem,
) -> io::Result<()> {
    let config = LoopConfig {
        fd: u32::try_from(file.as_raw_fd()).map_err(io::Error::other)?,
        block_size: SECTOR_SIZE,
        device: 0,
        inode: 0,
        rdevice: 0,
        offset: 0,
        size_limit: 0,
        number: 0,
        encrypt_type: 0,
        encrypt_key_size: 0,
        flags: LO_FLAGS_AUTOCLEAR | access_flags(file, kind)?,
        file_name: shown(image),
        crypt_name: [0; NAME],
        encrypt_key: [0; 32],
        init: [0; 2],
        reserved: [0; 8],
    };
    // SAFETY: LOOP_CONFIGURE reads a loop_config, which this is, and keeps no pointer into it.
    unsafe { ioctl(device, Setter::<LOOP_CONFIGURE, LoopConfig>::new(config)) }?;
    Ok(())
}

/// With buffered I/O, cgroup v2 charges a job twice for its file data: also for the cache of the image. File systems
/// with data checksums keep it, because a page may change while it is written directly.
fn access_flags(file: &File, kind: FileSystem) -> io::Result<u32> {
    if !kind.is_written() {
        return Ok(LO_FLAGS_READ_ONLY);
    }
    let backing = rustix::fs::fstatfs(file)?.f_type;
    Ok(if matches!(backing, EXT4_SUPER_MAGIC | XFS_SUPER_MAGIC) { LO_FLAGS_DIRECT_IO } else { 0 })
}

/// The name for lists of loop devices, cut to the kernel's maximum length.
fn shown(image: &Path) -> [u8; NAME] {
    let mut name = [0; NAME];
    let bytes = image.as_os_str().as_encoded_bytes();
    let length = bytes.len().min(NAME - 1);
    name[..length].copy_from_slice(&bytes[..length]);
    name
}

fn free_number(control: BorrowedFd<'_>) -> io::Result<u32> {
    // SAFETY: the request has no argument; its answer is the number it returns.
    Ok(unsafe { ioctl(control, GetFree) }?)
}

/// The ioctl that returns the number of a free device.
struct GetFree;

// SAFETY: the request reads and writes no memory of ours; only the returned number is looked at.
unsafe impl Ioctl for GetFree {
    type Output = u32;
    const IS_MUTATING: bool = false;

    fn opcode(&self) -> Opcode {
        LOOP_CTL_GET_FREE
    }

    fn as_ptr(&mut self) -> *mut c_void {
        std::ptr::null_mut()
    }

    unsafe fn output_from_ptr(number: IoctlOutput, _: *mut c_void) -> rustix::io::Result<u32> {
        u32::try_from(number).map_err(|_| rustix::io::Errno::NODEV)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn the_kernels_structure_has_its_size() {
        assert_eq!(std::mem::size_of::<LoopConfig>(), 304);
    }

    /// Runs a shell script in `dir`, and returns its output.
    fn shell(dir: &Path, script: &str) -> String {
        let mut command = std::process::Command::new("sh");
        let done = command.args(["-ec", script]).current_dir(dir).output().unwrap();
        assert!(done.status.success(), "{done:?}");
        String::from_utf8(done.stdout).unwrap()
    }

    #[test]
    fn small_blocks_mount_on_every_disk_and_use_direct_io_where_possible() {
        let ext4 = |sector_size: u32| {
            format!(
                "mkfs.ext4 -q -b 4096 disk.img 32M; device=$(losetup -f --show -b {sector_size} disk.img)
                 trap 'losetup -d $device' EXIT; mount $device disk"
            )
        };
        let tmpfs = "mount -t tmpfs tmpfs disk".to_owned();
        for (mount_disk, is_direct) in [(ext4(512), 1), (ext4(4096), 0), (tmpfs, 0)] {
            let dir = tempfile::tempdir().unwrap();
            let dir = dir.path();
            shell(
                dir,
                &format!("mkdir disk files; {mount_disk}; mkfs.ext4 -q -b 1024 disk/image 8M"),
            );
            mount_file(&dir.join("disk/image"), &dir.join("files"), FileSystem::Ext4).unwrap();
            // A copy of the mounted image has what a power cut would leave.
            let found = shell(
                dir,
                "cd /sys/dev/block/$(mountpoint -d files); cat loop/dio queue/write_cache; cd $OLDPWD
                 echo synced >files/file; sync files/file files; cp disk/image copy; umount -l files disk
                 e2fsck -p copy >&2 || [ $? = 1 ]; debugfs -R 'cat file' copy",
            );
            assert_eq!(found, format!("{is_direct}\nwrite back\nsynced\n"), "{mount_disk}");
        }
    }

    #[test]
    fn after_a_failed_mount_the_loop_device_is_released() {
        let dir = tempfile::tempdir().unwrap();
        let (image, place) = (dir.path().join("image"), dir.path().join("place"));
        std::fs::write(&image, vec![0; 1 << 20]).unwrap();
        std::fs::create_dir(&place).unwrap();
        for kind in [FileSystem::Squashfs, FileSystem::Ext4] {
            assert!(mount_file(&image, &place, kind).is_err());
        }
        let is_ours = |device: std::fs::DirEntry| {
            let file = std::fs::read_to_string(device.path().join("loop/backing_file"));
            file.is_ok_and(|file| file.starts_with(&image.display().to_string()))
        };
        // Another process such as udev may keep a device open for a moment.
        let started = Instant::now();
        while std::fs::read_dir("/sys/block").unwrap().flatten().any(is_ours) {
            assert!(started.elapsed() < Duration::from_secs(60), "a device stays");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}
