//! One pass of a copy: lists the source and the copy at the same time, and changes the copy where they differ. No job
//! can reach the copy.

use std::cmp::Ordering;
use std::fs::{self, File, Permissions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{self, AtomicU64};

use rustix::fs::{
    AtFlags, CWD, FallocateFlags, FileType, Mode, OFlags, Timespec, Timestamps, XattrFlags,
};

use super::blocks::{BLOCK, Block, BlockRequest};
use super::listing::{Entry, Kind, Location, Reader, is_gone, write_listing};
use super::source::Source;
use crate::disk_reserve;
use crate::volumes::transfer::RESERVED_INODES;

/// The most hashes in one request.
const WINDOW: usize = 256;

pub(super) struct Mirror<'a> {
    pub(super) root: File,
    /// A directory on the host's disk, which holds the listings.
    pub(super) scratch: &'a Path,
    pub(super) source: &'a Source,
    pub(super) received: &'a AtomicU64,
}

impl Mirror<'_> {
    /// Returns a path that differed, if any did. Without checksums, files with the same size and metadata count as
    /// equal.
    pub(super) fn pass(&self, checksums: bool) -> io::Result<Option<PathBuf>> {
        let (theirs, ours) = std::thread::scope(|scope| {
            let ours =
                scope.spawn(|| self.spool(|output| write_listing(&self.root, checksums, output)));
            let theirs = self
                .spool(|output| io::copy(&mut self.source.listing(checksums)?, output).map(drop));
            (theirs, ours.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        });
        let (theirs, ours, mut difference) = (theirs?, ours?, None);
        // Removals come first, because the volume may be full.
        compare(&theirs, &ours, &mut |path, wanted, found| {
            if wanted != found {
                difference = Some(path.to_owned());
            }
            found.map_or(Ok(()), |found| self.remove_surplus(wanted, found))
        })?;
        if difference.is_some() {
            compare(&theirs, &ours, &mut |_, wanted, found| match wanted {
                Some(entry) if wanted != found => self.update(entry, found),
                Some(_) | None => Ok(()),
            })?;
            // Directories come last, because changing their entries changes their times.
            compare(&theirs, &ours, &mut |path, wanted, _| match wanted {
                Some(entry) if entry.kind == Kind::Directory => {
                    set_metadata(&Location::new(&self.root, path)?, entry)
                }
                Some(_) | None => Ok(()),
            })?;
        }
        Ok(difference)
    }

    /// Stores a listing in a file without a name, which disappears if the daemon is killed.
    fn spool(&self, write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<File> {
        let flags = OFlags::RDWR | OFlags::TMPFILE | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(self.scratch, flags, Mode::RUSR | Mode::WUSR)?);
        let mut output = BufWriter::new(Spool { mirror: self, file: &file });
        write(&mut output)?;
        output.flush()?;
        drop(output);
        Ok(file)
    }

    /// Fails if the copy is cancelled, or if the host would start to restrict its jobs for lack of space.
    fn check(&self) -> io::Result<()> {
        self.source.check()?;
        let disk = rustix::fs::statvfs(self.scratch)?;
        let reserve = 2 * disk_reserve::reserve(disk.f_blocks * disk.f_frsize);
        let has_inodes = disk.f_files == 0 || disk.f_favail >= RESERVED_INODES;
        if has_inodes && disk.f_bavail * disk.f_frsize >= reserve {
            return Ok(());
        }
        Err(io::Error::other("the target host's disk does not have enough free space"))
    }

    fn remove_surplus(&self, wanted: Option<&Entry>, found: &Entry) -> io::Result<()> {
        let locate = || Location::new(&self.root, found.path.as_path());
        match (wanted.filter(|wanted| can_update(wanted, found)), &found.kind) {
            (Some(Entry { kind: Kind::File { size, .. }, .. }), Kind::File { size: old, .. })
                if size < old =>
            {
                open(&locate()?)?.set_len(*size)
            }
            (Some(_), _) => Ok(()),
            (None, kind) => {
                let removed = locate().and_then(|location| {
                    let path = &location.path;
                    let is_directory = *kind == Kind::Directory;
                    if is_directory { fs::remove_dir_all(path) } else { fs::remove_file(path) }
                });
                // It may have been removed with its directory.
                removed.or_else(|error| if is_gone(&error) { Ok(()) } else { Err(error) })
            }
        }
    }

    fn update(&self, entry: &Entry, found: Option<&Entry>) -> io::Result<()> {
        self.check()?;
        let location = Location::new(&self.root, entry.path.as_path())?;
        if !found.is_some_and(|found| can_update(entry, found)) {
            self.create(&location.path, &entry.kind)?;
        }
        match entry.kind {
            Kind::Directory | Kind::Link(_) => return Ok(()),
            Kind::File { size, .. } => self.fill(&open(&location)?, entry, size)?,
            Kind::Symlink(_) | Kind::Node { .. } => {}
        }
        set_metadata(&location, entry)
    }

    fn create(&self, path: &Path, kind: &Kind) -> io::Result<()> {
        match kind {
            Kind::Directory => fs::create_dir(path),
            Kind::File { .. } => File::create_new(path).map(drop),
            Kind::Symlink(target) => symlink(target.as_path(), path),
            Kind::Link(first) => {
                let first = Location::new(&self.root, first.as_path())?;
                fs::hard_link(&first.path, path)
            }
            Kind::Node { format, device } => {
                let format = FileType::from_raw_mode(*format);
                Ok(rustix::fs::mknodat(CWD, path, format, Mode::empty(), *device)?)
            }
        }
    }

    /// Requests the blocks that differ, and writes them with holes in the place of zeros.
    fn fill(&self, file: &File, entry: &Entry, size: u64) -> io::Result<()> {
        file.set_len(size)?;
        let mut start = 0;
        while start < size {
            let (mut hashes, mut rest) = (Vec::new(), start..size);
            while hashes.len() < WINDOW
                && let Some(block) = Block::read_next(file, &mut rest)?
            {
                self.source.check()?;
                hashes.extend((!block.is_zero()).then(|| (block.offset, block.hash())));
            }
            let end = if hashes.len() < WINDOW { size } else { rest.start.min(size) };
            let request = BlockRequest { path: entry.path.clone(), range: start..end, hashes };
            let mut response = self.source.blocks(&request)?;
            while let Some(Block { offset, data }) = Block::receive(&mut response)? {
                self.check()?;
                if request.hashes.binary_search_by_key(&offset, |held| held.0).is_ok() {
                    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
                    rustix::fs::fallocate(file, flags, offset, BLOCK)?;
                }
                let length = data.len() as u64;
                let range = offset..offset.saturating_add(length);
                kit_archive::write_sparse(&mut &data[..], range, |run, at| {
                    file.write_all_at(run, at)
                })?;
                self.received.fetch_add(length, atomic::Ordering::Relaxed);
            }
            start = end;
        }
        Ok(())
    }
}

