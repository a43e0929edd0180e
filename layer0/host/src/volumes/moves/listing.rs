//! Describes the files of a volume as lines of JSON, sorted by path. Two volumes are equal if their listings with
//! checksums are.
//!
//! A job may change the files meanwhile, so no symbolic link is followed, and files that vanish are left out.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, Write};
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::blocks::{Hash, Heartbeat, checksum};

/// Linux's limit for an extended attribute, and for a file's list of their names.
const MAX_XATTR: usize = 64 << 10;
const MAX_LINE: u64 = 16 << 20;
/// The memory limit for the paths that a walk remembers, and the overhead of one.
const MAX_PATH_MEMORY: usize = 256 << 20;
const PATH_OVERHEAD: usize = 64;

/// Bytes that need not be UTF-8. In JSON, each is one character.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(super) struct Raw(pub(super) Vec<u8>);

impl From<String> for Raw {
    fn from(text: String) -> Self {
        Self(text.chars().map(|char| char as u8).collect())
    }
}

impl From<Raw> for String {
    fn from(raw: Raw) -> Self {
        raw.0.into_iter().map(char::from).collect()
    }
}

impl Raw {
    fn from_path(path: &Path) -> Self {
        Self(path.as_os_str().as_bytes().to_vec())
    }

    pub(super) fn as_path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.0))
    }
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    /// `.`, or a path that starts with `./`.
    pub(super) path: Raw,
    pub(super) kind: Kind,
    pub(super) mode: u32,
    pub(super) owner: (u32, u32),
    /// The time since 1970, in seconds and nanoseconds.
    pub(super) modified: (i64, i64),
    pub(super) xattrs: BTreeMap<Raw, Raw>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Kind {
    Directory,
    File {
        size: u64,
        checksum: Option<Hash>,
    },
    Symlink(Raw),
    /// Another name of the entry with this path.
    Link(Raw),
    /// A named pipe, socket or device node.
    Node {
        format: u32,
        device: u64,
    },
}

/// A name in an open directory of a volume. Only its last component can be a symbolic link.
pub(super) struct Location {
    _parent: File,
    pub(super) path: PathBuf,
}

impl Location {
    pub(super) fn new(root: &File, path: &Path) -> io::Result<Self> {
        let (parent, name) = if path == Path::new(".") {
            (root.try_clone()?, OsStr::new("."))
        } else {
            kit_archive::locate(root, path)?
        };
        Ok(Self { path: path_of(&parent).join(name), _parent: parent })
    }

    /// A descriptor that pins the inode without opening it, because a named pipe would block.
    pub(super) fn pin(&self) -> io::Result<File> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(rustix::fs::open(&self.path, flags, Mode::empty())?.into())
    }

    /// The attributes that a job can set. Others belong to the host or its file system.
    pub(super) fn xattrs(&self) -> io::Result<BTreeMap<Raw, Raw>> {
        let mut xattrs = BTreeMap::new();
        let probe = rustix::fs::llistxattr(&self.path, &mut [0_u8; 1][..]);
        if matches!(probe, Ok(0) | Err(Errno::OPNOTSUPP)) {
            return Ok(xattrs);
        }
        let (mut names, mut value) = (vec![0_u8; MAX_XATTR], vec![0_u8; MAX_XATTR]);
        let length = rustix::fs::llistxattr(&self.path, &mut names[..])?;
        for name in names[..length].split(|byte| *byte == 0) {
            let prefixes = ["user.", "system.posix_acl_", "security.capability"];
            if !prefixes.iter().any(|prefix| name.starts_with(prefix.as_bytes())) {
                continue;
            }
            let length = match rustix::fs::lgetxattr(&self.path, name, &mut value[..]) {
                Err(Errno::NODATA) => continue,
                length => length?,
            };
            xattrs.insert(Raw(name.to_vec()), Raw(value[..length].to_vec()));
        }
        Ok(xattrs)
    }
}

/// A path to the inode of a descriptor.
pub(super) fn path_of(handle: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", handle.as_raw_fd()))
}

/// Whether a path or one of its directories was removed or replaced.
pub(super) fn is_gone(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENOTDIR | libc::ELOOP))
}

