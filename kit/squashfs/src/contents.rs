//! What a squashfs file must contain, recorded from a tar stream or a directory.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

use tar::EntryType;

use crate::sparse::PaxSparse;

pub(crate) const BUFFER: usize = 128 << 10;

/// A relative path with NUL between its components, so that paths sort as squashfs stores them: each directory before
/// its contents, and names bytewise.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name(Vec<u8>);

impl Name {
    fn new(path: &[u8]) -> Self {
        let parts = path.split(|byte| *byte == b'/').filter(|part| !matches!(*part, b"" | b"."));
        Self(parts.skip_while(|part| *part == b"..").collect::<Vec<_>>().join(&0))
    }

    pub(crate) fn bytes(&self) -> impl Iterator<Item = u8> {
        self.0.iter().map(|byte| if *byte == 0 { b'/' } else { *byte })
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes().collect::<Vec<_>>()).into_owned()
    }

    fn parent(&self) -> Option<Self> {
        self.0.iter().rposition(|byte| *byte == 0).map(|at| Self(self.0[..at].to_vec()))
    }
}

/// A file's length and CRC-32, which detects accidental damage at a fraction of a digest's cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Checksum {
    pub(crate) size: u64,
    crc: u32,
}

impl Checksum {
    pub(crate) fn read(mut from: impl BufRead) -> io::Result<Self> {
        let (mut size, mut hasher) = (0, crc32fast::Hasher::new());
        loop {
            let bytes = from.fill_buf()?;
            let count = bytes.len();
            if count == 0 {
                return Ok(Self { size, crc: hasher.finalize() });
            }
            hasher.update(bytes);
            size += count as u64;
            from.consume(count);
        }
    }

    fn read_unbuffered(from: impl Read, size: u64) -> io::Result<Self> {
        let capacity = usize::try_from(size).map_or(BUFFER, |size| size.clamp(1, BUFFER));
        Self::read(BufReader::with_capacity(capacity, from))
    }
}

#[derive(Debug)]
pub(crate) enum Kind {
    Directory,
    File(Checksum),
    Symlink(Vec<u8>),
    CharacterDevice,
    BlockDevice,
    /// A named pipe or a socket.
    Channel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Access {
    pub(crate) mode: u32,
    /// The user and group ID. None if the entry has names, which sqfstar, like tar, looks up on this machine.
    pub(crate) owner: Option<[u32; 2]>,
}

#[derive(Debug)]
pub(crate) struct Inode {
    pub(crate) kind: Kind,
    /// None if it is not compared.
    pub(crate) access: Option<Access>,
}

/// All entries but the root. Hard links have the same index into `inodes`.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub(crate) names: BTreeMap<Name, usize>,
    pub(crate) inodes: Vec<Inode>,
}

impl Contents {
    /// Reads up to the end of the archive. As with tar, an entry replaces an earlier one of the same name. sqfstar
    /// keeps the first instead, so such an archive is refused unless the two are equal.
    pub(crate) fn from_tar(from: impl Read) -> io::Result<Self> {
        let (mut contents, mut archive) = (Self::default(), tar::Archive::new(from));
        for entry in archive.entries()? {
            contents.add_member(&mut entry?)?;
        }
        Ok(contents)
    }

