//! Unpacks an untrusted archive, such as an app's source, into a directory that nothing else uses meanwhile. Unlike
//! `extract`, it needs no root entry, creates missing parents and limits the total size.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{self as at, AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

use crate::extended::Overrides;
use crate::read::is_inside;
use crate::{Entry, invalid, locate, read_entries, write_sparse};

/// Upper bounds on an archive's contents.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub bytes: u64,
    pub entries: u64,
}

/// Where symbolic links may point. They are never followed while unpacking.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    /// Only into the archive, as required of a source.
    Inside,
    /// Anywhere: a cache links to system files such as an interpreter. Modification times are preserved too.
    Anywhere,
}

/// Why an archive was not unpacked.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    #[error("cannot read the archive")]
    Read(#[source] io::Error),
    #[error("cannot write {}", escaped(.path))]
    Write { path: PathBuf, source: io::Error },
    #[error("{} is outside the archive", escaped(.0))]
    Outside(PathBuf),
    #[error("{} links outside the archive, to {}", escaped(.path), escaped(.target))]
    LinkOutside { path: PathBuf, target: PathBuf },
    #[error("{} in the archive is not a directory", escaped(.0))]
    ThroughLink(PathBuf),
    #[error("{} is in the archive both as a directory and as a file", escaped(.0))]
    TypeConflict(PathBuf),
    #[error("{} in the archive is a device or a pipe: only files, directories and links are supported", escaped(.0))]
    Device(PathBuf),
    #[error("{} in the archive has an unsupported type: only regular files, directories and links are supported", escaped(.0))]
    Unsupported(PathBuf),
    #[error("the archive contains more than {0} bytes")]
    TooLarge(u64),
    #[error("the archive contains more than {0} files")]
    TooMany(u64),
}

type Result<T, E = UnpackError> = std::result::Result<T, E>;

/// Unpacks a GNU or PAX tar stream into the existing directory `root`, and reads `input` to its end. Owners are not
/// preserved. Nothing is written outside `root` or through a link.
pub fn unpack(input: impl Read, root: &Path, limits: Limits, links: Links) -> Result<()> {
    let root = File::open(root).map_err(|source| write_error(root, source))?;
    let mut target = Target { root, links, limits, left: limits, overrides: None };
    let mut failure = None;
    let read = read_entries(input, |entry, content| {
        target.add(entry, content).map_err(|error| {
            failure = Some(error);
            io::Error::from(io::ErrorKind::Other)
        })
    });
    read.map_err(|error| failure.unwrap_or(UnpackError::Read(error)))
}

struct Target {
    root: File,
    links: Links,
    limits: Limits,
    left: Limits,
    /// From the PAX header that precedes the next entry.
    overrides: Option<Overrides>,
}

impl Target {
    fn add(&mut self, entry: &Entry<'_>, content: &mut dyn Read) -> Result<()> {
        if entry.header.entry_type().is_pax_local_extensions() && self.overrides.is_none() {
            self.overrides = Some(Overrides::parse(content).map_err(UnpackError::Read)?);
            return Ok(());
        }
        let left = self.left.entries.checked_sub(1);
        self.left.entries = left.ok_or(UnpackError::TooMany(self.limits.entries))?;
        let Overrides { path, link, size } = self.overrides.take().unwrap_or_default();
        // Other programs would find different entries in such an archive.
        if size.is_some() && size != entry.header.entry_size().ok() {
            return Err(UnpackError::Read(invalid("a PAX header contradicts its entry's size")));
        }
        let path = path.as_deref().unwrap_or(entry.path);
        let link = link.as_deref().unwrap_or(entry.link);
        self.place(&Entry { header: entry.header, path, link }, content)
    }

    fn place(&mut self, entry: &Entry<'_>, content: &mut dyn Read) -> Result<()> {
        let kind = entry.header.entry_type();
        // git stores the commit's ID in such a header.
        if kind.is_pax_global_extensions() {
            return Ok(());
        }
        if kind.is_character_special() || kind.is_block_special() || kind.is_fifo() {
            return Err(UnpackError::Device(entry.path.to_owned()));
        }
        let is_file = kind.is_file() || kind.is_contiguous();
        if !(is_file || kind.is_dir() || kind.is_symlink() || kind.is_hard_link()) {
            return Err(UnpackError::Unsupported(entry.path.to_owned()));
        }
        let path = normalize(entry.path).ok_or_else(|| UnpackError::Outside(entry.path.into()))?;
        if path.as_os_str().is_empty() {
            return Ok(());
        }
        let (parent, name) = self.locate(&path)?;
        if kind.is_dir() {
            return create_directory(&parent, name, &path);
        }
        match at::unlinkat(&parent, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(Errno::ISDIR) => return Err(UnpackError::TypeConflict(path.clone())),
            Err(error) => return Err(write_error(&path, error)),
        }
        let entry = Entry { header: entry.header, path: &path, link: entry.link };
        if is_file {
            self.write_file(&parent, name, &entry, content)
        } else if kind.is_symlink() {
            self.create_symlink(&parent, name, &entry)
        } else {
            self.create_hard_link(&parent, name, &entry)
        }
    }

