//! Reads a squashfs file through `unsquashfs -pf`, which prints one definition per entry and then the content of all
//! files. Names and link targets in that output are ambiguous, and their quoting differs between versions, so it is
//! matched against the expected entries instead of being parsed.

use std::io::{self, BufRead, BufReader, Read as _};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::Error;
use crate::contents::{Access, BUFFER, Checksum, Contents, Inode, Kind, Name};
use crate::tool::{self, Interrupted};

const TOOL: &str = "unsquashfs";
/// Follows the last definition.
const START_OF_DATA: &[u8] = b"#\n# START OF DATA - DO NOT MODIFY\n#\n";
/// The longest run of numbers in a definition.
const MAX_FIELDS: u64 = 256;

/// Reads every file of a squashfs file, which finds blocks that cannot be decompressed but not wrong content.
/// `unsquashfs` is that program, or a command that ends with it.
pub fn read_all(unsquashfs: Command, file: &Path) -> Result<(), Error> {
    tool::run(TOOL, reading(unsquashfs, file).stdout(Stdio::null()), |_| Ok(()))
}

/// Compares the names, types, link targets and contents in a squashfs file with those in a directory.
pub fn compare_with_directory(unsquashfs: Command, file: &Path, root: &Path) -> Result<(), Error> {
    compare(unsquashfs, file, &Contents::from_directory(root).map_err(Error::Input)?)
}

pub(crate) fn compare(unsquashfs: Command, file: &Path, expected: &Contents) -> Result<(), Error> {
    tool::run(TOOL, reading(unsquashfs, file).stdout(Stdio::piped()), |child| {
        let output = child.stdout.take().ok_or(io::Error::from(io::ErrorKind::BrokenPipe))?;
        Output(BufReader::with_capacity(BUFFER, output)).expect_contents(expected)
    })
}

fn reading(mut unsquashfs: Command, file: &Path) -> Command {
    // The queues are in megabytes, and count towards a job's memory limit.
    unsquashfs.args(["-no-progress", "-quiet", "-no-xattrs", "-da", "16", "-fr", "32"]);
    // Version 4.5 does not accept `-`. It deletes its output file after an error, which rules out /dev/stdout.
    unsquashfs.args(["-pf", "/proc/self/fd/1"]).arg(file).stdin(Stdio::null());
    unsquashfs
}

struct Output<R>(R);

impl<R: BufRead> Output<R> {
    fn expect_contents(&mut self, expected: &Contents) -> Result<(), Interrupted> {
        // Only some versions define the root.
        if self.peek()? == b'/' {
            self.field(b"\n")?;
        }
        let mut first_names = vec![None; expected.inodes.len()];
        let mut files = Vec::new();
        for (name, index) in &expected.names {
            ensure(self.matches_name(name)? && self.matches(b" ")?, name, "name")?;
            if let Some(first) = first_names[*index] {
                let is_link = self.matches(b"L ")? && self.matches_name(first)?;
                ensure(is_link && self.matches(b"\n")?, name, "hard link")?;
                continue;
            }
            first_names[*index] = Some(name);
            let inode = &expected.inodes[*index];
            self.expect_inode(name, inode)?;
            if let Kind::File(checksum) = inode.kind {
                files.push((name, checksum));
            }
        }
        let root = Name::default();
        ensure(self.matches(START_OF_DATA)?, &root, "number of entries")?;
        for (name, checksum) in files {
            let found = Checksum::read(self.0.by_ref().take(checksum.size))?;
            if found.size < checksum.size {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
            ensure(found == checksum, name, "content")?;
        }
        ensure(self.0.fill_buf()?.is_empty(), &root, "total size")
    }

    /// Matches `TYPE TIME MODE UID GID`, and what follows for that type.
    fn expect_inode(&mut self, name: &Name, inode: &Inode) -> Result<(), Interrupted> {
        let kind = match inode.kind {
            Kind::Directory => b"D ",
            Kind::File(_) => b"R ",
            Kind::Symlink(_) => b"S ",
            Kind::CharacterDevice => b"C ",
            Kind::BlockDevice => b"B ",
            Kind::Channel => b"I ",
        };
        ensure(self.matches(kind)?, name, "type")?;
        self.field(b" ")?;
        let (mode, uid, gid) = (self.field(b" ")?, self.field(b" ")?, self.field(b" \n")?);
        if let Some(access) = inode.access {
            // The mode of a symbolic link has no effect. IDs are printed as signed numbers.
            let Access { mode: wanted, owner } = access;
            let has_mode = matches!(inode.kind, Kind::Symlink(_)) || mode == format!("{wanted:o}");
            ensure(has_mode, name, "mode")?;
            let owner = owner.map(|ids| ids.map(|id| id.cast_signed().to_string()));
            ensure(owner.is_none_or(|owner| owner == [uid, gid]), name, "owner")?;
        }
        match &inode.kind {
            Kind::Directory => Ok(()),
            Kind::Symlink(target) => {
                ensure(self.matches(target)? && self.matches(b"\n")?, name, "link target")
            }
            Kind::File(checksum) => {
                let rest = self.field(b"\n")?;
                ensure(rest.starts_with(&format!("{} ", checksum.size)), name, "size")
            }
            Kind::CharacterDevice | Kind::BlockDevice | Kind::Channel => {
                Ok(self.field(b"\n").map(drop)?)
            }
        }
    }

    /// All versions quote a backslash with another one, so each backslash in the output quotes the next byte.
    fn matches_name(&mut self, name: &Name) -> io::Result<bool> {
        for wanted in name.bytes() {
            let byte = self.next()?;
            if wanted != if byte == b'\\' { self.next()? } else { byte } {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn matches(&mut self, bytes: &[u8]) -> io::Result<bool> {
        for wanted in bytes {
            if self.next()? != *wanted {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The text before one of `ends`, which is consumed too.
    fn field(&mut self, ends: &[u8]) -> io::Result<String> {
        let mut text = String::new();
        for _ in 0..MAX_FIELDS {
            match self.next()? {
                byte if ends.contains(&byte) => break,
                byte => text.push(byte.into()),
            }
        }
        Ok(text)
    }

    fn peek(&mut self) -> io::Result<u8> {
        self.0.fill_buf()?.first().copied().ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    fn next(&mut self) -> io::Result<u8> {
        self.peek().inspect(|_| self.0.consume(1))
    }
}

fn ensure(is_equal: bool, name: &Name, what: &'static str) -> Result<(), Interrupted> {
    if is_equal {
        return Ok(());
    }
    Err(Interrupted::Cancelled(Error::Mismatch { path: format!("/{}", name.text()), what }))
}