/// Lists everything below `root`. A file that cannot be read ends the listing with a line that has the error.
pub(crate) fn write_listing(
    root: &File,
    with_checksums: bool,
    output: &mut dyn Write,
) -> io::Result<()> {
    let top = PathBuf::from(".");
    let memory = memory_of(&top);
    let mut walk = Walk { root, with_checksums, pending: vec![top], links: HashMap::new(), memory };
    let mut heartbeat = Heartbeat::new(b"\n");
    while let Some(path) = walk.pending.pop() {
        walk.memory -= memory_of(&path);
        let line = match walk.describe(&path, &mut || heartbeat.beat(output)) {
            Err(error) if is_gone(&error) => continue,
            entry => entry.map_err(|error| format!("cannot read {path:?}: {error}")),
        };
        serde_json::to_writer(&mut *output, &line)?;
        output.write_all(b"\n")?;
        if line.is_err() {
            break;
        }
        heartbeat.beat(output)?;
    }
    output.flush()
}

struct Walk<'a> {
    root: &'a File,
    with_checksums: bool,
    /// The paths that are still to be described, with the next one at the end.
    pending: Vec<PathBuf>,
    /// The first path of each inode that has several.
    links: HashMap<(u64, u64), Raw>,
    memory: usize,
}

impl Walk<'_> {
    fn describe(
        &mut self,
        path: &Path,
        progress: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<Entry> {
        let location = Location::new(self.root, path)?;
        let (handle, xattrs) = (location.pin()?, location.xattrs()?);
        let about = handle.metadata()?;
        let inode = (about.dev(), about.ino());
        let kind = if about.is_dir() {
            let mut children = Vec::new();
            for child in fs::read_dir(path_of(&handle))? {
                let child = path.join(child?.file_name());
                self.reserve(&child)?;
                children.push(child);
            }
            children.sort_unstable_by(|a, b| b.as_os_str().cmp(a.as_os_str()));
            // A name that is removed and created again meanwhile may be read twice.
            children.dedup();
            self.pending.append(&mut children);
            Kind::Directory
        } else if let Some(first) = self.links.get(&inode) {
            Kind::Link(first.clone())
        } else if about.is_file() {
            let read = || checksum(&File::open(path_of(&handle))?, about.len(), progress);
            Kind::File { size: about.len(), checksum: self.with_checksums.then(read).transpose()? }
        } else if about.is_symlink() {
            Kind::Symlink(Raw(rustix::fs::readlinkat(&handle, "", Vec::new())?.into_bytes()))
        } else {
            Kind::Node { format: about.mode() & libc::S_IFMT, device: about.rdev() }
        };
        if about.nlink() > 1 && !matches!(kind, Kind::Directory | Kind::Link(_)) {
            self.reserve(path)?;
            self.links.insert(inode, Raw::from_path(path));
        }
        Ok(Entry {
            path: Raw::from_path(path),
            kind,
            mode: about.mode() & 0o7777,
            owner: (about.uid(), about.gid()),
            modified: (about.mtime(), about.mtime_nsec()),
            xattrs,
        })
    }

    fn reserve(&mut self, path: &Path) -> io::Result<()> {
        self.memory += memory_of(path);
        if self.memory > MAX_PATH_MEMORY {
            return Err(io::Error::other(
                "too many hard links, or too many files in one directory",
            ));
        }
        Ok(())
    }
}

fn memory_of(path: &Path) -> usize {
    path.as_os_str().len() + PATH_OVERHEAD
}

/// Reads a listing from the start of a file.
pub(super) struct Reader<'a>(BufReader<&'a File>);

impl<'a> Reader<'a> {
    pub(super) fn new(mut file: &'a File) -> io::Result<Self> {
        file.rewind()?;
        Ok(Self(BufReader::new(file)))
    }

    pub(super) fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        let mut line = Vec::new();
        while line.trim_ascii().is_empty() {
            line.clear();
            if (&mut self.0).take(MAX_LINE).read_until(b'\n', &mut line)? == 0 {
                return Ok(None);
            }
        }
        let entry: Result<Entry, String> = serde_json::from_slice(&line)?;
        entry.map(Some).map_err(io::Error::other)
    }
}
