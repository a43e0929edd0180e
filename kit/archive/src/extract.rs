//! Copies an untrusted archive of one file or directory to a destination that may exist and be in use.
//!
//! The first entry is the root, and all others must be below it. Existing directories are merged. A file or link is
//! complete before it gets its name, so it replaces the old entry in one step and never writes through it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry::Vacant;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{self, AtFlags, CWD, FileType, Mode, OFlags};
use rustix::io::Errno;

use crate::{Entry, invalid, locate, read_entries, write_sparse};

/// Extracts the archive into `destination` if that is a directory, and otherwise under that name. If the caller
/// knows the name of the archive's root, any other one is refused. Named pipes and device nodes are passed to
/// `skipped`. The files belong to the caller, get no setuid bit, and are on disk when this returns.
pub fn extract(
    input: impl Read,
    destination: &Path,
    expected_root: Option<&OsStr>,
    mut skipped: impl FnMut(&Path),
) -> io::Result<()> {
    let place = Place::open(destination)?;
    let mut extractor = Extractor { place, root: None, file_systems: BTreeMap::new() };
    read_entries(input, |entry, content| {
        let kind = entry.header.entry_type();
        match &extractor.root {
            None => extractor.add_root(entry, content, expected_root),
            Some(_) if kind.is_fifo() || kind.is_block_special() || kind.is_character_special() => {
                skipped(entry.path);
                Ok(())
            }
            Some(_) => extractor.add(entry, content),
        }
    })?;
    if extractor.root.is_none() {
        return Err(invalid("the archive is empty"));
    }
    extractor.file_systems.values().try_for_each(|dir| Ok(fs::syncfs(dir)?))
}

/// The directory that gets the archive's root, and the root's new name if it gets one.
struct Place<'a> {
    dir: File,
    name: Option<&'a OsStr>,
    /// The new name ends with a slash, so only a directory can get it.
    needs_directory: bool,
}

impl<'a> Place<'a> {
    fn open(destination: &'a Path) -> io::Result<Self> {
        let open = |path: &Path| {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
            fs::open(path, flags, Mode::empty()).map(File::from)
        };
        let text = destination.as_os_str().as_bytes();
        let (may_be_new, needs_directory) = (!text.ends_with(b"/."), text.ends_with(b"/"));
        let (parent, name) =
            match (open(destination), destination.parent().zip(destination.file_name())) {
                (Ok(dir), _) => return Ok(Self { dir, name: None, needs_directory: false }),
                (Err(Errno::NOENT | Errno::NOTDIR), Some(split)) if may_be_new => split,
                (Err(error), _) => return Err(error.into()),
            };
        // Root would otherwise replace /dev/null or /dev/stdout.
        if destination.symlink_metadata().is_ok_and(|found| !found.is_file()) {
            return Err(invalid("refusing to replace a symbolic link or special file"));
        }
        let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        Ok(Self { dir: open(parent)?, name: Some(name), needs_directory })
    }
}

struct Extractor<'a> {
    place: Place<'a>,
    /// The root's path in the archive and, unless it is a file, its directory.
    root: Option<(PathBuf, Option<File>)>,
    /// A directory of each file system that was written to.
    file_systems: BTreeMap<u64, File>,
}