    /// Like [`locate`], for a normalized path whose parents may be missing.
    fn locate<'p>(&self, path: &'p Path) -> Result<(File, &'p OsStr)> {
        if let Ok(found) = locate(&self.root, path) {
            return Ok(found);
        }
        let mut above = PathBuf::new();
        for part in path.parent().into_iter().flatten() {
            above.push(part);
            let (parent, name) =
                locate(&self.root, &above).map_err(|error| write_error(&above, error))?;
            create_directory(&parent, name, &above)?;
        }
        locate(&self.root, path).map_err(|error| write_error(path, error))
    }

    fn write_file(
        &mut self,
        parent: &File,
        name: &OsStr,
        entry: &Entry<'_>,
        content: &mut dyn Read,
    ) -> Result<()> {
        let size = entry.header.entry_size().map_err(UnpackError::Read)?;
        let left = self.left.bytes.checked_sub(size);
        self.left.bytes = left.ok_or(UnpackError::TooLarge(self.limits.bytes))?;
        let mode = Mode::from_raw_mode(entry.header.mode().unwrap_or(0o644) & 0o777 | 0o600);
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let created = at::openat(parent, name, flags, mode);
        let file = File::from(created.map_err(|error| write_error(entry.path, error))?);
        let mut is_unwritable = false;
        let copied = write_sparse(content, 0..size, |data, offset| {
            file.write_all_at(data, offset).inspect_err(|_| is_unwritable = true)
        });
        match copied {
            Ok(()) => file.set_len(size).map_err(|error| write_error(entry.path, error))?,
            Err(error) if is_unwritable => return Err(write_error(entry.path, error)),
            Err(error) => return Err(UnpackError::Read(error)),
        }
        let mtime = Duration::from_secs(entry.header.mtime().unwrap_or(0));
        // Build tools compare the times of cached files. An out-of-range time is ignored.
        if let Some(time) = UNIX_EPOCH.checked_add(mtime).filter(|_| self.links == Links::Anywhere)
        {
            drop(file.set_modified(time));
        }
        // The requested mode, independent of this process's umask.
        at::fchmod(&file, mode).map_err(|error| write_error(entry.path, error))
    }

    fn create_symlink(&self, parent: &File, name: &OsStr, entry: &Entry<'_>) -> Result<()> {
        let directory = entry.path.parent().unwrap_or(Path::new(""));
        if self.links == Links::Inside && resolve_link(directory, entry.link).is_none() {
            return Err(link_outside(entry));
        }
        at::symlinkat(entry.link, parent, name).map_err(|error| write_error(entry.path, error))
    }

    /// Creates a hard link to an earlier file of the archive.
    fn create_hard_link(&self, parent: &File, name: &OsStr, entry: &Entry<'_>) -> Result<()> {
        let original = normalize(entry.link).filter(|path| !path.as_os_str().is_empty());
        let original = original.ok_or_else(|| link_outside(entry))?;
        let (directory, first) = self.locate(&original)?;
        if file_type(&directory, first) != Some(FileType::RegularFile) {
            return Err(link_outside(entry));
        }
        at::linkat(&directory, first, parent, name, AtFlags::empty())
            .map_err(|error| write_error(entry.path, error))
    }
}

/// Creates a directory unless it exists. A link to one is refused.
fn create_directory(parent: &File, name: &OsStr, path: &Path) -> Result<()> {
    let mode = Mode::from_raw_mode(0o755);
    let created = match at::mkdirat(parent, name, mode) {
        Ok(()) => at::chmodat(parent, name, mode, AtFlags::empty()),
        Err(Errno::EXIST) if file_type(parent, name) == Some(FileType::Directory) => Ok(()),
        Err(Errno::EXIST) => return Err(UnpackError::ThroughLink(path.to_owned())),
        Err(error) => Err(error),
    };
    created.map_err(|error| write_error(path, error))
}

fn file_type(parent: &File, name: &OsStr) -> Option<FileType> {
    let found = at::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).ok()?;
    Some(FileType::from_raw_mode(found.st_mode))
}

fn write_error(path: &Path, source: impl Into<io::Error>) -> UnpackError {
    UnpackError::Write { path: path.to_owned(), source: source.into() }
}