    fn add_member(&mut self, entry: &mut tar::Entry<'_, impl Read>) -> io::Result<()> {
        let header = entry.header().clone();
        if header.entry_type().is_pax_global_extensions() {
            return Ok(());
        }
        let sparse = PaxSparse::from_entry(entry)?;
        let path = sparse.as_ref().and_then(|sparse| sparse.name.clone());
        let path = path.unwrap_or_else(|| entry.path_bytes().into_owned());
        let (name, is_owner_named) = (Name::new(&path), is_owner_named(entry)?);
        let link = entry.link_name_bytes().unwrap_or_default().into_owned();
        let kind = match (header.entry_type(), sparse) {
            (EntryType::Link, _) => {
                let missing = || io::Error::other(format!("{:?} links to no file", name.text()));
                let inode = *self.names.get(&Name::new(&link)).ok_or_else(missing)?;
                self.link(name, inode);
                return Ok(());
            }
            (EntryType::Directory, _) => Kind::Directory,
            // Old archives mark a directory only by its slash.
            _ if path.ends_with(b"/") => Kind::Directory,
            (EntryType::Symlink, _) => Kind::Symlink(link),
            (EntryType::Char, _) => Kind::CharacterDevice,
            (EntryType::Block, _) => Kind::BlockDevice,
            (EntryType::Fifo, _) => Kind::Channel,
            (_, Some(sparse)) => {
                Kind::File(Checksum::read_unbuffered(sparse.expand(entry)?, u64::MAX)?)
            }
            (_, None) => {
                let size = entry.size();
                Kind::File(Checksum::read_unbuffered(entry, size)?)
            }
        };
        let id = |id: u64| u32::try_from(id).map_err(|_| io::Error::other("an owner is too large"));
        let owner =
            if is_owner_named { None } else { Some([id(header.uid()?)?, id(header.gid()?)?]) };
        let access = Access { mode: header.mode()? & 0o7777, owner };
        self.add(name, Inode { kind, access: Some(access) });
        Ok(())
    }

    pub(crate) fn from_directory(root: &Path) -> io::Result<Self> {
        let (mut contents, mut linked) = (Self::default(), HashMap::new());
        let mut unread = vec![root.to_owned()];
        while let Some(directory) = unread.pop() {
            for entry in fs::read_dir(directory)? {
                let path = entry?.path();
                let name =
                    Name::new(path.strip_prefix(root).unwrap_or(&path).as_os_str().as_bytes());
                let metadata = fs::symlink_metadata(&path)?;
                let id = (metadata.dev(), metadata.ino());
                if let Some(inode) = linked.get(&id) {
                    contents.link(name, *inode);
                    continue;
                }
                let kind = kind_of(&path, &metadata)?;
                if metadata.is_dir() {
                    unread.push(path);
                } else if metadata.nlink() > 1 {
                    linked.insert(id, contents.inodes.len());
                }
                contents.add(name, Inode { kind, access: None });
            }
        }
        Ok(contents)
    }

    fn add(&mut self, name: Name, inode: Inode) {
        self.inodes.push(inode);
        self.link(name, self.inodes.len() - 1);
    }

    /// Also adds the parent directories that an archive has left out.
    fn link(&mut self, name: Name, inode: usize) {
        let mut parent = name.parent();
        while let Some(missing) = parent.filter(|parent| !self.names.contains_key(parent)) {
            parent = missing.parent();
            self.names.insert(missing, self.inodes.len());
            self.inodes.push(Inode { kind: Kind::Directory, access: None });
        }
        if name != Name::default() {
            self.names.insert(name, inode);
        }
    }
}

fn is_owner_named(entry: &mut tar::Entry<'_, impl Read>) -> io::Result<bool> {
    let names = [entry.header().username_bytes(), entry.header().groupname_bytes()];
    let is_in_header = names.iter().flatten().any(|name| !name.is_empty());
    let mut records = entry.pax_extensions()?.into_iter().flatten().flatten();
    Ok(is_in_header || records.any(|record| matches!(record.key_bytes(), b"uname" | b"gname")))
}

fn kind_of(path: &Path, metadata: &fs::Metadata) -> io::Result<Kind> {
    let kind = metadata.file_type();
    Ok(if kind.is_dir() {
        Kind::Directory
    } else if kind.is_file() {
        Kind::File(Checksum::read_unbuffered(File::open(path)?, metadata.len())?)
    } else if kind.is_symlink() {
        Kind::Symlink(fs::read_link(path)?.into_os_string().into_vec())
    } else if kind.is_char_device() {
        Kind::CharacterDevice
    } else if kind.is_block_device() {
        Kind::BlockDevice
    } else {
        Kind::Channel
    })
}
