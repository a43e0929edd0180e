//! Writes a volume's files as a gzip-compressed GNU tar archive.
//!
//! The daemon is root, and the app can change the directory while it is read. Each name is therefore opened once,
//! relative to its parent and without following links, and everything else is read through that descriptor.

use std::collections::{BTreeSet, HashMap};
use std::ffi::CString;
use std::fs::{File, Metadata};
use std::io::{self, Read, Seek as _, Write};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use rustix::fs::{Dir, Mode, OFlags};
use rustix::io::Errno;
use tar::{Builder, EntryType, Header};

/// The longest path and link target, as in Linux.
pub(super) const MAX_PATH: usize = 4095;
/// The length of a name or link target that fits into a tar header.
const HEADER_NAME: usize = 100;
/// Files up to this size are read again if they change while they are read.
const SMALL_FILE: u64 = 8 << 20;
const READ_ATTEMPTS: usize = 3;
/// The memory limit for directory listings and the table of hard links, and the overhead of one name.
const MAX_NAME_MEMORY: usize = 256 << 20;
const NAME_OVERHEAD: usize = 64;
/// How far the file sizes may exceed the size of the file system. Sparse files could otherwise make the archive endless.
pub(super) const SPARSE_ALLOWANCE: u64 = 16 << 30;

/// Archives everything below `root`, except sockets and device nodes.
pub(super) fn pack(root: &Path, output: impl Write) -> io::Result<()> {
    let root = File::open(root)?;
    let disk = rustix::fs::fstatvfs(&root)?;
    let mut packer = Packer {
        archive: Builder::new(GzEncoder::new(output, Compression::fast())),
        stack: Vec::new(),
        links: HashMap::new(),
        name_memory: 0,
        bytes_left: (disk.f_blocks * disk.f_frsize).saturating_add(SPARSE_ALLOWANCE),
    };
    packer.add(root, b".".to_vec())?;
    while let Some(dir) = packer.stack.last_mut() {
        let Some(name) = dir.names.pop_first() else {
            packer.stack.pop();
            continue;
        };
        packer.name_memory -= name.as_bytes().len() + NAME_OVERHEAD;
        let path = [&dir.path[..], name.as_bytes()].join(&b'/');
        let shown = String::from_utf8_lossy(&path).into_owned();
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let added = match rustix::fs::openat(&dir.handle, &name, flags, Mode::empty()) {
            Ok(handle) => packer.add(handle.into(), path),
            // It was deleted after its directory was listed.
            Err(Errno::NOENT) => Ok(()),
            Err(error) => Err(error.into()),
        };
        added.map_err(|error| io::Error::new(error.kind(), format!("{shown:?}: {error}")))?;
    }
    packer.archive.into_inner()?.finish()?.flush()
}

/// A directory and its entries that are not archived yet.
struct Directory {
    handle: File,
    path: Vec<u8>,
    names: BTreeSet<CString>,
}

/// Inode, size and modification time. The inode alone could be reused by another file during the walk.
type Version = (u64, u64, i64, i64);

fn version(metadata: &Metadata) -> Version {
    (metadata.ino(), metadata.len(), metadata.mtime(), metadata.mtime_nsec())
}

struct Packer<W: Write> {
    archive: Builder<W>,
    stack: Vec<Directory>,
    /// The first path of each file that has several.
    links: HashMap<Version, Vec<u8>>,
    name_memory: usize,
    bytes_left: u64,
}

impl<W: Write> Packer<W> {
    fn add(&mut self, handle: File, path: Vec<u8>) -> io::Result<()> {
        if path.len() > MAX_PATH {
            return Err(io::Error::other(format!("the path is longer than {MAX_PATH} bytes")));
        }
        let metadata = handle.metadata()?;
        let kind = metadata.file_type();
        if kind.is_dir() {
            self.append(header(EntryType::Directory, &metadata), &path, b"", io::empty())?;
            let names = self.list(&handle)?;
            self.stack.push(Directory { handle, path, names });
            Ok(())
        } else if kind.is_file() {
            self.add_file(&handle, &metadata, path)
        } else if kind.is_symlink() {
            let target = rustix::fs::readlinkat(&handle, "", Vec::new())?;
            let header = header(EntryType::Symlink, &metadata);
            self.append(header, &path, target.as_bytes(), io::empty())
        } else if kind.is_fifo() {
            self.append(header(EntryType::Fifo, &metadata), &path, b"", io::empty())
        } else {
            Ok(())
        }
    }