fn link_outside(entry: &Entry<'_>) -> UnpackError {
    UnpackError::LinkOutside { path: entry.path.to_owned(), target: entry.link.to_owned() }
}

/// A name from an archive may contain control characters.
fn escaped(path: &Path) -> String {
    path.to_string_lossy().escape_debug().to_string()
}

/// Removes each `.` from a relative path. Returns `None` if it is absolute or contains `..`.
fn normalize(path: &Path) -> Option<PathBuf> {
    is_inside(path).then(|| path.components().filter(|part| *part != Component::CurDir).collect())
}

/// Resolves a link in `directory` lexically. Returns `None` if it points outside the root.
fn resolve_link(directory: &Path, to: &Path) -> Option<PathBuf> {
    let mut resolved = directory.to_owned();
    for part in to.components() {
        match part {
            Component::Normal(name) => resolved.push(name),
            Component::CurDir => {}
            Component::ParentDir if resolved.pop() => {}
            Component::ParentDir | Component::RootDir | Component::Prefix(_) => return None,
        }
    }
    Some(resolved)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use proptest::prelude::*;
    use tar::{Builder, EntryType, Header};

    use super::*;

    const LIMITS: Limits = Limits { bytes: 1 << 20, entries: 100 };

    enum TestEntry<'a> {
        File(&'a str, &'a str),
        Directory(&'a str),
        Link(&'a str, &'a str),
        Hard(&'a str, &'a str),
        Special(&'a str, EntryType),
        Pax(&'a str),
    }
    use TestEntry::{Directory as D, File as F, Hard as H, Link as L, Pax as P, Special as S};

    /// Builds a tar without validating names, which the tar crate's writer would reject.
    fn tar(entries: &[TestEntry<'_>]) -> Vec<u8> {
        let mut builder = Builder::new(Vec::new());
        for entry in entries {
            let (kind, name, to, data) = match entry {
                F(name, data) => (EntryType::Regular, name, "", *data),
                D(name) => (EntryType::Directory, name, "", ""),
                L(name, to) => (EntryType::Symlink, name, *to, ""),
                H(name, to) => (EntryType::Link, name, *to, ""),
                S(name, kind) => (*kind, name, "", ""),
                P(records) => (EntryType::XHeader, &"pax", "", *records),
            };
            let mut header = Header::new_gnu();
            header.set_entry_type(kind);
            header.set_mode(0o4755);
            header.set_size(data.len() as u64);
            let fields = header.as_gnu_mut().unwrap();
            fields.name[..name.len()].copy_from_slice(name.as_bytes());
            fields.linkname[..to.len()].copy_from_slice(to.as_bytes());
            header.set_cksum();
            builder.append(&header, data.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    fn check(
        entries: &[TestEntry<'_>],
        links: Links,
    ) -> Result<(tempfile::TempDir, PathBuf), String> {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        fs::create_dir(&root).unwrap();
        let result = unpack(tar(entries).as_slice(), &root, LIMITS, links);
        let outside: Vec<_> = fs::read_dir(dir.path()).unwrap().flatten().collect();
        assert_eq!(outside.len(), 1, "something was written outside");
        result.map(|()| (dir, root)).map_err(|error| error.to_string())
    }

    #[test]
    fn unpacking_preserves_the_tree() {
        let entries = [
            D("./"),
            F("./a/b.txt", "one"),
            L("a/up", "../c"),
            L("current", "a/b.txt"),
            H("c", "a/b.txt"),
            F("a/b.txt", "two"),
            D("empty/"),
        ];
        let (_dir, root) = check(&entries, Links::Inside).unwrap();
        let text = |path: &str| fs::read_to_string(root.join(path)).unwrap();
        assert_eq!((text("a/b.txt").as_str(), text("c").as_str()), ("two", "one"));
        assert_eq!(text("current"), "two");
        assert!(root.join("empty").is_dir());
        let mode = fs::metadata(root.join("c")).unwrap().permissions().mode();
        assert_eq!(mode & 0o7777, 0o755, "no set-uid bit comes from outside");
    }

    #[test]
    fn paths_outside_the_root_are_rejected() {
        for (entries, want) in [
            (vec![F("/etc/x", "")], "/etc/x is outside the archive"),
            (vec![F("a/../../x", "")], "a/../../x is outside the archive"),
            (vec![L("a", "/etc")], "a links outside the archive, to /etc"),
            (vec![L("d/a", "../../x")], "d/a links outside the archive, to ../../x"),
            (vec![H("a", "../x")], "a links outside the archive, to ../x"),
            (vec![H("a", "/etc/passwd")], "a links outside the archive, to /etc/passwd"),
            (vec![H("a", "missing")], "a links outside the archive, to missing"),
            (vec![D("d"), L("a", "d"), F("a/x", "")], "a in the archive is not a directory"),
            (vec![D("d"), L("a", "d"), D("a")], "a in the archive is not a directory"),
            (vec![F("d/x", ""), L("a", "d"), H("h", "a/x")], "a in the archive is not a directory"),
            (vec![L("a", "b"), H("h", "a")], "h links outside the archive, to a"),
            (vec![D("d"), F("d", "")], "d is in the archive both as a directory and as a file"),
        ] {
            assert_eq!(check(&entries, Links::Inside).unwrap_err(), want);
        }
    }

    #[test]
    fn names_from_pax_headers_are_used_and_checked() {
        let global = S("pax_global_header", EntryType::XGlobalHeader);
        let entries = [global, P("12 path=d/b\n9 size=1\n8 uid=1\n"), F("a", "1"), F("c", "2")];
        let (_dir, root) = check(&entries, Links::Inside).unwrap();
        assert_eq!(fs::read_to_string(root.join("d/b")).unwrap(), "1");
        assert_eq!(fs::read_to_string(root.join("c")).unwrap(), "2");
        for (entries, want) in [
            ([P("13 path=../x\n"), F("a", "")], "../x is outside the archive"),
            ([P("13 path=/a\nb\n"), F("a", "")], r"/a\nb is outside the archive"),
            ([P("15 linkpath=/x\n"), L("a", "b")], "a links outside the archive, to /x"),
            ([P("9 size=2\n"), F("a", "1")], "cannot read the archive"),
            ([P(""), P("")], "pax in the archive has an unsupported type"),
        ] {
            let refusal = check(&entries, Links::Inside).unwrap_err();
            assert!(refusal.starts_with(want), "{refusal}");
        }
    }

    #[test]
    fn an_archive_without_an_end_marker_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let archive = tar(&[F("a", "1"), F("b", "2")]);
        let cut = unpack(&archive[..1024], dir.path(), LIMITS, Links::Inside);
        assert_eq!(cut.unwrap_err().to_string(), "cannot read the archive");
    }

    #[test]
    fn devices_are_refused() {
        for kind in [EntryType::Char, EntryType::Block, EntryType::Fifo] {
            let refusal = check(&[F("a", ""), S("dev/x", kind)], Links::Inside).unwrap_err();
            assert!(refusal.starts_with("dev/x in the archive is a device or a pipe"), "{refusal}");
        }
    }

    #[test]
    fn links_of_a_cache_may_point_anywhere_but_are_not_followed() {
        check(&[L("python", "/usr/bin/python3")], Links::Anywhere).unwrap();
        let (_dir, root) = check(&[L("a", "../x"), F("a", "mine")], Links::Anywhere).unwrap();
        assert_eq!(fs::read_to_string(root.join("a")).unwrap(), "mine");
        assert!(check(&[L("a", ".."), F("a/x", "")], Links::Anywhere).is_err());
    }

    #[test]
    fn size_and_number_are_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let archive = tar(&[F("a", "0123456789"), F("b", "0123456789")]);
        let run = |bytes, entries| {
            let limits = Limits { bytes, entries };
            let result = unpack(archive.as_slice(), dir.path(), limits, Links::Inside);
            result.map_err(|error| error.to_string())
        };
        assert_eq!(run(20, 2), Ok(()));
        assert_eq!(run(19, 2), Err("the archive contains more than 19 bytes".into()));
        assert_eq!(run(20, 1), Err("the archive contains more than 1 files".into()));
        let cut = unpack(&archive[..700], dir.path(), LIMITS, Links::Inside);
        assert_eq!(cut.unwrap_err().to_string(), "cannot read the archive");
    }

    proptest! {
        #[test]
        fn no_archive_writes_outside_the_root(
            entries in proptest::collection::vec(
                (0..4_u8, "(\\.\\.|a|b|\\.|/)(/(\\.\\.|a|b|c)){0,3}", "(/|\\.\\./){0,2}(a|b|c)(/(\\.\\.|a|b)){0,3}"),
                1..12,
            ),
            anywhere in any::<bool>(),
        ) {
            let made: Vec<_> = entries.iter().map(|(kind, name, to)| match kind {
                0 => F(name, "data"),
                1 => D(name),
                2 => L(name, to),
                _ => H(name, to),
            }).collect();
            // `check` asserts that nothing is outside.
            let links = if anywhere { Links::Anywhere } else { Links::Inside };
            drop(check(&made, links));
        }
    }
}
