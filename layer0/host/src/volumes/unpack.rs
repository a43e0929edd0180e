//! Extracts a GNU tar archive into a new volume that no job can reach yet.
//!
//! The archive is untrusted. No path is resolved through a symbolic link or above the root, no entry replaces another
//! one, and device nodes are refused.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use kit_archive::{BLOCK, Entry, Extended, SPARSE_ALLOWANCE, locate, read_entries, write_sparse};
use rustix::fs::{self, AtFlags, FileType, Gid, Mode, OFlags, Timespec, Timestamps, Uid};
use tar::{EntryType, Header};

/// What stays free in the file system.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reserve {
    pub(super) bytes: u64,
    pub(super) inodes: u64,
}

/// Extracts into the empty directory `root`. Before the reserve would be used, `grow` is called while no file is open:
/// it mounts a larger file system with the same files at `root`, or fails.
pub(super) fn unpack(
    input: impl Read,
    root: &Path,
    reserve: Reserve,
    grow: &mut dyn FnMut() -> io::Result<()>,
) -> io::Result<()> {
    let mut target = Target { root, reserve, grow, has_default_acls: false };
    let (mut extended, mut total) = (None, 0_u64);
    // Reading to the end verifies gzip's checksum.
    read_entries(input, |entry, content| {
        total = total.saturating_add(BLOCK).saturating_add(entry.header.entry_size()?);
        // Zeros take no space, but time. Earlier versions stored up to the allowance of them.
        while total > target.capacity()?.saturating_add(2 * SPARSE_ALLOWANCE) {
            (target.grow)()?;
        }
        if entry.header.entry_type() == EntryType::XHeader && extended.is_none() {
            extended = Some(Extended::parse(content)?);
            return Ok(());
        }
        target.add(entry, &extended.take().unwrap_or_default(), content)
    })?;
    Ok(fs::syncfs(File::open(root)?)?)
}

struct Target<'a> {
    root: &'a Path,
    reserve: Reserve,
    grow: &'a mut dyn FnMut() -> io::Result<()>,
    has_default_acls: bool,
}

impl Target<'_> {
    fn add(
        &mut self,
        entry: &Entry<'_>,
        extended: &Extended,
        content: &mut dyn Read,
    ) -> io::Result<()> {
        let &Entry { header, path, .. } = entry;
        let kind = header.entry_type();
        self.make_space()?;
        let (parent, name) = if kind.is_dir() && path == Path::new(".") {
            (File::open(self.root)?, OsStr::new("."))
        } else {
            self.create(entry)?;
            if kind.is_file() {
                self.fill(entry, extended, content)?;
            }
            self.locate(path)?
        };
        // A hard link shares the metadata of its first name, which may be a symbolic link.
        if kind.is_hard_link() {
            return Ok(());
        }
        extended.write_xattrs(&parent, name, self.has_default_acls && !kind.is_symlink())?;
        self.has_default_acls |= extended.has_default_acl();
        set_metadata(&parent, name, header, extended)
    }

    fn create(&self, entry: &Entry<'_>) -> io::Result<()> {
        let (parent, name) = self.locate(entry.path)?;
        let (kind, before) = (entry.header.entry_type(), parent.metadata()?);
        if kind.is_dir() {
            fs::mkdirat(&parent, name, Mode::RWXU)?;
        } else if kind.is_file() {
            fs::mknodat(&parent, name, FileType::RegularFile, Mode::RUSR, 0)?;
        } else if kind.is_symlink() {
            fs::symlinkat(entry.link, &parent, name)?;
        } else if kind.is_hard_link() {
            let (first_parent, first_name) = self.locate(entry.link)?;
            fs::linkat(&first_parent, first_name, &parent, name, AtFlags::empty())?;
        } else if kind.is_fifo() {
            fs::mknodat(&parent, name, FileType::Fifo, Mode::RUSR, 0)?;
        } else {
            return Err(invalid(format!("unsupported entry type {kind:?}")));
        }
        Ok(fs::futimens(&parent, &times(before.mtime()))?)
    }

    /// Writes the content of the empty file that was just created.
    fn fill(
        &mut self,
        entry: &Entry<'_>,
        extended: &Extended,
        content: &mut dyn Read,
    ) -> io::Result<()> {
        let (size, extents) = extended.read_layout(content, entry.header.entry_size()?)?;
        let mut open = Some(self.open(entry.path)?);
        for extent in extents {
            write_sparse(content, extent, |data, offset| {
                let file = match open.take().filter(|_| self.has_space().unwrap_or(false)) {
                    Some(file) => file,
                    None => self.make_space().and_then(|()| self.open(entry.path))?,
                };
                open.insert(file).write_all_at(data, offset)
            })?;
        }
        open.map_or(Ok(()), |file| file.set_len(size))
    }

    fn open(&self, path: &Path) -> io::Result<File> {
        let (parent, name) = self.locate(path)?;
        let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(fs::openat(&parent, name, flags, Mode::empty())?.into())
    }

    fn locate<'p>(&self, path: &'p Path) -> io::Result<(File, &'p OsStr)> {
        locate(&File::open(self.root)?, path)
    }

    fn capacity(&self) -> io::Result<u64> {
        let disk = fs::statvfs(self.root)?;
        Ok(disk.f_blocks * disk.f_frsize)
    }

    fn has_space(&self) -> io::Result<bool> {
        let disk = fs::statvfs(self.root)?;
        let has_inodes = disk.f_files == 0 || disk.f_favail >= self.reserve.inodes;
        Ok(has_inodes && disk.f_bavail * disk.f_frsize >= self.reserve.bytes)
    }

    fn make_space(&mut self) -> io::Result<()> {
        while !self.has_space()? {
            (self.grow)()?;
        }
        Ok(())
    }
}

/// Sets the owner first, because that clears the setuid bit.
fn set_metadata(
    parent: &File,
    name: &OsStr,
    header: &Header,
    extended: &Extended,
) -> io::Result<()> {
    let id = |id: u64| {
        let valid = u32::try_from(id).ok().filter(|id| *id != u32::MAX);
        valid.ok_or_else(|| invalid(format!("invalid user or group id {id}")))
    };
    let (uid, gid) = (Uid::from_raw(id(header.uid()?)?), Gid::from_raw(id(header.gid()?)?));
    fs::chownat(parent, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?;
    if header.entry_type() != EntryType::Symlink {
        let mode = Mode::from_raw_mode(header.mode()? & 0o7777);
        fs::chmodat(parent, name, mode, AtFlags::empty())?;
    }
    let times = times(extended.mtime.unwrap_or(header.mtime()?.try_into().unwrap_or(0)));
    Ok(fs::utimensat(parent, name, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

fn times(seconds: i64) -> Timestamps {
    let time = Timespec { tv_sec: seconds, tv_nsec: 0 };
    Timestamps { last_access: time, last_modification: time }
}

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}