    fn list(&mut self, dir: &File) -> io::Result<BTreeSet<CString>> {
        let mut names = BTreeSet::new();
        for entry in Dir::new(reopen(dir)?)? {
            let name = entry?.file_name().to_owned();
            let length = name.as_bytes().len();
            if !matches!(name.as_bytes(), b"." | b"..") && names.insert(name) {
                self.reserve_name(length)?;
            }
        }
        Ok(names)
    }

    fn reserve_name(&mut self, length: usize) -> io::Result<()> {
        self.name_memory += length + NAME_OVERHEAD;
        if self.name_memory > MAX_NAME_MEMORY {
            return Err(io::Error::other(
                "too many hard links, or too many files in one directory",
            ));
        }
        Ok(())
    }

    fn add_file(&mut self, handle: &File, metadata: &Metadata, path: Vec<u8>) -> io::Result<()> {
        if let Some(first) = self.links.get(&version(metadata)).cloned() {
            return self.append(header(EntryType::Link, metadata), &path, &first, io::empty());
        }
        let mut file = reopen(handle)?;
        let mut header = header(EntryType::Regular, metadata);
        let small = read_small(&mut file)?;
        let size = small.as_ref().map_or(file.metadata()?.len(), |content| content.len() as u64);
        let too_large = || io::Error::other("the volume's sparse files are too large to archive");
        self.bytes_left = self.bytes_left.checked_sub(size).ok_or_else(too_large)?;
        header.set_size(size);
        match small {
            Some(content) => self.append(header, &path, b"", &content[..])?,
            // The header states the size, so a file that shrinks is padded and one that grows is cut.
            None => self.append(header, &path, b"", file.chain(io::repeat(0)).take(size))?,
        }
        if metadata.nlink() > 1 {
            self.reserve_name(path.len())?;
            self.links.insert(version(metadata), path);
        }
        Ok(())
    }

    /// Writes names byte for byte: the setters of `Header` normalize them.
    fn append(
        &mut self,
        mut header: Header,
        path: &[u8],
        target: &[u8],
        content: impl Read,
    ) -> io::Result<()> {
        let fields = header.as_old_mut();
        for (kind, text, field) in [
            (EntryType::GNULongLink, target, &mut fields.linkname),
            (EntryType::GNULongName, path, &mut fields.name),
        ] {
            let length = text.len().min(HEADER_NAME);
            field[..length].copy_from_slice(&text[..length]);
            if text.len() > HEADER_NAME {
                let mut long = Header::new_gnu();
                long.as_old_mut().name[..13].copy_from_slice(b"././@LongLink");
                long.set_entry_type(kind);
                long.set_size(text.len() as u64 + 1);
                long.set_cksum();
                self.archive.append(&long, text.chain(&[0][..]))?;
            }
        }
        header.set_cksum();
        self.archive.append(&header, content)
    }
}

/// Opens the inode of an `O_PATH` descriptor for reading, whatever its name refers to by now.
fn reopen(handle: &File) -> io::Result<File> {
    File::open(format!("/proc/self/fd/{}", handle.as_raw_fd()))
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
        (&*file).take(before.len()).read_to_end(&mut content)?;
        if version(&file.metadata()?) == version(&before) {
            break;
        }
    }
    Ok(Some(content))
}

fn header(kind: EntryType, metadata: &Metadata) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(0);
    header.set_mode(metadata.mode() & 0o7777);
    header.set_uid(metadata.uid().into());
    header.set_gid(metadata.gid().into());
    header.set_mtime(metadata.mtime().try_into().unwrap_or(0));
    header
}