/// A file that respects the host's reserve.
struct Spool<'a> {
    mirror: &'a Mirror<'a>,
    file: &'a File,
}

impl Write for Spool<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.mirror.check()?;
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Receives a path with its entries in the source and in the copy.
type Visitor<'a> = &'a mut dyn FnMut(&Path, Option<&Entry>, Option<&Entry>) -> io::Result<()>;

/// Merges two listings. Errors of the file system get the path.
fn compare(theirs: &File, ours: &File, visit: Visitor<'_>) -> io::Result<()> {
    let (mut theirs, mut ours) = (Reader::new(theirs)?, Reader::new(ours)?);
    let (mut wanted, mut found) = (theirs.next_entry()?, ours.next_entry()?);
    loop {
        let order = match (&wanted, &found) {
            (Some(wanted), Some(found)) => wanted.path.as_path().cmp(found.path.as_path()),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        let pair = (wanted.take_if(|_| order.is_le()), found.take_if(|_| order.is_ge()));
        let Some(entry) = pair.0.as_ref().or(pair.1.as_ref()) else { return Ok(()) };
        let path = entry.path.as_path();
        visit(path, pair.0.as_ref(), pair.1.as_ref()).map_err(|error| {
            if error.raw_os_error().is_none() {
                return error;
            }
            io::Error::new(error.kind(), format!("cannot write {path:?}: {error}"))
        })?;
        if order.is_le() {
            wanted = theirs.next_entry()?;
        }
        if order.is_ge() {
            found = ours.next_entry()?;
        }
    }
}

/// Whether `found` can become `wanted` without being replaced.
fn can_update(wanted: &Entry, found: &Entry) -> bool {
    matches!((&wanted.kind, &found.kind), (Kind::File { .. }, Kind::File { .. }))
        || wanted.kind == found.kind
}

fn open(location: &Location) -> io::Result<File> {
    File::options().read(true).write(true).custom_flags(libc::O_NOFOLLOW).open(&location.path)
}

/// Sets the owner first, because that clears the setuid bit and capabilities.
fn set_metadata(location: &Location, entry: &Entry) -> io::Result<()> {
    let path = &location.path;
    lchown(path, Some(entry.owner.0), Some(entry.owner.1))?;
    let found = location.xattrs()?;
    for name in found.keys().filter(|name| !entry.xattrs.contains_key(*name)) {
        rustix::fs::lremovexattr(path, &name.0[..])?;
    }
    for (name, value) in &entry.xattrs {
        if found.get(name) != Some(value) {
            rustix::fs::lsetxattr(path, &name.0[..], &value.0, XattrFlags::empty())?;
        }
    }
    if !fs::symlink_metadata(path)?.is_symlink() {
        fs::set_permissions(path, Permissions::from_mode(entry.mode))?;
    }
    let time = Timespec { tv_sec: entry.modified.0, tv_nsec: entry.modified.1 };
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