impl Extractor<'_> {
    fn add_root(
        &mut self,
        entry: &Entry<'_>,
        content: &mut dyn Read,
        expected: Option<&OsStr>,
    ) -> io::Result<()> {
        let mut parts = entry.path.components();
        let name = match (parts.next(), parts.next()) {
            (Some(part @ (Component::Normal(_) | Component::CurDir)), None) => part.as_os_str(),
            _ => return Err(invalid("the archive must begin with its root")),
        };
        if let Some(expected) = expected.filter(|expected| *expected != name) {
            return Err(invalid(format!("the archive must contain {expected:?} instead")));
        }
        let (parent, new_name) = (self.place.dir.try_clone()?, self.place.name.unwrap_or(name));
        let kind = entry.header.entry_type();
        let dir = if kind.is_dir() {
            Some(make_directory(&parent, new_name, entry)?)
        } else if self.place.needs_directory {
            return Err(Errno::NOENT.into());
        } else if kind.is_file() {
            let found = fs::statat(&parent, new_name, AtFlags::SYMLINK_NOFOLLOW);
            let found = found.map(|found| FileType::from_raw_mode(found.st_mode));
            if found.is_ok_and(|kind| !matches!(kind, FileType::RegularFile | FileType::Directory))
            {
                return Err(invalid("refusing to replace a symbolic link or special file"));
            }
            write_file(&parent, new_name, entry, content)?;
            None
        } else {
            return Err(invalid("the root of the archive must be a file or directory"));
        };
        self.root = Some((name.into(), dir));
        self.note_written(parent)
    }

    fn add(&mut self, entry: &Entry<'_>, content: &mut dyn Read) -> io::Result<()> {
        let (parent, name) = self.locate(entry.path)?;
        let kind = entry.header.entry_type();
        if kind.is_dir() {
            make_directory(&parent, name, entry)?;
        } else if kind.is_file() {
            write_file(&parent, name, entry, content)?;
        } else if kind.is_symlink() {
            replace(&parent, name, |new| Ok(fs::symlinkat(entry.link, &parent, new)?))?;
        } else if kind.is_hard_link() {
            let (dir, first) = self.locate(entry.link)?;
            replace(&parent, name, |new| {
                Ok(fs::linkat(&dir, first, &parent, new, AtFlags::empty())?)
            })?;
        } else {
            return Err(invalid(format!("unsupported entry type {kind:?}")));
        }
        self.note_written(parent)
    }

    fn locate<'p>(&self, path: &'p Path) -> io::Result<(File, &'p OsStr)> {
        match &self.root {
            Some((root, Some(dir))) if let Ok(below) = path.strip_prefix(root) => {
                locate(dir, below)
            }
            Some(_) | None => {
                Err(invalid(format!("{path:?} is not a path inside the destination")))
            }
        }
    }

    fn note_written(&mut self, dir: File) -> io::Result<()> {
        if let Vacant(slot) = self.file_systems.entry(dir.metadata()?.dev()) {
            slot.insert(dir);
        }
        Ok(())
    }
}

/// The permissions without setuid, setgid and sticky bit. The umask applies when an entry is created.
fn mode(entry: &Entry<'_>) -> io::Result<Mode> {
    Ok(Mode::from_raw_mode(entry.header.mode()? & 0o777))
}

/// Creates and opens a directory. An existing one keeps its permissions.
fn make_directory(parent: &File, name: &OsStr, entry: &Entry<'_>) -> io::Result<File> {
    match fs::mkdirat(parent, name, mode(entry)? | Mode::RWXU) {
        Ok(()) | Err(Errno::EXIST) => {}
        Err(error) => return Err(error.into()),
    }
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match fs::openat(parent, name, flags, Mode::empty()) {
        Err(Errno::NOTDIR | Errno::LOOP) => {
            Err(invalid("cannot replace a file or symbolic link with a directory"))
        }
        opened => Ok(opened?.into()),
    }
}

fn write_file(
    parent: &File,
    name: &OsStr,
    entry: &Entry<'_>,
    content: &mut dyn Read,
) -> io::Result<()> {
    let mut fill = |file: &File| {
        let size = entry.header.entry_size()?;
        write_sparse(content, 0..size, |data, offset| file.write_all_at(data, offset))?;
        file.set_len(size)?;
        let modified = UNIX_EPOCH.checked_add(Duration::from_secs(entry.header.mtime()?));
        file.set_modified(modified.ok_or_else(|| invalid("invalid modification time"))?)?;
        // A power cut must not replace the old content with an empty file.
        let exists = fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).is_ok();
        if exists { file.sync_all() } else { Ok(()) }
    };
    let (flags, mode) = (OFlags::WRONLY | OFlags::CLOEXEC, mode(entry)?);
    // A file without a name disappears if this process is killed.
    match fs::openat(parent, ".", flags | OFlags::TMPFILE, mode).map(File::from) {
        Ok(file) => {
            fill(&file)?;
            let path = format!("/proc/self/fd/{}", file.as_raw_fd());
            replace(parent, name, |new| {
                Ok(fs::linkat(CWD, &path, parent, new, AtFlags::SYMLINK_FOLLOW)?)
            })
        }
        Err(Errno::OPNOTSUPP) => replace(parent, name, |new| {
            fill(&fs::openat(parent, new, flags | OFlags::CREATE | OFlags::EXCL, mode)?.into())
        }),
        Err(error) => Err(error.into()),
    }
}

/// Creates an entry under a temporary name, and renames it to `name`.
fn replace(
    parent: &File,
    name: &OsStr,
    create: impl FnOnce(&str) -> io::Result<()>,
) -> io::Result<()> {
    let temporary = crate::temporary_name();
    let done =
        create(&temporary).and_then(|()| Ok(fs::renameat(parent, &temporary, parent, name)?));
    // It remains after a failure, and after a rename onto another link of the same file.
    let _ = fs::unlinkat(parent, &temporary, AtFlags::empty());
    done
}
