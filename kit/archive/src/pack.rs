//! Writes a file or directory as a GNU tar archive, for a copy. The first file that cannot be read makes it fail.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, Read, Seek as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use tar::EntryType;

use crate::walk::{Walk, reopen, version};
use crate::write::{Writer, header};
use crate::{as_path, invalid, naming};

/// Files up to this size are read again if they change while they are read.
pub(crate) const SMALL_FILE: u64 = 8 << 20;
pub(crate) const READ_ATTEMPTS: usize = 3;
/// How far the file sizes may exceed the size of the file system. Sparse files could otherwise make the archive endless.
pub const SPARSE_ALLOWANCE: u64 = 16 << 30;

/// The most bytes of content that are archived from the file system of `root`.
pub(crate) fn size_limit(root: &File) -> io::Result<u64> {
    let disk = rustix::fs::fstatvfs(root)?;
    Ok((disk.f_blocks * disk.f_frsize).saturating_add(SPARSE_ALLOWANCE))
}

/// Opens the root of an archive, which must be a file or directory. A symbolic link is followed.
pub fn open_source(path: &Path) -> io::Result<File> {
    let handle = File::from(rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?);
    let metadata = handle.metadata()?;
    if !metadata.is_file() && !metadata.is_dir() {
        return Err(invalid("not a regular file or directory"));
    }
    reopen(&handle)
}

/// Archives `root` as `name`, with everything below it. Sockets and device nodes are passed to `skipped`
/// instead. After an error the archive has no end marker.
pub fn pack(
    root: File,
    name: &OsStr,
    output: impl Write,
    mut skipped: impl FnMut(&Path),
) -> io::Result<()> {
    let mut packer = Packer {
        writer: Writer(output),
        skipped: &mut skipped,
        walk: Walk::default(),
        bytes_left: size_limit(&root)?,
    };
    packer.add(root, name.as_bytes())?;
    while let Some((path, handle)) = packer.walk.next_entry() {
        let added = match handle {
            // It was deleted after its directory was listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            handle => handle.and_then(|handle| packer.add(handle, &path)),
        };
        added.map_err(|error| naming(as_path(&path), &error))?;
    }
    packer.writer.finish()
}

struct Packer<'a, W> {
    writer: Writer<W>,
    skipped: &'a mut dyn FnMut(&Path),
    walk: Walk,
    bytes_left: u64,
}

impl<W: Write> Packer<'_, W> {
    fn add(&mut self, handle: File, path: &[u8]) -> io::Result<()> {
        let metadata = handle.metadata()?;
        let kind = metadata.file_type();
        if kind.is_dir() {
            self.writer.append(header(EntryType::Directory, &metadata), path, b"", io::empty())?;
            self.walk.enter(handle, path.to_vec())
        } else if kind.is_file() {
            self.add_file(&handle, &metadata, path)
        } else if kind.is_symlink() {
            let target = rustix::fs::readlinkat(&handle, "", Vec::new())?;
            let header = header(EntryType::Symlink, &metadata);
            self.writer.append(header, path, target.as_bytes(), io::empty())
        } else if kind.is_fifo() {
            self.writer.append(header(EntryType::Fifo, &metadata), path, b"", io::empty())
        } else {
            (self.skipped)(as_path(path));
            Ok(())
        }
    }

    fn add_file(&mut self, handle: &File, metadata: &Metadata, path: &[u8]) -> io::Result<()> {
        if let Some(first) = self.walk.first_link(metadata) {
            return self.writer.append(header(EntryType::Link, metadata), path, first, io::empty());
        }
        let mut file = reopen(handle)?;
        let mut header = header(EntryType::Regular, metadata);
        let small = read_small(&mut file)?;
        let size = small.as_ref().map_or(file.metadata()?.len(), |content| content.len() as u64);
        let too_large = || io::Error::other("the sparse files are too large to archive");
        self.bytes_left = self.bytes_left.checked_sub(size).ok_or_else(too_large)?;
        header.set_size(size);
        match small {
            Some(content) => self.writer.append(header, path, b"", &content[..])?,
            // The header states the size, so a file that shrinks is padded and one that grows is cut.
            None => self.writer.append(header, path, b"", file.chain(io::repeat(0)).take(size))?,
        }
        self.walk.remember_link(metadata, path)
    }
}

/// The content of a small file. None for a large file, whose position is then at its start.
fn read_small(file: &mut File) -> io::Result<Option<Vec<u8>>> {
    let mut content = Vec::new();
    for _ in 0..READ_ATTEMPTS {
        let before = file.metadata()?;
        file.rewind()?;
        if before.len() > SMALL_FILE {
            return Ok(None);
        }
        content.clear();
        // The files of /proc have content but no size.
        let limit = if before.len() == 0 { SMALL_FILE } else { before.len() };
        (&*file).take(limit).read_to_end(&mut content)?;
        if version(&file.metadata()?) == version(&before) {
            break;
        }
    }
    Ok(Some(content))
}
