//! Extracts a gzip-compressed GNU tar archive into a new volume that no job can reach yet.
//!
//! The archive is untrusted. No path is resolved through a symbolic link or above the root, no entry replaces another
//! one, and device nodes are refused.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Component, Path};

use flate2::read::GzDecoder;
use rustix::fs::{
    self, AtFlags, FileType, Gid, Mode, OFlags, ResolveFlags, Timespec, Timestamps, Uid,
};
use tar::{EntryType, Header};

use super::pack::{MAX_PATH, SPARSE_ALLOWANCE};

const CHUNK: u64 = 64 << 10;
const TAR_BLOCK: u64 = 512;
/// The most padding that may follow the last entry.
const MAX_PADDING: u64 = 1 << 20;
/// The inodes that stay free on a file system that is shared with the platform.
const RESERVED_INODES: u64 = 10_000;

/// Extracts into the empty directory `root`, and fails before its file system has less than `reserve` bytes free.
pub(super) fn unpack(input: impl Read, root: &Path, reserve: u64) -> io::Result<()> {
    let root = File::open(root)?;
    let disk = fs::fstatvfs(&root)?;
    let bytes_left = (disk.f_blocks * disk.f_frsize).saturating_add(SPARSE_ALLOWANCE);
    let mut target = Target { root, reserve, bytes_left };
    let mut archive = tar::Archive::new(GzDecoder::new(input));
    let (mut long_path, mut long_link) = (None, None);
    // Raw entries, because the library reads long names without a limit.
    for entry in archive.entries()?.raw(true) {
        let mut entry = entry?;
        let header = entry.header().clone();
        target.charge(TAR_BLOCK.saturating_add(entry.size()))?;
        if header.entry_type().is_gnu_longname() {
            long_path = Some(read_long_name(&mut entry)?);
        } else if header.entry_type().is_gnu_longlink() {
            long_link = Some(read_long_name(&mut entry)?);
        } else {
            let path = long_path.take().unwrap_or_else(|| header.path_bytes().into_owned());
            let link = long_link.take().or_else(|| header.link_name_bytes().map(Vec::from));
            let (path, link) = (as_path(&path), as_path(link.as_deref().unwrap_or_default()));
            let added = target.add(&header, path, link, &mut entry);
            added.map_err(|error| io::Error::new(error.kind(), format!("{path:?}: {error}")))?;
        }
    }
    // Reading to the end verifies gzip's checksum. The second block of the end marker shows that no entry is missing.
    let padding = io::copy(&mut archive.into_inner().take(MAX_PADDING), &mut io::sink())?;
    if !(TAR_BLOCK..MAX_PADDING).contains(&padding) {
        return Err(invalid("the archive has no valid end marker"));
    }
    Ok(fs::syncfs(&target.root)?)
}

struct Target {
    root: File,
    reserve: u64,
    bytes_left: u64,
}

impl Target {
    fn add(
        &self,
        header: &Header,
        path: &Path,
        link: &Path,
        content: &mut impl Read,
    ) -> io::Result<()> {
        self.check_space()?;
        let kind = header.entry_type();
        if kind.is_dir() && path == Path::new(".") {
            return set_metadata(&self.root, OsStr::new("."), header);
        }
        let (parent, name) = self.locate(path)?;
        let before = parent.metadata()?;
        if kind.is_dir() {
            fs::mkdirat(&parent, name, Mode::RWXU)?;
        } else if kind.is_file() {
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            let file = File::from(fs::openat(&parent, name, flags, Mode::RUSR)?);
            self.write(&file, content, header.entry_size()?)?;
        } else if kind.is_symlink() {
            fs::symlinkat(link, &parent, name)?;
        } else if kind.is_hard_link() {
            let (first_parent, first_name) = self.locate(link)?;
            fs::linkat(&first_parent, first_name, &parent, name, AtFlags::empty())?;
        } else if kind.is_fifo() {
            fs::mknodat(&parent, name, FileType::Fifo, Mode::RUSR, 0)?;
        } else {
            return Err(invalid(format!("unsupported entry type {kind:?}")));
        }
        // A hard link shares the metadata of its first name, which may be a symbolic link.
        if !kind.is_hard_link() {
            set_metadata(&parent, name, header)?;
        }
        Ok(fs::futimens(&parent, &times(before.mtime()))?)
    }

    /// The directory that contains `path`, and the name in it.
    fn locate<'a>(&self, path: &'a Path) -> io::Result<(File, &'a OsStr)> {
        let is_inside =
            path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        let Some((parent, name)) = path.parent().zip(path.file_name()).filter(|_| is_inside) else {
            return Err(invalid(format!("{path:?} is not a path inside the volume")));
        };
        let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        let opened: OwnedFd = fs::openat2(&self.root, parent, flags, Mode::empty(), resolve)?;
        Ok((opened.into(), name))
    }

    /// Chunks of zeros become holes, so that sparse files stay sparse.
    fn write(&self, file: &File, content: &mut impl Read, size: u64) -> io::Result<()> {
        let (mut chunk, mut offset) = (Vec::new(), 0);
        while offset < size {
            chunk.clear();
            if content.by_ref().take(CHUNK).read_to_end(&mut chunk)? == 0 {
                return Err(invalid("the archive is truncated"));
            }
            if chunk.iter().any(|byte| *byte != 0) {
                self.check_space()?;
                file.write_all_at(&chunk, offset)?;
            }
            offset += chunk.len() as u64;
        }
        file.set_len(size)
    }

    fn charge(&mut self, bytes: u64) -> io::Result<()> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(io::ErrorKind::StorageFull)?;
        Ok(())
    }

    fn check_space(&self) -> io::Result<()> {
        if self.reserve == 0 {
            return Ok(());
        }
        let disk = fs::fstatvfs(&self.root)?;
        let lacks_inodes = disk.f_files > 0 && disk.f_favail < RESERVED_INODES;
        if lacks_inodes || disk.f_bavail * disk.f_frsize < self.reserve {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

/// Sets the owner first, because that clears the setuid bit.
fn set_metadata(parent: &File, name: &OsStr, header: &Header) -> io::Result<()> {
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
    let times = times(header.mtime()?.try_into().unwrap_or(0));
    Ok(fs::utimensat(parent, name, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

fn times(seconds: i64) -> Timestamps {
    let time = Timespec { tv_sec: seconds, tv_nsec: 0 };
    Timestamps { last_access: time, last_modification: time }
}

fn read_long_name(entry: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut name = Vec::new();
    entry.take(MAX_PATH as u64 + 2).read_to_end(&mut name)?;
    name.pop_if(|last| *last == 0);
    if name.len() > MAX_PATH {
        return Err(invalid(format!("a name is longer than {MAX_PATH} bytes")));
    }
    Ok(name)
}

fn as_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}
